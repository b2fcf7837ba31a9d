//! The production environment of the partitions, and their thread. The [`directory`] holds the log and the
//! [`tree`], whose compactions keep to a space [`budget`]. [`streams`] carry frames to other nodes, and
//! [`election_copies`] overtake them.

mod budget;
mod directory;
mod election_copies;
mod streams;
mod tree;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use rookery_background::task;
use rookery_proto::rookery::cluster::v1::PartitionFrame;

use self::budget::SpaceBudget;
use self::directory::QueueFiles;
pub use self::directory::{pending_compaction_bytes, stored_replica_count};
pub(crate) use self::streams::{FrameStreams, service};
pub(super) use self::tree::BLOCK_BYTES;
use super::environment::{PartitionEnvironment, QueueSpace, SalvageSource, SegmentFiles, Tree};
use super::handle::PartitionInbox;
use super::host;
use super::options::PartitionOptions;
use super::owner::PartitionOwner;
use crate::interface::disk_space::{DiskProbe, DiskReserve, DiskSpace, StatvfsProbe};
use crate::interface::system_clock::time_of_day_ms;
use crate::storage::disk::DiskGuard;

/// How long a stop waits for a flush or compaction. Interrupting one is as safe as a crash.
const JOBS_WAIT: Duration = Duration::from_secs(3);
/// Tasks that run between two polls for I/O. A turn waits for all Raft cores, which tokio's default would cut short.
const EVENT_INTERVAL: u32 = 1024;

struct System {
    files: QueueFiles,
    streams: FrameStreams,
}

/// Starts the thread of a node's partitions, whose files are in `queues` below `data_dir`. Compactions leave
/// the reserve of `guard` to the catalog.
pub(crate) fn start(
    inbox: PartitionInbox,
    owner: Box<dyn PartitionOwner>,
    mut options: PartitionOptions,
    data_dir: &Path,
    disk_probe: Arc<dyn DiskProbe>,
    guard: &DiskGuard,
    streams: FrameStreams,
) -> io::Result<JoinHandle<()>> {
    let budget = SpaceBudget::new(data_dir, disk_probe, guard.reserve_bytes(), Arc::clone(&options.metrics))
        .with_queue_reserve(options.disk_reserve_bytes, Arc::clone(&guard.snapshot_bytes));
    options.checkpoint_bytes = options.checkpoint_bytes.min(budget.checkpoint_bytes());
    options.segment_bytes = options.segment_bytes.min(budget.table_bytes());
    let files = QueueFiles { data_dir: data_dir.to_owned(), budget, cache_bytes: options.cache_bytes };
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime =
        builder.enable_all().event_interval(EVENT_INTERVAL).thread_name("partition-disk").build()?;
    options.metrics.runtime.get_or_init(|| runtime.metrics());
    let system = Arc::new(System { files, streams });
    std::thread::Builder::new().name("partitions".to_owned()).spawn(move || {
        let running = runtime.spawn(task::essential("partitions", host::run(inbox, owner, system, options)));
        let _recorded = runtime.block_on(running);
        runtime.shutdown_timeout(JOBS_WAIT);
    })
}

/// Opens the files of a node that is not running.
pub(super) fn open_files(data_dir: &Path) -> io::Result<(Arc<dyn SegmentFiles>, Arc<dyn Tree>)> {
    let budget = SpaceBudget::new(data_dir, Arc::new(StatvfsProbe), 0, Arc::default());
    QueueFiles { data_dir: data_dir.to_owned(), budget, cache_bytes: PartitionOptions::default().cache_bytes }
        .open()
}

impl PartitionEnvironment for System {
    fn open(&self) -> io::Result<(Arc<dyn SegmentFiles>, Arc<dyn Tree>)> {
        self.files.open()
    }

    fn has_files(&self) -> bool {
        self.files.exist()
    }

    fn set_aside(&self) -> io::Result<()> {
        self.files.set_aside()
    }

    fn salvage(&self, rebuild: &dyn Fn(&SalvageSource<'_>) -> io::Result<()>) -> io::Result<()> {
        self.files.salvage(rebuild)
    }

    fn space(&self) -> Option<QueueSpace> {
        self.files.budget.space()
    }

    fn reserve(&self, space: DiskSpace) -> DiskReserve {
        self.files.budget.reserve(space)
    }

    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        tokio::task::spawn_blocking(job);
    }

    fn send(&self, node_id: u64, frame: PartitionFrame) {
        self.streams.send(node_id, frame);
    }

    fn backlog_bytes(&self, node_id: u64) -> usize {
        self.streams.backlog_bytes(node_id)
    }

    fn time_ms(&self) -> u64 {
        time_of_day_ms()
    }

    fn random(&self) -> u64 {
        rand::random()
    }
}
