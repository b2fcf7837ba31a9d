//! The last resort after a permanent loss of quorum: one node becomes a new single-node cluster.
//!
//! Everything on this node's disk is kept, including entries that may not have been committed. Entries that only other
//! nodes had are lost. The node gets a new cluster ID, CA and Raft ID, and new log entries remove every old Raft ID. If
//! a node of the old cluster returns, its certificate is rejected and its client state is no longer valid. It can join
//! again with an empty data directory.
//!
//! An interrupted recovery must be repeated before the node can start; `recover.json` stores the plan. The files are
//! rewritten in this order: damaged files (only in [`salvage_new_cluster`]), snapshot, log, certificates, identity.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use crate::entries::command::{AdmitNode, CommandBatch, RemoveNode, SystemChange, SystemCommand};
use crate::entries::nodes::Nodes;
use crate::entries::raft::{Entry, LeaderId, LogId, LogPayload, Membership, RaftMember, Vote};
use crate::entries::record::stored_membership;
use crate::interface::disk_space::StatvfsProbe;
use crate::interface::error::ClusterStartError;
use crate::interface::replica::SnapshotView;
use crate::pki::{PeerCredentials, PeerIdentity};
use crate::recovery::damage::{self, CatalogLoss};
use crate::recovery::lineage::HistoryPoint;
use crate::storage::credentials;
use crate::storage::disk::DiskGuard;
use crate::storage::files::{io_error, sync_parent, write_atomically};
use crate::storage::identity::{DataDir, NodeIdentity, new_cluster_id, recovery_plan_path};
use crate::storage::join_request;
use crate::storage::log_store::OfflineLog;
use crate::storage::ownership::FileOwner;
use crate::storage::snapshot::format::Verified;
use crate::storage::snapshot::store::SnapshotStore;

/// The result of [`unsafe_new_cluster`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// Identifier of the new cluster.
    pub cluster_id: String,
    /// Identifier of the cluster that was abandoned.
    pub former_cluster_id: String,
    /// Raft identifier of the only member.
    pub node_id: u64,
    /// The Raft IDs of the old cluster, including this node's. They are permanently rejected.
    pub removed: Vec<u64>,
    /// The last log entry that was kept.
    pub last_log_index: u64,
    /// What was dropped, if files were damaged.
    pub loss: Option<CatalogLoss>,
}

/// Makes a stopped node the only member of a new cluster. The node can then be started as usual, and has all the data
/// that it had replicated. All files will belong to `owner`.
///
/// **This loses every change that was acknowledged without this node, and causes a split brain if other nodes are still
/// running.** All other nodes must be stopped and their data directories removed.
///
/// # Errors
/// If the directory is locked, belongs to no cluster, or has damaged files. Repeat the call after an error.
pub fn unsafe_new_cluster(data_dir: &Path, owner: FileOwner) -> Result<Recovered, ClusterStartError> {
    recover(data_dir, owner, Plan::make)
}

/// Like [`unsafe_new_cluster`], but keeps a damaged log up to its first damaged record, and falls back from a damaged
/// snapshot to the previous one. **All later changes are lost.** The damaged files are set aside.
///
/// # Errors
/// If the directory is locked, or nothing in it is intact. Repeat the call after an error.
pub fn salvage_new_cluster(data_dir: &Path, owner: FileOwner) -> Result<Recovered, ClusterStartError> {
    recover(data_dir, owner, Plan::make_despite_damage)
}

fn recover(
    data_dir: &Path,
    owner: FileOwner,
    make_plan: impl FnOnce(&Path, &NodeIdentity, &Arc<DiskGuard>) -> Result<Plan, ClusterStartError>,
) -> Result<Recovered, ClusterStartError> {
    let data_dir = DataDir::lock(data_dir)?;
    let Some(former) = data_dir.read_identity()? else {
        return Err(ClusterStartError::NothingToRecover { path: data_dir.path.clone() });
    };
    let guard = DiskGuard::new(Arc::new(StatvfsProbe), &data_dir.path, None)
        .map_err(io_error("measure free space of", &data_dir.path))?;
    let guard = Arc::new(guard);
    let plan = match Plan::load(&data_dir.path)? {
        Some(plan) => plan,
        None => make_plan(&data_dir.path, &former, &guard)?,
    };
    tracing::warn!(
        former_cluster_id = plan.former_cluster_id,
        cluster_id = plan.cluster_id,
        node_id = plan.node_id,
        "this node becomes a new cluster; changes that only the other nodes had are lost"
    );
    if let Some(loss) = &plan.loss {
        loss.exchange_files(&data_dir.path)
            .map_err(io_error("replace the damaged files in", &data_dir.path))?;
    }
    plan.rewrite_snapshot(&data_dir.path, former.node_id, &guard)?;
    plan.extend_log(&data_dir.path)?;
    plan.take_identity(&data_dir, &former)?;
    // Removing the plan allows the node to start, so its files must be readable first.
    owner.take(&data_dir.path).map_err(io_error("change the owner of", &data_dir.path))?;
    plan_is_done(&data_dir.path)?;
    Ok(Recovered {
        cluster_id: plan.cluster_id,
        former_cluster_id: plan.former_cluster_id,
        node_id: plan.node_id,
        removed: plan.removed,
        last_log_index: plan.last_log_index,
        loss: plan.loss,
    })
}

/// Whether a recovery has begun and not ended.
#[must_use]
pub fn is_unfinished(data_dir: &Path) -> bool {
    recovery_plan_path(data_dir).exists()
}

fn plan_is_done(data_dir: &Path) -> Result<(), ClusterStartError> {
    let path = recovery_plan_path(data_dir);
    std::fs::remove_file(&path).and_then(|()| sync_parent(&path)).map_err(io_error("remove", &path))
}

/// The node's new identity. It is saved before any other file changes, so that a retry uses the same values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Plan {
    cluster_id: String,
    former_cluster_id: String,
    node_id: u64,
    request_id: Vec<u8>,
    /// Admissions that use up Raft IDs, if the log ends before this node's own admission.
    #[serde(default)]
    skipped_requests: Vec<Vec<u8>>,
    removed: Vec<u64>,
    name: String,
    address: String,
    last_log_index: u64,
    loss: Option<CatalogLoss>,
}

impl Plan {
    fn load(data_dir: &Path) -> Result<Option<Plan>, ClusterStartError> {
        let path = recovery_plan_path(data_dir);
        match std::fs::read(&path) {
            Ok(bytes) => serde_json::from_slice(&bytes).map(Some).map_err(|error| {
                ClusterStartError::IdentityInvalid { path, rule: format!("it must be JSON: {error}") }
            }),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error("read", &path)(error)),
        }
    }

    fn make(
        data_dir: &Path,
        former: &NodeIdentity,
        guard: &Arc<DiskGuard>,
    ) -> Result<Plan, ClusterStartError> {
        let (_, snapshot) =
            SnapshotStore::open(data_dir, &former.cluster_id, former.node_id, Arc::clone(guard))?;
        Plan::save_new(
            data_dir,
            former,
            &Known::open(data_dir, &data_dir.join("log"), snapshot.as_ref())?,
            None,
        )
    }

    fn make_despite_damage(
        data_dir: &Path,
        former: &NodeIdentity,
        guard: &Arc<DiskGuard>,
    ) -> Result<Plan, ClusterStartError> {
        if damage::find(data_dir).map_err(io_error("check the catalog in", data_dir))?.is_none() {
            return Plan::make(data_dir, former, guard);
        }
        let plan = CatalogLoss::stage(data_dir).and_then(|(loss, snapshot)| {
            // The previous snapshot may date from before an earlier recovery.
            let mut former = former.clone();
            if let Some(snapshot) = &snapshot {
                former.cluster_id.clone_from(&snapshot.header.cluster_id);
            }
            let known = Known::open(data_dir, &CatalogLoss::staged_log(data_dir), snapshot.as_ref())?;
            Plan::save_new(data_dir, &former, &known, Some(loss))
        });
        if plan.is_err() && !is_unfinished(data_dir) {
            let _next_attempt_does_it = CatalogLoss::discard_staged(data_dir);
        }
        plan
    }

    fn save_new(
        data_dir: &Path,
        former: &NodeIdentity,
        known: &Known,
        loss: Option<CatalogLoss>,
    ) -> Result<Plan, ClusterStartError> {
        let Some(last_log_index) = known.last_index else {
            return Err(ClusterStartError::NothingToRecover { path: data_dir.to_owned() });
        };
        let (mut nodes, mut skipped_requests) = (known.nodes.clone(), Vec::new());
        let predecessor = HistoryPoint { cluster_id: former.cluster_id.clone(), log_index: last_log_index };
        let (request_id, node_id) = loop {
            let request_id = predecessor.successor_request_id();
            nodes.apply(last_log_index + 1, &admit(&request_id, ""));
            let node_id = nodes.admitted(&request_id).expect("it was admitted one line before");
            if node_id > former.node_id {
                break (request_id, node_id);
            }
            skipped_requests.push(request_id);
        };
        let mut removed: Vec<u64> =
            nodes.all().filter(|old| *old != node_id).chain(known.peers.keys().copied()).collect();
        removed.push(former.node_id);
        removed.sort_unstable();
        removed.dedup();
        let own = known.peers.get(&former.node_id).cloned().unwrap_or_default();
        let plan = Plan {
            cluster_id: new_cluster_id(),
            former_cluster_id: former.cluster_id.clone(),
            node_id,
            request_id,
            skipped_requests,
            removed,
            name: own.name,
            address: own.address,
            last_log_index,
            loss,
        };
        let path = recovery_plan_path(data_dir);
        let bytes = serde_json::to_vec_pretty(&plan).expect("a plan is valid JSON");
        write_atomically(&path, &bytes).map_err(io_error("write", &path))?;
        Ok(plan)
    }

    /// Rewrites the newest snapshot with the new cluster ID.
    fn rewrite_snapshot(
        &self,
        data_dir: &Path,
        node_id: u64,
        guard: &Arc<DiskGuard>,
    ) -> Result<(), ClusterStartError> {
        if SnapshotStore::open(data_dir, &self.cluster_id, node_id, Arc::clone(guard)).is_ok() {
            // Either there is no snapshot, or an interrupted attempt has already rewritten it.
            return Ok(());
        }
        let (_, snapshot) =
            SnapshotStore::open(data_dir, &self.former_cluster_id, node_id, Arc::clone(guard))?;
        let Some(snapshot) = snapshot else { return Ok(()) };
        let store = SnapshotStore::for_cluster(data_dir, &self.cluster_id, self.node_id, Arc::clone(guard))?;
        let written = store.build(snapshot.header.clone(), &Copied(&snapshot));
        written.map(drop).map_err(|error| ClusterStartError::SnapshotInvalid {
            path: data_dir.join("snapshots"),
            rule: error.to_string(),
        })
    }

    /// Appends the log entries that make this node the only member. Idempotent.
    fn extend_log(&self, data_dir: &Path) -> Result<(), ClusterStartError> {
        let log = OfflineLog::open(&data_dir.join("log"), None)?;
        let mut is_done = false;
        log.visit(self.last_log_index + 1, |_own| is_done = true)?;
        if is_done {
            return Ok(());
        }
        // Use a new term, and attribute the entries to one of the nodes that they remove.
        let vote_term = log.vote().map_or(0, |vote| vote.leader_id.term);
        let term = vote_term.max(log.last().map_or(0, |id| id.leader_id.term)) + 1;
        let author = self.removed.first().copied().unwrap_or_default();
        let system = |command| {
            let batch = CommandBatch { groups: Vec::new(), system: Some(command) };
            EntryPayload::Normal(LogPayload(Arc::new(batch)))
        };
        let peer = RaftMember { name: self.name.clone(), address: self.address.clone(), never_votes: false };
        let alone = Membership::from(BTreeMap::from([(self.node_id, peer)]));
        let mut payloads: Vec<_> =
            self.skipped_requests.iter().map(|request| system(admit(request, ""))).collect();
        payloads.push(system(admit(&self.request_id, &self.name)));
        payloads.extend(self.removed.iter().map(|node_id| system(remove(*node_id))));
        payloads.push(EntryPayload::Membership(alone));
        let entries: Vec<Entry> = (self.last_log_index + 1..)
            .zip(payloads)
            .map(|(index, payload)| Entry {
                log_id: LogId::new(LeaderId { term, node_id: author }, index),
                payload,
            })
            .collect();
        log.extend(&entries, &Vote::new(term, author))
    }

    /// Writes the new certificates, then replaces the identity file.
    fn take_identity(&self, data_dir: &DataDir, former: &NodeIdentity) -> Result<(), ClusterStartError> {
        let identity = PeerIdentity { cluster_id: self.cluster_id.clone(), node_id: self.node_id };
        let credentials =
            PeerCredentials::found(&identity).map_err(|error| ClusterStartError::CredentialsInvalid {
                path: data_dir.path.join("peer"),
                rule: error.to_string(),
            })?;
        credentials::save(&credentials, &data_dir.path)?;
        let mut identity = NodeIdentity::new(&self.cluster_id, self.node_id);
        identity.incarnation = former.incarnation + 1;
        identity.initialized = true;
        identity.certified = true;
        data_dir.save_identity(&identity)?;
        join_request::discard(&data_dir.path)
    }
}

/// The old cluster's nodes, according to the snapshot and the log.
pub(super) struct Known {
    pub(super) nodes: Nodes,
    /// The present and former members.
    pub(super) peers: BTreeMap<u64, RaftMember>,
    /// The latest membership.
    pub(super) membership: Membership,
    last_index: Option<u64>,
}

impl Known {
    pub(super) fn open(
        data_dir: &Path,
        log: &Path,
        snapshot: Option<&Verified>,
    ) -> Result<Known, ClusterStartError> {
        let covered = snapshot.and_then(|snapshot| snapshot.header.last_log_id).map(LogId::from);
        Known::read(data_dir, &OfflineLog::open(log, covered.as_ref())?, snapshot)
    }

    fn read(
        data_dir: &Path,
        log: &OfflineLog,
        snapshot: Option<&Verified>,
    ) -> Result<Known, ClusterStartError> {
        let header = snapshot.map(|snapshot| &snapshot.header);
        let covered = header.and_then(|header| header.last_log_id).map(|id| id.index);
        if let Some(purged) = log.purged().filter(|purged| covered < Some(purged.index)) {
            let path = data_dir.join("snapshots");
            return Err(ClusterStartError::SnapshotMissing { path, purged_index: purged.index });
        }
        let mut known = Known {
            nodes: header
                .and_then(|header| header.nodes.as_ref())
                .map(Nodes::from_record)
                .unwrap_or_default(),
            peers: BTreeMap::new(),
            membership: header
                .and_then(|header| stored_membership(header).ok())
                .map(|stored| stored.membership().clone())
                .unwrap_or_default(),
            last_index: log.last().map(|id| id.index).max(covered),
        };
        let listed = header.and_then(|header| header.membership.as_ref());
        for peer in listed.into_iter().flat_map(|membership| &membership.peers) {
            known.peers.insert(peer.node_id, RaftMember::from(peer.clone()));
        }
        log.visit(covered.map_or(0, |index| index + 1), |entry| known.see(entry))?;
        Ok(known)
    }

    fn see(&mut self, entry: &Entry) {
        match &entry.payload {
            EntryPayload::Blank => {}
            EntryPayload::Normal(payload) => {
                if let Some(system) = &payload.0.system {
                    // The replica sees this change when the node starts and replays the log.
                    let _change = self.nodes.apply(entry.log_id.index, system);
                }
            }
            // Accumulate, so that members of earlier configurations are included.
            EntryPayload::Membership(membership) => {
                self.peers.extend(membership.nodes().map(|(node_id, peer)| (*node_id, peer.clone())));
                self.membership = membership.clone();
            }
        }
    }
}

fn admit(request_id: &[u8], name: &str) -> SystemCommand {
    let admit = AdmitNode { request_id: Bytes::copy_from_slice(request_id), name: name.to_owned() };
    SystemCommand { change: Some(SystemChange::Admit(admit)) }
}

fn remove(node_id: u64) -> SystemCommand {
    SystemCommand { change: Some(SystemChange::Remove(RemoveNode { node_id, is_dead: true })) }
}

/// A view that copies the body of an existing snapshot.
pub(crate) struct Copied<'a>(pub(crate) &'a Verified);

impl SnapshotView for Copied<'_> {
    fn write(&self, sink: &mut dyn std::io::Write) -> std::io::Result<()> {
        let mut body = self.0.body()?;
        let mut bytes = vec![0; 64 * 1024];
        loop {
            match body.read(&mut bytes)? {
                0 => return Ok(()),
                count => sink.write_all(&bytes[..count])?,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::entries::record::SnapshotHeader;

    const FORMER: &str = "former";

    struct State;

    impl SnapshotView for State {
        fn write(&self, sink: &mut dyn std::io::Write) -> std::io::Result<()> {
            sink.write_all(b"the state")
        }
    }

    fn entry(index: u64, payload: EntryPayload<LogPayload, Membership>) -> Entry {
        Entry { log_id: LogId::new(LeaderId { term: 3, node_id: 1 }, index), payload }
    }

    /// Creates the directory of node 2 in a cluster of nodes 1 to 3. It has a snapshot up to entry 4, followed by
    /// entries 5 and 6, one of which admits node 4.
    fn member(dir: &Path) -> Arc<DiskGuard> {
        let data_dir = DataDir::lock(dir).unwrap();
        let mut identity = NodeIdentity::new(FORMER, 2);
        identity.initialized = true;
        data_dir.save_identity(&identity).unwrap();
        let guard = Arc::new(DiskGuard::new(Arc::new(StatvfsProbe), dir, Some(0)).unwrap());
        let peers = [1, 2, 3]
            .map(|node_id| (node_id, RaftMember { name: format!("n{node_id}"), ..RaftMember::default() }));
        let membership = Membership::from(BTreeMap::from(peers));
        let log_id = LogId::new(LeaderId { term: 3, node_id: 1 }, 4);
        let mut nodes = Nodes::default();
        for request in [b"two", b"tre"] {
            nodes.apply(1, &admit(request, ""));
        }
        let header = SnapshotHeader {
            last_log_id: Some((&log_id).into()),
            membership: Some((&membership).into()),
            membership_log_id: Some((&log_id).into()),
            nodes: Some(nodes.to_record()),
            ..SnapshotHeader::default()
        };
        let store = SnapshotStore::for_cluster(dir, FORMER, 2, Arc::clone(&guard)).unwrap();
        store.build(header, &State).unwrap();
        let admitted = CommandBatch { groups: Vec::new(), system: Some(admit(b"four", "n4")) };
        let mut entries: Vec<Entry> = (0..=4).map(|index| entry(index, EntryPayload::Blank)).collect();
        entries.push(entry(5, EntryPayload::Normal(LogPayload(Arc::new(admitted)))));
        entries.push(entry(6, EntryPayload::Blank));
        OfflineLog::open(&dir.join("log"), None).unwrap().extend(&entries, &Vote::new(3, 1)).unwrap();
        guard
    }

    #[test]
    fn an_interrupted_recovery_can_be_resumed_at_any_step() {
        for steps in 0..=3 {
            let dir = tempfile::tempdir().unwrap();
            let guard = member(dir.path());
            let former = DataDir::lock(dir.path()).unwrap().read_identity().unwrap().unwrap();
            let plan = Plan::make(dir.path(), &former, &guard).unwrap();
            if steps >= 1 {
                plan.rewrite_snapshot(dir.path(), 2, &guard).unwrap();
            }
            if steps >= 2 {
                plan.extend_log(dir.path()).unwrap();
            }
            if steps >= 3 {
                let identity = PeerIdentity { cluster_id: plan.cluster_id.clone(), node_id: plan.node_id };
                credentials::save(&PeerCredentials::found(&identity).unwrap(), dir.path()).unwrap();
            }
            let refused = DataDir::lock(dir.path()).unwrap().open_identity().unwrap_err();
            assert_matches!(refused, ClusterStartError::RecoveryUnfinished { .. });

            let recovered = unsafe_new_cluster(dir.path(), FileOwner::of(dir.path()).unwrap()).unwrap();
            assert_eq!(recovered.cluster_id, plan.cluster_id);
            assert_eq!((recovered.node_id, recovered.last_log_index), (5, 6));
            assert_eq!(recovered.removed, vec![1, 2, 3, 4]);
            check_new_cluster(dir.path(), &recovered, guard);
        }
    }

    fn check_new_cluster(dir: &Path, recovered: &Recovered, guard: Arc<DiskGuard>) {
        let identity = DataDir::lock(dir).unwrap().open_identity().unwrap().unwrap();
        assert_eq!((&identity.cluster_id, identity.node_id), (&recovered.cluster_id, 5));
        assert!(identity.initialized && identity.certified && identity.incarnation > 1);
        let credentials = credentials::load(dir).unwrap().unwrap();
        assert_eq!(credentials.identity().node_id, 5);
        let (_, snapshot) = SnapshotStore::open(dir, &recovered.cluster_id, 5, guard).unwrap();
        let snapshot = snapshot.unwrap();
        let mut body = String::new();
        snapshot.body().unwrap().read_to_string(&mut body).unwrap();
        assert_eq!(body, "the state");
        let log = OfflineLog::open(&dir.join("log"), None).unwrap();
        let known = Known::read(dir, &log, Some(&snapshot)).unwrap();
        assert_eq!(known.nodes.removed(), [1, 2, 3, 4].into());
        let mut memberships = Vec::new();
        let mut terms = Vec::new();
        log.visit(0, |entry| {
            terms.push(entry.log_id.leader_id.term);
            if let EntryPayload::Membership(membership) = &entry.payload {
                memberships.push(membership.clone());
            }
        })
        .unwrap();
        assert!(terms.is_sorted() && log.vote().unwrap().leader_id.term >= *terms.last().unwrap());
        assert_eq!(memberships.len(), 1, "extended once");
        assert_eq!(memberships[0].voter_ids().collect::<Vec<_>>(), vec![5]);
        assert_eq!(memberships[0].get_node(&5).unwrap().name, "n2");
    }

    #[test]
    fn a_directory_without_a_cluster_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let error = unsafe_new_cluster(dir.path(), FileOwner::of(dir.path()).unwrap()).unwrap_err();
        assert_matches!(error, ClusterStartError::NothingToRecover { .. });
        let data_dir = DataDir::lock(dir.path()).unwrap();
        data_dir.save_identity(&NodeIdentity::found()).unwrap();
        drop(data_dir);
        let error = unsafe_new_cluster(dir.path(), FileOwner::of(dir.path()).unwrap()).unwrap_err();
        assert_matches!(error, ClusterStartError::NothingToRecover { .. }, "never written to");
    }
}
