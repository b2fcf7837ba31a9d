//! Determines which queues receive a message, and with which topic name and options.
//!
//! The number of queues per message is bounded only by the session quotas. Each queue adds eight bytes to the command
//! of its partition, so a million queues result in commands of a third of a megabyte.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::command::{QueueChange, QueueCommand};
use super::message::QueuedMessage;
use super::{QueueAddress, QueueId};
use crate::domain::index::Matches;
use crate::domain::session::{EVERY_PARTITION, SessionId};
use crate::domain::subscription::{Grant, SubscriptionOptions};
use crate::mqtt::characters::is_sendable;
use crate::mqtt::packet::publish::put_subscription_identifier;
use crate::mqtt::qos::QoS;

/// The queues of one partition that get a message in the same form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueueCopy {
    /// The partition of the queues, or [`EVERY_PARTITION`] for shared subscriptions and outputs.
    partition: u16,
    queues: Vec<QueueId>,
    form: CopyForm,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
struct CopyForm {
    qos: QoS,
    name: Bytes,
    identifiers: Bytes,
    retain_as_published: bool,
    /// For a session with No Local: whether this form is for the session's own messages or for all other messages.
    is_own: Option<(SessionId, bool)>,
    /// Outputs get a message as it was published, in its envelope.
    is_for_outputs: bool,
}

/// Whether a subscriber gets messages with QoS 1 and 2 through a queue.
#[inline]
pub fn is_queued(session: SessionId, granted: Grant) -> bool {
    QueueAddress::of(session).is_some() && granted.qos() != QoS::AtMostOnce
}

/// The number of subscribers that get a message with QoS 1 or 2 through a queue.
pub fn queued_count(found: &Matches<SessionId>) -> usize {
    let subscribers = found.groups.iter().flat_map(|group| &group.targets);
    subscribers.filter(|(session, granted)| is_queued(*session, *granted)).count()
}

/// Subscription identifiers in MQTT 5 encoding.
pub fn encode_identifiers<'a>(options: impl Iterator<Item = &'a SubscriptionOptions>) -> Bytes {
    let mut encoded = Vec::new();
    let identifiers: BTreeSet<u32> = options.filter_map(|options| options.identifier).collect();
    identifiers.into_iter().for_each(|identifier| put_subscription_identifier(&mut encoded, identifier));
    encoded.into()
}

/// The value of [`QueuedMessage::name`]: empty if `name` equals the topic.
pub fn name_of(topic: &str, name: &str) -> Bytes {
    if name == topic { Bytes::new() } else { Bytes::copy_from_slice(name.as_bytes()) }
}

/// The copies of a message on `topic`, sorted by partition. See [`CopySet::add`] for `options`.
pub fn copies(
    topic: &str,
    found: &Matches<SessionId>,
    options: impl Fn(SessionId, Grant, &str) -> Option<Vec<SubscriptionOptions>>,
) -> Vec<QueueCopy> {
    let mut all = CopySet::default();
    for group in &found.groups {
        all.add(topic, &group.name, &group.targets, &options);
    }
    all.into_copies()
}

/// Collects the copies of one message from any number of its subscribers at a time.
#[derive(Debug, Default)]
pub struct CopySet(BTreeMap<(u16, CopyForm), Vec<QueueId>>);

impl CopySet {
    /// Adds the queues of subscribers that receive the message as `name`. `options` returns the options of the
    /// subscriptions through which a session receives a name, or `None` if the grant alone determines the form.
    pub fn add(
        &mut self,
        topic: &str,
        name: &str,
        subscribers: &[(SessionId, Grant)],
        options: impl Fn(SessionId, Grant, &str) -> Option<Vec<SubscriptionOptions>>,
    ) {
        let form_name = name_of(topic, name);
        for (partition, subscribers) in by_partition(name, subscribers) {
            // Nearly all subscribers of a broadcast have no options, and need no search for their form.
            let mut plain = [(QoS::AtLeastOnce, Vec::new()), (QoS::ExactlyOnce, Vec::new())];
            for &(session, granted) in subscribers.iter().filter(|(id, granted)| is_queued(*id, *granted)) {
                let queue = QueueId::of(session);
                let Some(mut options) = options(session, granted, name) else {
                    plain[usize::from(granted.qos() == QoS::ExactlyOnce)].1.push(queue);
                    continue;
                };
                let mut add = |form| self.0.entry((partition, form)).or_default().push(queue);
                let has_no_local = options.iter().any(|options| options.no_local);
                let is_own = has_no_local.then_some((session, false));
                form(&form_name, &options, is_own).into_iter().for_each(&mut add);
                if has_no_local {
                    options.retain(|options| !options.no_local);
                    form(&form_name, &options, Some((session, true))).into_iter().for_each(add);
                }
            }
            for (qos, queues) in plain.into_iter().filter(|(_, queues)| !queues.is_empty()) {
                let form = CopyForm { qos, name: form_name.clone(), ..CopyForm::default() };
                self.0.entry((partition, form)).or_default().extend(queues);
            }
        }
    }

    /// The copies, sorted by partition.
    pub fn into_copies(self) -> Vec<QueueCopy> {
        self.0.into_iter().map(|((partition, form), queues)| QueueCopy { partition, queues, form }).collect()
    }
}

/// Splits the sorted subscribers of a name by the partition of their queues, or [`EVERY_PARTITION`]. Omits connections,
/// which have no queue, and yields nothing for a name that clients would reject.
pub fn by_partition<'a>(
    name: &str,
    subscribers: &'a [(SessionId, Grant)],
) -> impl Iterator<Item = (u16, &'a [(SessionId, Grant)])> + use<'a> {
    let mut rest = if is_sendable(name) { subscribers } else { &[] };
    std::iter::from_fn(move || {
        let partition = QueueAddress::of(rest.first()?.0)?.partition;
        let end = rest.partition_point(|(id, _)| id.node == 0 && id.shard == partition);
        Some((partition, rest.split_off(..end)?))
    })
}

fn form(
    name: &Bytes,
    options: &[SubscriptionOptions],
    is_own: Option<(SessionId, bool)>,
) -> Option<CopyForm> {
    options.iter().map(|options| options.qos).max().filter(|qos| *qos != QoS::AtMostOnce).map(|qos| {
        CopyForm {
            qos,
            name: name.clone(),
            identifiers: encode_identifiers(options.iter()),
            retain_as_published: options.iter().any(|options| options.retain_as_published),
            is_own,
            is_for_outputs: false,
        }
    })
}

/// Adds the copy for these outputs, which always comes last.
pub fn add_outputs(copies: &mut Vec<QueueCopy>, queues: Vec<QueueId>) {
    if !queues.is_empty() {
        let form = CopyForm { is_for_outputs: true, ..CopyForm::default() };
        copies.push(QueueCopy { partition: EVERY_PARTITION, queues, form });
    }
}

/// The copy for outputs, if there is one. Only this copy receives live QoS 0 messages.
#[inline]
pub fn of_outputs(copies: &[QueueCopy]) -> &[QueueCopy] {
    copies.last().filter(|copy| copy.form.is_for_outputs).map_or(&[], std::slice::from_ref)
}

/// The outputs that get a message.
#[inline]
pub fn outputs(copies: &[QueueCopy]) -> &[QueueId] {
    of_outputs(copies).first().map_or(&[], |copy| &copy.queues)
}

/// Makes the `full` outputs count a message as dropped instead of queueing it. `commands` end with the [`appends`] of
/// that message.
pub fn skip_full_outputs(commands: &mut Vec<QueueCommand>, full: &[QueueId]) {
    let Some(QueueCommand::Append(queues, message)) = commands.last_mut() else { return };
    let at = message.at;
    let skipped: Vec<_> = queues.extract_if(.., |id| full.contains(id)).collect();
    if queues.is_empty() {
        commands.pop();
    }
    commands.extend(skipped.into_iter().map(|id| QueueCommand::Change(id, QueueChange::Overflow(at))));
}

/// The partitions that get a message, as a bit set. Shared subscriptions and outputs get the message in the publisher's
/// `home` partition, which spreads a fleet over all partitions and preserves the order of each device.
pub fn partitions_of(copies: &[QueueCopy], home: u16) -> u64 {
    copies.iter().fold(0, |all, copy| all | 1 << copy.partition(home))
}

/// The partition numbers in a bit set.
pub fn each_partition(mut partitions: u64) -> impl Iterator<Item = u16> {
    std::iter::from_fn(move || {
        let first = (partitions != 0).then(|| partitions.trailing_zeros() as u16)?;
        partitions &= partitions - 1;
        Some(first)
    })
}

/// The commands that append a message to its queues in one partition. `origin` is the publisher's session.
pub fn appends<'a>(
    copies: &'a [QueueCopy],
    partition: u16,
    home: u16,
    published: &'a Arc<QueuedMessage>,
    origin: Option<SessionId>,
) -> impl Iterator<Item = QueueCommand> + 'a {
    let of = |partition: u16| {
        let rest = &copies[copies.partition_point(|copy| copy.partition < partition)..];
        rest.iter().take_while(move |copy| copy.partition == partition)
    };
    let of_groups = of(EVERY_PARTITION).take_while(move |_| partition == home);
    of(partition).chain(of_groups).filter_map(move |copy| copy.append(published, origin))
}

impl QueueCopy {
    /// An estimate of the memory that the copy holds.
    pub fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.queues.capacity() * size_of::<QueueId>()
            + self.form.name.len()
            + self.form.identifiers.len()
    }

    fn partition(&self, home: u16) -> u16 {
        if self.partition == EVERY_PARTITION { home } else { self.partition }
    }

    fn append(&self, published: &Arc<QueuedMessage>, origin: Option<SessionId>) -> Option<QueueCommand> {
        let CopyForm { qos, name, identifiers, retain_as_published, is_own, is_for_outputs } = &self.form;
        if *is_for_outputs {
            return Some(QueueCommand::Append(self.queues.clone(), Arc::clone(published)));
        }
        if is_own.is_some_and(|(session, is_own)| is_own != (Some(session) == origin)) {
            return None;
        }
        let qos = published.qos.min(*qos);
        let retain = published.retain && *retain_as_published;
        let message = if name.is_empty()
            && identifiers.is_empty()
            && published.envelope.is_none()
            && (qos, retain) == (published.qos, published.retain)
        {
            Arc::clone(published)
        } else {
            let name = name.clone();
            let identifiers = identifiers.clone();
            let envelope = None;
            Arc::new(QueuedMessage {
                name,
                identifiers,
                qos,
                retain,
                envelope,
                ..QueuedMessage::clone(published)
            })
        };
        Some(QueueCommand::Append(self.queues.clone(), message))
    }
}
