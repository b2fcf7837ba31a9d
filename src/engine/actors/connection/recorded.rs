//! Records a device's publishes as its recent messages.
//!
//! Without allowance, a message is only counted, unless it is the last PUBLISH of its read.

use std::cell::RefCell;

use super::remainder::frames;
use super::{ConnectionActor, Flow, LiveSession, Phase};
use crate::actors::refusal::MessageRefusal;
use crate::actors::shard::ShardState;
use crate::clock;
use crate::mqtt::frame::FrameLimits;
use crate::mqtt::packet::burst::Burst;
use crate::mqtt::packet::outline::{PublishOutline, is_publish};
use crate::mqtt::packet::publish::PublishRef;
use crate::mqtt::version::Version;
use crate::observe::recent::entry::{MessageDirection, RecentMessage};
use crate::observe::recent::recorder::{MessageRecorder, Recording};

/// Why the PUBLISH that is being handled is not accepted, although its connection may stay open.
#[derive(Debug)]
pub(super) enum PublishFault {
    Refused(MessageRefusal),
    /// The message gets no acknowledgement, so that the client sends it again.
    Unanswered(MessageRefusal),
    OverRate,
}

/// Why a message was not accepted; empty if it was.
#[cold]
fn rejection(fault: Option<&PublishFault>, flow: &Flow) -> String {
    match (fault, flow) {
        (Some(PublishFault::Refused(MessageRefusal::NotAllowed)), _) => "the topic is not allowed".to_owned(),
        (Some(PublishFault::Refused(refusal)), _) => format!("the message {refusal}"),
        (Some(PublishFault::Unanswered(refusal)), _) => format!("not acknowledged: the message {refusal}"),
        (Some(PublishFault::OverRate), _) => "the publish rate limit is exceeded".to_owned(),
        (None, Flow::Close(reason)) => reason.to_string(),
        (None, _) => String::new(),
    }
}

/// Whether `rest` has a complete PUBLISH.
#[inline(always)]
fn has_publish(rest: &[u8]) -> bool {
    #[inline(never)]
    fn search(rest: &[u8]) -> bool {
        frames(rest, FrameLimits { packet_bytes_max: usize::MAX }).any(|(packet, _)| is_publish(packet[0]))
    }
    match *rest {
        [] => false,
        [first, length @ ..0x80, ref body @ ..] if is_publish(first) => body.len() >= usize::from(length),
        [first, low, high @ ..0x80, ref body @ ..] if is_publish(first) => {
            body.len() >= usize::from(low & 0x7f) + 128 * usize::from(high)
        }
        _ => search(rest),
    }
}

impl LiveSession {
    /// Notes for [`Self::record`] why the current PUBLISH is not accepted.
    #[cold]
    pub(super) fn note_fault(&self, fault: PublishFault) {
        if self.reporter.is_some() {
            self.fault.set(Some(Box::new(fault)));
        }
    }

    /// Records a PUBLISH that has had the result `flow`. `rest` is what follows it in its read.
    #[inline(always)]
    pub(super) fn record(
        &mut self,
        recorder: &RefCell<MessageRecorder>,
        shard: &mut ShardState,
        (packet, rest): (&PublishRef<'_>, &[u8]),
        flow: &Flow,
    ) {
        let mut recorder = recorder.borrow_mut();
        if !matches!(flow, Flow::Continue) || self.fault.get_mut().is_some() || packet.topic.is_empty() {
            return self.record_unusual(&mut recorder, shard, (packet, rest), flow);
        }
        if recorder.is_off() {
            return;
        }
        let (is_followed, now) = (has_publish(rest), shard.time());
        if is_followed && recorder.skip_another(now) {
            return;
        }
        if let Some(mut recording) = recorder.begin(MessageDirection::In, shard.tick(), now) {
            if recording.has_allowance() || !is_followed {
                record_accepted(&mut recording, packet);
            } else {
                recording.skip(1);
            }
        }
    }

    /// As [`Self::record`], for a message that is not accepted now, or has only a topic alias.
    #[inline(never)]
    fn record_unusual(
        &mut self,
        recorder: &mut MessageRecorder,
        shard: &mut ShardState,
        (packet, rest): (&PublishRef<'_>, &[u8]),
        flow: &Flow,
    ) {
        let fault = self.fault.take();
        if matches!(flow, Flow::Later(_) | Flow::Unnumbered) || recorder.is_off() {
            return;
        }
        let Some(mut recording) = recorder.begin(MessageDirection::In, shard.tick(), shard.time()) else {
            return;
        };
        if !recording.has_allowance() && !matches!(flow, Flow::Close(_)) && has_publish(rest) {
            return recording.skip(1);
        }
        let alias = packet.topic_alias.filter(|_| packet.topic.is_empty());
        let topic = alias.and_then(|alias| self.topic_aliases.get(alias)).unwrap_or(packet.topic);
        let rejection = rejection(fault.as_deref(), flow);
        recording.push(RecentMessage {
            topic: topic.as_bytes(),
            rejection: rejection.as_bytes(),
            ..message_of(packet)
        });
    }
}

#[inline(always)]
fn message_of<'a>(&PublishRef { topic, payload, qos, retain, .. }: &PublishRef<'a>) -> RecentMessage<'a> {
    PublishOutline { qos, retain, topic: topic.as_bytes(), payload, payload_bytes: payload.len() }.into()
}

#[inline(never)]
fn record_accepted(recording: &mut Recording<'_>, packet: &PublishRef<'_>) {
    recording.push(message_of(packet));
}

/// The message in a packet of a burst to `topic`. This is much cheaper than a [`PublishOutline`].
#[inline(always)]
fn message_in_burst<'a>(packet: &'a [u8], topic: &'a str, version: Version) -> RecentMessage<'a> {
    let length_bytes = 1 + packet[1..].iter().take_while(|byte| **byte >= 0x80).count();
    let payload = &packet[1 + length_bytes + 2 + topic.len() + usize::from(version.has_properties())..];
    let payload_bytes = payload.len() as u32;
    RecentMessage { topic: topic.as_bytes(), payload, payload_bytes, ..RecentMessage::default() }
}

/// Records the first messages of a burst while the allowance lasts, and returns their number.
#[inline(never)]
fn record_allowed(recording: &mut Recording<'_>, burst: Burst<'_>, topic: &str, version: Version) -> u32 {
    let (mut packets, mut recorded) = (burst.packets(), 0);
    while recording.has_allowance()
        && let Some(packet) = packets.next()
    {
        recording.push(message_in_burst(packet, topic, version));
        recorded += 1;
    }
    recorded
}

/// Records a burst to `topic`, whose last packet has `last_bytes`. `rest` is what follows the burst in its read.
#[inline(never)]
pub(super) fn record_burst(
    recorder: &RefCell<MessageRecorder>,
    shard: &mut ShardState,
    (burst, last_bytes, rest): (Burst<'_>, usize, &[u8]),
    (topic, version): (&str, Version),
) {
    let mut recorder = recorder.borrow_mut();
    if recorder.is_off() {
        return;
    }
    let (tick, now, mut left) = (shard.tick(), shard.time(), burst.count);
    let Some(mut recording) = recorder.begin(MessageDirection::In, tick, now) else { return };
    if recording.has_allowance() {
        // A reborrow, so that the flood's path keeps the recording in registers.
        left -= record_allowed(&mut recording.reborrow(), burst, topic, version);
    }
    let keeps_last = left > 0 && !has_publish(rest);
    if left > u32::from(keeps_last) {
        recording.skip(left - u32::from(keeps_last));
    }
    if keeps_last {
        recording.push(message_in_burst(&burst.bytes[burst.bytes.len() - last_bytes..], topic, version));
    }
}

impl ConnectionActor {
    /// Records the invalid or oversized packet at the start of `bytes`, if it is a PUBLISH. `flow` is its result.
    #[cold]
    pub(super) fn record_unread(&self, shard: &mut ShardState, bytes: &[u8], flow: &Flow) {
        let (Phase::Live(session), Some(recorder)) = (&self.phase, self.link.recorder.get()) else { return };
        let (fault, mut recorder) = (session.fault.take(), recorder.borrow_mut());
        if is_publish(bytes[0])
            && !matches!(flow, Flow::Later(_))
            && let Some(mut recording) = recorder.begin(MessageDirection::In, shard.tick(), shard.time())
        {
            let outline = PublishOutline::read(bytes, self.link.version.get());
            let rejection = rejection(fault.as_deref(), flow);
            recording.push(RecentMessage { rejection: rejection.as_bytes(), ..RecentMessage::from(outline) });
        }
    }

    /// Gives the new session of a device its recorder.
    pub(super) fn start_recording(&self, shard: &ShardState) {
        let Phase::Live(session) = &self.phase else { return };
        let (Some(device), table) = (session.identity.device(), &self.environment.recent) else { return };
        let now = clock::now();
        if let Some(owner) =
            self.environment.catalog.read(|catalog| table.owner(catalog, device.as_str(), now))
        {
            let recorder = MessageRecorder::new(table, owner, session.session_lease.id, (shard.tick(), now));
            self.link.recorder.get_or_init(|| Box::new(RefCell::new(recorder)));
        }
    }
}
