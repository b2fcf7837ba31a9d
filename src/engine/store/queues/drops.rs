//! Counts the messages that queues drop, and says so in the node's log without flooding it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::metrics::QueueMetrics;
use crate::domain::catalog::Catalog;
use crate::domain::queue::command::TrimReason;
use crate::domain::queue::{QueueAddress, QueueId};
use crate::domain::timestamp::Timestamp;

pub(super) const LOG_TARGET: &str = "rookery::queues";

/// A queue is named once in this time, and at most this many are. The metrics count all.
const PAUSE_S: u64 = 60;
const NAMED_MAX: usize = 32;

pub(super) struct DropLog {
    metrics: Arc<QueueMetrics>,
    named: BTreeMap<QueueAddress, Drops>,
    /// Since the last [`Self::write`], which finds out whose they are.
    recent: BTreeMap<QueueId, u64>,
}

struct Drops {
    /// Since the last line.
    messages: u64,
    reason: TrimReason,
    quiet_until: Timestamp,
}

impl DropLog {
    pub(super) fn new(metrics: Arc<QueueMetrics>) -> Self {
        Self { metrics, named: BTreeMap::new(), recent: BTreeMap::new() }
    }

    /// Without a reason, the session has ended.
    pub(super) fn note(&mut self, address: QueueAddress, messages: u64, reason: Option<TrimReason>) {
        let counter = match reason {
            Some(TrimReason::Full) => &self.metrics.dropped_full,
            Some(TrimReason::Age) => &self.metrics.dropped_age,
            Some(TrimReason::Purged) => &self.metrics.dropped_purged,
            None => &self.metrics.dropped_session_ended,
        };
        counter.fetch_add(messages, Ordering::Relaxed);
        if matches!(reason, Some(TrimReason::Full | TrimReason::Age)) {
            *self.recent.entry(address.queue).or_default() += messages;
        }
        let is_named = self.named.len() < NAMED_MAX || self.named.contains_key(&address);
        if let Some(reason) = reason.filter(|reason| *reason != TrimReason::Purged && is_named) {
            let drops = self.named.entry(address).or_insert(Drops {
                messages: 0,
                reason,
                quiet_until: Timestamp::default(),
            });
            (drops.messages, drops.reason) = (drops.messages + messages, reason);
        }
    }

    fn count_for_outputs(&mut self, catalog: &Catalog) {
        let mut counts = self.metrics.dropped_of_outputs.lock();
        counts.retain(|id, _| catalog.output_of_queue(*id).is_some());
        for (id, messages) in std::mem::take(&mut self.recent) {
            if let Some(output) = catalog.output_of_queue(id) {
                *counts.entry(output.id).or_default() += messages;
            }
        }
    }

    /// Writes the lines that are due.
    pub(super) fn write(&mut self, catalog: &Catalog, now: Timestamp) {
        self.count_for_outputs(catalog);
        self.named.retain(|_, drops| drops.messages > 0 || drops.quiet_until > now);
        for (address, drops) in self.named.iter_mut().filter(|(_, drops)| drops.quiet_until <= now) {
            let messages = std::mem::take(&mut drops.messages);
            drops.quiet_until = now.plus_seconds(PAUSE_S);
            let limit = if drops.reason == TrimReason::Age { "age" } else { "size" };
            if let Some(output) = catalog.output_of_queue(address.queue) {
                let (space, are_dead_letters) = (output.space.as_str(), address.queue != output.id);
                tracing::warn!(target: LOG_TARGET, space, output = %output.name, messages, are_dead_letters, limit,
                    "an output has dropped its oldest messages; see its key `queue`");
            }
            let Some(owner) = catalog.queue_owner(*address) else { continue };
            let (session, login, client_id) = (owner.id, owner.principal.id(), owner.client_id.as_str());
            tracing::warn!(target: LOG_TARGET, %session, login, client_id, messages, limit,
                "a queue has dropped its oldest messages; see device_queue and backend_queue");
        }
    }
}
