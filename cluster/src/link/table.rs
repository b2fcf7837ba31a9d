//! The node epochs against which links are validated, and the list of peers.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::RwLock;

use super::intake::EpochPair;
use super::peer::LinkPeer;

/// The epoch of each node, as of the last applied entry.
#[derive(Debug, Default)]
pub(crate) struct EpochTable {
    /// Current epochs; 0 for a node that has none at the moment.
    epochs: BTreeMap<u64, u64>,
    /// The latest epoch of each node, ended or not. Removed nodes stay, so that their epochs remain fenced.
    latest: BTreeMap<u64, u64>,
}

/// Whether a link may exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EpochVerdict {
    /// Both epochs are current.
    Current,
    /// An epoch has ended and can never become current again.
    Over,
    /// This node has not yet applied the entry that starts one of the epochs.
    NotYet,
}

impl EpochTable {
    /// Replaces the current epochs; 0 for a node that has none at the moment.
    pub(crate) fn set_epochs(&mut self, epochs: &BTreeMap<u64, u64>) {
        self.epochs.clone_from(epochs);
        for (node_id, epoch) in epochs {
            let latest = self.latest.entry(*node_id).or_default();
            *latest = (*latest).max(*epoch);
        }
    }

    /// Whether the node is one that all others keep a link to.
    pub(crate) fn contains(&self, node_id: u64) -> bool {
        self.epochs.contains_key(&node_id)
    }

    /// The epochs for each outgoing link of node `own`, by peer.
    pub(crate) fn targets(&self, own: u64) -> BTreeMap<u64, EpochPair> {
        let own_epoch = self.epochs.get(&own).copied().unwrap_or_default();
        let others = self.epochs.iter().filter(|(node_id, _)| **node_id != own);
        let target = |receiver| EpochPair { sender: if receiver == 0 { 0 } else { own_epoch }, receiver };
        others.map(|(node_id, epoch)| (*node_id, target(*epoch))).collect()
    }

    /// Validates the epochs of a link from `sender` to `receiver`. A link without epochs is always allowed, because it
    /// carries only heartbeats.
    pub(crate) fn judge(&self, sender: u64, receiver: u64, epochs: EpochPair) -> EpochVerdict {
        if epochs == EpochPair::default() {
            return EpochVerdict::Current;
        }
        let verdicts = [self.judge_one(receiver, epochs.receiver), self.judge_one(sender, epochs.sender)];
        match (verdicts, epochs.sender) {
            ([of_receiver, _], 0) => of_receiver,
            ([EpochVerdict::Over, _] | [_, EpochVerdict::Over], _) => EpochVerdict::Over,
            ([EpochVerdict::NotYet, _] | [_, EpochVerdict::NotYet], _) => EpochVerdict::NotYet,
            ([EpochVerdict::Current, EpochVerdict::Current], _) => EpochVerdict::Current,
        }
    }

    fn judge_one(&self, node_id: u64, epoch: u64) -> EpochVerdict {
        if epoch != 0 && self.epochs.get(&node_id) == Some(&epoch) {
            EpochVerdict::Current
        } else if self.latest.get(&node_id).is_some_and(|latest| *latest >= epoch) {
            EpochVerdict::Over
        } else {
            EpochVerdict::NotYet
        }
    }
}

/// The peers that have a link, by node ID. The lock is never held across a callback.
#[derive(Debug, Default)]
pub(crate) struct PeerList(RwLock<BTreeMap<u64, Arc<LinkPeer>>>);

impl PeerList {
    pub(crate) fn get(&self, node_id: u64) -> Option<Arc<LinkPeer>> {
        self.0.read().get(&node_id).cloned()
    }

    pub(crate) fn get_or_add(&self, node_id: u64) -> Arc<LinkPeer> {
        Arc::clone(self.0.write().entry(node_id).or_insert_with(|| Arc::new(LinkPeer::new(node_id))))
    }

    pub(crate) fn remove(&self, node_id: u64) {
        self.0.write().remove(&node_id);
    }

    pub(crate) fn all(&self) -> Vec<Arc<LinkPeer>> {
        self.0.read().values().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_epochs_are_validated_against_the_applied_log() {
        let mut table = EpochTable::default();
        table.set_epochs(&BTreeMap::from([(1, 5), (2, 6)]));
        let judge = |table: &EpochTable, sender, receiver| table.judge(2, 1, EpochPair { sender, receiver });
        assert_eq!(judge(&table, 6, 5), EpochVerdict::Current);
        assert_eq!(judge(&table, 0, 5), EpochVerdict::Current, "it only asks whether this node is there");
        assert_eq!(judge(&table, 8, 5), EpochVerdict::NotYet);
        assert_eq!(judge(&table, 8, 4), EpochVerdict::Over);
        table.set_epochs(&BTreeMap::from([(1, 0), (2, 6)]));
        assert_eq!(judge(&table, 0, 0), EpochVerdict::Current);
        assert_eq!(judge(&table, 6, 0), EpochVerdict::Over, "nothing is delivered outside of epochs");
        assert_eq!(judge(&table, 6, 5), EpochVerdict::Over, "evicted");
        assert_eq!(judge(&table, 6, 9), EpochVerdict::NotYet);
        table.set_epochs(&BTreeMap::from([(1, 9), (2, 6)]));
        assert_eq!(judge(&table, 6, 9), EpochVerdict::Current);
    }

    #[test]
    fn links_lead_to_all_others_but_deliver_only_between_nodes_that_serve() {
        let mut table = EpochTable::default();
        table.set_epochs(&BTreeMap::from([(1, 5), (2, 6), (3, 0)]));
        let link = |sender, receiver| EpochPair { sender, receiver };
        assert_eq!(table.targets(1), BTreeMap::from([(2, link(5, 6)), (3, link(0, 0))]));
        assert_eq!(table.targets(3), BTreeMap::from([(1, link(0, 5)), (2, link(0, 6))]));
    }

    #[test]
    fn a_node_is_added_once() {
        let directory = PeerList::default();
        assert!(directory.get(3).is_none());
        let added = directory.get_or_add(3);
        directory.get_or_add(7);
        assert!(Arc::ptr_eq(&added, &directory.get_or_add(3)));
        assert_eq!(directory.all().iter().map(|peer| peer.node_id).collect::<Vec<_>>(), [3, 7]);
    }
}
