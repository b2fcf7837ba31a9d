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
        if !recorder.is_off()
            && let Some(mut recording) = recorder.begin(MessageDirection::In, shard.tick(), shard.time())
        {
            if recording.has_allowance() || !has_publish(rest) {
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

/// Records a burst whose last packet has `last_bytes`. `rest` is what follows the burst in its read.
#[inline(never)]
pub(super) fn record_burst(
    recorder: &RefCell<MessageRecorder>,
    shard: &mut ShardState,
    (burst, last_bytes, rest): (Burst<'_>, usize, &[u8]),
    version: Version,
) {
    let mut recorder = recorder.borrow_mut();
    if recorder.is_off() {
        return;
    }
    let Some(mut recording) = recorder.begin(MessageDirection::In, shard.tick(), shard.time()) else {
        return;
    };
    let (mut packets, mut left) = (burst.packets(), burst.count);
    while left > 0 {
        let allowed = if recording.has_allowance() { packets.next() } else { None };
        let packet = match allowed {
            Some(packet) => packet,
            None if has_publish(rest) => return recording.skip(left),
            None => {
                if left > 1 {
                    recording.skip(left - 1);
                }
                left = 1;
                &burst.bytes[burst.bytes.len() - last_bytes..]
            }
        };
        recording.push(PublishOutline::read(packet, version).into());
        left -= 1;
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
