//! Keeps this node's copy of the cluster time by polling the voters' clocks. The rules are in `domain::cluster_time`.
//!
//! Every node polls independently, so the time depends on neither a leader nor a disk.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rookery_engine::clock;
use rookery_engine::domain::cluster_time::{
    BootTime, ClockPoll, ClockReading, ClusterTime, OFFSET_MAX_MS, describe_offset,
};
use rookery_engine::store::clock_file::SavedClock;
use rookery_engine::store::{MemberRole, Store};
use rookery_proto::rookery::node::v1::{AskClock, NodeClock, answer, question};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::questions::ask_node;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval until the time is known. The node serves no clients meanwhile.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(100);
const ANSWER_WAIT: Duration = Duration::from_secs(2);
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
    save_now: Notify,
}

impl TimeSync {
    /// Loads the last saved cluster time from the data directory.
    pub fn new(store: Arc<Store>, data_dir: &Path) -> Self {
        let saved_ns = SavedClock::read(data_dir).map_or(0, |saved| saved.cluster_ns);
        Self { store, data_dir: data_dir.to_owned(), saved_ns, save_now: Notify::new() }
    }

    /// This node's clocks.
    pub fn read(&self) -> NodeClock {
        NodeClock { system_ns: clock::system_ns(), cluster_ns: clock::cluster_ns(), saved_ns: self.saved_ns }
    }

    /// Learns the cluster time, lets the node serve, and keeps correcting the time for as long as the node runs.
    pub async fn run(self: Arc<Self>) {
        let mut time = ClusterTime::default();
        let mut was_off = false;
        loop {
            let poll = self.poll().await;
            let Some(boot_time_ns) = poll.and_then(|poll| time.update(&poll, clock::uptime_ns())) else {
                sleep(FIRST_POLL_INTERVAL).await;
                continue;
            };
            self.adopt(boot_time_ns);
            let offset = clock::offset_ms().and_then(describe_offset);
            if offset.is_some() != was_off {
                was_off = offset.is_some();
                self.save_now.notify_one();
                match offset {
                    Some(offset) => tracing::warn!("{offset}"),
                    None => tracing::info!("the system clock agrees with the cluster time again"),
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Keeps the clock file current. It is a task of its own because the disk may hang.
    pub async fn keep_saved(self: Arc<Self>) {
        loop {
            let _elapsed = timeout(SAVE_INTERVAL, self.save_now.notified()).await;
            let Some((cluster_ns, offset_ms)) = clock::cluster_ns().zip(clock::offset_ms()) else { continue };
            let data_dir = self.data_dir.clone();
            let saving =
                tokio::task::spawn_blocking(move || SavedClock { cluster_ns, offset_ms }.write(&data_dir));
            if let Ok(Err(error)) = saving.await {
                tracing::debug!(%error, "cannot save the cluster time");
            }
        }
    }

    fn adopt(&self, boot_time_ns: i64) {
        let before_ns = clock::cluster_ns();
        clock::set_boot_time(boot_time_ns);
        match before_ns
            .zip(clock::cluster_ns())
            .map(|(before, after)| after.saturating_sub(before) / 1_000_000)
        {
            None => self.store.lease().release(),
            Some(step_ms) if step_ms.unsigned_abs() >= OFFSET_MAX_MS => {
                tracing::warn!(step_ms, "the cluster time has stepped to follow the clocks of the voters");
            }
            Some(_) => return,
        }
        self.save_now.notify_one();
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
            // One running voter is enough to start, so a voter that hangs does not delay this node.
            if own.cluster.is_none() && answers.iter().any(|it| it.cluster.is_some()) {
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
    }
}
