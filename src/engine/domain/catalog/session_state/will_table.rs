//! The table of pending last wills, indexed by client, by topic and by due time.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use crate::domain::address::CanonicalTopic;
use crate::domain::credential::CredentialReference;
use crate::domain::principal::Principal;
use crate::domain::session::{ClientName, SessionId, Will};
use crate::domain::stable_hash::topic_hash;
use crate::domain::timestamp::Timestamp;

/// A topic with more wills of one username is not the status of a single client, so its wills are not ordered.
const WILLS_PER_TOPIC_MAX: usize = 16;

/// Identifies a last will by its connection and node epoch, because a delayed will can outlive a node restart.
pub type WillKey = (SessionId, u64);

/// A will that is neither published nor withdrawn yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingWill {
    pub key: WillKey,
    /// The identity that the will is published as.
    pub principal: Principal,
    /// The client ID of the connection; may be empty.
    pub client_id: smol_str::SmolStr,
    /// The credential that the connection authenticated with.
    pub credential: CredentialReference,
    /// The connection's persistent session. The will delay applies only while that session exists.
    pub session: Option<SessionId>,
    pub will: Will,
    pub stage: WillStage,
}

/// The state of a pending last will.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WillStage {
    /// The node has not yet reported that the connection closed.
    Connected,
    /// The connection has closed. The will needs a command with a timestamp to start its delay.
    Ended,
    /// The will is due at this time.
    Delayed(Timestamp),
}

/// The outcome of a last will.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WillFate {
    /// The client disconnected normally, reconnected, or had its access revoked.
    Withdrawn,
    /// The client may not publish to the topic.
    Refused,
    /// The will must be delivered now.
    Published {
        topic: CanonicalTopic,
        /// Whether the will is a retained message on a custom topic.
        retain: bool,
        /// Whether the catalog stored the will as its topic's current value.
        is_stored: bool,
        /// Whether the will was not queued because the spool is full.
        misses_queues: bool,
    },
}

impl PendingWill {
    pub fn client(&self) -> ClientName {
        ClientName::new(&self.principal, &self.client_id)
    }

    /// Identifies the username and the topic. A client without a fixed client ID is recognized by these.
    pub fn topic_hash(&self) -> u64 {
        topic_hash(self.principal.id(), &self.will.topic)
    }

    fn due_at(&self) -> Option<Timestamp> {
        match self.stage {
            WillStage::Connected => None,
            WillStage::Ended => Some(Timestamp::default()),
            WillStage::Delayed(until) => Some(until),
        }
    }
}

/// All pending wills.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct WillTable {
    pub(in crate::domain::catalog) table: OrdMap<WillKey, Arc<PendingWill>>,
    /// The wills of clients with a non-empty client ID.
    by_client: OrdSet<(ClientName, WillKey)>,
    /// See [`PendingWill::topic_hash`].
    by_topic: OrdSet<(u64, WillKey)>,
    due: OrdSet<(Timestamp, WillKey)>,
    /// The wills whose session has ended, and that wait for their node's report.
    pub(super) unreported: OrdSet<WillKey>,
    /// See [`Catalog::last_will_index`].
    pub(in crate::domain::catalog) last_index: u64,
}

impl WillTable {
    pub(in crate::domain::catalog) fn iter(&self) -> impl Iterator<Item = &Arc<PendingWill>> {
        self.table.values()
    }

    pub(super) fn first_due(&self) -> Option<(Timestamp, WillKey)> {
        self.due.get_min().copied()
    }

    pub(in crate::domain::catalog) fn insert(&mut self, will: Arc<PendingWill>) {
        self.remove(will.key);
        if !will.client_id.is_empty() {
            self.by_client.insert((will.client(), will.key));
        }
        self.by_topic.insert((will.topic_hash(), will.key));
        if let Some(at) = will.due_at() {
            self.due.insert((at, will.key));
        }
        self.table.insert(will.key, will);
    }

    pub(in crate::domain::catalog) fn remove(&mut self, key: WillKey) -> Option<Arc<PendingWill>> {
        // Look up first: most connections have no will, and `remove` on a shared persistent map copies nodes.
        let will = Arc::clone(self.table.get(&key)?);
        self.table.remove(&key);
        self.unreported.remove(&key);
        self.by_client.remove(&(will.client(), key));
        self.by_topic.remove(&(will.topic_hash(), key));
        if let Some(at) = will.due_at() {
            self.due.remove(&(at, key));
        }
        Some(will)
    }

    pub(super) fn set_stage(&mut self, will: &PendingWill, stage: WillStage) {
        self.insert(Arc::new(PendingWill { stage, ..will.clone() }));
    }

    pub(in crate::domain::catalog) fn of_client(&self, client: &ClientName) -> Vec<Arc<PendingWill>> {
        let later = self.by_client.range((client.clone(), (SessionId::first_of(0), 0))..);
        let own = later.take_while(|(known, _)| known == client);
        own.filter_map(|(_, key)| self.table.get(key).cloned()).collect()
    }

    /// The wills of a username on one topic, or `None` if many clients share the topic.
    pub(in crate::domain::catalog) fn on_topic(
        &self,
        principal: &Principal,
        topic: &str,
    ) -> Option<Vec<&Arc<PendingWill>>> {
        let hash = topic_hash(principal.id(), topic);
        let all = (hash, (SessionId::first_of(0), 0))..=(hash, (SessionId::last_of(u32::MAX), u64::MAX));
        let keys: Vec<_> = self.by_topic.range(all).take(WILLS_PER_TOPIC_MAX + 1).collect();
        let wills = keys.iter().filter_map(|(_, key)| self.table.get(key));
        let own = wills.filter(|it| it.principal == *principal && *it.will.topic == *topic);
        (keys.len() <= WILLS_PER_TOPIC_MAX).then(|| own.collect())
    }
}
