//! Receives the snapshot of a replica. Its records go into the tree under a new prefix, where they do no harm, and are
//! on disk before the Raft core hears of them.

use std::sync::Arc;

use openraft::Snapshot;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{Empty, PieceTaken, ReplicaRecord, SnapshotPiece};

use super::adapters::{CallingReplica, GroupEvent};
use super::core::GroupCore;
use super::peers::PartitionPeers;
use super::raft;
use super::records::{self, ARRIVING, MachineRecords, REPLICA, RecordChanges};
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
    /// Takes a piece. Returns the bytes that were written to the tree.
    pub(super) fn take(
        &mut self,
        core: &GroupCore,
        peers: &mut PartitionPeers,
        caller: CallingReplica,
        piece: SnapshotPiece,
    ) -> usize {
        let (vote, mut record) =
            (convert::vote(piece.vote).unwrap_or_default(), piece.replica.unwrap_or_default());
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
            let (transfer, stage) = (piece.transfer, Stage::Receiving);
            self.arriving = Some(Arriving { transfer, next_number: 0, record, vote, caller, stage });
        }
        let is_next = |it: &&mut Arriving| it.transfer == piece.transfer && it.next_number == piece.number;
        let Some(arriving) = self.arriving.as_mut().filter(is_next) else {
            core.answer(peers, caller, Body::Refused(Empty {}));
            return 0;
        };
        (arriving.next_number, arriving.caller) = (piece.number + 1, caller);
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

    pub(super) fn needs_flush(&self) -> bool {
        self.arriving.as_ref().is_some_and(|it| it.stage == Stage::Whole)
    }

    pub(super) fn flush_begins(&mut self) {
        if let Some(arriving) = self.arriving.as_mut().filter(|it| it.stage == Stage::Whole) {
            arriving.stage = Stage::Flushing;
        }
    }

    /// Offers the snapshot to the core, if it is on disk now.
    pub(super) fn flushed(&mut self, core: &GroupCore) {
        let Some(arriving) = self.arriving.as_mut().filter(|it| it.stage == Stage::Flushing) else { return };
        arriving.stage = Stage::Offered;
        let (vote, meta) = (arriving.vote, raft::snapshot_meta(&arriving.record));
        let snapshot = Snapshot { meta, snapshot: Box::new(arriving.record.clone()) };
        core.spawn(|raft, events| async move {
            let answer = raft.install_full_snapshot(vote, snapshot).await;
            events.send(GroupEvent::Offered(answer.ok().map(|answer| answer.vote)));
        });
    }

    /// The snapshot takes the place of the replica's machine.
    pub(super) fn install(&mut self, core: &mut GroupCore, record: ReplicaRecord) {
        core.tree.write(vec![
            records::replica_record(REPLICA, core.replica, Some(&record)),
            records::replica_record(ARRIVING, core.replica, None),
            records::discard(core.record.prefix),
        ]);
        core.record = record;
        core.saved = core.applied();
        self.arriving.iter_mut().for_each(|arriving| arriving.stage = Stage::Installed);
    }

    /// The core has installed the snapshot, or does not want it.
    pub(super) fn offered(&mut self, core: &GroupCore, peers: &mut PartitionPeers, vote: Option<Vote>) {
        if let Some(arriving) = &self.arriving {
            let taken = |vote| Body::PieceTaken(PieceTaken { vote: Some(convert::vote_message(&vote)) });
            core.answer(peers, arriving.caller, vote.map_or(Body::Refused(Empty {}), taken));
        }
        self.discard(core);
    }

    /// Forgets what has arrived and is not installed.
    pub(super) fn discard(&mut self, core: &GroupCore) {
        if let Some(arriving) = self.arriving.take().filter(|it| it.stage != Stage::Installed) {
            let forgotten = records::replica_record(ARRIVING, core.replica, None);
            core.tree.write(vec![forgotten, records::discard(arriving.record.prefix)]);
        }
    }
}
