//! Measures this node's disk, and collects those of the others, for [`LastingRoom`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::queue::lasting_room::{
    ClusterRoom, DiskHistory, DiskPoll, LastingRoom, NodeDisk,
};
use rookery_engine::store::Store;
use rookery_proto::rookery::node::v1::{LastingDisk, NodeUsage};

pub(super) struct LastingDisks {
    started_at: Instant,
    history: DiskHistory,
    own: Option<NodeDisk>,
    room: LastingRoom,
}

impl LastingDisks {
    pub(super) fn new() -> Self {
        let (history, room) = Default::default();
        Self { started_at: clock::monotonic(), history, own: None, room }
    }

    /// Measures this node's disk, once the files of its queues are open.
    pub(super) fn measure(&mut self, store: &Store) {
        let queues = store.queues();
        let storage = &queues.metrics().storage;
        let queue_bytes =
            storage.tree_bytes.load(Ordering::Relaxed) + storage.log_bytes.load(Ordering::Relaxed);
        let total_bytes = store.status().borrow().disk_total_bytes;
        self.own = queues.disk().filter(|_| queue_bytes > 0 && total_bytes > 0).map(|disk| {
            let free_bytes = disk.available_bytes + storage.uncompacted_bytes.load(Ordering::Relaxed);
            let room_bytes = disk.available_bytes.cast_signed().saturating_sub_unsigned(disk.reserve_bytes);
            let other_bytes = total_bytes.saturating_sub(free_bytes + queue_bytes);
            self.history.update(self.started_at.elapsed(), NodeDisk { room_bytes, queue_bytes, other_bytes })
        });
    }

    /// The value of [`NodeUsage::lasting_disk`].
    pub(super) fn report(&self) -> Option<LastingDisk> {
        let NodeDisk { room_bytes, queue_bytes, other_bytes } = self.own?;
        Some(LastingDisk { room_bytes, queue_bytes, other_bytes })
    }

    /// Adds a poll. `reports` has the name of each node that has answered, which is empty for this one.
    pub(super) fn update(
        &mut self,
        (store, catalog): (&Store, &Catalog),
        reports: &[(String, NodeUsage)],
        backlog_bytes: u64,
        is_trimming: bool,
    ) -> Option<ClusterRoom> {
        let own_id = store.status().borrow().node_id;
        let members = Arc::clone(&store.members().borrow());
        let answer = |(name, usage): &(String, NodeUsage)| {
            let id =
                if name.is_empty() { own_id } else { members.iter().find(|it| it.name == *name)?.node_id };
            let disk = |LastingDisk { room_bytes, queue_bytes, other_bytes }| NodeDisk {
                room_bytes,
                queue_bytes,
                other_bytes,
            };
            Some((u32::try_from(id).ok()?, usage.lasting_disk.map(disk)))
        };
        let answers: BTreeMap<_, _> = reports.iter().filter_map(answer).collect();
        self.room.update(DiskPoll {
            now: self.started_at.elapsed(),
            placements: catalog.placements(),
            answers: &answers,
            replace_after_s: &|node| catalog.storage_of(node).cloned().unwrap_or_default().replace_after_s,
            backlog_bytes,
            is_trimming,
        })
    }
}
