//! Counts the memory that a running snapshot keeps from being freed.
//!
//! A snapshot is written from a clone of the catalog. A stored message that is replaced meanwhile stays in memory until
//! the snapshot is complete, so a replacement of the same size still grows the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rookery_cluster::SnapshotView;

use crate::domain::catalog::{Catalog, Command};
use crate::domain::memory::LARGE_PACKET_BYTES;

/// The large payloads that only running snapshots still refer to.
#[derive(Default)]
pub(super) struct SnapshotMemory {
    snapshots: AtomicU64,
    /// The log index of the newest running snapshot.
    index: AtomicU64,
    bytes: AtomicU64,
}

impl SnapshotMemory {
    /// Counts replaced payloads until the returned view, which is taken at `index`, is dropped.
    pub(super) fn track(self: &Arc<Self>, index: u64, view: Box<dyn SnapshotView>) -> Box<dyn SnapshotView> {
        self.index.store(index, Ordering::Relaxed);
        if self.snapshots.fetch_add(1, Ordering::Relaxed) == 0 {
            self.bytes.store(0, Ordering::Relaxed);
        }
        Box::new(TrackedView { view, memory: Arc::clone(self) })
    }

    /// Must be called before `command` is applied to `catalog`.
    #[inline]
    pub(super) fn note_command(&self, command: &Command, catalog: &Catalog) {
        if let Command::SetPermanent(new)
        | Command::StoreDelayed(new, _)
        | Command::ReplaceStored(new, _)
        | Command::OverrideConfig(new, ..) = command
            && self.snapshots.load(Ordering::Relaxed) > 0
            && let Some(old) = catalog.stored_message(&new.space, &new.topic)
            && old.index <= self.index.load(Ordering::Relaxed)
            && old.payload.len() > LARGE_PACKET_BYTES
        {
            self.bytes.fetch_add(old.payload.len() as u64, Ordering::Relaxed);
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        if self.snapshots.load(Ordering::Relaxed) > 0 { self.bytes.load(Ordering::Relaxed) } else { 0 }
    }
}

struct TrackedView {
    view: Box<dyn SnapshotView>,
    memory: Arc<SnapshotMemory>,
}

impl SnapshotView for TrackedView {
    fn write(&self, sink: &mut dyn std::io::Write) -> std::io::Result<()> {
        self.view.write(sink)
    }
}

impl Drop for TrackedView {
    fn drop(&mut self) {
        self.memory.snapshots.fetch_sub(1, Ordering::Relaxed);
    }
}
