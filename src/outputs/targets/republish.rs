//! Publishes each record on a custom topic, as the registry or broker that owns the output.

use std::sync::Arc;
use std::time::Duration;

use rookery_egress::failure::SendFailure;
use rookery_engine::actors::publisher::{ExternalMessage, SubmitOptions};
use rookery_engine::clock;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::mqtt::qos::QoS;

use super::contract::{BatchEntry, OutputTarget, SendFuture, SendReceipts};
use super::pipeline::{self, Submission};
use crate::dead_letters::{self, NotPublished};
use crate::definition::target::RepublishKeys;
use crate::host::OutputHost;
use crate::republishing::{is_outdated_config, kind_of, tag_of, tagged_properties};

/// How long a batch with configs waits for this node's catalog to catch up. The batch is then retried.
const CATCH_UP_WAIT: Duration = Duration::from_secs(5);

pub(super) struct RepublishTarget {
    host: Arc<OutputHost>,
    space: SpaceId,
    retain: bool,
}

impl RepublishTarget {
    pub fn new(host: &Arc<OutputHost>, space: &SpaceId, keys: &RepublishKeys) -> Self {
        Self { host: Arc::clone(host), space: space.clone(), retain: keys.retain }
    }

    async fn submit(&self, entry: &BatchEntry<'_>, tag: &str, options: SubmitOptions) -> Submission<()> {
        let BatchEntry { message, record, .. } = entry;
        if self.host.environment.catalog.read(|catalog| is_outdated_config(catalog, &self.space, message)) {
            return Ok(None);
        }
        if let Some(error) = &record.error {
            return Err(NotPublished::Refused(error.clone()));
        }
        let Some(properties) = tagged_properties(message, &record.body, tag, clock::now()) else {
            return Ok(None);
        };
        let message = ExternalMessage {
            topic: record.destination().unwrap_or_default(),
            payload: record.body.clone(),
            properties,
            qos: QoS::AtLeastOnce,
            retain: self.retain,
        };
        let options = SubmitOptions { requires_custom_topic: true, ..options };
        Ok(Some(((), dead_letters::submit(&self.host, &self.space.owner(), message, options).await?)))
    }

    async fn publish(&self, batch: &[BatchEntry<'_>], receipts: &SendReceipts) -> Result<(), SendFailure> {
        let catalog = &self.host.environment.catalog;
        // After a failover, a queue can be ahead of this node's catalog, and the newest config would look outdated.
        if batch.iter().any(|entry| kind_of(&entry.message.topic) == Some(Kind::Config)) {
            catalog
                .catch_up(Some(CATCH_UP_WAIT))
                .await
                .map_err(|error| SendFailure::not_ready("send", error))?;
        }
        let tag = catalog
            .read(|catalog| tag_of(catalog, &self.space))
            .ok_or_else(|| SendFailure::not_ready("send", "the registry or broker was deleted"))?;
        let submit = |index: usize, options| self.submit(&batch[index], &tag, options);
        pipeline::publish(&self.host, batch.len(), submit, |index, result| match result {
            Ok(Some(())) => receipts.stored([index]),
            Ok(None) => receipts.skipped(index),
            Err(error) if batch[index].record.error.is_some() => receipts.rejected(index, error),
            Err(error) => receipts.rejected(index, batch[index].record.topic_error(error)),
        })
        .await
    }
}

impl OutputTarget for RepublishTarget {
    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>], receipts: &'a Arc<SendReceipts>) -> SendFuture<'a> {
        Box::pin(self.publish(batch, receipts))
    }

    fn test(&self) -> SendFuture<'_> {
        Box::pin(std::future::ready(Ok(())))
    }
}
