//! Turns the verdicts about messages into alarms in the catalog.
//!
//! Reading order: a [`draft`] finds the messages that change an alarm, and the [`writer`] stores them, as fast as the
//! [`crate::alarm_window`] allows. [`rounds`] act without a message: [`timers`] raise pending alarms and end mutes,
//! and a [`review`] evaluates what the catalog knows, with one [`device_review`] for each device.
//!
//! Invariant: a message is acknowledged only after its effect is in the catalog, and after every earlier command for
//! its partition has either been applied or can no longer be.

mod device_review;
mod draft;
mod review;
mod rounds;
mod timers;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use rookery_egress::failure::SendFailure;
use rookery_engine::domain::output::Output;
use tokio::time::sleep;

use self::draft::AlarmDraft;
use self::writer::AlarmWriter;
use super::contract::{BatchEntry, OutputTarget, SendFuture, SendReceipts};
use crate::definition::Definition;
use crate::health::OutputHealth;
use crate::host::OutputHost;
use crate::record::Renderer;

const CATCH_UP_RETRY: Duration = Duration::from_millis(250);

pub(super) struct AlarmTarget {
    writer: AlarmWriter,
    /// For reviews.
    renderer: Arc<Renderer>,
}

impl AlarmTarget {
    pub fn new(
        host: &Arc<OutputHost>,
        output: &Arc<Output>,
        definition: &Arc<Definition>,
        health: &Arc<OutputHealth>,
    ) -> Self {
        let writer = AlarmWriter::new(Arc::clone(host), Arc::clone(output), Arc::clone(health));
        let renderer = Renderer::new(Arc::clone(definition), output.space.clone(), output.id.to_string());
        Self { writer, renderer: Arc::new(renderer) }
    }

    /// Confirms the readings whose changes fit into one command.
    async fn store(&self, batch: &[BatchEntry<'_>], receipts: &SendReceipts) -> Result<(), SendFailure> {
        let add_messages = |draft: &mut AlarmDraft<'_>| {
            let changes =
                batch.iter().map_while(|entry| (!draft.is_full()).then(|| draft.add_message(entry)));
            changes.collect::<Vec<bool>>()
        };
        let changes =
            self.writer.write(add_messages).await.map_err(|it| SendFailure::not_ready("send", it))?;
        let (changed, unchanged): (Vec<_>, Vec<_>) = (0..changes.len()).partition(|index| changes[*index]);
        receipts.stored(changed);
        for index in unchanged {
            match &batch[index].record.error {
                Some(error) => receipts.rejected(index, error.clone()),
                None => receipts.skipped(index),
            }
        }
        let AlarmWriter { output, health, .. } = &self.writer;
        let readings =
            batch[..changes.len()].iter().filter_map(|it| Some((it.message, it.record.alarm.as_deref()?)));
        health.alarms.note_readings(output.revision, &self.renderer.definition, readings);
        Ok(())
    }
}

impl OutputTarget for AlarmTarget {
    /// A stale catalog would miss a new device, a config, or an alarm that a person has cleared.
    fn before_rendering(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            while self.writer.host.environment.catalog.catch_up(None).await.is_err() {
                sleep(CATCH_UP_RETRY).await;
            }
        })
    }

    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>], receipts: &'a Arc<SendReceipts>) -> SendFuture<'a> {
        Box::pin(self.store(batch, receipts))
    }

    fn test(&self) -> SendFuture<'_> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn set_partitions(&self, partitions: u64) {
        self.writer.set_partitions(partitions);
    }

    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(rounds::run(&self.writer, &self.renderer))
    }
}

#[cfg(test)]
mod model_tests;
