//! Counts the messages that queues drop, and logs the drops at a limited rate.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::metrics::QueueMetrics;
use crate::domain::catalog::Catalog;
use crate::domain::queue::ledger::DropReason;
use crate::domain::queue::{QueueAddress, QueueId};
use crate::domain::timestamp::Timestamp;

pub(super) const LOG_TARGET: &str = "rookery::queues";

/// Each queue is logged at most once per interval, and only a limited number of queues. Metrics count every drop.
const LOG_INTERVAL_S: u64 = 60;
const LOGGED_QUEUES_MAX: usize = 32;

pub(super) struct DropLog {
    metrics: Arc<QueueMetrics>,
    logged: BTreeMap<QueueAddress, Drops>,
    /// Drops since the last [`Self::write`], which looks up the owners of the queues.
    recent: BTreeMap<QueueId, u64>,
}

struct Drops {
    /// Messages dropped since the last log line.
    messages: u64,
    reason: DropReason,
    quiet_until: Timestamp,
}

impl DropLog {
    pub(super) fn new(metrics: Arc<QueueMetrics>) -> Self {
        Self { metrics, logged: BTreeMap::new(), recent: BTreeMap::new() }
    }

    /// Counts dropped messages.
    pub(super) fn note(&mut self, address: QueueAddress, messages: u64, reason: DropReason) {
        self.metrics.count_drop(reason, messages);
        if messages == 0 || reason.is_intended() {
            return;
        }
        *self.recent.entry(address.queue).or_default() += messages;
        if self.logged.len() < LOGGED_QUEUES_MAX || self.logged.contains_key(&address) {
            let drops = self.logged.entry(address).or_insert(Drops {
                messages: 0,
                reason,
                quiet_until: Timestamp::default(),
            });
            drops.messages += messages;
            drops.reason = reason;
        }
    }

    fn count_for_outputs(&mut self, catalog: &Catalog) {
        let mut counts = self.metrics.dropped_of_outputs.lock();
        counts.retain(|id, _| catalog.output_of_queue(*id).is_some());
        for (id, messages) in std::mem::take(&mut self.recent) {
            if let Some(output) = catalog.output_of_queue(id).filter(|it| !it.keeps_only_examples(id)) {
                *counts.entry(output.id).or_default() += messages;
            }
        }
    }

    /// Writes the lines that are due.
    pub(super) fn write(&mut self, catalog: &Catalog, now: Timestamp) {
        self.count_for_outputs(catalog);
        self.logged.retain(|_, drops| drops.messages > 0 || drops.quiet_until > now);
        for (address, drops) in self.logged.iter_mut().filter(|(_, drops)| drops.quiet_until <= now) {
            let messages = std::mem::take(&mut drops.messages);
            drops.quiet_until = now.plus_seconds(LOG_INTERVAL_S);
            let limit = if drops.reason == DropReason::Age { "age" } else { "size" };
            if let Some(output) =
                catalog.output_of_queue(address.queue).filter(|it| !it.keeps_only_examples(address.queue))
            {
                let space = output.space.as_str();
                let are_dead_letters = address.queue != output.id;
                let policy = catalog.joint_queue_policy(address.queue);
                if drops.reason == DropReason::Full && policy.is_some_and(|(_, it)| it.is_unbounded()) {
                    tracing::warn!(target: LOG_TARGET, space, output = %output.name, messages,
                        "a full output has dropped QoS 0 messages, last wills or lifecycle events");
                } else {
                    tracing::warn!(target: LOG_TARGET, space, output = %output.name, messages, are_dead_letters, limit,
                        "an output has dropped its oldest messages; see its key `queue`");
                }
            }
            let Some(owner) = catalog.queue_owner(*address) else { continue };
            let session = owner.id();
            let login = owner.username();
            let client_id = owner.client_id();
            if matches!(drops.reason, DropReason::Full | DropReason::Age) {
                tracing::warn!(target: LOG_TARGET, %session, login, client_id, messages, limit,
                    "a queue has dropped its oldest messages; see device_queue and backend_queue");
            } else {
                let reason = drops.reason.as_str();
                tracing::warn!(target: LOG_TARGET, %session, login, client_id, messages, reason,
                    "a queue has dropped messages that it could not deliver");
            }
        }
    }
}
