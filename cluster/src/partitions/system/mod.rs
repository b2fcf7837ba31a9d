//! The real world of partitions: the [`files`] of the log, the [`tree`], [`streams`] to other nodes, and their thread.

mod files;
mod streams;
mod tree;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use std::{fs, io};

use rookery_background::task;
use rookery_proto::rookery::cluster::v1::PartitionFrame;

use self::streams::FrameStreams;
pub(crate) use self::streams::service;
use super::environment::{PartitionEnvironment, SegmentFiles, Tree};
use super::handle::PartitionInbox;
use super::host;
use super::options::PartitionOptions;
use super::owner::PartitionOwner;
use crate::consensus::ballot::time_of_day_ms;
use crate::interface::disk_space::{DiskProbe, DiskSpace};
use crate::storage::files::sync_parent;
use crate::transport::Channels;

/// How long a stop waits for a flush or compaction. Cutting one off is like a crash, which loses nothing.
const JOBS_WAIT: Duration = Duration::from_secs(3);

struct System {
    /// The node's data directory.
    data_dir: PathBuf,
    disk_probe: Arc<dyn DiskProbe>,
    streams: FrameStreams,
}

/// Starts the thread of a node's partitions, whose files are in `queues` below `data_dir`.
pub(crate) fn start(
    (inbox, owner, options): (PartitionInbox, Box<dyn PartitionOwner>, PartitionOptions),
    (data_dir, disk_probe): (PathBuf, Arc<dyn DiskProbe>),
    channels: Channels,
) -> io::Result<JoinHandle<()>> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    // A turn waits until all Raft cores have run, which the default number of tasks between two polls would cut short.
    let runtime = builder.enable_all().event_interval(1024).thread_name("partition-disk").build()?;
    let system = Arc::new(System { data_dir, disk_probe, streams: FrameStreams::new(channels) });
    std::thread::Builder::new().name("partitions".to_owned()).spawn(move || {
        let running = runtime.spawn(task::essential("partitions", host::run(inbox, owner, system, options)));
        let _recorded = runtime.block_on(running);
        runtime.shutdown_timeout(JOBS_WAIT);
    })
}

pub(super) fn open_files(data_dir: &Path) -> io::Result<(Arc<dyn SegmentFiles>, Arc<dyn Tree>)> {
    let (directory, log) = (data_dir.join("queues"), data_dir.join("queues/log"));
    fs::create_dir_all(&log)?;
    let tree = tree::LsmTree::open(&directory.join("state"))?;
    sync_parent(&log).and_then(|()| sync_parent(&directory))?;
    Ok((Arc::new(files::SegmentDirectory::new(log)), Arc::new(tree)))
}

impl PartitionEnvironment for System {
    fn open(&self) -> io::Result<(Arc<dyn SegmentFiles>, Arc<dyn Tree>)> {
        open_files(&self.data_dir)
    }

    fn has_files(&self) -> bool {
        self.data_dir.join("queues").exists()
    }

    fn set_aside(&self) -> io::Result<()> {
        let aside = self.data_dir.join("queues.damaged");
        if aside.exists() {
            fs::remove_dir_all(&aside)?;
        }
        fs::rename(self.data_dir.join("queues"), &aside)?;
        tracing::warn!(path = %aside.display(), "damaged queues are set aside, and rebuilt from the other replicas");
        sync_parent(&aside)
    }

    fn space(&self) -> Option<DiskSpace> {
        self.disk_probe.measure(&self.data_dir).ok()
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
