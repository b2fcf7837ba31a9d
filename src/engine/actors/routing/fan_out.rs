//! Sends a message along its route: it is encoded once for each name, QoS and set of options, whatever the number of
//! subscribers.

use std::sync::Arc;
use std::time::Instant;

use crate::actors::address::slot::{LocalSlot, PendingSlot};
use crate::actors::message::route::{
    NameTargets, PacketOptions, Route, ShardTargets, SharedSubscriptionTarget,
};
use crate::actors::message::{AssignedMessage, OutgoingMessage, ReceivedPacket, author};
use crate::actors::shard::frame::{self, AcknowledgedFrame, SharedPayload};
use crate::actors::shard::inbox::ShardBatch;
use crate::actors::shard::{ShardState, Shards};
use crate::actors::space::shared_subscriptions::ConnectedMember;
use crate::actors::space::table::Spaces;
use crate::actors::space::traffic::TenantKey;
use crate::mqtt::packet::burst::Burst;
use crate::mqtt::properties::Properties;
use crate::mqtt::qos::QoS;
use crate::store::CatalogHandle;

/// Lazily encodes a message for subscribers that share a topic name and options: once for QoS 0, and once for QoS 1 and
/// 2.
struct Encoder<'a> {
    targets: &'a NameTargets,
    message: &'a OutgoingMessage<'a>,
    plain: Option<SharedPayload>,
    acknowledged: Option<AcknowledgedFrame>,
}

impl<'a> Encoder<'a> {
    fn new(targets: &'a NameTargets, message: &'a OutgoingMessage<'a>) -> Self {
        Self { targets, message, plain: None, acknowledged: None }
    }

    /// The QoS 0 packet, which may be encoded into `scratch`, and its separate payload if that is large.
    fn plain<'s>(&'s mut self, scratch: &'s mut Vec<u8>) -> (&'s [u8], &'s SharedPayload) {
        if let Some(packet) = received(self.message, self.targets, QoS::AtMostOnce) {
            return (packet.bytes, &None);
        }
        let payload = self.plain.get_or_insert_with(|| {
            let NameTargets { name, options, .. } = self.targets;
            if options.is_view {
                return encode_for_view(scratch, self.targets, self.message);
            }
            frame::encode_plain(scratch, name, self.message, options, retain(self.message, options))
        });
        (scratch, payload)
    }

    /// The packet with QoS 1 or 2.
    fn acknowledged(&mut self, scratch: &mut Vec<u8>, qos: QoS) -> &AcknowledgedFrame {
        let frame = self.acknowledged.get_or_insert_with(|| {
            if let Some(packet) = received(self.message, self.targets, QoS::AtLeastOnce) {
                return AcknowledgedFrame::received(packet);
            }
            // Encoding overwrites the QoS 0 packet in `scratch`.
            self.plain = None;
            let NameTargets { name, options, .. } = self.targets;
            frame::encode_acknowledged(scratch, name, self.message, options, retain(self.message, options))
        });
        frame.set_qos(qos);
        frame
    }
}

/// Encodes a message with its author. Live views always use QoS 0.
#[cold]
#[inline(never)]
fn encode_for_view(
    scratch: &mut Vec<u8>,
    targets: &NameTargets,
    message: &OutgoingMessage<'_>,
) -> SharedPayload {
    let properties = author::prepended(message.author, message.properties);
    let message = OutgoingMessage { properties: Properties::from_checked(&properties), ..message.clone() };
    frame::encode_plain(
        scratch,
        &targets.name,
        &message,
        &targets.options,
        retain(&message, &targets.options),
    )
}

/// The packet that a message came in, if these subscribers get the same bytes at this QoS.
#[inline]
fn received<'a>(
    message: &'a OutgoingMessage<'_>,
    targets: &NameTargets,
    qos: QoS,
) -> Option<&'a ReceivedPacket<'a>> {
    message
        .received
        .as_ref()
        .filter(|packet| message.qos == qos && targets.takes_received(packet.has_properties))
}

/// The RETAIN flag of a live delivery, which is set only for subscribers with Retain As Published.
fn retain(message: &OutgoingMessage<'_>, options: &PacketOptions) -> bool {
    message.retain && options.retain_as_published
}

/// Delivers a message from its publisher's shard to the local outboxes, and to the send buffers for other nodes.
///
/// Returns how many other nodes have yet to acknowledge it; `pending`, if any, is settled once by each of them.
pub fn deliver(
    shard: &mut ShardState,
    route: &Route,
    message: &OutgoingMessage<'_>,
    pending: Option<PendingSlot>,
) -> u16 {
    if route.is_empty() {
        shard.handle().counters.messages_unmatched.add(1);
        return 0;
    }
    deliver_here(shard, route, message);
    if route.is_local() {
        0
    } else {
        shard.forward(route, message, pending) + assign_to_member(shard, route, message, pending)
    }
}

/// As [`deliver`], but deduplicates a QoS 2 message by its tag. Skips local sessions and shared subscriptions if this
/// node has already delivered it to them. Other nodes deduplicate for their own sessions.
#[inline(never)]
pub fn deliver_once(
    shard: &mut ShardState,
    (spaces, catalog): (&Spaces, &CatalogHandle),
    route: &Route,
    message: &OutgoingMessage<'_>,
    pending: Option<PendingSlot>,
) -> u16 {
    let Some(tag) = message.tag.filter(|_| !route.is_empty()) else {
        return deliver(shard, route, message, pending);
    };
    if !route.names.is_empty() && spaces.seen.insert(tag, catalog) {
        deliver_here(shard, route, message);
    }
    let is_assigned = !route.groups.is_empty() && spaces.assigned.insert(tag, catalog);
    shard.forward(route, message, pending)
        + if is_assigned { assign_to_member(shard, route, message, pending) } else { 0 }
}

/// Sends a message to one member of each shared subscription. Returns how many acknowledgements other nodes owe.
#[inline]
fn assign_to_member(
    shard: &mut ShardState,
    route: &Route,
    message: &OutgoingMessage<'_>,
    pending: Option<PendingSlot>,
) -> u16 {
    // The count must fit into a `u16`. Further shared subscriptions still get the message, but are not awaited.
    let awaited = |missing: u16| pending.filter(|_| missing < u16::MAX / 2);
    route.groups.iter().fold(0, |missing, target| {
        (missing + shard.clean_shared_subscriptions().dispatch(target, message, awaited(missing)))
            .min(u16::MAX / 2)
    })
}

/// Delivers a run of QoS 0 packets unchanged to the [`Route::verbatim_targets`].
pub(crate) fn deliver_burst(shard: &mut ShardState, shards: &[ShardTargets], burst: Burst<'_>) {
    for targets in shards {
        for (_, list) in &targets.by_qos {
            if shard.is_direct(targets.shard) {
                list.iter().for_each(|target| shard.deliver_burst(*target, burst));
            } else {
                shard.transfer_burst(targets.shard, burst, list);
            }
        }
    }
}

// Inlined, because a call costs 2 % of the instructions of a message.
#[inline(always)]
fn deliver_here(shard: &mut ShardState, route: &Route, message: &OutgoingMessage<'_>) {
    let mut scratch = std::mem::take(&mut shard.scratch);
    for group in &route.names {
        if !group.receives_from(message.publisher.as_ref()) {
            continue;
        }
        let mut encoder = Encoder::new(group, message);
        let left_out = message.publisher.filter(|_| group.options.no_local).map(LocalSlot::from);
        for targets in &group.shards {
            for (qos, list) in targets.lists(message.qos) {
                if qos == QoS::AtMostOnce {
                    let (head, payload) = encoder.plain(&mut scratch);
                    deliver_plain(shard, targets.shard, list, left_out, head, payload);
                } else {
                    let frame = encoder.acknowledged(&mut scratch, qos);
                    deliver_acknowledged(shard, targets.shard, list, left_out, frame);
                }
            }
        }
    }
    shard.scratch = scratch;
}

/// Delivers a QoS 0 packet to `targets` on shard `to`. Skips `left_out`, a No Local publisher on the current shard.
fn deliver_plain(
    shard: &mut ShardState,
    to: u16,
    targets: &Arc<[LocalSlot]>,
    left_out: Option<LocalSlot>,
    head: &[u8],
    payload: &SharedPayload,
) {
    if !shard.is_direct(to) {
        let fewer = left_out.filter(|_| to == shard.number).map(|left_out| list_without(targets, left_out));
        return shard.transfer_plain(to, head, payload, fewer.as_ref().unwrap_or(targets));
    }
    for part in without(targets, left_out) {
        part.iter().for_each(|target| shard.deliver_plain(*target, head, payload));
    }
}

/// The targets before and after the one that is left out, if it is among them.
#[inline]
fn without(targets: &[LocalSlot], left_out: Option<LocalSlot>) -> [&[LocalSlot]; 2] {
    let index = left_out.and_then(|left_out| targets.iter().position(|target| *target == left_out));
    index.map_or([targets, &[]], |index| [&targets[..index], &targets[index + 1..]])
}

#[cold]
fn list_without(targets: &[LocalSlot], left_out: LocalSlot) -> Arc<[LocalSlot]> {
    without(targets, Some(left_out)).concat().into()
}

fn deliver_acknowledged(
    shard: &mut ShardState,
    to: u16,
    targets: &Arc<[LocalSlot]>,
    left_out: Option<LocalSlot>,
    frame: &AcknowledgedFrame,
) {
    if !shard.is_direct(to) {
        let fewer = left_out.filter(|_| to == shard.number).map(|left_out| list_without(targets, left_out));
        return shard.transfer_acknowledged(to, frame, fewer.as_ref().unwrap_or(targets));
    }
    for part in without(targets, left_out) {
        part.iter().for_each(|target| shard.deliver_acknowledged(*target, frame));
    }
}

/// Adds a message for a route's local subscribers to `batches`, which is indexed by shard number.
pub(crate) fn collect(
    names: &[NameTargets],
    message: &OutgoingMessage<'_>,
    batches: &mut [ShardBatch],
    scratch: &mut Vec<u8>,
) {
    for group in names {
        if !group.receives_from(message.publisher.as_ref()) {
            continue;
        }
        let mut encoder = Encoder::new(group, message);
        for targets in &group.shards {
            // Sessions of an earlier process of this node are in the index until the node registers again, and may name
            // a shard that this process does not have.
            let Some(batch) = batches.get_mut(usize::from(targets.shard)) else { continue };
            let left_out = message.publisher.filter(|it| group.options.no_local && it.shard == targets.shard);
            for (qos, list) in targets.lists(message.qos) {
                let fewer: Arc<[LocalSlot]>;
                let mut list = list;
                if let Some(left_out) = left_out.map(LocalSlot::from) {
                    fewer = list_without(list, left_out);
                    list = &fewer;
                }
                if qos == QoS::AtMostOnce {
                    let (head, payload) = encoder.plain(scratch);
                    batch.push_plain(head, payload, list);
                } else {
                    batch.push_acknowledged(encoder.acknowledged(scratch, qos), list);
                }
            }
        }
    }
}

/// Delivers a message to local subscribers, except shared subscriptions, from a thread that is not a shard. The caller
/// must limit its own rate.
pub fn deliver_on_this_node(shards: &Shards, route: &Route, message: &OutgoingMessage<'_>) {
    deliver_sampled(shards, route, message, None);
}

/// With `read_at`, samples the latency of the first copy.
fn deliver_sampled(
    shards: &Shards,
    route: &Route,
    message: &OutgoingMessage<'_>,
    mut read_at: Option<Instant>,
) {
    if route.names.is_empty() {
        return;
    }
    let mut batches: Vec<ShardBatch> = shards.iter().map(|_| ShardBatch::new(route.tenant)).collect();
    collect(&route.names, message, &mut batches, &mut Vec::new());
    for (shard, mut batch) in shards.iter().zip(batches) {
        if !batch.is_empty() {
            batch.followed = read_at.take().map(|read_at| (0, read_at));
            shard.push(batch);
        }
    }
}

/// Delivers this node's copy of a message that every node produces. With the same `turn`, all nodes pick the same
/// member of a shared subscription, and only that member's node delivers. With `read_at`, samples the latency.
pub fn deliver_own_copy(
    shards: &Shards,
    route: &Route,
    message: &OutgoingMessage<'_>,
    turn: usize,
    read_at: Option<Instant>,
) {
    deliver_sampled(shards, route, message, read_at);
    for SharedSubscriptionTarget { name, group, .. } in &route.groups {
        let member = group.member_at(turn);
        if member.node_id.is_none() {
            deliver_to_local_member(
                shards,
                route.tenant,
                &AssignedMessage { group: group.id, hops: 0, name, message },
                member,
            );
        }
    }
}

/// Hands a message to a member of a shared subscription on this node, from a thread that is not a shard.
pub fn deliver_to_local_member(
    shards: &Shards,
    tenant: TenantKey,
    assigned: &AssignedMessage<'_>,
    member: &ConnectedMember,
) {
    let mut batch = ShardBatch::new(tenant);
    batch.push_assigned(assigned, Some(member), &mut Vec::new());
    shards[usize::from(member.slot.shard) % shards.len()].push(batch);
}
