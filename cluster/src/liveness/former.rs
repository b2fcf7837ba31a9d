//! Computes when all leases granted by earlier leaders have expired. Uses no clock or I/O.
//!
//! `Q` of a leader is the latest time at which a quorum certainly followed it; each of its leases ends at `Q` + lease
//! or before (see `grants`). A new leader is elected after `Q`, so all those leases have expired one lease after its
//! election. That is the first bound, and it needs no information from other nodes. But an election takes a second, and
//! the second bound avoids waiting for that second twice.
//!
//! **The second bound.** Each voter reports to the new leader how long ago it last *proved* its support for another
//! leader. That is when it received the leader timestamp that it last echoed, or when it was last the leader itself,
//! whichever is later. A process that has done neither reports its start time, because the data directory lock shows
//! that the previous process had exited by then.
//!
//! Let `P` be the time by which a quorum had given its last proof. The quorum that followed an earlier leader at its
//! `Q` shares a voter with this quorum. The timestamp that this voter echoed was taken before the voter received it, so
//! `Q` ≤ `P`, and all leases have expired one lease length after `P`. A voter's report is final, because its stored
//! vote names the new leader when it reports, and never names an earlier one again. A delayed message makes `P` later,
//! never earlier.
//!
//! **Membership changes.** Two quorums are certain to overlap only if they belong to the same or consecutive
//! configurations. Any change since `Q` was appended after `Q`, either by the earlier leader or by one elected after
//! `Q`, and the new leader saw it even later. `P` is therefore raised to the time at which this node first saw the
//! current voters.
//!
//! **The same leader.** A restarted leader continues in its term. A message sent to it before the restart cannot be
//! distinguished from one sent after, so then only the first bound counts.

use std::collections::{BTreeMap, BTreeSet};

/// An upper bound on `Q` of all earlier leaders. All times are on this node's clock.
#[derive(Debug)]
pub(super) struct FormerLeaders {
    /// When each voter last proved its support for an earlier leader.
    proved_at: BTreeMap<u64, u64>,
    /// Whether this leadership began with an election.
    is_elected: bool,
    /// No earlier leader had a confirmed quorum after this time.
    quorum_until: u64,
}

impl FormerLeaders {
    /// `elected_at` is when this node first observed its leadership.
    pub(super) fn new(elected_at: u64, is_elected: bool) -> FormerLeaders {
        FormerLeaders { proved_at: BTreeMap::new(), is_elected, quorum_until: elected_at }
    }

    /// Records that `voter` last proved its support for another leader at or before `proved_at`.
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
        // `None` unless a quorum of every voter set has reported.
        let moments: Option<Vec<u64>> = voters.iter().map(of_set).collect();
        if let Some(proved_until) = moments.and_then(|moments| moments.into_iter().max()) {
            self.quorum_until = self.quorum_until.min(proved_until.max(voters_since));
        }
    }

    /// The latest possible start time of a lease granted by another leader.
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
    fn restarts_and_membership_changes_keep_the_later_bound() {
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
