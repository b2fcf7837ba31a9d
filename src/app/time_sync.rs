//! Keeps this node's copy of the cluster time by polling the voters' clocks. The rules are in `domain::cluster_time`.
//!
//! Every node polls independently, so the time depends on neither a leader nor a disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rookery_engine::clock;
use rookery_engine::domain::cluster_time::{
    BootTime, ClockPoll, ClockReading, ClusterTime, OFFSET_MAX_MS, describe_offset,
};
use rookery_engine::domain::running_time::ExpiryPause;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::directory::clock_file::SavedClock;
use rookery_engine::store::{MemberRole, Store};
use rookery_proto::rookery::node::v1::{AskClock, NodeClock, answer, question};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{sleep, timeout};

use super::pause_recorder::PauseRecorder;
use super::questions::ask_node;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval until the time and any downtime are known. The node serves no clients meanwhile.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(100);
const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// A limit for [`TimeSync::until_ready`], in case the disk hangs.
const START_WAIT: Duration = Duration::from_secs(10);
/// The interval doubles up to [`SAVE_INTERVAL`]. Time after the last save counts as downtime, so with a fixed interval
/// nothing would expire on a node that restarts more often.
const FIRST_SAVE_INTERVAL: Duration = Duration::from_secs(1);
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

enum VoterClock {
    Read(ClockReading),
    /// The voter runs a release without a cluster time.
    Unsupported,
    Silent,
}

/// Synchronizes this node with the cluster time.
pub struct TimeSync {
    store: Arc<Store>,
    data_dir: PathBuf,
    saved_ns: i64,
    /// See [`PauseRecorder::served_at`].
    served_ns: AtomicI64,
    are_listeners_open: AtomicBool,
    has_polled: watch::Sender<bool>,
    save_now: Notify,
    saving: Mutex<()>,
}

impl TimeSync {
    /// Loads the last saved cluster time.
    pub fn new(store: Arc<Store>, data_dir: &Path) -> Self {
        let saved_ns = SavedClock::read(data_dir).map_or(0, |saved| saved.cluster_ns);
        Self {
            store,
            data_dir: data_dir.to_owned(),
            saved_ns,
            served_ns: AtomicI64::new(saved_ns),
            are_listeners_open: AtomicBool::new(false),
            has_polled: watch::Sender::new(false),
            save_now: Notify::new(),
            saving: Mutex::new(()),
        }
    }

    /// This node's clocks.
    pub fn read(&self) -> NodeClock {
        NodeClock {
            system_ns: clock::system_ns(),
            cluster_ns: clock::cluster_ns(),
            saved_ns: self.saved_ns,
            served_ns: Some(self.last_served_ns()),
        }
    }

    /// Call this once clients can connect. A start that fails earlier remains part of the downtime.
    pub fn note_listeners_open(&self) {
        self.are_listeners_open.store(true, Ordering::Relaxed);
    }

    fn last_served_ns(&self) -> i64 {
        match self.are_listeners_open.load(Ordering::Relaxed) {
            true => self.served_ns.load(Ordering::Relaxed),
            false => self.saved_ns,
        }
    }

    /// Waits until the listeners may open. A single node has its lease from the start, so without this wait its first
    /// clients would be rejected until the time is known and the downtime is recorded.
    pub async fn until_ready(&self) {
        if self.store.lease().is_valid() {
            let mut has_polled = self.has_polled.subscribe();
            let _is_late = timeout(START_WAIT, has_polled.wait_for(|it| *it)).await.is_err();
        }
    }

    /// Learns the cluster time, lets the node serve, and keeps correcting the time for as long as the node runs.
    pub async fn run(self: Arc<Self>) {
        let mut time = ClusterTime::default();
        let mut pauses = PauseRecorder::new(Arc::clone(&self.store), date(self.saved_ns));
        let mut was_off = false;
        loop {
            let poll = self.poll().await;
            let update = poll.and_then(|poll| Some((time.update(&poll, clock::uptime_ns())?, poll)));
            let Some((boot_time_ns, poll)) = update else {
                sleep(FIRST_POLL_INTERVAL).await;
                continue;
            };
            let was_resuming = pauses.is_resuming();
            let has_stepped = adopt(boot_time_ns, &mut pauses).await;
            pauses.after_poll(&poll).await;
            self.served_ns.store(pauses.served_at().nanoseconds.cast_signed(), Ordering::Relaxed);
            self.has_polled.send_replace(true);
            if has_stepped || was_resuming != pauses.is_resuming() {
                self.save_now.notify_one();
            }
            let offset = clock::offset_ms().and_then(describe_offset);
            if offset.is_some() != was_off {
                was_off = offset.is_some();
                self.save_now.notify_one();
                match offset {
                    Some(offset) => tracing::warn!("{offset}"),
                    None => tracing::info!("the system clock agrees with the cluster time again"),
                }
            }
            sleep(if pauses.is_resuming() { FIRST_POLL_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }

    /// Keeps the clock file current. It is a task of its own because the disk may hang.
    pub async fn keep_saved(self: Arc<Self>) {
        let mut interval = FIRST_SAVE_INTERVAL;
        loop {
            interval = match timeout(interval, self.save_now.notified()).await {
                Ok(()) => FIRST_SAVE_INTERVAL,
                Err(_elapsed) => (2 * interval).min(SAVE_INTERVAL),
            };
            self.save().await;
        }
    }

    /// Writes the clock file. A stopping node does so too, or its last minute would count as downtime.
    pub async fn save(&self) {
        let _only_writer = self.saving.lock().await;
        let Some(offset_ms) = clock::offset_ms() else { return };
        let (cluster_ns, data_dir) = (self.last_served_ns(), self.data_dir.clone());
        let saving =
            tokio::task::spawn_blocking(move || SavedClock { cluster_ns, offset_ms }.write(&data_dir));
        if let Ok(Err(error)) = saving.await {
            tracing::debug!(%error, "cannot save the cluster time");
        }
    }

    /// `None` while this node knows no voters.
    async fn poll(&self) -> Option<ClockPoll> {
        let own_id = self.store.status().borrow().node_id;
        let members = Arc::clone(&self.store.members().borrow());
        let voters: Vec<u64> =
            members.iter().filter(|it| it.role == MemberRole::Voter).map(|it| it.node_id).collect();
        if voters.is_empty() {
            return None;
        }
        let mut pending: FuturesUnordered<_> =
            voters.iter().filter(|id| **id != own_id).map(|id| self.ask(*id)).collect();
        let asked_ns = clock::uptime_ns();
        let own = reading(self.read(), asked_ns);
        let mut answers = Vec::new();
        let mut silent = pending.len();
        while let Some(answer) = pending.next().await {
            match answer {
                VoterClock::Read(reading) => answers.push(reading),
                VoterClock::Unsupported => {}
                VoterClock::Silent => continue,
            }
            silent -= 1;
            // One serving voter is enough to start, so a voter that hangs does not delay this node.
            if own.cluster.is_none() && answers.iter().any(|it| it.is_serving(asked_ns)) {
                break;
            }
        }
        Some(ClockPoll {
            own,
            is_voter: voters.contains(&own_id),
            answers,
            silent,
            has_quorum: 2 * silent < voters.len(),
        })
    }

    async fn ask(&self, node_id: u64) -> VoterClock {
        let question = question::Question::Clock(AskClock {});
        let asked_ns = clock::uptime_ns();
        match ask_node(&self.store, node_id, question, ANSWER_WAIT).await.map(|it| it.answer) {
            Some(Some(answer::Answer::Clock(clocks))) => VoterClock::Read(reading(clocks, asked_ns)),
            Some(None) => VoterClock::Unsupported,
            _ => VoterClock::Silent,
        }
    }
}

/// Converts clock values that were read at some point between the uptime `asked_ns` and now.
fn reading(clocks: NodeClock, asked_ns: i64) -> ClockReading {
    let answered_ns = clock::uptime_ns();
    let boot_time = |time_ns| BootTime::new(time_ns, asked_ns, answered_ns);
    ClockReading {
        system: boot_time(clocks.system_ns),
        cluster: clocks.cluster_ns.map(boot_time),
        saved_ns: clocks.saved_ns,
        served_at: date(clocks.served_ns.or(clocks.cluster_ns).unwrap_or(clocks.saved_ns)),
    }
}

/// Sets the cluster time, and returns whether it has stepped.
async fn adopt(boot_time_ns: i64, pauses: &mut PauseRecorder) -> bool {
    let after_ns = boot_time_ns.saturating_add(clock::uptime_ns());
    let before_ns = clock::cluster_ns().unwrap_or(after_ns);
    let step_ms = after_ns.saturating_sub(before_ns) / 1_000_000;
    let is_step = step_ms.unsigned_abs() >= OFFSET_MAX_MS;
    if is_step && step_ms > 0 {
        pauses.before_step(ExpiryPause { from: date(before_ns), to: date(after_ns) }).await;
    }
    clock::set_boot_time(boot_time_ns);
    if is_step {
        tracing::warn!(step_ms, "the cluster time has stepped to follow the clocks of the voters");
    }
    is_step
}

fn date(nanoseconds: i64) -> Timestamp {
    Timestamp::from_nanoseconds(nanoseconds.max(0).cast_unsigned())
}
