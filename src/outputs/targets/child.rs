//! Publishes each record as the device behind a gateway that the record describes.
//!
//! A gateway's messages share one lane, so records are pipelined to share commits. Nothing is confirmed after a
//! temporary failure: the retry repeats all later records, and so ends with the newest state.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use rookery_egress::failure::SendFailure;
use rookery_engine::actors::publisher::{ExternalMessage, SubmittedPublish};
use rookery_engine::clock;
use rookery_engine::domain::address::DEVICES;
use rookery_engine::domain::catalog::LastSeen;
use rookery_engine::domain::id::{DeviceId, RegistryId};
use rookery_engine::domain::monitoring::MonitoringRecord;
use rookery_engine::domain::principal::{Principal, SpaceId};
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::store::{CatalogHandle, Urgency};

use super::contract::{BatchEntry, OutputTarget, SendFuture, SendReceipts};
use crate::dead_letters::{self, NotPublished};
use crate::definition::child::ChildKeys;
use crate::gateways::ChildObstacle;
use crate::host::OutputHost;

/// The records of a batch that may wait for their commit. This also bounds how long one commit delays other clients.
const IN_FLIGHT_MAX: usize = 256;

pub(super) struct ChildTarget {
    host: Arc<OutputHost>,
    registry: RegistryId,
    keys: ChildKeys,
}

/// The child and its message in flight, or `None` for an ignored record.
type Submission = Result<Option<(DeviceId, SubmittedPublish)>, NotPublished>;

/// The children that a batch has published for. Dropping stores their reports, even if the batch is canceled.
struct Reports<'a> {
    catalog: &'a CatalogHandle,
    children: BTreeSet<DeviceId>,
}

impl Drop for Reports<'_> {
    fn drop(&mut self) {
        let report =
            MonitoringRecord { last_pub_activity_time: Some(clock::now()), ..MonitoringRecord::default() };
        let children = std::mem::take(&mut self.children).into_iter();
        self.catalog.last_seen(
            children.map(|device_id| LastSeen { device_id, monitoring: report.clone() }).collect(),
        );
    }
}

impl ChildTarget {
    pub fn new(host: &Arc<OutputHost>, space: &SpaceId, keys: &ChildKeys) -> Self {
        Self { host: Arc::clone(host), registry: RegistryId::new(space.as_str()), keys: keys.clone() }
    }

    /// Reads the current catalog, because a child can be moved or disabled while its record waits for a retry.
    fn child_of(&self, entry: &BatchEntry<'_>) -> Result<Option<DeviceId>, NotPublished> {
        self.host.environment.catalog.read(|catalog| {
            match self.keys.via.child_of(catalog, &self.registry, entry.message, entry.record) {
                Ok(child) => Ok(Some(child.id.clone())),
                Err(ChildObstacle::Invalid(error)) => Err(NotPublished::Refused(error)),
                Err(_) => Ok(None),
            }
        })
    }

    async fn submit(&self, entry: &BatchEntry<'_>, urgency: Urgency) -> Submission {
        // Without a lease, the labels in the catalog may be stale.
        if !self.host.environment.lease.is_valid() {
            return Err(NotPublished::NotNow("the node has lost its lease".to_owned()));
        }
        let Some(child) = self.child_of(entry)? else { return Ok(None) };
        let topic = format!("{DEVICES}/{child}/{}", self.keys.topic);
        let message = ExternalMessage {
            topic: &topic,
            payload: entry.record.body.clone(),
            properties: Bytes::new(),
            qos: QoS::AtLeastOnce,
            retain: false,
        };
        let principal = Principal::Device { device: child.clone(), registry: self.registry.clone() };
        Ok(Some((child, dead_letters::submit(&self.host, &principal, message, urgency).await?)))
    }

    async fn finish(&self, submission: Submission) -> Result<Option<DeviceId>, NotPublished> {
        let Some((child, submitted)) = submission? else { return Ok(None) };
        submitted.finish(&self.host.environment).await?;
        Ok(Some(child))
    }

    async fn publish(&self, batch: &[BatchEntry<'_>], receipts: &SendReceipts) -> Result<(), SendFailure> {
        let mut reports = Reports { catalog: &self.host.environment.catalog, children: BTreeSet::new() };
        let mut in_flight = VecDeque::<Submission>::new();
        for (index, entry) in batch.iter().enumerate() {
            while in_flight.len() < IN_FLIGHT_MAX
                && !matches!(in_flight.back(), Some(Err(NotPublished::NotNow(_))))
                && let Some(next) = batch.get(index + in_flight.len())
            {
                // Urgent records would be committed a few at a time, while the rest are still being submitted.
                let is_last = index + in_flight.len() + 1 == batch.len();
                let urgency = if is_last { Urgency::Immediate } else { Urgency::Deferrable };
                in_flight.push_back(self.submit(next, urgency).await);
            }
            let oldest = in_flight.pop_front().expect("the record at `index` has been submitted");
            match self.finish(oldest).await {
                Ok(Some(child)) => {
                    receipts.stored([index]);
                    reports.children.insert(child);
                }
                // A child that was deleted while its record was in flight causes no dead letter.
                Err(NotPublished::Refused(error)) if !matches!(self.child_of(entry), Ok(None)) => {
                    receipts.rejected(index, entry.record.describe_error(&error));
                }
                Ok(None) | Err(NotPublished::Refused(_)) => receipts.ignored(index..index + 1),
                Err(NotPublished::NotNow(error)) => return Err(SendFailure::not_ready("send", error)),
            }
        }
        Ok(())
    }
}

impl OutputTarget for ChildTarget {
    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>], receipts: &'a Arc<SendReceipts>) -> SendFuture<'a> {
        Box::pin(self.publish(batch, receipts))
    }

    fn test(&self) -> SendFuture<'_> {
        Box::pin(std::future::ready(Ok(())))
    }
}
