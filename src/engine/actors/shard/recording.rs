//! Records a shard's output as the recent messages of its devices, and gives the node access to their recorders.

use std::ops::Range;

use super::buffer::OutputBuffer;
use super::link::ConnectionState;
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::clock;
use crate::mqtt::frame::{FrameLimits, packet_bytes_needed};
use crate::mqtt::packet::outline::{PublishOutline, is_publish};
use crate::mqtt::version::Version;
use crate::observe::recent::entry::{MessageDirection, RecentMessage};
use crate::observe::recent::list::RingPair;
use crate::observe::recent::recorder::Recording;
use crate::observe::recent::table::ListLoan;

/// The messages in a range of whole packets of an output buffer.
fn messages_in(
    output: &OutputBuffer,
    range: Range<usize>,
    version: Version,
) -> impl Iterator<Item = RecentMessage<'_>> {
    let (mut pieces, mut rest) = (output.unwritten_in(range), &[][..]);
    std::iter::from_fn(move || {
        loop {
            if rest.is_empty() {
                rest = pieces.next()?;
            }
            let bytes = packet_bytes_needed(rest, FrameLimits { packet_bytes_max: usize::MAX }).ok()??;
            let head = rest.split_off(..bytes.min(rest.len()))?;
            if is_publish(head[0]) {
                let mut outline = PublishOutline::read(head, version);
                if head.len() < bytes {
                    // A large payload is a piece of its own.
                    outline.payload = pieces.next()?;
                }
                return Some(outline.into());
            }
        }
    })
}

/// Records messages while the allowance lasts, and returns their number.
#[inline(never)]
fn record_allowed(
    recording: &mut Recording<'_>,
    output: &OutputBuffer,
    range: Range<usize>,
    version: Version,
) -> u32 {
    let (mut messages, mut recorded) = (messages_in(output, range, version), 0);
    while recording.has_allowance()
        && let Some(message) = messages.next()
    {
        recording.push(message);
        recorded += 1;
    }
    recorded
}

impl ShardState {
    /// Records the messages that were buffered since the last write. The output has no device commands.
    #[inline(always)]
    pub(super) fn record_output(&mut self, index: u32, link: &ConnectionState) {
        let Some(recorder) = link.recorder.get() else { return };
        let mut recorder = recorder.borrow_mut();
        let count = self.outboxes[index as usize].meters.buffered_messages;
        if count == 0 || recorder.is_off() {
            return;
        }
        let Some(mut recording) = recorder.begin(MessageDirection::Out, self.tick(), self.time()) else {
            return;
        };
        let mut recorded = 0;
        if recording.has_allowance() {
            let outbox = &self.outboxes[index as usize];
            let start = link.recorded_offset.get().saturating_sub(outbox.meters.sent.bytes) as usize;
            let range = start..outbox.output.pending_bytes();
            recorded = record_allowed(&mut recording, &outbox.output, range, link.version.get());
        }
        if count > recorded {
            recording.skip(count - recorded);
        }
    }

    /// Records the messages among the first `bytes` of an output with device commands, unless they are recorded.
    #[cold]
    pub(super) fn record_gated(&mut self, index: u32, link: &ConnectionState, bytes: usize) {
        let sent_bytes = self.outboxes[index as usize].meters.sent.bytes;
        let start = link.recorded_offset.get().saturating_sub(sent_bytes) as usize;
        if start < bytes {
            self.record_range(index, link, start..bytes);
            link.recorded_offset.set(sent_bytes + bytes as u64);
        }
    }

    /// Records the messages in a range of a connection's unwritten bytes.
    #[cold]
    pub(super) fn record_range(&mut self, index: u32, link: &ConnectionState, range: Range<usize>) {
        let Some(recorder) = link.recorder.get().filter(|it| !it.borrow().is_off()) else { return };
        let mut recorder = recorder.borrow_mut();
        let Some(mut recording) = recorder.begin(MessageDirection::Out, self.tick(), self.time()) else {
            return;
        };
        for message in messages_in(&self.outboxes[index as usize].output, range, link.version.get()) {
            if recording.has_allowance() { recording.push(message) } else { recording.skip(1) }
        }
    }

    /// Records that the catalog has rejected a message after its packet was handled.
    #[cold]
    pub(super) fn record_late_rejection(&mut self, target: LocalSlot, text: &str) {
        let tick = self.tick();
        if let Some(recorder) = self.get(target).and_then(|outbox| outbox.link.as_ref()?.recorder.get())
            && let Some(mut recording) = recorder.borrow_mut().begin(MessageDirection::In, tick, clock::now())
        {
            recording.push(RecentMessage { rejection: text.as_bytes(), ..RecentMessage::default() });
        }
    }

    /// A copy of the list that a connection has borrowed, unless the connection has returned it.
    pub(super) fn copy_list(&mut self, loan: ListLoan) -> Option<RingPair> {
        let link = self.get(OutboxSlot::from(loan.connection).into())?.link.as_ref()?;
        link.recorder.get()?.borrow().copy(loan)
    }

    /// Returns the recalled lists of the connections in a range of slots. Returns whether more slots follow.
    pub(super) fn return_lists(&self, slots: Range<usize>) -> bool {
        let (now, outboxes) = (clock::now(), self.outboxes.iter().skip(slots.start).take(slots.len()));
        for recorder in outboxes.filter_map(|outbox| outbox.link.as_ref()?.recorder.get()) {
            recorder.borrow_mut().return_if_recalled(now);
        }
        slots.end < self.outboxes.len()
    }
}
