//! How a new leader knows when the leases of earlier leaders have expired: pure.
//!
//! `Q` of a leader is the latest time at which a quorum certainly followed it; each of its leases ends at `Q` + lease
//! or before (see `grants`). A new leader is elected after `Q`, so all those leases have expired one lease after its
//! election. That is the first bound, and it needs no information from other nodes. But an election takes a second, and
//! the second bound avoids waiting for that second twice.
//!
//! **The second bound.** Each voter reports to the new leader how long ago it last *proved* its support to another
//! leader: when it received the clock value that it last echoed, or when it last led itself, whichever is later. A
//! process that has done neither reports when it started, because the lock of the data directory shows that the
//! previous process was gone by then. Let `P` be the time by which a quorum had given its last proof. The quorum that
//! followed an earlier leader at its `Q` shares a voter with this quorum. That voter's proof stands for a time no later
//! than the arrival of the clock value, so `Q` ≤ `P`, and all leases have expired one lease after `P`. A voter's report
//! is final, because its stored vote names the new leader when it reports, and never names an earlier one again. A
//! delayed message makes `P` later, never earlier.
//!
//! **Voters that change.** Two quorums share a voter only if they are of the same set or of neighbouring ones. If the
//! voters have changed since `Q`, then by an entry that was written after `Q`: by the earlier leader itself, or by one
//! that was elected after `Q`. The new leader has read that entry even later. So `P` is never before the time at which
//! this node first saw the current voters.
//!
//! **The same leader.** A restarted leader continues in its term. A message sent to it before the restart cannot be
//! distinguished from one sent after, so then only the first bound counts.

use std::collections::{BTreeMap, BTreeSet};

/// What a leader knows about the leaders before it. All times are on its own clock.
#[derive(Debug)]
pub(super) struct FormerLeaders {
    /// When each voter last proved its support to one of them.
    proved_at: BTreeMap<u64, u64>,
    /// Whether this leadership began with an election.
    is_elected: bool,
    /// None of them could prove a quorum later than this.
    quorum_until: u64,
}

impl FormerLeaders {
    /// This node found itself the leader at `elected_at`.
    pub(super) fn new(elected_at: u64, is_elected: bool) -> FormerLeaders {
        FormerLeaders { proved_at: BTreeMap::new(), is_elected, quorum_until: elected_at }
    }

    /// A voter that follows this leader last proved its support to another leader at or before this time.
    pub(super) fn note(&mut self, voter: u64, proved_at: u64) {
        let known = self.proved_at.entry(voter).or_insert(proved_at);
        *known = proved_at.min(*known);
    }

    /// Recomputes the bound from the voters' reports. This node has seen these voters since `voters_since`.
    pub(super) fn refresh(&mut self, voters: &[BTreeSet<u64>], voters_since: u64) {
        if !self.is_elected || voters.is_empty() {
            return;
        }
        let of_set = |set: &BTreeSet<u64>| {
            let mut moments: Vec<u64> =
                set.iter().filter_map(|voter| self.proved_at.get(voter).copied()).collect();
            moments.sort_unstable();
            moments.get(set.len() / 2).copied()
        };
        // A set without a quorum of answers makes the whole answer `None`.
        let moments: Option<Vec<u64>> = voters.iter().map(of_set).collect();
        if let Some(proved_until) = moments.and_then(|moments| moments.into_iter().max()) {
            self.quorum_until = self.quorum_until.min(proved_until.max(voters_since));
        }
    }

    /// Every lease that another leader has granted counts from this time or earlier.
    pub(super) fn quorum_until(&self) -> u64 {
        self.quorum_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn elected() -> FormerLeaders {
        FormerLeaders::new(1_000, true)
    }

    #[test]
    fn a_quorum_of_answers_is_earlier_than_the_election() {
        let voters = [BTreeSet::from([1, 2, 3])];
        let mut former = elected();
        former.note(1, 400);
        former.refresh(&voters, 0);
        assert_eq!(
            former.quorum_until(),
            1_000,
            "the two others may have been with a leader until the election"
        );
        former.note(2, 500);
        former.refresh(&voters, 0);
        assert_eq!(former.quorum_until(), 500, "whoever had a quorum had one of these two");
        former.note(2, 900);
        former.note(3, 450);
        former.refresh(&voters, 0);
        assert_eq!(former.quorum_until(), 450);
    }

    #[test]
    fn what_is_not_certain_does_not_count() {
        let voters = [BTreeSet::from([1, 2, 3])];
        let mut again = FormerLeaders::new(1_000, false);
        let mut changed = elected();
        let mut joint = elected();
        for former in [&mut again, &mut changed, &mut joint] {
            former.note(1, 400);
            former.note(2, 400);
        }
        again.refresh(&voters, 0);
        assert_eq!(again.quorum_until(), 1_000, "it led before in this term");
        changed.refresh(&voters, 700);
        assert_eq!(changed.quorum_until(), 700, "others voted until then");
        joint.refresh(&[voters[0].clone(), BTreeSet::from([1, 4, 5])], 0);
        assert_eq!(joint.quorum_until(), 1_000, "both sets must have answered");
        joint.note(4, 600);
        joint.refresh(&[voters[0].clone(), BTreeSet::from([1, 4, 5])], 0);
        assert_eq!(joint.quorum_until(), 600);
    }
}
