//! Lifecycle events: notifications about a device that the server publishes to `$lifecycle/DEVICE/TYPE`.

use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Serialize;
use smol_str::SmolStr;

use super::address::CanonicalTopic;
use super::alarm::AlarmLabels;
use super::alarm::event::AlarmDetails;
use super::connection_event::End;
use super::device_call::CallOutcome;
use super::device_command::MailboxCommand;
use super::device_type::DeviceType;
use super::id::{DeviceId, RegistryId};
use super::stamp::Stamp;
use super::timestamp::Timestamp;

/// The low bits of a sequence number, which count events within one log entry. With 20 bits, JavaScript represents
/// sequence numbers exactly for the first eight billion entries.
const SERIAL_BITS: u32 = 20;

/// The type of a lifecycle event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LifecycleKind {
    /// A connection began.
    Connected,
    /// A connection ended.
    Disconnected(End),
    /// The device was created.
    Created,
    /// The device's name, description, labels, aliases or disabled status changed.
    Updated,
    /// The device was deleted.
    Deleted,
    /// A command for the device finished.
    Command,
    /// The device has not published for as long as its threshold.
    Silent,
    /// A silent device has published, or is no longer watched.
    Resumed,
    /// An alarm was raised, acknowledged or cleared.
    Alarm,
}

impl LifecycleKind {
    /// One event of each kind.
    pub const ALL: [Self; 9] = [
        Self::Connected,
        Self::Disconnected(End::Disconnected),
        Self::Created,
        Self::Updated,
        Self::Deleted,
        Self::Command,
        Self::Silent,
        Self::Resumed,
        Self::Alarm,
    ];

    /// The last level of the event's topic.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Connected => "connected",
            Self::Disconnected(_) => "disconnected",
            Self::Created => "created",
            Self::Updated => "updated",
            Self::Deleted => "deleted",
            Self::Command => "command",
            Self::Silent => "silent",
            Self::Resumed => "resumed",
            Self::Alarm => "alarm",
        }
    }

    /// Why a connection has ended.
    pub const fn reason(self) -> Option<End> {
        if let Self::Disconnected(reason) = self { Some(reason) } else { None }
    }

    /// The inverse of [`Self::as_str`] and [`Self::reason`].
    pub fn parse(text: &str, reason: Option<End>) -> Option<Self> {
        let others = Self::ALL.into_iter().filter(|kind| kind.reason().is_none());
        reason.map(Self::Disconnected).into_iter().chain(others).find(|kind| kind.as_str() == text)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LifecycleEvent {
    pub kind: LifecycleKind,
    /// The registry of the device.
    pub registry: RegistryId,
    pub device: DeviceId,
    pub device_type: DeviceType,
    /// The device name at the time of the event.
    pub name: SmolStr,
    /// `None` if the log entry has no timestamp, as for a node eviction or a deleted credential. The publishing node
    /// then uses its current time.
    pub at: Option<Timestamp>,
    /// Grows with each event.
    pub sequence: u64,
    /// Whether the device has a connection afterwards.
    pub is_online: bool,
    /// The client ID and address, for connection events.
    pub client: Option<(SmolStr, Option<IpAddr>)>,
    /// The finished command, for command events.
    pub command: Option<Arc<MailboxCommand>>,
    pub silence: Option<SilenceDetails>,
    pub alarm: Option<Box<AlarmDetails>>,
}

/// The fields of the events `silent` and `resumed`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SilenceDetails {
    /// `None` before the device's first report.
    pub last_report: Option<Timestamp>,
    /// For `silent`.
    pub threshold_s: Option<u32>,
    /// For `resumed`: false if the device merely stopped being watched.
    pub has_reported: Option<bool>,
}

#[derive(Serialize)]
struct Payload<'a> {
    r#type: &'static str,
    device_id: &'a str,
    device_name: &'a str,
    /// Only for applications.
    #[serde(skip_serializing_if = "Option::is_none")]
    device_type: Option<&'static str>,
    time: String,
    sequence: u64,
    online: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    command: Option<CommandFields<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_report_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    silent_after_s: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reported: Option<bool>,
    #[serde(flatten)]
    alarm: Option<AlarmPayload<'a>>,
}

/// The fields of the event `alarm`, except the rule's own.
#[derive(Serialize)]
struct AlarmPayload<'a> {
    alarm: &'a str,
    alarm_id: String,
    key: &'a str,
    labels: &'a AlarmLabels,
    state: &'static str,
    severity: &'static str,
    raised_time: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    cleared_time: Option<String>,
}

/// The API representation of a command, without its payload.
#[derive(Serialize)]
struct CommandFields<'a> {
    id: String,
    status: &'static str,
    done: bool,
    attempts: u32,
    created_time: String,
    delivered_time: Option<String>,
    expires_time: String,
    /// In base64.
    reply: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    reply_bytes: Option<u32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    call: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<&'static str>,
    replaced_by: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure_reason: Option<String>,
    subtopic: &'a str,
    key: &'a str,
}

impl<'a> CommandFields<'a> {
    fn of(command: &'a MailboxCommand) -> Self {
        Self {
            id: command.id.to_string(),
            status: command.status.as_str(),
            done: command.is_done(),
            attempts: command.attempts,
            created_time: command.created_at.rfc3339(),
            delivered_time: command.delivered_at.map(Timestamp::rfc3339),
            expires_time: command.expires_at.rfc3339(),
            reply: STANDARD.encode(command.reply()),
            reply_bytes: command.original_reply_bytes(),
            call: command.is_call(),
            outcome: command.final_outcome().map(CallOutcome::as_str),
            replaced_by: command.replaced_by().map(|id| id.to_string()).unwrap_or_default(),
            failure_reason: command.failure_reason(),
            subtopic: command.subtopic.as_deref().unwrap_or_default(),
            key: &command.key,
        }
    }
}

impl LifecycleEvent {
    /// The sequence number of the event with this stamp.
    pub fn sequence_of(stamp: Stamp) -> u64 {
        stamp.index << SERIAL_BITS | u64::from(stamp.serial).min((1 << SERIAL_BITS) - 1)
    }

    pub fn topic(&self) -> CanonicalTopic {
        CanonicalTopic::lifecycle(&self.device, self.kind.as_str())
    }

    /// The JSON payload. `now` is used if the event has no timestamp.
    pub fn payload(&self, now: Timestamp) -> Bytes {
        let text =
            |at: Timestamp| Timestamp::from_nanoseconds(at.nanoseconds / 1_000_000 * 1_000_000).rfc3339();
        let time = self.at.unwrap_or(now);
        let clearing = self.alarm.as_ref().and_then(|alarm| alarm.kind.clearing());
        let payload = Payload {
            r#type: self.kind.as_str(),
            device_id: self.device.as_str(),
            device_name: &self.name,
            device_type: self.device_type.is_application().then(|| self.device_type.as_str()),
            time: text(time),
            sequence: self.sequence,
            online: self.is_online,
            client_id: self.client.as_ref().map(|(client_id, _)| client_id.as_str()),
            address: self.client.as_ref().and_then(|(_, address)| address.map(|it| it.to_string())),
            reason: self.kind.reason().map(End::code).or(clearing.map(|(reason, _)| reason.as_str())),
            command: self.command.as_deref().map(CommandFields::of),
            last_report_time: self.silence.and_then(|it| it.last_report).map(text),
            silent_after_s: self.silence.and_then(|it| it.threshold_s),
            reported: self.silence.and_then(|it| it.has_reported),
            alarm: self.alarm.as_deref().map(|alarm| AlarmPayload {
                alarm: &alarm.name,
                alarm_id: alarm.id(&self.device).to_string(),
                key: alarm.key.as_str(),
                labels: &alarm.labels,
                state: alarm.kind.as_str(),
                severity: alarm.severity.as_str(),
                raised_time: text(alarm.raised_at),
                cleared_time: clearing.map(|(_, at)| text(at.unwrap_or(time))),
            }),
        };
        let mut json = serde_json::to_vec(&payload).expect("texts and numbers are JSON");
        if let Some(alarm) = &self.alarm {
            // The fields are JSON already, so they go in front of the closing brace as they are.
            json.pop();
            json.extend([r#","fields":"#, alarm.fields.json(), "}"].into_iter().flat_map(str::bytes));
        }
        json.into()
    }
}
