//! Merges a batch's records into the states of their children.
//!
//! Each round writes at most one state per child, with compare-and-swap, so concurrent writers lose none of each
//! other's keys. Children advance independently, but records are confirmed in batch order. Otherwise a failover could
//! repeat an older record without the newer ones.

use std::collections::{BTreeMap, HashMap, VecDeque};

use bytes::Bytes;
use rookery_egress::failure::SendFailure;
use rookery_engine::actors::publisher::{SubmitOptions, SubmittedPublish};
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::twin::TwinDocument;

use super::child_publisher::ChildPublisher;
use super::contract::BatchEntry;
use super::pipeline::{IN_FLIGHT_MAX, PublishResult, require_lease, submit_options};
use crate::dead_letters::NotPublished;

/// A round takes no further child once it has parsed this much. A small record can belong to a large state.
const ROUND_BYTES_MAX: usize = 256 * 1024;
/// The records that may share a write. Each is compared with all earlier ones.
const SHARED_RECORDS_MAX: usize = 64;

/// The unwritten records with one child's name.
#[derive(Default)]
struct ChildBacklog {
    /// Indices in the batch, in order.
    records: VecDeque<usize>,
    /// Set after a shared write was rejected, so that only the record at fault becomes a dead letter.
    is_one_by_one: bool,
}

/// A state that includes the first `count` records of a backlog.
struct StateWrite {
    backlog: ChildBacklog,
    count: usize,
    child: DeviceId,
    state: Bytes,
    /// The version of the stored state that the records were merged into.
    version: u64,
}

pub(super) struct StateMerger<'a> {
    publisher: &'a ChildPublisher,
    batch: &'a [BatchEntry<'a>],
    /// The backlogs without a write in flight, by their oldest record.
    waiting: BTreeMap<usize, ChildBacklog>,
    /// The result of each record that is finished, but not confirmed yet.
    results: Vec<Option<PublishResult<DeviceId>>>,
    round_bytes: usize,
}

impl<'a> StateMerger<'a> {
    pub fn new(publisher: &'a ChildPublisher, batch: &'a [BatchEntry<'a>]) -> Self {
        let mut by_name = HashMap::<_, ChildBacklog>::with_capacity(batch.len());
        for (index, entry) in batch.iter().enumerate() {
            by_name.entry(entry.record.destination()).or_default().records.push_back(index);
        }
        let waiting = by_name.into_values().map(|backlog| (backlog.records[0], backlog)).collect();
        Self { publisher, batch, waiting, results: vec![None; batch.len()], round_bytes: 0 }
    }

    /// Calls `confirm` with the index of each record, in order.
    pub async fn publish(
        mut self,
        mut confirm: impl FnMut(usize, PublishResult<DeviceId>),
    ) -> Result<(), SendFailure> {
        let mut confirmed = 0;
        while confirmed < self.batch.len() {
            let round = self.write_round().await;
            while let Some(result) = self.results.get_mut(confirmed).and_then(Option::take) {
                confirm(confirmed, result);
                confirmed += 1;
            }
            round?;
            // A round whose writes are all rejected never waits.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn write_round(&mut self) -> Result<(), SendFailure> {
        require_lease(&self.publisher.host)?;
        let writes = self.plan_round();
        let mut in_flight = Vec::with_capacity(writes.len());
        for (position, write) in writes.iter().enumerate() {
            let options = SubmitOptions {
                version: Some(write.version),
                ..submit_options(position + 1 == writes.len())
            };
            let last = &self.batch[write.backlog.records[write.count - 1]];
            in_flight.push(self.publisher.submit(&write.child, write.state.clone(), last, options).await);
            if matches!(in_flight.last(), Some(Err(NotPublished::NotNow(_)))) {
                break;
            }
        }
        for (StateWrite { mut backlog, count, child, state, .. }, submitted) in
            writes.into_iter().zip(in_flight)
        {
            match self.commit(submitted).await {
                Ok(()) => self.finish(&mut backlog, count, &Ok(Some(child))),
                // The other writer's state is in this node's catalog, so the next round merges into it.
                Err(NotPublished::Conflict(_)) => {}
                Err(NotPublished::Refused(_)) if count > 1 => backlog.is_one_by_one = true,
                Err(NotPublished::Refused(error)) => {
                    let error = self.full_state_error(&child, state.len()).unwrap_or(error);
                    self.finish(&mut backlog, 1, &Err(error));
                }
                Err(NotPublished::NotNow(error)) => return Err(SendFailure::not_ready("send", error)),
            }
            if let Some(oldest) = backlog.records.front() {
                self.waiting.insert(*oldest, backlog);
            }
        }
        Ok(())
    }

    /// Explains that a state is too large, if it is. The record that reaches the limit may be small.
    fn full_state_error(&self, child: &DeviceId, bytes: usize) -> Option<String> {
        let bytes_max = self.publisher.host.environment.settings.payload_bytes_max;
        (bytes > bytes_max).then(|| {
            format!(
                "the merged state must have at most {bytes_max} bytes, as limits.payload_bytes_max says (got {bytes}); \
                 keys never expire, so clear the state with `rookery message delete {} --topic '{}'`",
                self.publisher.registry,
                self.publisher.topic_of(child)
            )
        })
    }

    /// Waits for a write. A fast commit can fail as early as the submission.
    async fn commit(&self, submitted: Result<SubmittedPublish, NotPublished>) -> Result<(), NotPublished> {
        submitted?.finish(&self.publisher.host.environment).await?;
        Ok(())
    }

    fn finish(&mut self, backlog: &mut ChildBacklog, count: usize, result: &PublishResult<DeviceId>) {
        for index in backlog.records.drain(..count) {
            self.results[index] = Some(result.clone());
        }
    }

    fn plan_round(&mut self) -> Vec<StateWrite> {
        // A version is a log index, so it identifies a state only between two log entries.
        let catalog = self.publisher.host.environment.catalog.comparable_view();
        let mut writes = Vec::new();
        self.round_bytes = 0;
        while writes.len() < IN_FLIGHT_MAX
            && self.round_bytes < ROUND_BYTES_MAX
            && let Some((_, backlog)) = self.waiting.pop_first()
        {
            writes.extend(self.plan_write(&catalog, backlog));
        }
        writes
    }

    /// `None` if all records are ignored or invalid. An unchanged state is written too, because `catalog` may be stale.
    fn plan_write(&mut self, catalog: &Catalog, mut backlog: ChildBacklog) -> Option<StateWrite> {
        let (child, patches) = self.next_patches(catalog, &mut backlog)?;
        let space = SpaceId::Registry(self.publisher.registry.clone());
        let stored = catalog.stored_at(&space, &self.publisher.topic_of(&child), clock::now());
        let stored = stored.as_deref();
        self.round_bytes += stored.map_or(0, |stored| stored.payload.len());
        let mut state =
            stored.and_then(|stored| TwinDocument::parse(&stored.payload).ok()).unwrap_or_default();
        for patch in &patches {
            state.merge(patch);
        }
        let version = stored.map_or(0, |stored| stored.index);
        Some(StateWrite { backlog, count: patches.len(), child, state: state.to_string().into(), version })
    }

    /// The child, and the oldest records that can share a write without hiding a value. Finishes the ignored and
    /// invalid records among them.
    fn next_patches(
        &mut self,
        catalog: &Catalog,
        backlog: &mut ChildBacklog,
    ) -> Option<(DeviceId, Vec<TwinDocument>)> {
        let count_max = if backlog.is_one_by_one { 1 } else { SHARED_RECORDS_MAX };
        let (mut child, mut patches) = (None, Vec::new());
        while patches.len() < count_max
            && let Some(&index) = backlog.records.get(patches.len())
        {
            match self.patch_of(catalog, index) {
                Ok(Some((_, patch))) if patches.iter().any(|earlier| patch.contradicts(earlier)) => break,
                Ok(Some((id, patch))) => {
                    child = Some(id);
                    patches.push(patch);
                }
                unpublished => {
                    backlog.records.remove(patches.len());
                    self.results[index] = Some(unpublished.map(|_| None));
                }
            }
        }
        Some((child?, patches))
    }

    fn patch_of(&mut self, catalog: &Catalog, index: usize) -> PublishResult<(DeviceId, TwinDocument)> {
        let entry = &self.batch[index];
        let Some(child) = self.publisher.child_of(catalog, entry)? else { return Ok(None) };
        self.round_bytes += entry.record.body.len();
        Ok(Some((child, entry.record.patch()?)))
    }
}
