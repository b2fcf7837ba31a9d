//! A simulated node process, and the adapters that connect its partitions to the simulation.

use std::io;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rookery_cluster::DiskSpace;
use rookery_cluster::partitions::simulation::MemoryDisk;
use rookery_cluster::partitions::{
    self, CommandOrigin, DigestScan, MachineRecords, PartitionActions, PartitionEnvironment, PartitionLayout,
    PartitionOptions, PartitionOwner, PartitionReadError, Partitions, QueueSpace, RecordChanges,
    RequestOrigin, SegmentFiles, Tree,
};
use rookery_proto::rookery::cluster::v1::PartitionFrame;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::{BackfillSettings, Catalog, Command};
use crate::domain::index::{Matches, NameGroup};
use crate::domain::principal::SpaceId;
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;
use crate::store::queues::{QueueDirectory, QueueSignals, Queues};

/// Small enough that an offline replica soon needs a snapshot.
const DISK_BYTES: u64 = 400 * 1024;
/// Short enough that replicas are compared several times while faults last.
const VERIFY_INTERVAL: Duration = Duration::from_secs(7);

/// The state that a process exchanges with the simulation.
pub(super) struct Port {
    pub(super) catalog: Catalog,
    pub(super) served: Option<(u32, u64)>,
    pub(super) frames: Vec<(u64, PartitionFrame)>,
    pub(super) jobs: Vec<Box<dyn FnOnce() + Send>>,
    pub(super) commands: Vec<Command>,
    pub(super) is_full: bool,
    /// The disk while it is full. Its size decides the reserve.
    pub(super) full_space: QueueSpace,
    /// The error of the machine's wall clock.
    pub(super) clock_offset_ms: i64,
    /// While set, the host loop does not run, as when a read hangs on its thread. Holds the waker that resumes the
    /// loop.
    pub(super) blocked: Option<Waker>,
    chance: StdRng,
}

#[derive(Clone)]
struct Seam {
    port: Arc<Mutex<Port>>,
    disk: MemoryDisk,
    origin: Instant,
}

pub(super) struct Process {
    pub(super) port: Arc<Mutex<Port>>,
    pub(super) partitions: Partitions,
    pub(super) queues: Queues,
    pub(super) signals: QueueSignals,
    pub(super) task: JoinHandle<()>,
}

impl Drop for Process {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) fn queue_space(total_bytes: u64, free_bytes: u64, compaction_bytes: u64) -> QueueSpace {
    QueueSpace { disk: DiskSpace { free_bytes, total_bytes }, compaction_bytes }
}

pub(super) fn time_of_day(origin: Instant) -> Timestamp {
    Timestamp::from_nanoseconds(origin.elapsed().as_nanos() as u64).plus_seconds(1_800_000_000)
}

impl Process {
    pub(super) fn start(disk: &MemoryDisk, origin: Instant, seed: u64, has_fence: bool) -> Self {
        let (frames, jobs, commands, chance) =
            (Vec::new(), Vec::new(), Vec::new(), StdRng::seed_from_u64(seed));
        let port = Port {
            catalog: Catalog::new(),
            served: None,
            frames,
            jobs,
            commands,
            is_full: false,
            full_space: queue_space(DISK_BYTES, 0, 0),
            clock_offset_ms: 0,
            blocked: None,
            chance,
        };
        let seam = Seam { port: Arc::new(Mutex::new(port)), disk: disk.clone(), origin };
        let ((partitions, inbox), signals) = (Partitions::new(), QueueSignals::default());
        let queues = Queues::new(partitions.clone());
        let (owner, options) = queues.owner(Box::new(seam.clone()), signals.clone());
        let owner = if has_fence { owner } else { Box::new(WithoutFence(owner)) };
        let mut options =
            PartitionOptions { segment_bytes: 8 * 1024, checkpoint_bytes: 48 * 1024, ..options };
        options.verify.interval = Some(VERIFY_INTERVAL);
        let mut host = Box::pin(partitions::run(inbox, owner, Arc::new(seam.clone()), options));
        let port = Arc::clone(&seam.port);
        let task = tokio::spawn(std::future::poll_fn(move |context| {
            if let Some(waker) = &mut port.lock().blocked {
                waker.clone_from(context.waker());
                return Poll::Pending;
            }
            host.as_mut().poll(context)
        }));
        Self { port: seam.port, partitions, queues, signals, task }
    }
}

impl PartitionEnvironment for Seam {
    fn open(&self) -> io::Result<(Arc<dyn SegmentFiles>, Arc<dyn Tree>)> {
        Ok(self.disk.open())
    }

    fn has_files(&self) -> bool {
        self.disk.has_files()
    }

    fn set_aside(&self) -> io::Result<()> {
        self.disk.wipe();
        Ok(())
    }

    fn space(&self) -> Option<QueueSpace> {
        let port = self.port.lock();
        let total_bytes = port.full_space.disk.total_bytes;
        Some(if port.is_full { port.full_space } else { queue_space(total_bytes, total_bytes, 0) })
    }

    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        self.port.lock().jobs.push(job);
    }

    fn send(&self, node_id: u64, frame: PartitionFrame) {
        self.port.lock().frames.push((node_id, frame));
    }

    fn backlog_bytes(&self, _node_id: u64) -> usize {
        0
    }

    fn time_ms(&self) -> u64 {
        (time_of_day(self.origin).nanoseconds / 1_000_000)
            .saturating_add_signed(self.port.lock().clock_offset_ms)
    }

    fn random(&self) -> u64 {
        self.port.lock().chance.random()
    }
}

impl QueueDirectory for Seam {
    fn served_epoch(&mut self) -> Option<(u32, u64)> {
        self.port.lock().served
    }

    fn view(&self) -> Catalog {
        self.port.lock().catalog.clone()
    }

    /// Every persistent session and shared subscription matches every topic.
    fn matches(&self, _space: &SpaceId, topic: &CanonicalTopic, catalog: &Catalog) -> Matches<SessionId> {
        let sessions = catalog
            .all_persistent_sessions()
            .map(|row| row.id())
            .chain(catalog.shared_subscriptions().map(|group| group.session.id));
        let targets = sessions.map(|id| (id, QoS::AtLeastOnce.into())).collect();
        let mut found = Matches::new();
        found.groups.push(NameGroup { name: topic.shared(), targets });
        found
    }

    fn settings(&self) -> BackfillSettings {
        BackfillSettings::default()
    }

    fn now(&self) -> Timestamp {
        time_of_day(self.origin)
    }

    /// The cluster switches to format 4 in the middle of the faults.
    fn new_output_term(&self) -> Option<u64> {
        (self.origin.elapsed().as_secs() >= 10).then_some(1)
    }

    fn report_taken(&self, reports: Vec<(u16, Stamp)>, _: bool) {
        self.port.lock().commands.push(Command::SpoolTaken(reports));
    }

    fn report_settled(&self, reports: Vec<(u16, Stamp)>) {
        self.port.lock().commands.push(Command::SettlePartitions(reports));
    }
}

/// Disables fencing by hiding each command's epoch from the state machine.
struct WithoutFence(Box<dyn PartitionOwner>);

impl PartitionOwner for WithoutFence {
    fn apply(&mut self, partition: u16, _origin: Option<CommandOrigin>, command: Bytes) -> io::Result<()> {
        self.0.apply(partition, None, command)
    }

    fn layout(&mut self) -> Option<PartitionLayout> {
        self.0.layout()
    }

    fn settled(&mut self, partition: u16, point: u128) {
        self.0.settled(partition, point);
    }

    fn open(&mut self, partition: u16, records: MachineRecords) -> io::Result<()> {
        self.0.open(partition, records)
    }

    fn close(&mut self, partition: u16) {
        self.0.close(partition);
    }

    fn save(&mut self, partition: u16) -> io::Result<RecordChanges> {
        self.0.save(partition)
    }

    fn inherit(&mut self, records: &MachineRecords, point: u128) -> io::Result<RecordChanges> {
        self.0.inherit(records, point)
    }

    fn digest(&self, records: &MachineRecords) -> Box<dyn DigestScan> {
        self.0.digest(records)
    }

    fn unsaved_bytes(&self) -> usize {
        self.0.unsaved_bytes()
    }

    fn set_leads(&mut self, partition: u16, leads: bool) {
        self.0.set_leads(partition, leads);
    }

    fn request(&mut self, partition: u16, origin: RequestOrigin, request: Bytes) {
        self.0.request(partition, origin, request);
    }

    fn turn(
        &mut self,
        elapsed: Duration,
        actions: &mut dyn PartitionActions,
    ) -> Result<bool, PartitionReadError> {
        self.0.turn(elapsed, actions)
    }
}
