//! The storage node's side of a scheduled [group commit](crate::interface::group_commit).
//!
//! The nodes propose at nearly the same time, and then the leaders replicate at nearly the same time. Two short pauses
//! collect these messages, so that a round costs each node one fsync, for its own entries and the other leaders'.

use std::time::Duration;

use tokio::time::Instant;

/// The timer rounds each pause up by one or two milliseconds.
const PROPOSALS_WAIT: Duration = Duration::from_millis(1);
const APPENDS_WAIT: Duration = Duration::from_millis(2);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum CommitRound {
    #[default]
    Idle,
    /// An urgent proposal has arrived in this turn.
    Urgent,
    /// Until this time, leaders collect proposals and the log is not written.
    Proposals(Instant),
    /// Until this time, the log collects the other leaders' entries and is not written.
    Appends(Instant),
}

impl CommitRound {
    /// A leader on this node has received commands.
    pub(super) fn note_proposal(&mut self, is_scheduled: bool, now: Instant) {
        if !is_scheduled {
            *self = CommitRound::Urgent;
        } else if *self == CommitRound::Idle {
            *self = CommitRound::Proposals(now + PROPOSALS_WAIT);
        }
    }

    pub(super) fn delays_entries(self, now: Instant) -> bool {
        matches!(self, CommitRound::Proposals(until) if now < until)
    }

    /// The end of the current pause.
    pub(super) fn deadline(self) -> Option<Instant> {
        match self {
            CommitRound::Idle | CommitRound::Urgent => None,
            CommitRound::Proposals(until) | CommitRound::Appends(until) => Some(until),
        }
    }

    /// Ends a turn. Returns whether the log may be written.
    pub(super) fn end_turn(&mut self, now: Instant) -> bool {
        if self.deadline().is_some_and(|until| now < until) {
            return false;
        }
        *self = match self {
            CommitRound::Proposals(_) => CommitRound::Appends(now + APPENDS_WAIT),
            _ => CommitRound::Idle,
        };
        *self == CommitRound::Idle
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn continuous_proposals_cannot_prolong_a_pause() {
        let start = Instant::now();
        let mut round = CommitRound::default();
        let turns = [Duration::ZERO, PROPOSALS_WAIT, PROPOSALS_WAIT, PROPOSALS_WAIT + APPENDS_WAIT];
        let writes = turns.map(|elapsed| {
            round.note_proposal(true, start + elapsed);
            round.end_turn(start + elapsed)
        });
        assert_eq!(writes, [false, false, false, true]);
    }

    #[test]
    fn an_urgent_proposal_ends_the_pause() {
        let now = Instant::now();
        let mut round = CommitRound::default();
        [true, false, true].into_iter().for_each(|is_scheduled| round.note_proposal(is_scheduled, now));
        assert!(!round.delays_entries(now) && round.end_turn(now));
    }
}
