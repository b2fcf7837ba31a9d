//! Turns the verdicts about messages into alarms in the catalog.
//!
//! Reading order: a [`draft`] finds the messages that change an alarm, and the [`writer`] stores them, as fast as the
//! [`crate::alarm_window`] allows. [`timers`] raises pending alarms without a message.
//!
//! Invariant: a message is acknowledged only after its effect is in the catalog, and after every earlier command for
//! its partition has either been applied or can no longer be.

mod draft;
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

const CATCH_UP_RETRY: Duration = Duration::from_millis(250);

pub(super) struct AlarmTarget {
    writer: AlarmWriter,
    definition: Arc<Definition>,
    health: Arc<OutputHealth>,
}

impl AlarmTarget {
    pub fn new(
        host: &Arc<OutputHost>,
        output: &Arc<Output>,
        definition: &Arc<Definition>,
        health: &Arc<OutputHealth>,
    ) -> Self {
        let writer = AlarmWriter::new(Arc::clone(host), Arc::clone(output));
        Self { writer, definition: Arc::clone(definition), health: Arc::clone(health) }
    }

    /// Confirms the messages whose changes fit into one command.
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
        unchanged.into_iter().for_each(|index| receipts.skipped(index));
        if let Some(alarm) = &self.definition.alarm {
            let readings = batch[..changes.len()].iter().filter_map(|entry| entry.record.alarm.as_ref());
            self.health.missing_keys.note(self.writer.output.revision, &alarm.raise.source, readings);
        }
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
        Box::pin(timers::run(&self.writer))
    }
}
