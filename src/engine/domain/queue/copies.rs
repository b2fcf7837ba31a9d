//! Which queues get a message, and in what form.
//!
//! Their number has no limit of its own. A queue adds eight bytes to the command of its partition, so a million make
//! commands of a third of a megabyte, and the quotas of sessions bound them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::command::QueueCommand;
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
    /// Their partition, or [`EVERY_PARTITION`] for groups and outputs.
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
    /// For a session with No Local: whether this is the form of its own messages, or of all others.
    is_own: Option<(SessionId, bool)>,
    /// Outputs get a message as it was published, in its envelope.
    is_for_outputs: bool,
}

/// Whether a subscriber gets messages with QoS 1 and 2 through a queue.
#[inline]
pub fn is_queued(session: SessionId, granted: Grant) -> bool {
    QueueAddress::of(session).is_some() && granted.qos() != QoS::AtMostOnce
}

/// Subscription identifiers in the encoding of MQTT 5.
pub fn encode_identifiers<'a>(asked: impl Iterator<Item = &'a SubscriptionOptions>) -> Bytes {
    let mut encoded = Vec::new();
    let identifiers: BTreeSet<u32> = asked.filter_map(|asked| asked.identifier).collect();
    identifiers.into_iter().for_each(|identifier| put_subscription_identifier(&mut encoded, identifier));
    encoded.into()
}

/// The name of a [`QueuedMessage`].
pub fn name_of(topic: &str, name: &str) -> Bytes {
    if name == topic { Bytes::new() } else { Bytes::copy_from_slice(name.as_bytes()) }
}

/// The copies of a message of `topic`, in the order of their partitions. `asked` gives the options of the subscriptions
/// through which a session gets a name, or `None` if the grant says all.
pub fn copies(
    topic: &str,
    found: &Matches<SessionId>,
    mut asked: impl FnMut(SessionId, Grant, &str) -> Option<Vec<SubscriptionOptions>>,
) -> Vec<QueueCopy> {
    let mut sorted: BTreeMap<(u16, CopyForm), Vec<QueueId>> = BTreeMap::new();
    for group in found.groups.iter().filter(|group| is_sendable(&group.name)) {
        let name = name_of(topic, &group.name);
        for &(session, granted) in
            group.targets.iter().filter(|(session, granted)| is_queued(*session, *granted))
        {
            let Some(QueueAddress { partition, queue }) = QueueAddress::of(session) else { continue };
            let mut add = |form| sorted.entry((partition, form)).or_default().push(queue);
            let Some(mut asked) = asked(session, granted, &group.name) else {
                add(CopyForm { qos: granted.qos(), name: name.clone(), ..CopyForm::default() });
                continue;
            };
            let has_no_local = asked.iter().any(|asked| asked.no_local);
            form(&name, &asked, has_no_local.then_some((session, false))).into_iter().for_each(&mut add);
            if has_no_local {
                asked.retain(|asked| !asked.no_local);
                form(&name, &asked, Some((session, true))).into_iter().for_each(add);
            }
        }
    }
    sorted.into_iter().map(|((partition, form), queues)| QueueCopy { partition, queues, form }).collect()
}

fn form(name: &Bytes, asked: &[SubscriptionOptions], is_own: Option<(SessionId, bool)>) -> Option<CopyForm> {
    asked.iter().map(|asked| asked.qos).max().filter(|qos| *qos != QoS::AtMostOnce).map(|qos| CopyForm {
        qos,
        name: name.clone(),
        identifiers: encode_identifiers(asked.iter()),
        retain_as_published: asked.iter().any(|asked| asked.retain_as_published),
        is_own,
        is_for_outputs: false,
    })
}

/// Adds the copy for these outputs, which is the last.
pub fn add_outputs(copies: &mut Vec<QueueCopy>, queues: Vec<QueueId>) {
    if !queues.is_empty() {
        let form = CopyForm { is_for_outputs: true, ..CopyForm::default() };
        copies.push(QueueCopy { partition: EVERY_PARTITION, queues, form });
    }
}

/// The copy for outputs, if there is one. It alone takes live messages with QoS 0.
#[inline]
pub fn of_outputs(copies: &[QueueCopy]) -> &[QueueCopy] {
    copies.last().filter(|copy| copy.form.is_for_outputs).map_or(&[], std::slice::from_ref)
}

/// The partitions that get a message, one bit each. Groups and outputs get it in the `home` of its publisher: that
/// spreads a fleet over all partitions, and keeps the order of each device.
pub fn partitions_of(copies: &[QueueCopy], home: u16) -> u64 {
    copies.iter().fold(0, |all, copy| all | 1 << copy.partition(home))
}

/// The numbers of the bits that are set.
pub fn each_partition(mut partitions: u64) -> impl Iterator<Item = u16> {
    std::iter::from_fn(move || {
        let first = (partitions != 0).then(|| partitions.trailing_zeros() as u16)?;
        partitions &= partitions - 1;
        Some(first)
    })
}

/// The commands that add a message to its queues in one partition, as it was published by the client of `origin`.
pub fn appends<'a>(
    copies: &'a [QueueCopy],
    (partition, home): (u16, u16),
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
        let (qos, retain) = (published.qos.min(*qos), published.retain && *retain_as_published);
        let message = if name.is_empty()
            && identifiers.is_empty()
            && published.envelope.is_none()
            && (qos, retain) == (published.qos, published.retain)
        {
            Arc::clone(published)
        } else {
            let (name, identifiers) = (name.clone(), identifiers.clone());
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
