//! The node table: allocated Raft IDs, epochs, tombstones of removed nodes, the data format and the lease length.
//!
//! The table complements the Raft membership. It is replicated, and changed by [`SystemCommand`]s in log order. An
//! *epoch* is one period in which a node serves clients, identified by the index of the entry that registered the node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::entries::command::{EvictNode, EvictionReason, SetLease, SystemChange, SystemCommand};
use crate::entries::record::{LeaseRecord, NodeRecord, NodesRecord};
use crate::interface::replica::NodeChange;

/// Identifies one run of a node's process. Commands are tagged with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ProcessId {
    pub(crate) node_id: u64,
    pub(crate) incarnation: u64,
}

/// The Raft ID of the node that bootstraps a cluster.
pub(crate) const FOUNDER_NODE_ID: u64 = 1;

/// The replicated node table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Nodes {
    entries: BTreeMap<u64, NodeRecord>,
    next_node_id: u64,
    /// The cluster's data format; 0 if none is recorded.
    format: u32,
    lease: Option<LeaseRecord>,
}

/// The lease length, as of the last applied entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseTime {
    /// The length of new leases.
    pub(crate) current: Duration,
    /// The length to assume when waiting for a lease to expire. Exceeds `current` for a while after a reduction.
    pub(crate) longest: Duration,
    /// The index of the entry that set the length, or 0.
    pub(crate) changed_index: u64,
}

impl LeaseTime {
    /// Uses the configured length, which must be the same on all nodes, because the log records none.
    pub(crate) fn unrecorded(lease: Duration) -> LeaseTime {
        LeaseTime { current: lease, longest: lease, changed_index: 0 }
    }
}

impl Default for Nodes {
    fn default() -> Nodes {
        Nodes { entries: BTreeMap::new(), next_node_id: FOUNDER_NODE_ID + 1, format: 0, lease: None }
    }
}

impl Nodes {
    /// Restores the table from a snapshot.
    pub(crate) fn from_record(record: &NodesRecord) -> Nodes {
        let entries = record.nodes.iter().map(|node| (node.node_id, node.clone())).collect();
        let next_node_id = record.next_node_id.max(FOUNDER_NODE_ID + 1);
        Nodes { entries, next_node_id, format: record.format, lease: record.lease }
    }

    /// Serializes the table for a snapshot.
    pub(crate) fn to_record(&self) -> NodesRecord {
        let nodes = self.entries.values().cloned().collect();
        NodesRecord { nodes, next_node_id: self.next_node_id, format: self.format, lease: self.lease }
    }

    /// The recorded lease length, or `unrecorded` if there is none.
    pub(crate) fn lease(&self, unrecorded: Duration) -> LeaseTime {
        let Some(lease) = self.lease else { return LeaseTime::unrecorded(unrecorded) };
        LeaseTime {
            current: Duration::from_millis(lease.lease_ms.into()),
            longest: Duration::from_millis(lease.longest_ms.into()),
            changed_index: lease.changed_index,
        }
    }

    /// The format that the cluster writes; 0 if none is recorded.
    pub(crate) fn format(&self) -> u32 {
        self.format
    }

    /// The nodes with an epoch.
    pub(crate) fn registered(&self) -> BTreeSet<u64> {
        self.entries.values().filter(|node| node.epoch != 0).map(|node| node.node_id).collect()
    }

    /// The nodes that have served and were not removed, with their current epoch; 0 for none. This node's epoch counts
    /// only if this process has registered: until then the table shows the epoch of the previous process.
    pub(crate) fn epochs(&self, own: ProcessId) -> BTreeMap<u64, u64> {
        let is_former =
            |node: &NodeRecord| node.node_id == own.node_id && node.incarnation != own.incarnation;
        let epoch = |node: &NodeRecord| if is_former(node) { 0 } else { node.epoch };
        let has_served = self
            .entries
            .values()
            .filter(|node| node.changed_index != 0 && (!node.removed || node.epoch != 0));
        has_served.map(|node| (node.node_id, epoch(node))).collect()
    }

    /// The node's epoch, if it has one.
    pub(crate) fn epoch(&self, node_id: u64) -> Option<u64> {
        self.entries.get(&node_id).map(|node| node.epoch).filter(|epoch| *epoch != 0)
    }

    /// The node's epoch, if this incarnation registered it.
    pub(crate) fn epoch_of(&self, node_id: u64, incarnation: u64) -> Option<u64> {
        let node = self.entries.get(&node_id)?;
        // A node stops serving as soon as it applies its own removal.
        (node.epoch != 0 && !node.removed && node.incarnation == incarnation).then_some(node.epoch)
    }

    pub(crate) fn get(&self, node_id: u64) -> Option<&NodeRecord> {
        self.entries.get(&node_id)
    }

    /// Whether the Raft ID has been retired permanently.
    pub(crate) fn is_removed(&self, node_id: u64) -> bool {
        self.entries.get(&node_id).is_some_and(|node| node.removed)
    }

    /// The eviction of a removed node whose process has confirmed that it will never serve in `epoch` again. `None` if
    /// the node has another epoch, which may belong to a process that still serves.
    pub(crate) fn eviction_after_fencing(&self, node_id: u64, epoch: u64) -> Option<EvictNode> {
        let reason = EvictionReason::Removed.into();
        (self.epoch(node_id) == Some(epoch)).then(|| EvictNode {
            node_id,
            epoch,
            reason,
            ..EvictNode::default()
        })
    }

    /// The retired Raft IDs.
    pub(crate) fn removed(&self) -> BTreeSet<u64> {
        self.entries.values().filter(|node| node.removed).map(|node| node.node_id).collect()
    }

    /// Every ID in the table.
    pub(crate) fn all(&self) -> impl Iterator<Item = u64> + '_ {
        self.entries.keys().copied()
    }

    /// The Raft ID allocated to a join request.
    pub(crate) fn admitted(&self, request_id: &[u8]) -> Option<u64> {
        let given = |node: &&NodeRecord| !request_id.is_empty() && node.request_id == request_id;
        self.entries.values().find(given).map(|node| node.node_id)
    }

    /// Applies a command, and returns the epoch change to report to the replica, if any.
    pub(crate) fn apply(&mut self, index: u64, command: &SystemCommand) -> Option<NodeChange> {
        match command.change.as_ref()? {
            SystemChange::Register(register) => {
                let node = self.entry(register.node_id);
                // Ignore an older incarnation, and a duplicate of an applied command.
                let is_late = register.incarnation < node.incarnation
                    || register.incarnation == node.incarnation && register.after_epoch != last_epoch(node);
                if node.removed || is_late {
                    return None;
                }
                node.incarnation = register.incarnation;
                node.epoch = index;
                node.changed_index = index;
                Some(NodeChange::Registered { node_id: register.node_id, epoch: index })
            }
            SystemChange::Evict(evicted) => {
                let node = self.entries.get_mut(&evicted.node_id)?;
                if node.epoch == 0 || node.epoch != evicted.epoch {
                    return None;
                }
                Some(end(node, index))
            }
            SystemChange::Admit(admit) => {
                if self.admitted(&admit.request_id).is_none() {
                    let node_id = self.next_node_id;
                    self.next_node_id += 1;
                    let node = self.entry(node_id);
                    // The record stays forever, and a slice would keep the whole receive buffer with it.
                    node.request_id = admit.request_id.to_vec().into();
                    node.name.clone_from(&admit.name);
                }
                None
            }
            SystemChange::Remove(remove) => {
                let node = self.entry(remove.node_id);
                node.removed = true;
                // A running node may still hold a lease. It gets no new one, and is evicted when the lease has ended.
                (node.epoch != 0 && remove.is_dead).then(|| end(node, index))
            }
            SystemChange::SetFormat(set) => {
                if let (Some(lease), None) = (&set.lease, self.lease) {
                    self.set_lease(index, *lease);
                }
                self.format = self.format.max(set.format);
                None
            }
            SystemChange::SetLease(set) => {
                self.set_lease(index, *set);
                None
            }
            SystemChange::SettleLease(settled) => {
                if let Some(lease) = &mut self.lease
                    && lease.changed_index == settled.changed_index
                {
                    lease.longest_ms = lease.lease_ms;
                }
                None
            }
        }
    }

    fn set_lease(&mut self, index: u64, SetLease { lease_ms, outstanding_ms }: SetLease) {
        let before = self.lease.map_or(0, |lease| lease.longest_ms);
        let longest_ms = before.max(outstanding_ms).max(lease_ms);
        self.lease = Some(LeaseRecord { lease_ms, longest_ms, changed_index: index });
    }

    fn entry(&mut self, node_id: u64) -> &mut NodeRecord {
        self.next_node_id = self.next_node_id.max(node_id + 1);
        self.entries.entry(node_id).or_insert_with(|| NodeRecord { node_id, ..NodeRecord::default() })
    }
}

/// The value for `RegisterNode::after_epoch`: the index of the entry that last started or ended the node's epoch.
pub(crate) fn last_epoch(node: &NodeRecord) -> u64 {
    node.changed_index
}

fn end(node: &mut NodeRecord, index: u64) -> NodeChange {
    let epoch = std::mem::take(&mut node.epoch);
    node.changed_index = index;
    NodeChange::Evicted { node_id: node.node_id, epoch }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::entries::command::{AdmitNode, RegisterNode, RemoveNode, SetFormat, SettleLease};

    fn command(change: SystemChange) -> SystemCommand {
        SystemCommand { change: Some(change) }
    }

    fn register(node_id: u64, incarnation: u64, after_epoch: u64) -> SystemCommand {
        command(SystemChange::Register(RegisterNode { node_id, incarnation, after_epoch }))
    }

    #[test]
    fn an_epoch_begins_once_and_ends_once() {
        let mut nodes = Nodes::default();
        assert_eq!(nodes.apply(5, &register(1, 1, 0)), Some(NodeChange::Registered { node_id: 1, epoch: 5 }));
        assert_eq!(nodes.apply(6, &register(1, 1, 0)), None, "a repetition");
        let evict = command(SystemChange::Evict(EvictNode { node_id: 1, epoch: 5, ..EvictNode::default() }));
        assert_eq!(nodes.apply(7, &evict), Some(NodeChange::Evicted { node_id: 1, epoch: 5 }));
        assert_eq!(nodes.apply(8, &evict), None);
        assert_eq!(nodes.apply(9, &register(1, 1, 5)), None, "it must have seen the end of its epoch");
        assert_eq!(
            nodes.apply(10, &register(1, 1, 7)),
            Some(NodeChange::Registered { node_id: 1, epoch: 10 })
        );
        assert_eq!(nodes.apply(11, &evict), None, "of the epoch before");
        assert_eq!(
            nodes.apply(12, &register(1, 2, 0)),
            Some(NodeChange::Registered { node_id: 1, epoch: 12 })
        );
        assert_eq!(nodes.apply(13, &register(1, 1, 10)), None, "the old process is dead");
        assert_eq!(nodes.registered(), BTreeSet::from([1]));
    }

    #[test]
    fn a_new_incarnation_does_not_inherit_the_epoch() {
        let mut nodes = Nodes::default();
        nodes.apply(5, &register(1, 1, 0));
        nodes.apply(6, &register(2, 1, 0));
        let epochs = |nodes: &Nodes, incarnation| nodes.epochs(ProcessId { node_id: 1, incarnation });
        assert_eq!(epochs(&nodes, 1), BTreeMap::from([(1, 5), (2, 6)]));
        assert_eq!(epochs(&nodes, 2), BTreeMap::from([(1, 0), (2, 6)]));
        nodes.apply(9, &register(1, 2, 0));
        assert_eq!(epochs(&nodes, 2), BTreeMap::from([(1, 9), (2, 6)]));
        let evict = SystemChange::Evict(EvictNode { node_id: 2, epoch: 6, ..EvictNode::default() });
        nodes.apply(10, &command(evict));
        assert_eq!(epochs(&nodes, 2), BTreeMap::from([(1, 9), (2, 0)]));
        nodes.apply(11, &command(SystemChange::Remove(RemoveNode { node_id: 2, is_dead: true })));
        assert_eq!(epochs(&nodes, 2), BTreeMap::from([(1, 9)]));
    }

    #[test]
    fn the_format_never_decreases() {
        let mut nodes = Nodes::default();
        assert_eq!(nodes.format(), 0);
        let set = |format| command(SystemChange::SetFormat(SetFormat { format, lease: None }));
        assert_eq!(nodes.apply(1, &set(2)), None);
        assert_eq!(nodes.apply(2, &set(1)), None, "a late repetition");
        assert_eq!(Nodes::from_record(&nodes.to_record()).format(), 2);
    }

    #[test]
    fn evictions_use_a_shorter_lease_only_once_it_is_settled() {
        let mut nodes = Nodes::default();
        let seconds = |nodes: &Nodes| {
            let LeaseTime { current, longest, changed_index } = nodes.lease(Duration::from_secs(7));
            (current.as_secs(), longest.as_secs(), changed_index)
        };
        let set = |seconds: u32| SetLease { lease_ms: seconds * 1000, outstanding_ms: 0 };
        let change = |seconds| command(SystemChange::SetLease(set(seconds)));
        let settle = |changed_index| command(SystemChange::SettleLease(SettleLease { changed_index }));
        assert_eq!(seconds(&nodes), (7, 7, 0), "nothing is on record");
        let begin = |lease| command(SystemChange::SetFormat(SetFormat { format: 2, lease: Some(lease) }));
        nodes.apply(1, &begin(SetLease { outstanding_ms: 7000, ..set(2) }));
        assert_eq!(seconds(&nodes), (2, 7, 1));
        nodes.apply(2, &begin(set(3)));
        assert_eq!(seconds(&nodes), (2, 7, 1), "a late repetition");
        nodes.apply(3, &settle(1));
        assert_eq!(seconds(&nodes), (2, 2, 1));
        nodes.apply(4, &change(4));
        assert_eq!(seconds(&nodes), (4, 4, 4), "a longer one counts at once");
        nodes.apply(5, &change(3));
        nodes.apply(6, &change(2));
        nodes.apply(7, &settle(5));
        assert_eq!(seconds(&nodes), (2, 4, 6), "another change has come between");
        nodes.apply(8, &settle(6));
        assert_eq!(seconds(&Nodes::from_record(&nodes.to_record())), (2, 2, 6));
    }

    #[test]
    fn identifiers_are_never_used_again() {
        let mut nodes = Nodes::default();
        let admit = |request: &'static [u8]| {
            command(SystemChange::Admit(AdmitNode {
                request_id: Bytes::from_static(request),
                name: "n".to_owned(),
            }))
        };
        nodes.apply(1, &register(1, 1, 0));
        nodes.apply(2, &admit(b"a"));
        nodes.apply(3, &admit(b"a"));
        nodes.apply(4, &admit(b"b"));
        assert_eq!((nodes.admitted(b"a"), nodes.admitted(b"b")), (Some(2), Some(3)));
        nodes.apply(5, &command(SystemChange::Remove(RemoveNode { node_id: 3, is_dead: false })));
        assert_eq!(nodes.apply(6, &register(3, 1, 0)), None, "it was removed");
        let mut nodes = Nodes::from_record(&nodes.to_record());
        nodes.apply(7, &admit(b"c"));
        assert_eq!(nodes.admitted(b"c"), Some(4));
        assert!(nodes.is_removed(3));
    }
}
