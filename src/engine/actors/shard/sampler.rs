//! Samples the delivery latency from a publisher's socket to a subscriber's socket.
//!
//! A shard samples one message at a time. It records when the PUBLISH was read, which outbox got the first copy, and
//! when the last byte of that copy was written to the socket. A queued or stored message may come from another node, so
//! its sample starts from the publish time that it carries.

use std::time::{Duration, Instant};

use super::sample::Followed;
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::clock;
use crate::domain::timestamp::Timestamp;

/// One in this many PUBLISH packets is sampled, unless a sample is in progress. Reading the clock for each packet would
/// cost more than delivering it.
const SAMPLE_INTERVAL: u32 = 64;

/// After this time an unfinished sample is recorded as it is, because its subscriber is not reading.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);

/// The start of the sample, if the stored message with this log index is sampled. The index is scrambled, because
/// stored messages may recur in the log at a fixed distance.
pub fn sample_of_stored(index: u64, published_at: Timestamp) -> Option<Instant> {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let is_due = index.wrapping_mul(GOLDEN_RATIO) < u64::MAX / u64::from(SAMPLE_INTERVAL);
    is_due.then(|| instant_of(published_at)).flatten()
}

fn instant_of(at: Timestamp) -> Option<Instant> {
    clock::monotonic()
        .checked_sub(Duration::from_nanos(clock::now().nanoseconds.saturating_sub(at.nanoseconds)))
}

impl ShardState {
    /// Counts packets that are about to be delivered together, and may start a sample. [`Self::end_sample`] must
    /// follow.
    #[inline]
    pub fn begin_sample(&mut self, packets: u32) {
        self.sampler.handled += packets;
        if self.sampler.handled >= SAMPLE_INTERVAL {
            self.sampler.handled %= SAMPLE_INTERVAL;
            self.start_sample();
        }
    }

    /// As [`Self::begin_sample`], for a message from a queue that is about to be sent to `target`.
    #[inline]
    pub fn begin_queued_sample(&mut self, target: LocalSlot, published_at: Timestamp) {
        self.sampler.dequeued += 1;
        if self.sampler.dequeued >= SAMPLE_INTERVAL {
            self.sampler.dequeued = 0;
            self.start_queued_sample(target, published_at);
        }
    }

    /// The time that a message has waited for its subscriber to connect is not latency.
    #[cold]
    fn start_queued_sample(&mut self, target: LocalSlot, published_at: Timestamp) {
        let link = self.get(target).and_then(|outbox| outbox.link.as_ref());
        if link.is_some_and(|link| link.accepted_at <= published_at)
            && let Some(read_at) = instant_of(published_at)
        {
            self.take_sample(read_at);
        }
    }

    #[cold]
    fn start_sample(&mut self) {
        self.take_sample(clock::monotonic());
    }

    /// Samples the message that is delivered next, unless a sample is in progress. Another shard may have read it.
    #[cold]
    pub(super) fn take_sample(&mut self, read_at: Instant) {
        let now = clock::monotonic();
        let age = |followed: &Followed| now.saturating_duration_since(followed.read_at);
        if let Some(late) = self.sampler.followed.take_if(|followed| age(followed) > SAMPLE_TIMEOUT) {
            self.handle().delivery_times.record(age(&late));
        }
        if self.sampler.followed.is_none() {
            self.sampler.read_at = Some(read_at);
        }
    }

    /// Called after the message has been handed to all its subscribers.
    #[inline]
    pub fn end_sample(&mut self) {
        self.sampler.read_at = None;
    }

    /// Hands the current sample over to the shard that the message is sent to. Returns the read time.
    #[inline]
    pub(super) fn hand_on_sample(&mut self) -> Option<Instant> {
        self.sampler.read_at.take()
    }

    /// Called after a copy of the current message is appended to outbox `index`.
    #[inline]
    pub(super) fn sample_delivered(&mut self, index: u32) {
        if self.sampler.read_at.is_some() {
            self.follow(index);
        }
    }

    #[cold]
    fn follow(&mut self, index: u32) {
        let Some(read_at) = self.sampler.read_at.take() else { return };
        let outbox = self.outbox_at(index);
        let (generation, pending_bytes) = (outbox.generation, outbox.output.pending_bytes());
        let target = LocalSlot { index, generation };
        self.sampler.followed = Some(Followed { read_at, target, pending_bytes });
    }

    /// Called after `written` bytes of outbox `index` are written to the socket.
    #[inline]
    pub(super) fn sample_written(&mut self, index: u32, written: usize) {
        if self.sampler.followed.is_some() {
            self.note_written_of(index, written);
        }
    }

    #[cold]
    fn note_written_of(&mut self, index: u32, written: usize) {
        let Some(followed) = self.sampler.followed.as_mut().filter(|it| it.target.index == index) else {
            return;
        };
        followed.pending_bytes = followed.pending_bytes.saturating_sub(written);
        if followed.pending_bytes == 0 {
            let took = followed.read_at.elapsed();
            self.sampler.followed = None;
            self.handle().delivery_times.record(took);
        }
    }

    /// Abandons the sample if it belongs to a connection that has closed.
    pub(super) fn forget_sample(&mut self, target: LocalSlot) {
        self.sampler.followed.take_if(|followed| followed.target == target);
    }
}

#[cfg(test)]
#[path = "sampler_tests.rs"]
mod tests;
