//! Device commands: messages that are stored for one device, with a deadline and a delivery status.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use super::address::DEVICES;
use super::id::DeviceId;
use super::not_sent::NotSentCause;
use super::session::SessionId;
use super::timestamp::Timestamp;
use crate::mqtt::properties::{Properties, Property};
use crate::mqtt::qos::QoS;
use crate::mqtt::reason::Reason;

/// Largest payload of a command, in bytes.
pub const PAYLOAD_BYTES_MAX: usize = 64 * 1024;
/// The default lifetime of a command, in seconds.
pub const LIFETIME_DEFAULT_S: u32 = 60 * 60;
/// The maximum lifetime of a command, in seconds.
pub const LIFETIME_MAX_S: u32 = 30 * 24 * 60 * 60;
/// The part of a reply that lists, lifecycle events and the commands of a whole fleet keep.
pub const SHORT_REPLY_BYTES_MAX: usize = 4 * 1024;
/// The part of a reply that a call or a single command keeps.
pub const LONG_REPLY_BYTES_MAX: usize = 64 * 1024;
/// The size of the displayed payload prefix. A finished command keeps only this prefix.
pub const SHOWN_BYTES_MAX: usize = 1024;

/// The fixed overhead that each command adds to the byte quota.
const OVERHEAD_BYTES: usize = 300;

/// The levels between the device ID and the command ID in a reply topic.
const REPLIES: &str = "events/replies/";

/// Identifies a command within its device. IDs are random, so that a late reply cannot match a different command after
/// a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CommandId(pub u64);

impl CommandId {
    /// Parses 16 hex digits.
    pub fn parse(text: &str) -> Option<Self> {
        let is_well_formed = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        is_well_formed.then(|| u64::from_str_radix(text, 16).ok().map(Self)).flatten()
    }

    /// Parses a reply topic from its third level on. Returns the command ID, and whether the reply reports a failure.
    #[inline]
    pub fn of_reply(suffix: &str) -> Option<(Self, bool)> {
        let rest = suffix.strip_prefix(REPLIES)?;
        let failed = rest.strip_suffix("/failed");
        Some((Self::parse(failed.unwrap_or(rest))?, failed.is_some()))
    }
}

impl fmt::Display for CommandId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The delivery status of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommandStatus {
    /// The command is not assigned to a connection.
    Waiting,
    /// The command was assigned to a connection for sending.
    Sent,
    /// The device has sent PUBACK.
    Delivered,
    /// The device has replied.
    Succeeded,
    /// The device has replied with a failure, has rejected the command, or has acknowledged none of its attempts.
    Failed,
    /// The deadline passed before the command finished.
    Expired,
    /// An API call canceled the command, or a newer command replaced it.
    Canceled,
}

impl CommandStatus {
    /// The name in the API and in storage.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Sent => "sent",
            Self::Delivered => "delivered",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Expired => "expired",
            Self::Canceled => "canceled",
        }
    }

    /// The inverse of [`Self::as_str`].
    pub fn parse(text: &str) -> Option<Self> {
        let open = [Self::Waiting, Self::Sent, Self::Delivered];
        let ends = [Self::Succeeded, Self::Failed, Self::Expired, Self::Canceled];
        open.into_iter().chain(ends).find(|status| status.as_str() == text)
    }
}

/// How a command is delivered, and how much of its reply is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommandKind {
    /// Keeps a short reply, because a rollout collects one from every device.
    ShortReply,
    /// Keeps a long reply.
    LongReply,
    /// Keeps a long reply, and never waits in the mailbox. See [`super::device_call`].
    Call,
}

impl CommandKind {
    /// The size to which the reply is truncated.
    pub const fn reply_bytes_max(self) -> usize {
        match self {
            Self::ShortReply => SHORT_REPLY_BYTES_MAX,
            Self::LongReply | Self::Call => LONG_REPLY_BYTES_MAX,
        }
    }
}

/// The connection that a command is assigned to, until that connection reports the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandCarrier {
    pub connection: SessionId,
    /// 0 or 1.
    pub qos: QoS,
}

/// A command for a device, with its delivery state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MailboxCommand {
    pub id: CommandId,
    pub kind: CommandKind,
    /// The topic levels after `commands/`.
    pub subtopic: Option<Box<str>>,
    /// A newer command with the same key cancels this command while it is waiting. Empty means no key.
    pub key: Box<str>,
    pub payload: Bytes,
    /// The size of a payload that has been truncated; otherwise 0. Not recorded before format 11.
    pub original_payload_bytes: u32,
    /// Identifies the whole payload, if a request can repeat the command's ID; otherwise 0. From format 12 on.
    pub payload_digest: u64,
    /// The properties, in MQTT 5 encoding.
    pub properties: Box<[u8]>,
    /// Whether the command finishes only when the device replies.
    pub expects_reply: bool,
    pub created_at: Timestamp,
    pub expires_at: Timestamp,
    /// The log index at which the command, or its rollout, was created. A command that enters its mailbox late is
    /// placed by this index. 0 before format 7.
    pub order_index: u64,
    pub status: CommandStatus,
    /// How many times the command was assigned to a connection.
    pub attempts: u32,
    /// The limit on `attempts`; 0 for no limit.
    pub attempts_max: u32,
    /// The assigned connection, while a disconnect would still change the command's status.
    pub carrier: Option<CommandCarrier>,
    /// When the device acknowledged the command or replied.
    pub delivered_at: Option<Timestamp>,
    /// When the status became final. Set to the deadline if the log entry has no timestamp.
    pub done_at: Option<Timestamp>,
    /// Boxed to save memory, because waiting commands are numerous and do not use this field.
    pub ending: Option<Box<CommandEnding>>,
}

/// Details of how a command finished, in addition to its status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandEnding {
    /// The reply, unless the device sent an empty one.
    Reply(CommandReply),
    /// The newer command that replaces this one. An in-flight command is canceled only if it is not acknowledged.
    ReplacedBy(CommandId),
    /// The error code of the device's PUBACK.
    Rejected(Reason),
    /// The last permitted attempt was not acknowledged.
    OutOfAttempts,
    /// The device never receives this call.
    NotSent(NotSentCause),
    /// A quota had no room for the command, and its publisher's protocol could not say so.
    OverQuota,
}

/// A device's reply to a command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommandReply {
    /// The reply, or its beginning.
    pub kept: Bytes,
    /// The size of the whole reply; 0 before format 11.
    pub original_bytes: u32,
}

impl CommandReply {
    /// Copies up to `bytes_max` bytes of a reply.
    pub fn new(reply: &[u8], bytes_max: usize) -> Self {
        let kept = Bytes::copy_from_slice(&reply[..reply.len().min(bytes_max)]);
        Self { kept, original_bytes: u32::try_from(reply.len()).unwrap_or(u32::MAX) }
    }

    /// `None` for an empty reply, which needs no memory.
    pub fn into_ending(self) -> Option<Box<CommandEnding>> {
        (self != Self::default()).then(|| Box::new(CommandEnding::Reply(self)))
    }
}

impl MailboxCommand {
    /// Creates a waiting command that has no subtopic, key or properties, and expects no reply.
    pub fn new(id: CommandId, payload: Bytes, now: Timestamp, lifetime_s: u32) -> Self {
        Self {
            id,
            kind: CommandKind::ShortReply,
            subtopic: None,
            key: Box::default(),
            payload,
            original_payload_bytes: 0,
            payload_digest: 0,
            properties: Box::default(),
            expects_reply: false,
            created_at: now,
            expires_at: now.plus_seconds(lifetime_s.into()),
            order_index: 0,
            status: CommandStatus::Waiting,
            attempts: 0,
            attempts_max: 0,
            carrier: None,
            delivered_at: None,
            done_at: None,
            ending: None,
        }
    }

    /// Sets [`Self::payload_digest`] of a new command.
    #[must_use]
    pub fn with_payload_digest(self) -> Self {
        Self { payload_digest: digest(&self.payload), ..self }
    }

    /// The first field in which a new command with the same ID asks for something else than this one. A retry may have
    /// another deadline. Without a digest, only the size and the kept part of the payload can be compared.
    pub fn difference_from(&self, new: &Self) -> Option<&'static str> {
        let has_other_payload = match (self.payload_digest, self.original_payload_bytes) {
            (0, 0) => self.payload != new.payload,
            (0, bytes) => bytes as usize != new.payload.len() || !new.payload.starts_with(&self.payload),
            (known, _) => known != digest(&new.payload),
        };
        let fields = [
            ("subtopic", self.subtopic != new.subtopic),
            ("payload", has_other_payload),
            ("kind of reply", self.expects_reply != new.expects_reply),
            ("key", self.key != new.key),
            ("max_attempts", self.attempts_max != new.attempts_max),
        ];
        fields.into_iter().find_map(|(field, differs)| differs.then_some(field))
    }

    /// The truncated reply; empty if there is none.
    pub fn reply(&self) -> &[u8] {
        if let Some(CommandEnding::Reply(reply)) = self.ending.as_deref() { &reply.kept } else { &[] }
    }

    /// The size of the whole reply; `None` without a reply, and before format 11.
    pub fn original_reply_bytes(&self) -> Option<u32> {
        let CommandEnding::Reply(reply) = self.ending.as_deref()? else { return None };
        Some(reply.original_bytes).filter(|bytes| *bytes > 0)
    }

    /// A copy that keeps at most `bytes_max` bytes of the reply.
    #[must_use]
    pub fn with_reply_up_to(self: &Arc<Self>, bytes_max: usize) -> Arc<Self> {
        let mut command = Arc::clone(self);
        if self.reply().len() > bytes_max
            && let Some(CommandEnding::Reply(reply)) = Arc::make_mut(&mut command).ending.as_deref_mut()
        {
            reply.kept = Bytes::copy_from_slice(&reply.kept[..bytes_max]);
        }
        command
    }

    /// The newer command that canceled this one.
    pub fn replaced_by(&self) -> Option<CommandId> {
        self.successor().filter(|_| self.is_done())
    }

    /// Why the command has failed, unless the device's reply is the reason.
    pub fn failure_reason(&self) -> Option<String> {
        match self.ending.as_deref()? {
            CommandEnding::Rejected(reason) => Some(format!(
                "the device rejected the command with PUBACK 0x{:02X} ({reason})",
                reason.byte()
            )),
            CommandEnding::OutOfAttempts => Some(format!(
                "attempt {0} of {0} was not acknowledged; the device may have executed the command",
                self.attempts_max
            )),
            CommandEnding::NotSent(cause) => Some(format!("not sent: {cause}")),
            CommandEnding::OverQuota => Some(
                "not sent, because the device's mailbox or the quota of command bytes was full".to_owned(),
            ),
            CommandEnding::Reply(_) | CommandEnding::ReplacedBy(_) => None,
        }
    }

    /// The newer command with the same key, because of which this command is not sent again.
    pub fn successor(&self) -> Option<CommandId> {
        if let CommandEnding::ReplacedBy(id) = self.ending.as_deref()? { Some(*id) } else { None }
    }

    /// Whether the status is final.
    pub fn is_done(&self) -> bool {
        self.done_at.is_some()
    }

    /// Whether a reply would finish the command. A reply to a command that was never sent cannot be valid.
    pub fn awaits_reply(&self) -> bool {
        self.expects_reply && self.attempts > 0 && !self.is_done()
    }

    /// The size that counts toward `quotas.command_bytes_max`.
    pub fn counted_bytes(&self) -> u64 {
        let texts = self.subtopic.as_deref().map_or(0, str::len) + self.key.len();
        (OVERHEAD_BYTES + texts + self.payload.len() + self.properties.len() + self.reply().len()) as u64
    }

    /// The command's canonical topic.
    pub fn topic(&self, device: &DeviceId) -> String {
        let id = self.expects_reply.then(|| self.id.to_string());
        let levels = [DEVICES, device.as_str(), "commands"].into_iter();
        levels.chain(self.subtopic.as_deref()).chain(id.as_deref()).collect::<Vec<_>>().join("/")
    }

    /// The MQTT 5 properties to send at `now`; `None` if the deadline has passed.
    pub fn properties_at(&self, device: &DeviceId, now: Timestamp) -> Option<Vec<u8>> {
        let left_s = self.expires_at.nanoseconds.saturating_sub(now.nanoseconds).div_ceil(1_000_000_000);
        let left_s = u32::try_from(left_s).unwrap_or(u32::MAX);
        let mut properties = Vec::new();
        Properties::from_checked(&self.properties).write_with_expiry(left_s, &mut properties);
        if self.expects_reply {
            let topic = format!("{DEVICES}/{device}/{REPLIES}{}", self.id);
            Property::ResponseTopic(&topic).write(&mut properties).expect("ids are short");
        }
        (left_s > 0).then_some(properties)
    }

    /// Sets the final status, and frees the data that is needed only for sending.
    pub(super) fn finish(&mut self, status: CommandStatus, at: Option<Timestamp>) {
        (self.status, self.carrier, self.done_at) = (status, None, at.or(Some(self.expires_at)));
        self.properties = Box::default();
        if status != CommandStatus::Canceled && self.successor().is_some() {
            self.ending = None;
        }
        if self.payload.len() > SHOWN_BYTES_MAX {
            self.payload = Bytes::copy_from_slice(&self.payload[..SHOWN_BYTES_MAX]);
        }
    }

    /// Releases the command from its connection. A QoS 0 command may already have been written, so it is never resent.
    pub(super) fn leave_carrier(&mut self, at: Option<Timestamp>) {
        match self.carrier.take().map(|carrier| carrier.qos) {
            None => {}
            Some(QoS::AtMostOnce) if self.expects_reply => {}
            // The caller of a call is told `sent` only if the connection has reported the write.
            Some(QoS::AtMostOnce) if !self.is_call() => self.finish(CommandStatus::Sent, at),
            Some(_) => self.requeue(at),
        }
    }

    /// Makes a sent command wait for the next connection, unless it was replaced or has no attempts left.
    pub(super) fn requeue(&mut self, at: Option<Timestamp>) {
        self.carrier = None;
        if self.successor().is_some() {
            self.finish(CommandStatus::Canceled, at);
        } else if self.attempts_max == 0 || self.attempts < self.attempts_max {
            self.status = CommandStatus::Waiting;
        } else if !self.expects_reply {
            // Otherwise the command stays sent: a device that has rebooted can still reply.
            self.ending = Some(Box::new(CommandEnding::OutOfAttempts));
            self.finish(CommandStatus::Failed, at);
        }
    }
}

/// Never 0.
fn digest(payload: &[u8]) -> u64 {
    u64::from_be_bytes(*Sha256::digest(payload).first_chunk().expect("a hash has 32 bytes")).max(1)
}

/// A command that a connection must send.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handover {
    pub device: DeviceId,
    pub command: Arc<MailboxCommand>,
    /// The connection, and the QoS of its subscription.
    pub carrier: CommandCarrier,
    /// The node epoch in which the connection was opened.
    pub epoch: u64,
    /// The topic name in the form that the subscription matched.
    pub name: Arc<str>,
    /// The MQTT 5 identifiers of the matching subscriptions.
    pub identifiers: Vec<u32>,
    /// Whether the recipient is a live view of the API, which does not affect the command's status.
    pub is_for_view: bool,
}

/// How a publish to a topic affects device commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MailboxUse {
    /// A QoS 1 publish becomes a command with a lifetime of at most this many seconds.
    Command(u32),
    /// The publish is a reply to a command; `true` means that the command failed.
    Reply(CommandId, bool),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_two_forms_of_a_reply_name_a_command() {
        let id = CommandId(0xab);
        assert_eq!(CommandId::of_reply(&format!("events/replies/{id}")), Some((id, false)));
        assert_eq!(CommandId::of_reply(&format!("events/replies/{id}/failed")), Some((id, true)));
        for other in
            ["events/replies/ab", "events/replies/+0000000000000ab", "state/replies/00000000000000ab"]
        {
            assert_eq!(CommandId::of_reply(other), None, "{other}");
        }
        assert_eq!(CommandId::of_reply(&format!("events/replies/{id}/progress")), None);
    }

    /// "lock" with the key of an earlier "unlock" got that call's outcome, and was never sent.
    #[test]
    fn a_changed_byte_of_the_payload_is_found_whatever_the_command_still_keeps() {
        let call = |payload: &[u8], timeout_s| {
            MailboxCommand::call(
                CommandId(1),
                Bytes::copy_from_slice(payload),
                Timestamp::default(),
                timeout_s,
            )
        };
        for bytes in [1, SHOWN_BYTES_MAX, SHOWN_BYTES_MAX + 1, PAYLOAD_BYTES_MAX] {
            let payload = vec![0; bytes];
            let pending = call(&payload, 10).with_payload_digest();
            let mut finished = MailboxCommand { original_payload_bytes: bytes as u32, ..pending.clone() };
            finished.finish(CommandStatus::Succeeded, None);
            let outcome = MailboxCommand::clone(&Arc::new(finished.clone()).outcome_only());
            for first in [pending, finished, outcome] {
                let without_digest = MailboxCommand { payload_digest: 0, ..first.clone() };
                for kept in [&first, &without_digest] {
                    assert_eq!(kept.difference_from(&call(&payload, 3)), None);
                    assert_eq!(kept.difference_from(&call(&payload[1..], 10)), Some("payload"));
                }
                for position in [0, bytes / 2, bytes - 1] {
                    let mut other = payload.clone();
                    other[position] = 1;
                    assert_eq!(first.difference_from(&call(&other, 10)), Some("payload"));
                }
            }
        }
    }

    #[test]
    fn nothing_is_sent_from_the_deadline_on() {
        let (device, now) = (DeviceId::new("d"), Timestamp::default());
        let command = MailboxCommand::new(CommandId(1), Bytes::new(), now, 10);
        let left = |at| command.properties_at(&device, at).map(|it| Properties::from_checked(&it).expiry_s());
        assert_eq!(left(now.plus_seconds(3)), Some(Some(7)));
        assert_eq!(left(now.plus_seconds(10)), None);
    }
}
