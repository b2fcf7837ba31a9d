//! Decides what a node does about damaged files.
//!
//! Damage that is found while the storage is open is a *finding*. The node reports it and keeps running until its files
//! can be replaced; only a replica that needs the damaged data stops serving ([`super::group::Group::confine`]). Damage
//! that keeps the storage from opening stops all replicas until the files are replaced or the process restarts.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_proto::rookery::cluster::v1::NodeHeartbeat;
use tokio::time::Instant;

use super::core::HostContext;
use super::environment::{PartitionEnvironment, damaged};
use super::options::PartitionOptions;
use super::owner::{PartitionLayout, ReplicaSet, node_of};
use super::salvage::{self, SalvagedReplica};
use super::scrub::Scrub;
use super::storage::OpenedStorage;

/// How long heartbeats announce a finding before the node acts, so that two nodes do not stop at the same time.
const ANNOUNCE_TIME: Duration = Duration::from_secs(2);
/// The pause before a failed salvage is retried. Each attempt reads all files.
const SALVAGE_RETRY: Duration = Duration::from_secs(30);

/// What happens to the files before the storage is opened.
pub(super) enum StorageRepair {
    NotNeeded,
    /// The files are set aside, and the leaders send snapshots.
    Rebuild,
    /// An operator has accepted the loss, and these replicas continue with their readable data.
    Salvage(Vec<SalvagedReplica>),
}

impl StorageRepair {
    /// Repairs and opens the storage. Blocks.
    pub(super) fn open(
        self,
        environment: &dyn PartitionEnvironment,
        options: &PartitionOptions,
    ) -> io::Result<OpenedStorage> {
        match &self {
            StorageRepair::NotNeeded => {}
            StorageRepair::Rebuild => environment.set_aside()?,
            StorageRepair::Salvage(replicas) => {
                environment
                    .salvage(&|source| salvage::rebuild(source, replicas, &options.salvage_machine))?;
            }
        }
        if !matches!(self, StorageRepair::NotNeeded) {
            options.metrics.repairs.fetch_add(1, Ordering::Relaxed);
        }
        let (files, tree) = environment.open()?;
        OpenedStorage::read(files, tree, options.segment_bytes)
    }
}

/// Tracks damage to this node's files.
#[derive(Default)]
pub(super) struct DamageWatch {
    /// Present while the storage is open.
    scrub: Option<Scrub>,
    /// The first damage that any other read of the open storage has found, and when.
    read_finding: Option<(String, Instant)>,
    /// The damage that has stopped all replicas.
    stopped_by: Option<String>,
    /// The number of repairs before that damage. A later repair has replaced the files, even if opening then failed.
    repairs_before: u64,
    next_salvage_at: Option<Instant>,
}

impl DamageWatch {
    /// Names the damaged file, if there is one.
    pub(super) fn description(&self) -> Option<&str> {
        self.stopped_by.as_deref().or_else(|| Some(&self.finding()?.0))
    }

    pub(super) fn has_stopped_replicas(&self) -> bool {
        self.stopped_by.is_some()
    }

    fn finding(&self) -> Option<&(String, Instant)> {
        self.scrub.as_ref()?.finding.as_ref().or(self.read_finding.as_ref())
    }

    /// Records damage that a replica, a digest or a compaction has read.
    pub(super) fn note_read(&mut self, damage: Option<String>, now: Instant) {
        if let Some(error) = damage.filter(|_| self.read_finding.is_none()) {
            tracing::error!(%error, "a read has found damage in the files of the queues");
            self.read_finding = Some((error, now));
        }
    }

    pub(super) fn note_opened(&mut self, storage: &OpenedStorage, options: &PartitionOptions, now: Instant) {
        self.scrub = Some(Scrub::new(storage, options, now));
        self.stopped_by = None;
    }

    pub(super) fn note_failure(&mut self, error: &io::Error, options: &PartitionOptions) {
        self.scrub = None;
        self.read_finding = None;
        let repairs = options.metrics.repairs.load(Ordering::Relaxed);
        if error.kind() == io::ErrorKind::InvalidData {
            self.stopped_by = Some(error.to_string());
            self.repairs_before = repairs;
        } else if repairs > self.repairs_before {
            self.stopped_by = None;
        }
    }

    /// Drives the scrub. An error means that the replicas must stop.
    pub(super) fn tick(
        &mut self,
        host: &HostContext,
        options: &PartitionOptions,
        token: &Arc<()>,
    ) -> io::Result<()> {
        options.metrics.is_damaged.store(self.description().is_some(), Ordering::Relaxed);
        let now = host.peers.now;
        let Some(scrub) = &mut self.scrub else { return Ok(()) };
        scrub.tick(&*host.peers.environment, token, now)?;
        match self.finding() {
            Some((finding, since)) if now - *since >= ANNOUNCE_TIME && is_dispensable(host) => {
                Err(damaged(finding))
            }
            _ => Ok(()),
        }
    }

    /// Fails if the next layout starts a recovery from files that are known to be damaged.
    pub(super) fn check_layout(&self, current: &PartitionLayout, next: &PartitionLayout) -> io::Result<()> {
        let Some((finding, _)) = self.finding() else { return Ok(()) };
        let starts_recovery = current.partitions.iter().zip(&next.partitions).any(|(before, after)| {
            before.survivor != after.survivor && successor_on(after, next.node_id).is_some()
        });
        if starts_recovery { Err(damaged(finding)) } else { Ok(()) }
    }

    /// How to open the closed storage. Returns `None` while the damaged files may be the last copy of a partition.
    pub(super) fn plan_repair(&mut self, host: &HostContext) -> Option<StorageRepair> {
        if !self.has_stopped_replicas() {
            return Some(StorageRepair::NotNeeded);
        }
        let mut salvaged = Vec::new();
        let mut has_other_copies = true;
        for (partition, set) in own_partitions(host) {
            if host.peers.leader(partition).is_some() {
                continue;
            }
            has_other_copies = false;
            if !set.is_founded {
                continue;
            }
            let (survivor, _) = set.survivor?;
            let successor = successor_on(set, host.peers.own_id)?;
            // The successor has already been replicated, so the new damage needs a new decision.
            if set.replicas.iter().any(|replica| is_held(host, *replica)) {
                return None;
            }
            salvaged.push(SalvagedReplica { partition, survivor, successor });
        }
        if has_other_copies {
            return Some(StorageRepair::Rebuild);
        }
        if self.next_salvage_at.is_some_and(|at| host.peers.now < at) {
            return None;
        }
        self.next_salvage_at = Some(host.peers.now + SALVAGE_RETRY);
        Some(StorageRepair::Salvage(salvaged))
    }
}

pub(super) fn own_partitions(host: &HostContext) -> impl Iterator<Item = (u16, &ReplicaSet)> {
    let sets = (0..).zip(&host.layout.partitions);
    sets.filter(|(_, set)| set.replicas.iter().any(|replica| node_of(*replica) == host.peers.own_id))
}

/// The replica on this node that is to continue a survivor.
fn successor_on(set: &ReplicaSet, node_id: u64) -> Option<u64> {
    set.replicas.first().copied().filter(|replica| set.survivor.is_some() && node_of(*replica) == node_id)
}

fn is_held(host: &HostContext, replica: u64) -> bool {
    host.peers.heartbeats().any(|(_, heartbeat)| heartbeat.held.iter().any(|held| held.replica == replica))
}

/// Whether every partition keeps a majority of current replicas without this node, one of which can send snapshots.
/// Of several damaged nodes, the one with the lowest ID goes first. A node that pauses its replicas could not refill
/// them, so it keeps them and does not hold up the other nodes.
fn is_dispensable(host: &HostContext) -> bool {
    let own_id = host.peers.own_id;
    let is_behind =
        |replica| host.peers.heartbeats().any(|(_, heartbeat)| heartbeat.behind.contains(&replica));
    let is_current = |replica| node_of(replica) != own_id && is_held(host, replica) && !is_behind(replica);
    let has_majority = |set: &ReplicaSet| {
        let current = || set.wanted.iter().filter(|replica| is_current(**replica));
        set.is_settled
            && 2 * current().count() > set.wanted.len()
            && current().any(|replica| !host.peers.is_damaged(*replica))
    };
    let goes_first =
        |(node_id, it): (u64, &NodeHeartbeat)| node_id < own_id && it.is_damaged && !it.pauses_replicas;
    !host.peers.pauses_replicas(own_id)
        && !host.peers.heartbeats().any(goes_first)
        && own_partitions(host)
            .all(|(partition, set)| host.peers.leader(partition).is_some() && has_majority(set))
}
