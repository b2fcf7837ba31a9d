//! Tracks the batches that this process has proposed but not yet applied, so that they can be resent.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::interface::options::WINDOW_ENTRIES;

/// With this many batches in flight, another is sent only if it is full. A second batch keeps the disks busy,
/// and more would only spread the same commands over more entries.
const EAGER_ENTRIES: usize = 2;

/// A command that waits longer than this times out.
pub(crate) const COMMAND_MAX: Duration = Duration::from_secs(10);
/// A command that is committed, but not applied here because this node lags, times out after this long.
pub(crate) const COMMITTED_MAX: Duration = Duration::from_secs(30);

/// The batches in flight, in order.
#[derive(Default)]
pub(crate) struct ProposalWindow {
    batches: VecDeque<Outstanding>,
    settled: u64,
}

struct Outstanding {
    first_sequence: u64,
    commands: Vec<Bytes>,
    since: Instant,
    /// Whether the batch was sent on the current link.
    is_sent: bool,
    /// Whether the batch was sent on an earlier link, and may therefore be in the log.
    was_sent: bool,
    is_committed: bool,
}

/// A batch as it is sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OutgoingBatch {
    /// The sequence number that must be applied before this batch.
    pub(crate) after_sequence: u64,
    pub(crate) first_sequence: u64,
    pub(crate) commands: Vec<Bytes>,
}

/// A batch that will not be resent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AbandonedBatch {
    /// The batch's sequence numbers are `start..end`.
    pub(crate) start: u64,
    pub(crate) end: u64,
    /// Whether the batch may still be committed.
    pub(crate) may_be_in_log: bool,
}

impl Outstanding {
    fn end(&self) -> u64 {
        self.first_sequence + self.commands.len() as u64
    }

    fn abandoned(&self) -> AbandonedBatch {
        AbandonedBatch {
            start: self.first_sequence,
            end: self.end(),
            may_be_in_log: self.was_sent || self.is_sent,
        }
    }
}

impl ProposalWindow {
    pub(crate) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether another batch may be sent. Full batches have a larger window.
    pub(crate) fn has_room(&self, for_full_batch: bool) -> bool {
        self.batches.len() < if for_full_batch { WINDOW_ENTRIES } else { EAGER_ENTRIES }
    }

    /// Adds a batch. Sequence numbers must increase from call to call.
    pub(crate) fn push(&mut self, first_sequence: u64, commands: Vec<Bytes>, since: Instant) {
        self.batches.push_back(Outstanding {
            first_sequence,
            commands,
            since,
            is_sent: false,
            was_sent: false,
            is_committed: false,
        });
    }

    /// Removes the batches that are applied (up to `settled`) or have already failed (up to `abandoned`).
    pub(crate) fn forget(&mut self, settled: u64, abandoned: u64) {
        self.settled = self.settled.max(settled);
        let done = settled.max(abandoned);
        self.batches.retain(|batch| batch.end() > done + 1);
    }

    /// Marks all batches for resending.
    pub(crate) fn rewind(&mut self) {
        for batch in &mut self.batches {
            batch.was_sent |= batch.is_sent;
            (batch.is_sent, batch.is_committed) = (false, false);
        }
    }

    /// Removes and returns all uncommitted batches, after the leader has rejected the first of them.
    pub(crate) fn refused(&mut self) -> Vec<AbandonedBatch> {
        let refused = self.batches.iter_mut().filter(|batch| !batch.is_committed);
        let abandoned = refused.map(|batch| {
            batch.is_sent = false;
            batch.abandoned()
        });
        let abandoned = abandoned.collect();
        self.batches.retain(|batch| batch.is_committed);
        abandoned
    }

    /// Returns the next unsent batch and marks it as sent.
    pub(crate) fn next(&mut self) -> Option<OutgoingBatch> {
        let place = self.batches.iter().position(|batch| !batch.is_sent)?;
        let after_sequence = match place.checked_sub(1) {
            Some(before) => self.batches[before].end() - 1,
            None => self.settled.min(self.batches[place].first_sequence - 1),
        };
        let batch = &mut self.batches[place];
        batch.is_sent = true;
        Some(OutgoingBatch {
            after_sequence,
            first_sequence: batch.first_sequence,
            commands: batch.commands.clone(),
        })
    }

    /// Marks a batch as committed. It stays in the window until it is applied locally.
    pub(crate) fn committed(&mut self, first_sequence: u64) {
        let sent = |batch: &&mut Outstanding| batch.first_sequence == first_sequence && batch.is_sent;
        if let Some(batch) = self.batches.iter_mut().find(sent) {
            batch.is_committed = true;
        }
    }

    /// Abandons the batches that have timed out. Later batches no longer name them as predecessors.
    pub(crate) fn expire(&mut self, now: Instant) -> Vec<AbandonedBatch> {
        let is_late = |batch: &Outstanding| {
            let allowed = if batch.is_committed { COMMITTED_MAX } else { COMMAND_MAX };
            now.duration_since(batch.since) > allowed
        };
        let late = self.batches.iter().filter(|batch| is_late(batch)).map(Outstanding::abandoned).collect();
        self.batches.retain(|batch| !is_late(batch));
        late
    }

    /// Abandons all batches.
    pub(crate) fn abandon_all(&mut self) -> Vec<AbandonedBatch> {
        self.batches.drain(..).map(|batch| batch.abandoned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(sizes: &[u64]) -> ProposalWindow {
        let mut window = ProposalWindow::default();
        let mut first = 1;
        for size in sizes {
            let commands = (0..*size).map(|_| Bytes::from_static(b"x")).collect();
            window.push(first, commands, Instant::now());
            first += size;
        }
        window
    }

    fn sent(window: &mut ProposalWindow) -> Vec<(u64, u64)> {
        std::iter::from_fn(|| window.next())
            .map(|batch| (batch.after_sequence, batch.first_sequence))
            .collect()
    }

    #[test]
    fn behind_two_batches_only_full_ones_follow() {
        let mut window = ProposalWindow::default();
        let mut room = Vec::new();
        for sequence in 1..=4 {
            window.push(sequence, vec![Bytes::new()], Instant::now());
            room.push((window.has_room(false), window.has_room(true)));
        }
        assert_eq!(room, [(true, true), (false, true), (false, true), (false, false)]);
        window.forget(3, 0);
        assert!(window.has_room(false));
    }

    #[test]
    fn the_unsettled_part_is_sent_again_in_order() {
        let mut window = window(&[2, 3, 1]);
        assert_eq!(sent(&mut window), [(0, 1), (2, 3), (5, 6)]);
        assert!(sent(&mut window).is_empty());
        window.forget(2, 0);
        window.rewind();
        assert_eq!(sent(&mut window), [(2, 3), (5, 6)]);
        window.forget(4, 0);
        window.rewind();
        assert_eq!(sent(&mut window), [(2, 3), (5, 6)], "one applied by half is sent as it was");
        window.forget(6, 0);
        assert!(window.is_empty());
    }

    #[test]
    fn an_abandoned_batch_is_not_named_as_a_predecessor() {
        let mut window = window(&[2, 3, 1]);
        let _first = window.next();
        window.forget(0, 2);
        assert_eq!(sent(&mut window), [(0, 3), (5, 6)]);
        let now = Instant::now();
        window.committed(6);
        let late = window.expire(now + COMMAND_MAX + Duration::from_secs(1));
        assert_eq!(late, [AbandonedBatch { start: 3, end: 6, may_be_in_log: true }]);
        window.rewind();
        assert_eq!(sent(&mut window), [(0, 6)]);
        assert_eq!(window.abandon_all(), [AbandonedBatch { start: 6, end: 7, may_be_in_log: true }]);
    }

    #[test]
    fn a_batch_that_was_never_sent_is_known_not_to_be_in_the_log() {
        let mut window = window(&[1]);
        let late = window.expire(Instant::now() + COMMAND_MAX + Duration::from_secs(1));
        assert_eq!(late, [AbandonedBatch { start: 1, end: 2, may_be_in_log: false }]);
    }

    #[test]
    fn a_rejected_batch_may_be_in_the_log_only_if_it_was_sent_before() {
        let mut window = window(&[1, 1]);
        let _first = window.next();
        window.rewind();
        assert_eq!(sent(&mut window).len(), 2);
        let refused = window.refused();
        assert_eq!(refused[0], AbandonedBatch { start: 1, end: 2, may_be_in_log: true });
        assert_eq!(refused[1], AbandonedBatch { start: 2, end: 3, may_be_in_log: false });
        assert!(window.is_empty());
    }
}
