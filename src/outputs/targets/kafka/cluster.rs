//! The brokers of a cluster, the connections to them, and the leaders of the topic's partitions.
//!
//! Only the leaders are discarded after a failure. Any known broker can name the new leaders, so the bootstrap
//! addresses are needed only at the start, and when no known broker responds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::seq::SliceRandom as _;
use rookery_egress::dial::TargetDialer;
use rookery_egress::failure::{Blame, SendFailure};
use rookery_egress::pool::ConnectionPool;
use rookery_egress::race::first_success;
use rookery_egress::url::HostPort;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::connection::{KafkaConnection, KafkaLogin};
use super::errors::{LEADER_NOT_AVAILABLE, TOPIC_NOT_AUTHORIZED, UNKNOWN_TOPIC, refusal};
use super::wire::{self, KafkaRequest, TopicMetadata};
use crate::pace::now;

/// New partitions of the topic are found after this time, as by the Java client.
const METADATA_AGE_MAX: Duration = Duration::from_mins(5);
/// How many known brokers one refresh asks before it falls back to the bootstrap addresses.
const ASKED_BROKERS_MAX: usize = 8;

/// The leader of each partition, from one metadata response.
pub(super) struct KafkaRoutes {
    /// Broker IDs, by partition. Never empty.
    pub leaders: Vec<i32>,
    brokers: BTreeMap<i32, HostPort>,
    fetched_at: Instant,
}

impl KafkaRoutes {
    pub fn address(&self, leader: i32) -> Result<&HostPort, SendFailure> {
        self.brokers.get(&leader).ok_or_else(|| refusal(LEADER_NOT_AVAILABLE))
    }
}

pub(super) struct KafkaCluster {
    pub topic: String,
    dialer: TargetDialer,
    bootstrap: Vec<HostPort>,
    login: Option<KafkaLogin>,
    /// The brokers of the latest metadata, each with its idle connections.
    brokers: Mutex<BTreeMap<HostPort, ConnectionPool<KafkaConnection>>>,
    /// Replaced by an empty cell when the leaders may have changed. Concurrent batches share one refresh.
    routes: Mutex<Arc<OnceCell<Arc<KafkaRoutes>>>>,
}

impl KafkaCluster {
    pub fn new(
        topic: String,
        dialer: TargetDialer,
        bootstrap: Vec<HostPort>,
        login: Option<KafkaLogin>,
    ) -> Self {
        Self { topic, dialer, bootstrap, login, brokers: Mutex::default(), routes: Mutex::default() }
    }

    /// An idle connection to a broker, or a new one.
    pub async fn connect(&self, address: &HostPort) -> Result<KafkaConnection, SendFailure> {
        let idle = self.brokers.lock().get(address).and_then(|pool| pool.take(KafkaConnection::is_usable));
        match idle {
            Some(connection) => Ok(connection),
            None => Box::pin(KafkaConnection::open(&self.dialer, address, self.login.as_ref())).await,
        }
    }

    /// Keeps a connection for reuse, if its address belongs to a current broker.
    pub fn release(&self, connection: KafkaConnection) {
        if let Some(pool) = self.brokers.lock().get(&connection.address) {
            pool.put(connection);
        }
    }

    pub fn close_idle(&self, idle: Duration) {
        self.brokers.lock().values().for_each(|pool| pool.close_idle(idle));
    }

    /// The current leaders, which are fetched if necessary.
    pub async fn routes(&self) -> Result<Arc<KafkaRoutes>, SendFailure> {
        self.discard_routes_if(|routes| now() - routes.fetched_at > METADATA_AGE_MAX);
        let cell = Arc::clone(&self.routes.lock());
        cell.get_or_try_init(|| self.fetch_routes()).await.cloned()
    }

    pub fn discard_routes_if(&self, is_outdated: impl FnOnce(&Arc<KafkaRoutes>) -> bool) {
        let mut cell = self.routes.lock();
        if cell.get().is_some_and(is_outdated) {
            *cell = Arc::default();
        }
    }

    /// The order is random, so that a broker with stale metadata cannot answer every refresh.
    fn metadata_sources(&self) -> Vec<HostPort> {
        let mut sources: Vec<_> = self.brokers.lock().keys().cloned().collect();
        sources.shuffle(&mut rand::rng());
        sources.truncate(ASKED_BROKERS_MAX);
        for address in &self.bootstrap {
            if !sources.contains(address) {
                sources.push(address.clone());
            }
        }
        sources
    }

    async fn fetch_routes(&self) -> Result<Arc<KafkaRoutes>, SendFailure> {
        let attempts: Vec<_> =
            self.metadata_sources().into_iter().map(|address| self.metadata_from(address)).collect();
        let (TopicMetadata { brokers, leaders, .. }, connection) =
            first_success(attempts).await.map_err(|failures| {
                // The response of a running broker explains more than a broker that is down.
                let failure = failures.into_iter().min_by_key(|it| matches!(it.step, "resolve" | "connect"));
                failure.expect("there is at least one bootstrap address")
            })?;
        self.replace_brokers(&brokers);
        self.release(connection);
        Ok(Arc::new(KafkaRoutes { leaders, brokers, fetched_at: now() }))
    }

    fn replace_brokers(&self, current: &BTreeMap<i32, HostPort>) {
        let mut brokers = self.brokers.lock();
        let mut previous = std::mem::take(&mut *brokers);
        for address in current.values() {
            brokers.entry(address.clone()).or_insert_with(|| previous.remove(address).unwrap_or_default());
        }
    }

    /// Fails if the broker does not know the topic, so that another broker is asked: this one may have just started.
    async fn metadata_from(
        &self,
        address: HostPort,
    ) -> Result<(TopicMetadata, KafkaConnection), SendFailure> {
        let mut connection = self.connect(&address).await?;
        let metadata = connection.call(KafkaRequest::metadata(&self.topic), wire::decode_metadata).await?;
        let failure = match metadata.code {
            0 if metadata.brokers.is_empty() => refusal(LEADER_NOT_AVAILABLE),
            0 if !metadata.leaders.is_empty() => return Ok((metadata, connection)),
            0 | UNKNOWN_TOPIC | TOPIC_NOT_AUTHORIZED => SendFailure::not_ready(
                "topic",
                format_args!("Kafka has no topic {:?} for this user", self.topic),
            ),
            code => SendFailure { blame: Blame::Target, ..refusal(code) },
        };
        self.release(connection);
        Err(failure)
    }
}
