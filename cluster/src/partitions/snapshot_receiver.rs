//! Receives a snapshot. The records are written under an unused prefix of the tree, and flushed before the Raft core is
//! notified.

use std::sync::Arc;

use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{Empty, PieceTaken, ReplicaRecord, SnapshotPiece};

use super::adapters::{CallingReplica, ReplicaEvent};
use super::core::ReplicaCore;
use super::peers::PartitionPeers;
use super::raft::{self, ReplicaSnapshot};
use super::records::{self, ARRIVING, MachineRecords, REPLICA, RecordChanges};
use crate::consensus::assumptions;
use crate::entries::convert;
use crate::entries::raft::Vote;

#[derive(Default)]
pub(super) struct SnapshotReceiver {
    arriving: Option<Arriving>,
}

struct Arriving {
    transfer: u64,
    next_number: u64,
    record: ReplicaRecord,
    vote: Vote,
    caller: CallingReplica,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Receiving,
    Whole,
    Flushing,
    Offered,
    Installed,
}

impl SnapshotReceiver {
    /// Stores a piece. Returns the number of bytes written to the tree.
    pub(super) fn take(
        &mut self,
        core: &ReplicaCore,
        peers: &mut PartitionPeers,
        caller: CallingReplica,
        piece: SnapshotPiece,
    ) -> usize {
        let vote = raft::leader_vote(piece.vote);
        let mut record = piece.replica.unwrap_or_default();
        let is_stale = vote < core.log.vote();
        if is_stale || record.applied.map(convert::log_id) <= core.applied() {
            let vote = if is_stale { core.log.vote() } else { vote };
            core.answer(
                peers,
                caller,
                Body::PieceTaken(PieceTaken { vote: Some(convert::vote_message(&vote)) }),
            );
            return 0;
        }
        if piece.number == 0 && self.arriving.as_ref().is_none_or(|it| it.stage == Stage::Receiving) {
            self.discard(core);
            record.prefix = records::new_prefix(peers.environment.random());
            let transfer = piece.transfer;
            let stage = Stage::Receiving;
            self.arriving = Some(Arriving { transfer, next_number: 0, record, vote, caller, stage });
        }
        let is_next = |it: &&mut Arriving| it.transfer == piece.transfer && it.next_number == piece.number;
        let Some(arriving) = self.arriving.as_mut().filter(is_next) else {
            core.answer(peers, caller, Body::Refused(Empty {}));
            return 0;
        };
        arriving.next_number = piece.number + 1;
        arriving.caller = caller;
        let bytes = piece.records.iter().map(|record| record.key.len() + record.value.len()).sum();
        let writes =
            piece.records.into_iter().map(|record| (record.key.to_vec(), Some(record.value))).collect();
        let applied = arriving.record.applied.filter(|_| piece.is_last);
        let noted = ReplicaRecord { applied, ..arriving.record.clone() };
        MachineRecords::new(Arc::clone(&core.tree), noted.prefix).change(
            RecordChanges { writes, garbage: Vec::new() },
            vec![records::replica_record(ARRIVING, core.replica, Some(&noted))],
        );
        if piece.is_last {
            arriving.stage = Stage::Whole;
        } else {
            core.answer(peers, caller, Body::PieceTaken(PieceTaken { vote: None }));
        }
        bytes
    }

    /// Whether a part of a snapshot is on disk.
    pub(super) fn is_receiving(&self) -> bool {
        self.arriving.as_ref().is_some_and(|it| it.stage == Stage::Receiving)
    }

    /// The key prefix of the incoming snapshot.
    pub(super) fn prefix(&self) -> Option<u64> {
        self.arriving.as_ref().filter(|it| it.stage != Stage::Installed).map(|it| it.record.prefix)
    }

    pub(super) fn needs_flush(&self) -> bool {
        self.arriving.as_ref().is_some_and(|it| it.stage == Stage::Whole)
    }

    pub(super) fn flush_begins(&mut self) {
        if let Some(arriving) = self.arriving.as_mut().filter(|it| it.stage == Stage::Whole) {
            arriving.stage = Stage::Flushing;
        }
    }

    /// Offers the snapshot to the core, if it is on disk now.
    pub(super) fn flushed(&mut self, core: &ReplicaCore) {
        let Some(arriving) = self.arriving.as_mut().filter(|it| it.stage == Stage::Flushing) else { return };
        arriving.stage = Stage::Offered;
        let vote = arriving.vote;
        let meta = raft::snapshot_meta(&arriving.record);
        let snapshot = ReplicaSnapshot { meta, snapshot: arriving.record.clone() };
        core.spawn(|raft, events| async move {
            let answer = assumptions::install_snapshot(&raft, vote, snapshot).await;
            events.send(ReplicaEvent::Offered(answer.ok()));
        });
    }

    /// Replaces the replica's state with the snapshot.
    pub(super) fn install(&mut self, core: &mut ReplicaCore, record: ReplicaRecord) {
        debug_assert!(record.applied.map(convert::log_id) >= core.applied(), "a snapshot never rolls back");
        core.tree.write(vec![
            records::replica_record(REPLICA, core.replica, Some(&record)),
            records::replica_record(ARRIVING, core.replica, None),
            records::discard(core.record.prefix),
        ]);
        core.record = record;
        core.saved = core.applied();
        self.arriving.iter_mut().for_each(|arriving| arriving.stage = Stage::Installed);
    }

    /// Responds to the sender after the core has installed or rejected the snapshot.
    pub(super) fn offered(&mut self, core: &ReplicaCore, peers: &mut PartitionPeers, vote: Option<Vote>) {
        if let Some(arriving) = &self.arriving {
            let taken = |vote| Body::PieceTaken(PieceTaken { vote: Some(convert::vote_message(&vote)) });
            core.answer(peers, arriving.caller, vote.map_or(Body::Refused(Empty {}), taken));
        }
        self.discard(core);
    }

    /// Discards a partial snapshot once the replica has caught up from the log. No further piece would be accepted.
    pub(super) fn discard_if_obsolete(&mut self, core: &ReplicaCore) {
        let is_obsolete = |it: &Arriving| it.record.applied.map(convert::log_id) <= core.applied();
        if self.is_receiving() && self.arriving.as_ref().is_some_and(is_obsolete) {
            self.discard(core);
        }
    }

    /// Discards a snapshot that has not been installed.
    pub(super) fn discard(&mut self, core: &ReplicaCore) {
        if let Some(arriving) = self.arriving.take().filter(|it| it.stage != Stage::Installed) {
            let forgotten = records::replica_record(ARRIVING, core.replica, None);
            core.tree.write(vec![forgotten, records::discard(arriving.record.prefix)]);
        }
    }
}
