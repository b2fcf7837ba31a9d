//! Sums the backlogs of outputs across the partitions that respond.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::queue::ledger::QueueTotals;
use rookery_engine::domain::queue::{QueueAddress, QueueId, QueueReport};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::queues::Queues;

/// The backlog of one output.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OutputBacklog {
    /// Messages not yet delivered to the target.
    pub waiting: u64,
    /// The total size of the undelivered messages.
    pub bytes: u64,
    /// When the oldest undelivered message was accepted.
    pub oldest_at: Option<Timestamp>,
    /// Dead letters.
    pub dead: u64,
    pub dead_bytes: u64,
    pub oldest_dead_at: Option<Timestamp>,
    /// Messages and dead letters that were dropped at the limits.
    pub dropped: u64,
    /// The time of the latest drop.
    pub last_dropped_at: Option<Timestamp>,
    totals: QueueTotals,
    dead_letter_totals: QueueTotals,
    lacks_totals: bool,
}

impl OutputBacklog {
    /// The counters of the message queue and of the dead letter queue; `None` while a partition writes format 3.
    pub fn totals(&self) -> Option<(QueueTotals, QueueTotals)> {
        (!self.lacks_totals).then_some((self.totals, self.dead_letter_totals))
    }
}

/// The backlogs of several outputs.
#[derive(Debug, Default)]
pub struct OutputBacklogs {
    found: BTreeMap<QueueId, OutputBacklog>,
    /// Partitions that did not respond, and are missing from the sums.
    pub silent_partitions: Vec<u16>,
}

impl OutputBacklogs {
    /// Collects the backlogs with one request per partition.
    pub async fn of(queues: &Queues, partitions: u16, outputs: &[Arc<Output>]) -> Self {
        let ask = async |partition| {
            let ids = outputs.iter().flat_map(|output| [output.id, output.dead_letters()]);
            (
                partition,
                queues
                    .describe(&ids.map(|queue| QueueAddress { partition, queue }).collect::<Vec<_>>())
                    .await,
            )
        };
        let mut all = Self::default();
        for (partition, answer) in join_all((0..partitions).map(ask)).await {
            match answer {
                Ok(reports) => {
                    // Each output has two reports, in the order of the request.
                    for (output, reports) in outputs.iter().zip(reports.chunks(2)) {
                        reports.iter().for_each(|report| all.add(output, report));
                    }
                }
                Err(_) => all.silent_partitions.push(partition),
            }
        }
        all
    }

    /// The backlog of one output; empty if no partition reported any.
    pub fn get(&self, output: &Output) -> OutputBacklog {
        self.found.get(&output.id).copied().unwrap_or_default()
    }

    fn add(&mut self, output: &Output, report: &QueueReport) {
        let sum = self.found.entry(output.id).or_default();
        sum.lacks_totals |= report.totals.is_none();
        let totals = report.totals.unwrap_or_default();
        if report.address.queue == output.id {
            sum.totals.add(&totals);
            sum.waiting += report.messages;
            sum.bytes += report.bytes;
            sum.oldest_at = sum.oldest_at.into_iter().chain(report.oldest_at).min();
        } else {
            sum.dead_letter_totals.add(&totals);
            sum.dead += report.messages;
            sum.dead_bytes += report.bytes;
            sum.oldest_dead_at = sum.oldest_dead_at.into_iter().chain(report.oldest_at).min();
        }
        if !output.keeps_only_examples(report.address.queue) {
            sum.dropped += report.dropped;
            sum.last_dropped_at = sum.last_dropped_at.max(report.last_dropped_at);
        }
    }
}
