//! Publishes each record as the device behind a gateway that the record describes.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_egress::failure::SendFailure;
use rookery_engine::actors::publisher::SubmitOptions;
use rookery_engine::clock;
use rookery_engine::domain::catalog::LastSeen;
use rookery_engine::domain::id::{DeviceId, RegistryId};
use rookery_engine::domain::monitoring::MonitoringRecord;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::store::CatalogHandle;

use super::child_publisher::ChildPublisher;
use super::contract::{BatchEntry, OutputTarget, SendFuture, SendReceipts};
use super::merge::StateMerger;
use super::pipeline::{self, PublishResult, Submission};
use crate::dead_letters::NotPublished;
use crate::definition::child::ChildKeys;
use crate::health::OutputHealth;
use crate::host::OutputHost;

pub(super) struct ChildTarget {
    publisher: ChildPublisher,
}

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
    pub fn new(
        host: &Arc<OutputHost>,
        space: &SpaceId,
        health: &Arc<OutputHealth>,
        keys: &ChildKeys,
    ) -> Self {
        let (host, health, registry) =
            (Arc::clone(host), Arc::clone(health), RegistryId::new(space.as_str()));
        Self { publisher: ChildPublisher { host, health, registry, keys: keys.clone() } }
    }

    fn child_of(&self, entry: &BatchEntry<'_>) -> PublishResult<DeviceId> {
        self.publisher.host.environment.catalog.read(|catalog| self.publisher.child_of(catalog, entry))
    }

    async fn submit(&self, entry: &BatchEntry<'_>, options: SubmitOptions) -> Submission<DeviceId> {
        let Some(child) = self.child_of(entry).map_err(NotPublished::Refused)? else { return Ok(None) };
        let submitted = self.publisher.submit(&child, entry.record.body.clone(), entry, options).await?;
        Ok(Some((child, submitted)))
    }

    async fn publish(&self, batch: &[BatchEntry<'_>], receipts: &SendReceipts) -> Result<(), SendFailure> {
        let ChildPublisher { host, keys, .. } = &self.publisher;
        let mut reports = Reports { catalog: &host.environment.catalog, children: BTreeSet::new() };
        let confirm = |index: usize, result: PublishResult<DeviceId>| match result {
            Ok(Some(child)) => {
                receipts.stored([index]);
                reports.children.insert(child);
            }
            // A child that was deleted while its record was in flight causes no dead letter.
            Err(error) if self.child_of(&batch[index]) != Ok(None) => {
                if let Ok(Some(child)) = self.child_of(&batch[index]) {
                    self.publisher.record_rejection(&child, &error);
                }
                receipts.rejected(index, batch[index].record.child_error(&error));
            }
            Ok(None) | Err(_) => receipts.ignored(index..index + 1),
        };
        if keys.merge {
            return StateMerger::new(&self.publisher, batch).publish(confirm).await;
        }
        pipeline::publish(host, batch.len(), |index, options| self.submit(&batch[index], options), confirm)
            .await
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
