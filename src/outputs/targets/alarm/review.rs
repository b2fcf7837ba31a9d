//! Reviews the devices of one partition, a few hundred changes at a time.
//!
//! A round waits for the backlog twice. The first wait ends the batches that were evaluated before the change that has
//! requested the review. The second follows each scan, and ends the older versions of what the scan has read. The
//! results are then stored, except where the catalog has changed since, because a message is on its way for those.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Device, DueReview};
use rookery_engine::domain::output::Output;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::AlarmRoom;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::device_review::DeviceReview;
use super::draft::AlarmDraft;
use super::rounds::AlarmRound;
use super::writer::{AlarmWriteError, AlarmWriter};
use crate::pace::now;
use crate::record::Renderer;
use crate::turns::TURN;

/// How long a node may take to store that a device has connected for the first time.
const ACTIVITY_WAIT: Duration = Duration::from_secs(7);
/// A scan pauses at this size of its results.
const RESULT_BYTES_MAX: usize = 96 << 10;
/// The memory that one turn of a scan reserves for the values of expressions.
const TURN_BYTES: usize = 1 << 20;

/// The rounds that have anything to review.
pub(super) fn due<'a>(writer: &AlarmWriter, rounds: Vec<AlarmRound<'a>>) -> Vec<(AlarmRound<'a>, DueReview)> {
    writer.host.environment.catalog.read(|catalog| {
        let due = |partition| catalog.alarms_of_rule(&writer.output)?.due_review(partition).cloned();
        rounds.into_iter().filter_map(|round| due(round.partition).map(|due| (round, due))).collect()
    })
}

/// `None` if the round has not finished the review.
pub(super) async fn run(
    round: AlarmRound<'_>,
    due: DueReview,
    renderer: &Arc<Renderer>,
    scanning: &Semaphore,
) -> Option<()> {
    let AlarmWriter { host, output, .. } = round.writer;
    if due.all.is_some() && output.intake.has_lifecycle() {
        sleep(ACTIVITY_WAIT).await;
    }
    round.until_messages_finished().await?;
    // A late command could otherwise start an alarm behind the scan.
    round.write(|draft| draft.claim(round.partition)).await?.ok()?;
    let mut scan = ReviewScan::new(Arc::clone(renderer), Arc::clone(output), round.partition, due);
    let permit = scanning.acquire().await.ok()?;
    loop {
        while !scan.is_ready() {
            let handle = host.environment.catalog.clone();
            let turn = move || {
                let started = now();
                scan.advance(&handle.view(), clock::now(), || now() - started >= TURN);
                scan
            };
            scan = host.render_threads.run(true, TURN_BYTES, turn).await?;
        }
        if !scan.results.is_empty() {
            round.until_messages_finished().await?;
        }
        loop {
            match round.write(|draft| scan.fill(draft)).await? {
                Ok(count) if scan.remove_stored(count) => break,
                Ok(_) => {}
                Err(AlarmWriteError::LowMemory) => {
                    drop((permit, scan));
                    until_memory(&round).await;
                    return None;
                }
                Err(AlarmWriteError::Store(_)) => return None,
            }
        }
        if scan.is_finished {
            return Some(());
        }
    }
}

async fn until_memory(round: &AlarmRound<'_>) {
    let (handle, space) = (&round.writer.host.environment.catalog, &round.writer.output.space);
    while round.pause().await.is_some() && handle.read(|it| handle.alarm_room(space, it)) != AlarmRoom::Free {
    }
}

/// The search for the devices whose alarms a review changes. It keeps no view between its turns.
pub(super) struct ReviewScan {
    renderer: Arc<Renderer>,
    output: Arc<Output>,
    partition: u16,
    due: DueReview,
    last: Option<Arc<Device>>,
    pub results: Vec<DeviceReview>,
    result_bytes: usize,
    pub is_finished: bool,
}

impl ReviewScan {
    pub fn new(renderer: Arc<Renderer>, output: Arc<Output>, partition: u16, due: DueReview) -> Self {
        Self {
            renderer,
            output,
            partition,
            due,
            last: None,
            results: Vec::new(),
            result_bytes: 0,
            is_finished: false,
        }
    }

    /// Whether the results should be stored now.
    pub fn is_ready(&self) -> bool {
        self.is_finished || self.result_bytes >= RESULT_BYTES_MAX
    }

    /// Reviews the next devices, until the scan is ready or `is_turn_over`.
    pub fn advance(&mut self, catalog: &Catalog, at: Timestamp, is_turn_over: impl Fn() -> bool) {
        for device in
            catalog.devices_to_review_for(&self.output, (self.partition, &self.due), self.last.as_deref())
        {
            // The same payload would cause the same panic after a restart. Its message has become a dead letter.
            let review = || DeviceReview::of(catalog, (&self.renderer, &self.output), device, at);
            if let Ok(Some(result)) = catch_unwind(AssertUnwindSafe(review)) {
                self.result_bytes += result.bytes();
                self.results.push(result);
            }
            if self.result_bytes >= RESULT_BYTES_MAX || is_turn_over() {
                self.last = Some(Arc::clone(device));
                return;
            }
        }
        self.is_finished = true;
    }

    /// Adds the results that fit into a draft, and returns their number. The last ones finish the review.
    pub fn fill(&self, draft: &mut AlarmDraft<'_>) -> usize {
        let added = self
            .results
            .iter()
            .map_while(|it| (!draft.is_full()).then(|| draft.add_review(self.partition, it)));
        let count = added.count();
        if self.is_finished && count == self.results.len() {
            draft.finish_review(self.partition, self.due.last_request());
        }
        count
    }

    /// Returns whether no result is left.
    pub fn remove_stored(&mut self, count: usize) -> bool {
        self.result_bytes -= self.results.drain(..count).map(|it| it.bytes()).sum::<usize>();
        self.results.is_empty()
    }
}
