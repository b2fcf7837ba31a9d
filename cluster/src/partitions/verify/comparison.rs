//! One comparison of a partition's voters, as one of those voters sees it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use rookery_proto::rookery::cluster::v1::{DigestReport, LogId, VerifyOutcome};
use tokio::time::Instant;

use super::digest::DigestProgress;
use crate::partitions::owner::node_of;
use crate::partitions::peers::PartitionPeers;

/// How long to wait for a reachable voter to apply the marked entry.
const START_WAIT: Duration = Duration::from_secs(10);
/// How long to wait for another voter's digest after this replica has finished.
const FINISH_WAIT: Duration = Duration::from_hours(1);
/// A replica publishes its digest for this long before it deletes itself, so that the others can report the difference.
pub(super) const REBUILD_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Comparison {
    partition: u16,
    pub(super) entry: LogId,
    pub(super) voters: BTreeSet<u64>,
    pub(super) own: DigestProgress,
    /// The digests reported so far, including this replica's.
    digests: BTreeMap<u64, Bytes>,
    started_at: Instant,
    /// The last time at which this replica's digest was still being computed.
    computing_at: Instant,
    /// Since when no further digest is expected.
    pub(super) settled_at: Option<Instant>,
}

impl Comparison {
    pub(super) fn new(
        partition: u16,
        entry: LogId,
        voters: BTreeSet<u64>,
        own: DigestProgress,
        now: Instant,
    ) -> Self {
        Self {
            partition,
            entry,
            voters,
            own,
            digests: BTreeMap::new(),
            started_at: now,
            computing_at: now,
            settled_at: None,
        }
    }

    pub(super) fn report(&self, replica: u64) -> DigestReport {
        DigestReport {
            replica,
            partition: self.partition.into(),
            entry: Some(self.entry),
            is_running: self.own.is_running(),
            digest: self.own.digest().cloned().unwrap_or_default(),
        }
    }

    /// The report for this comparison that a voter is publishing now.
    fn report_of<'a>(&self, voter: u64, peers: &'a PartitionPeers) -> Option<&'a DigestReport> {
        let (_, heartbeat) = peers.heartbeats().find(|(node_id, _)| *node_id == node_of(voter))?;
        heartbeat.digests.iter().find(|it| {
            it.replica == voter && it.partition == u32::from(self.partition) && it.entry == Some(self.entry)
        })
    }

    /// Collects digests from the heartbeats, including this node's own.
    pub(super) fn collect(&mut self, peers: &PartitionPeers) {
        let mut is_waiting = self.own.is_running();
        if is_waiting {
            self.computing_at = peers.now;
        }
        for &voter in &self.voters {
            match self.report_of(voter, peers) {
                Some(report) if !report.digest.is_empty() => {
                    // Copy the digest, or it would keep a whole network frame in memory.
                    self.digests.entry(voter).or_insert_with(|| Bytes::copy_from_slice(&report.digest));
                }
                _ if self.digests.contains_key(&voter) => {}
                Some(report) => {
                    is_waiting |= report.is_running && peers.now - self.computing_at < FINISH_WAIT
                }
                None => {
                    is_waiting |=
                        peers.is_reachable(node_of(voter)) && peers.now - self.started_at < START_WAIT
                }
            }
        }
        self.settled_at = (!is_waiting).then(|| self.settled_at.unwrap_or(peers.now));
    }

    pub(super) fn has_difference(&self) -> bool {
        self.digests.values().any(|digest| Some(digest) != self.digests.values().next())
    }

    /// Whether replicas differ and no digest has a majority.
    pub(super) fn is_conflict(&self) -> bool {
        self.has_difference() && self.majority().is_none()
    }

    pub(super) fn majority(&self) -> Option<&Bytes> {
        let count = |digest: &Bytes| self.digests.values().filter(|other| *other == digest).count();
        self.digests.values().find(|digest| count(digest) > self.voters.len() / 2)
    }

    /// Whether a majority is publishing one digest right now, and this replica has another.
    pub(super) fn is_outvoted(&self, peers: &PartitionPeers) -> bool {
        let Some((own, majority)) = self.own.digest().zip(self.majority()) else { return false };
        let confirms = |voter: &&u64| self.report_of(**voter, peers).is_some_and(|it| it.digest == *majority);
        own != majority
            && peers.now - self.computing_at >= REBUILD_DELAY
            && self.voters.iter().filter(confirms).count() > self.voters.len() / 2
    }

    /// Whether a voter's state is not covered by this comparison, because the voter has restarted or was rebuilt.
    pub(super) fn has_unverified_voter(&self, peers: &PartitionPeers) -> bool {
        let has_entry = |voter: u64| {
            let mut held = peers.heartbeats().flat_map(|(_, heartbeat)| &heartbeat.held);
            held.any(|it| it.replica == voter && it.last.is_some_and(|last| last.index >= self.entry.index))
        };
        self.voters.iter().any(|&voter| match self.report_of(voter, peers) {
            Some(report) => self.digests.get(&voter).is_some_and(|first| *first != report.digest),
            None => has_entry(voter),
        })
    }

    pub(super) fn outcome(&self) -> VerifyOutcome {
        let mut outcome = VerifyOutcome { index: self.entry.index, ..VerifyOutcome::default() };
        for &voter in &self.voters {
            match self.digests.get(&voter) {
                None => outcome.missing.push(voter),
                digest if digest == self.majority() => outcome.matching.push(voter),
                _ if self.has_difference() => outcome.differing.push(voter),
                _ => {}
            }
        }
        outcome
    }
}
