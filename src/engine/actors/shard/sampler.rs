//! Samples the delivery latency from a publisher's socket to a subscriber's socket.
//!
//! A shard samples one message at a time. It records when the PUBLISH was read, which outbox got the first copy, and
//! when the last byte of that copy was written to the socket.

use std::time::{Duration, Instant};

use super::sample::Followed;
use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::clock;

/// One in this many PUBLISH packets is sampled, unless a sample is in progress. Reading the clock for each packet would
/// cost more than delivering it.
const SAMPLE_INTERVAL: u32 = 64;

/// After this time an unfinished sample is recorded as it is, because its subscriber is not reading.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);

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

    #[cold]
    fn start_sample(&mut self) {
        let now = clock::monotonic();
        let age = |followed: &Followed| now.saturating_duration_since(followed.read_at);
        if let Some(late) = self.sampler.followed.take_if(|followed| age(followed) > SAMPLE_TIMEOUT) {
            self.handle().delivery_times.record(age(&late));
        }
        if self.sampler.followed.is_none() {
            self.sampler.read_at = Some(now);
        }
    }

    /// Called after the message has been handed to all its subscribers.
    #[inline]
    pub fn end_sample(&mut self) {
        self.sampler.read_at = None;
    }

    /// Continues another shard's sample with the message that is delivered next.
    pub(super) fn take_sample(&mut self, read_at: Instant) {
        if self.sampler.followed.is_none() {
            self.sampler.read_at = Some(read_at);
        }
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
