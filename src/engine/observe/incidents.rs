//! Recent events in which clients of this node lost messages, for status warnings. Unlike the connection log, this
//! table is in memory, can be listed for all clients at once, and ignores the log options.

use std::collections::HashMap;
use std::mem::discriminant;
use std::sync::Arc;

use parking_lot::Mutex;
use smol_str::SmolStr;

use crate::domain::connection_event::Refusal;
use crate::domain::principal::Principal;
use crate::domain::session::SessionId;
use crate::domain::shedding::BacklogLimit;
use crate::domain::timestamp::Timestamp;

/// When this many entities have incidents, the half with the oldest ones is forgotten.
const ENTITIES_MAX: usize = 20_000;
/// An entity's oldest incident makes room for a new one, so that one client cannot displace the others.
const PER_ENTITY_MAX: usize = 3;
/// Longer topics and filters are truncated.
const TOPIC_BYTES_MAX: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IncidentKind {
    /// A topic filter was rejected.
    SubscriptionRejected {
        /// The connection that sent the filter.
        connection: SessionId,
        /// The reason, as English text.
        reason: &'static str,
    },
    /// A publish was refused at a quota or limit.
    PublishOverQuota {
        /// `None` if no setting raises the limit, as for a full disk.
        limit: Option<Refusal>,
    },
    /// A request to the API was not allowed to wait. [`Incident::topic`] has the reason.
    WaitRejected,
    /// A forbidden publish was discarded without an error for the client.
    PublishDropped,
    /// QoS 0 messages did not fit into a subscriber's buffer. [`Incident::topic`] has the client ID.
    DeliveriesDropped,
    /// A client was disconnected because its buffer was full.
    SlowSubscriber(BacklogLimit),
    /// A persistent session with queued messages was deleted to make room for another one of the same username.
    QueueDisplaced {
        /// The number of discarded messages; `None` if the queue's partition did not answer.
        messages: Option<u64>,
        /// The setting that was reached.
        limit: &'static str,
    },
}

/// The last occurrence of one event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incident {
    /// The affected device, registry or broker.
    pub principal: Principal,
    /// The principal's folder at that time.
    pub folder: SmolStr,
    pub kind: IncidentKind,
    /// The topic or filter, if there is one.
    pub topic: SmolStr,
    pub at: Timestamp,
}

/// The incidents of one node.
#[derive(Debug, Default)]
pub struct IncidentTable {
    /// Each list is oldest first, and never empty.
    by_entity: Mutex<HashMap<Principal, Vec<Arc<Incident>>>>,
}

impl IncidentTable {
    /// Records an incident, which replaces an earlier one of the same kind and topic.
    pub fn record(&self, mut incident: Incident) {
        incident.topic = incident.topic[..incident.topic.floor_char_boundary(TOPIC_BYTES_MAX)].into();
        let mut by_entity = self.by_entity.lock();
        if by_entity.len() >= ENTITIES_MAX {
            let latest = |incidents: &Vec<Arc<Incident>>| incidents.last().map(|it| it.at);
            let mut times: Vec<_> = by_entity.values().map(latest).collect();
            let median = *times.select_nth_unstable(ENTITIES_MAX / 2).1;
            by_entity.retain(|_, incidents| latest(incidents) > median);
        }
        let incidents = by_entity.entry(incident.principal.clone()).or_default();
        incidents.retain(|it| {
            discriminant(&it.kind) != discriminant(&incident.kind) || it.topic != incident.topic
        });
        if incidents.len() >= PER_ENTITY_MAX {
            incidents.remove(0);
        }
        incidents.push(Arc::new(incident));
    }

    /// All incidents, in no particular order.
    pub fn all(&self) -> Vec<Arc<Incident>> {
        self.by_entity.lock().values().flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::id::BrokerId;

    fn incident(entity: usize, topic: &str) -> Incident {
        Incident {
            principal: Principal::Broker(BrokerId::new(format!("b{entity}"))),
            folder: SmolStr::default(),
            kind: IncidentKind::PublishOverQuota { limit: None },
            topic: topic.into(),
            at: Timestamp::from_nanoseconds(entity as u64),
        }
    }

    #[test]
    fn the_table_is_bounded_and_keeps_the_newest() {
        let table = IncidentTable::default();
        for topic in ["a", "b", "c", "c", &"é".repeat(500)] {
            table.record(incident(0, topic));
        }
        let topics: Vec<_> = table.all().iter().map(|it| it.topic.to_string()).collect();
        assert_eq!(topics, ["b", "c", &"é".repeat(100)]);
        (1..=ENTITIES_MAX).for_each(|entity| table.record(incident(entity, "a")));
        assert_eq!(table.all().len(), ENTITIES_MAX / 2);
        assert!(table.all().iter().all(|it| it.at > incident(ENTITIES_MAX / 2, "").at));
    }
}
