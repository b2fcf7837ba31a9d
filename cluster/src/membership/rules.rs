//! The rules for membership changes, as pure functions.

use std::collections::{BTreeMap, BTreeSet};

use crate::entries::raft::RaftMember;
use crate::interface::node_names::node_label;

/// A learner that lags by more entries is not promoted, because it could not contribute to a quorum until it has caught
/// up.
pub(crate) const PROMOTION_LAG_MAX: u64 = 500;
/// Maximum number of voters. More would only make each commit slower.
pub(crate) const VOTERS_MAX: usize = 5;
/// The number of voters that a cluster promotes automatically as soon as it has the nodes.
pub(crate) const VOTERS_WANTED: usize = 3;

/// The leader's view of the members, which is the input to the rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MembershipSituation {
    pub(crate) leader: u64,
    pub(crate) voters: BTreeSet<u64>,
    pub(crate) learners: BTreeSet<u64>,
    /// The serving nodes, which are reachable and renew their leases.
    pub(crate) registered: BTreeSet<u64>,
    /// The nodes that are configured to stay learners.
    pub(crate) never_vote: BTreeSet<u64>,
    /// The permanently retired Raft IDs.
    pub(crate) removed: BTreeSet<u64>,
    /// Each node's replication lag in entries. Absent while its match index is unknown.
    pub(crate) lag: BTreeMap<u64, u64>,
}

/// The rule that a rejected change violates.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChangeRefusal {
    #[error("{node} is not a member of this cluster", node = node_label(*.0))]
    Unknown(u64),
    #[error("{node} was removed; its ID is never reused", node = node_label(*.0))]
    Removed(u64),
    #[error("{node} is the last voter; a cluster needs one", node = node_label(*.0))]
    LastVoter(u64),
    #[error("{node} is the leader; transfer leadership to another voter first", node = node_label(*.0))]
    Leader(u64),
    #[error(
        "without {node} only {healthy} of {voters} voters would be reachable, and {needed} must be; \
         bring nodes back or add voters first",
        node = node_label(*.node_id)
    )]
    QuorumWouldBeLost { node_id: u64, healthy: usize, voters: usize, needed: usize },
    #[error("only {healthy} of {voters} voters are reachable, and a change needs {needed}")]
    NoQuorum { healthy: usize, voters: usize, needed: usize },
    #[error("{node} is a voter already; only a learner can be promoted", node = node_label(*.0))]
    NotLearner(u64),
    #[error("{node} is a learner; only a voter can lead", node = node_label(*.0))]
    NotVoter(u64),
    #[error("{node} does not serve at present; it must be reachable and have registered", node = node_label(*.0))]
    NotRegistered(u64),
    #[error(
        "{node} lacks {lag} log entries, at most {PROMOTION_LAG_MAX} are allowed; \
         wait until it has caught up",
        node = node_label(*.node_id)
    )]
    LagTooLarge { node_id: u64, lag: u64 },
    #[error("the leader does not know the log position of {node}; wait until it has caught up", node = node_label(*.0))]
    LagUnknown(u64),
    #[error("{node} was started with cluster.vote = false; it stays a learner", node = node_label(*.0))]
    NeverVotes(u64),
    #[error("there are {VOTERS_MAX} voters already, which is the maximum")]
    EnoughVoters,
    #[error("the name {name} belongs to the member with ID {holder}, so this node keeps its name")]
    NameTaken { name: String, holder: u64 },
    #[error(
        "the name {name} belongs to another member, and the member at this address is {own}; correct node.name"
    )]
    RejoinsAsAnother { name: String, own: String },
}

/// A warning for the operator about an allowed change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Warning {
    #[error("{voters} voters tolerate no more failures than {} do; an odd number is better", voters - 1)]
    EvenVoters { voters: usize },
}

/// The smallest majority of `voters` nodes.
pub(crate) fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Rejects a new name that another member has, even a stopped one. Members that already share a name may keep it.
pub(crate) fn check_rename(
    members: &BTreeMap<u64, RaftMember>,
    node_id: u64,
    name: &str,
) -> Result<(), ChangeRefusal> {
    if members.get(&node_id).is_some_and(|own| own.name == name) {
        return Ok(());
    }
    match members.iter().find(|(_, member)| member.name == name) {
        Some((&holder, _)) => Err(ChangeRefusal::NameTaken { name: name.to_owned(), holder }),
        None => Ok(()),
    }
}

/// A joining node replaces the stopped member of its name. With a copied name, a rejoining node would replace another
/// member instead of its own, which is the one at its address.
pub(crate) fn check_rejoin_name(
    members: &BTreeMap<u64, RaftMember>,
    name: &str,
    address: &str,
) -> Result<(), ChangeRefusal> {
    let is_taken = members.values().any(|member| member.name == name && member.address != address);
    match members.values().find(|member| member.address == address) {
        Some(own) if is_taken && own.name != name => {
            Err(ChangeRefusal::RejoinsAsAnother { name: name.to_owned(), own: own.name.clone() })
        }
        _ => Ok(()),
    }
}

impl MembershipSituation {
    fn is_healthy(&self, node_id: u64) -> bool {
        (node_id == self.leader || self.registered.contains(&node_id)) && !self.removed.contains(&node_id)
    }

    fn healthy(&self, voters: &BTreeSet<u64>) -> usize {
        voters.iter().filter(|node_id| self.is_healthy(**node_id)).count()
    }

    fn known(&self, node_id: u64) -> Result<(), ChangeRefusal> {
        if self.voters.contains(&node_id) || self.learners.contains(&node_id) {
            return Ok(());
        }
        let removed = self.removed.contains(&node_id);
        Err(if removed { ChangeRefusal::Removed(node_id) } else { ChangeRefusal::Unknown(node_id) })
    }

    /// Checks that a quorum of voters is healthy.
    pub(crate) fn can_commit(&self) -> Result<(), ChangeRefusal> {
        let (healthy, voters) = (self.healthy(&self.voters), self.voters.len());
        let needed = majority(voters);
        if healthy < needed { Err(ChangeRefusal::NoQuorum { healthy, voters, needed }) } else { Ok(()) }
    }

    /// Checks that the remaining voters would have a healthy quorum without `node_id`.
    pub(crate) fn would_lose_quorum(&self, node_id: u64) -> Result<(), ChangeRefusal> {
        if !self.voters.contains(&node_id) {
            return Ok(());
        }
        let mut rest = self.voters.clone();
        rest.remove(&node_id);
        if rest.is_empty() {
            return Err(ChangeRefusal::LastVoter(node_id));
        }
        let (healthy, voters) = (self.healthy(&rest), rest.len());
        let needed = majority(voters);
        if healthy < needed {
            Err(ChangeRefusal::QuorumWouldBeLost { node_id, healthy, voters, needed })
        } else {
            Ok(())
        }
    }

    /// Whether the member may be removed.
    pub(crate) fn removal(&self, node_id: u64) -> Result<(), ChangeRefusal> {
        self.known(node_id)?;
        if self.voters.len() == 1 && self.voters.contains(&node_id) {
            return Err(ChangeRefusal::LastVoter(node_id));
        }
        if node_id == self.leader {
            return Err(ChangeRefusal::Leader(node_id));
        }
        self.can_commit()?;
        self.would_lose_quorum(node_id)
    }

    /// Whether the learner may become a voter.
    pub(crate) fn promotion(&self, node_id: u64) -> Result<Option<Warning>, ChangeRefusal> {
        self.known(node_id)?;
        if self.removed.contains(&node_id) {
            return Err(ChangeRefusal::Removed(node_id));
        }
        if !self.learners.contains(&node_id) {
            return Err(ChangeRefusal::NotLearner(node_id));
        }
        if self.never_vote.contains(&node_id) {
            return Err(ChangeRefusal::NeverVotes(node_id));
        }
        if self.voters.len() >= VOTERS_MAX {
            return Err(ChangeRefusal::EnoughVoters);
        }
        self.can_commit()?;
        self.is_fit(node_id)?;
        let voters = self.voters.len() + 1;
        Ok(voters.is_multiple_of(2).then_some(Warning::EvenVoters { voters }))
    }

    /// Checks a leadership transfer. Returns `Ok(false)` if the node is already the leader.
    pub(crate) fn transfer(&self, node_id: u64) -> Result<bool, ChangeRefusal> {
        self.known(node_id)?;
        if self.removed.contains(&node_id) {
            return Err(ChangeRefusal::Removed(node_id));
        }
        if !self.voters.contains(&node_id) {
            return Err(ChangeRefusal::NotVoter(node_id));
        }
        if node_id == self.leader {
            return Ok(false);
        }
        // Lag is not checked here, because a new leader does not know it yet. The transfer waits for the node to catch
        // up.
        if !self.is_healthy(node_id) {
            return Err(ChangeRefusal::NotRegistered(node_id));
        }
        Ok(true)
    }

    fn is_fit(&self, node_id: u64) -> Result<(), ChangeRefusal> {
        if !self.is_healthy(node_id) {
            return Err(ChangeRefusal::NotRegistered(node_id));
        }
        match self.lag.get(&node_id) {
            None => Err(ChangeRefusal::LagUnknown(node_id)),
            Some(lag) if *lag > PROMOTION_LAG_MAX => Err(ChangeRefusal::LagTooLarge { node_id, lag: *lag }),
            Some(_) => Ok(()),
        }
    }

    /// The next learner to promote automatically, if there are fewer than `wanted` voters. Above three voters it avoids
    /// an even number, which survives no more losses than one voter fewer.
    pub(crate) fn next_promotion(&self, wanted: usize) -> Option<u64> {
        let fit: Vec<u64> =
            self.learners.iter().copied().filter(|node_id| self.promotion(*node_id).is_ok()).collect();
        let possible = wanted.min(VOTERS_MAX).min(self.voters.len() + fit.len());
        let target =
            if possible > VOTERS_WANTED && possible.is_multiple_of(2) { possible - 1 } else { possible };
        fit.first().copied().filter(|_| self.voters.len() < target)
    }
}

/// The target number of voters for automatic promotion: the greater of the two settings, and at least
/// [`VOTERS_WANTED`].
pub(crate) fn voters_wanted(expect_voters: Option<u8>, voters: Option<u8>) -> usize {
    usize::from(expect_voters.max(voters).unwrap_or_default()).max(VOTERS_WANTED)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn situation(voters: &[u64], learners: &[u64], registered: &[u64]) -> MembershipSituation {
        let lag = voters.iter().chain(learners).map(|node_id| (*node_id, 0)).collect();
        MembershipSituation {
            leader: 1,
            voters: voters.iter().copied().collect(),
            learners: learners.iter().copied().collect(),
            registered: registered.iter().copied().collect(),
            lag,
            ..MembershipSituation::default()
        }
    }

    #[test]
    fn a_shared_name_can_be_kept_but_not_taken() {
        let member =
            |name: &str| RaftMember { name: name.to_owned(), address: String::new(), never_votes: false };
        let members = BTreeMap::from([(1, member("a")), (2, member("a")), (3, member("b"))]);
        assert_eq!(check_rename(&members, 2, "a"), Ok(()));
        assert_eq!(check_rename(&members, 2, "c"), Ok(()));
        assert_eq!(
            check_rename(&members, 2, "b"),
            Err(ChangeRefusal::NameTaken { name: "b".to_owned(), holder: 3 })
        );
    }

    #[test]
    fn a_removal_keeps_a_reachable_majority() {
        let all = situation(&[1, 2, 3], &[], &[1, 2, 3]);
        assert_eq!(all.removal(3), Ok(()));
        let one_dead = situation(&[1, 2, 3], &[], &[1, 2]);
        assert_eq!(one_dead.removal(3), Ok(()), "the dead one");
        let refused = ChangeRefusal::QuorumWouldBeLost { node_id: 2, healthy: 1, voters: 2, needed: 2 };
        assert_eq!(one_dead.removal(2), Err(refused), "a live one");
        let two_dead = situation(&[1, 2, 3], &[], &[1]);
        let no_quorum = ChangeRefusal::NoQuorum { healthy: 1, voters: 3, needed: 2 };
        assert_eq!(two_dead.removal(3), Err(no_quorum));
        // Two live voters are a quorum of the remaining three, but not of the four that must commit the removal.
        let half = situation(&[1, 2, 3, 4], &[], &[1, 2]);
        assert_eq!(half.removal(4), Err(ChangeRefusal::NoQuorum { healthy: 2, voters: 4, needed: 3 }));
        // One of two voters cannot commit the removal of the other.
        let pair = situation(&[1, 2], &[], &[1]);
        assert_eq!(pair.removal(2), Err(ChangeRefusal::NoQuorum { healthy: 1, voters: 2, needed: 2 }));
    }

    #[test]
    fn a_rejected_removal_names_the_rule() {
        let mut cluster = situation(&[1, 2, 3], &[4], &[1, 2, 3]);
        cluster.removed.insert(7);
        assert_eq!(cluster.removal(9), Err(ChangeRefusal::Unknown(9)));
        assert_eq!(cluster.removal(7), Err(ChangeRefusal::Removed(7)));
        assert_eq!(cluster.removal(1), Err(ChangeRefusal::Leader(1)));
        assert_eq!(cluster.removal(4), Ok(()), "a learner, dead or not");
        assert_eq!(situation(&[1], &[], &[1]).removal(1), Err(ChangeRefusal::LastVoter(1)));
    }

    #[test]
    fn a_learner_is_promoted_when_it_is_reachable_and_close() {
        let mut cluster = situation(&[1, 2], &[3, 4], &[1, 2, 4]);
        assert_eq!(cluster.promotion(3), Err(ChangeRefusal::NotRegistered(3)));
        assert_eq!(cluster.promotion(2), Err(ChangeRefusal::NotLearner(2)));
        assert_eq!(cluster.promotion(5), Err(ChangeRefusal::Unknown(5)));
        assert_eq!(cluster.promotion(4), Ok(None));
        cluster.lag.insert(4, PROMOTION_LAG_MAX + 1);
        assert_eq!(
            cluster.promotion(4),
            Err(ChangeRefusal::LagTooLarge { node_id: 4, lag: PROMOTION_LAG_MAX + 1 })
        );
        cluster.lag.remove(&4);
        assert_eq!(cluster.promotion(4), Err(ChangeRefusal::LagUnknown(4)));
        let mut never = situation(&[1, 2], &[3], &[1, 2, 3]);
        never.never_vote.insert(3);
        assert_eq!(never.promotion(3), Err(ChangeRefusal::NeverVotes(3)));
        assert_eq!(never.next_promotion(3), None);
        let three = situation(&[1, 2, 3], &[4], &[1, 2, 3, 4]);
        assert_eq!(three.promotion(4), Ok(Some(Warning::EvenVoters { voters: 4 })));
        let five = situation(&[1, 2, 3, 4, 5], &[6], &[1, 2, 3, 4, 5, 6]);
        assert_eq!(five.promotion(6), Err(ChangeRefusal::EnoughVoters));
    }

    #[test]
    fn learners_are_promoted_up_to_the_voter_target() {
        assert_eq!(situation(&[1], &[2, 3], &[1, 2, 3]).next_promotion(3), Some(2));
        assert_eq!(situation(&[1], &[2, 3], &[1, 3]).next_promotion(3), Some(3), "2 is not there");
        assert_eq!(situation(&[1, 2, 3], &[4], &[1, 2, 3, 4]).next_promotion(3), None);
        assert_eq!(situation(&[1, 2, 3], &[4], &[1, 2, 3, 4]).next_promotion(5), None, "four are no better");
        assert_eq!(situation(&[1, 2, 3], &[4, 5], &[1, 2, 3, 4]).next_promotion(5), None, "5 is not there");
        assert_eq!(situation(&[1, 2, 3], &[4, 5], &[1, 2, 3, 4, 5]).next_promotion(5), Some(4));
        assert_eq!(situation(&[1, 2, 3, 4], &[5], &[1, 2, 3, 4, 5]).next_promotion(5), Some(5));
        assert_eq!(situation(&[1, 2], &[3, 4, 5], &[1, 2, 3, 4]).next_promotion(5), Some(3));
        let mut removed = situation(&[1], &[2], &[1, 2]);
        removed.removed.insert(2);
        assert_eq!(removed.next_promotion(3), None);
        let no_quorum = situation(&[1, 2], &[3], &[1, 3]);
        assert_eq!(no_quorum.next_promotion(3), None, "it could not be committed");
        assert_eq!((voters_wanted(None, None), voters_wanted(Some(1), None)), (3, 3));
        assert_eq!((voters_wanted(Some(5), None), voters_wanted(Some(3), Some(5))), (5, 5));
    }

    #[test]
    fn leadership_is_transferred_only_to_a_serving_voter() {
        let cluster = situation(&[1, 2, 3], &[4], &[1, 2, 4]);
        assert_eq!(cluster.transfer(2), Ok(true));
        assert_eq!(cluster.transfer(1), Ok(false));
        assert_eq!(cluster.transfer(3), Err(ChangeRefusal::NotRegistered(3)));
        assert_eq!(cluster.transfer(4), Err(ChangeRefusal::NotVoter(4)));
        assert_eq!(cluster.transfer(5), Err(ChangeRefusal::Unknown(5)));
    }
}
