//! A Kafka producer: [`records`] become requests on the [`wire`] of a [`connection`] to each partition leader.
//!
//! The runner already does the hard parts of a client: batching, ordering, retries and backpressure. Libraries do SASL,
//! TLS, checksums and compression. The remaining five requests are encoded here, because no Kafka library fits:
//!
//! * rdkafka 0.40 handles quotas well. But librdkafka opens its own sockets on its own threads and needs OpenSSL for
//!   TLS, so it would bypass the address checks and certificate pinning, and add two large C builds.
//! * krafka 0.28 uses rustls, but takes neither our connections nor our verifier, and has 125,000 lines to compile.
//! * rskafka 0.6 also dials by itself, and resends a request that the broker has stored and then throttled.
//! * kafka-protocol 0.18 is only a codec, but allocates whatever array length a response claims. A failed allocation
//!   aborts the process, so one bad response could stop a node.

mod connection;
mod records;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, select_ok, try_join_all};
use parking_lot::Mutex;
use rookery_egress::dial::TargetDialer;
use rookery_egress::failure::{Blame, SendFailure};
use rookery_egress::pool::ConnectionPool;
use rookery_egress::secrets::Secrets;
use rookery_egress::url::HostPort;
use rookery_engine::domain::principal::SpaceId;
use tokio::sync::OnceCell;
use tokio::time::Instant;

use self::connection::{KafkaConnection, KafkaLogin};
use self::records::{KafkaBatch, partition_of};
use self::wire::{KafkaRequest, TopicMetadata};
use super::contract::{BatchEntry, OutputTarget, SendFuture, SendReceipts};
use crate::definition::Definition;
use crate::definition::target::{KafkaCompression, KafkaKeys};
use crate::pace::now;
use crate::record::device_of;

/// Half of the largest record batch that a broker accepts by default.
const REQUEST_BYTES: usize = 512 * 1024;
/// New partitions of the topic are found after this time, as by the Java client.
const METADATA_AGE_MAX: Duration = Duration::from_secs(300);
const UNKNOWN_TOPIC: i16 = 3;
const LEADER_NOT_AVAILABLE: i16 = 5;
const TOPIC_NOT_AUTHORIZED: i16 = 29;

pub(super) struct KafkaTarget {
    dialer: TargetDialer,
    bootstrap: Vec<HostPort>,
    topic: String,
    login: Option<KafkaLogin>,
    compression: KafkaCompression,
    timeout: Duration,
    /// The default key of messages that no device has published.
    space: SpaceId,
    /// Replaced by an empty cell when it may be outdated.
    routes: Mutex<Arc<OnceCell<Routes>>>,
}

/// The leader of each partition of the topic, and the connections to the brokers.
struct Routes {
    leaders: Vec<i32>,
    brokers: BTreeMap<i32, (HostPort, ConnectionPool<KafkaConnection>)>,
    fetched_at: Instant,
}

/// The part of a batch that goes to one broker.
#[derive(Default)]
struct Share {
    partitions: BTreeMap<i32, KafkaBatch>,
    /// Includes the records that did not fit, so that no later record overtakes them.
    bytes: usize,
}

fn refusal(code: i16) -> SendFailure {
    let (blame, name) = match code {
        2 => (Blame::Target, "CorruptMessage"),
        UNKNOWN_TOPIC => (Blame::Target, "UnknownTopicOrPartition"),
        LEADER_NOT_AVAILABLE => (Blame::Target, "LeaderNotAvailable"),
        6 => (Blame::Target, "NotLeaderOrFollower"),
        7 => (Blame::Target, "RequestTimedOut"),
        10 => (Blame::Content, "MessageTooLarge"),
        17 => (Blame::Target, "InvalidTopicException"),
        18 => (Blame::Content, "RecordListTooLarge"),
        19 => (Blame::Target, "NotEnoughReplicas"),
        20 => (Blame::Target, "NotEnoughReplicasAfterAppend"),
        TOPIC_NOT_AUTHORIZED => (Blame::Target, "TopicAuthorizationFailed"),
        32 => (Blame::Content, "InvalidTimestamp"),
        43 => (Blame::Target, "UnsupportedForMessageFormat"),
        44 => (Blame::Target, "PolicyViolation"),
        56 => (Blame::Target, "KafkaStorageError"),
        76 => (Blame::Target, "UnsupportedCompressionType"),
        87 => (Blame::Content, "InvalidRecord"),
        _ => (Blame::Target, "with an error"),
    };
    SendFailure::new(blame, "topic", format_args!("Kafka answers {name} (code {code})"))
}

/// An unavailable partition outweighs refused content, because searching for a bad record would be pointless.
fn worst(failures: impl IntoIterator<Item = SendFailure>) -> Result<(), SendFailure> {
    failures.into_iter().min_by_key(|failure| failure.blame == Blame::Content).map_or(Ok(()), Err)
}

impl KafkaTarget {
    pub fn new(
        definition: &Definition,
        keys: &KafkaKeys,
        space: &SpaceId,
        secrets: &Secrets,
        dialer: TargetDialer,
    ) -> Self {
        let password = secrets.0.get("sasl.password").cloned().unwrap_or_default();
        Self {
            dialer,
            bootstrap: definition.target.addresses(),
            topic: keys.topic.clone(),
            login: keys.sasl.clone().map(|keys| KafkaLogin { keys, password }),
            compression: keys.compression.unwrap_or(KafkaCompression::Snappy),
            timeout: definition.timeout,
            space: space.clone(),
            routes: Mutex::default(),
        }
    }

    async fn connect(&self, address: &HostPort) -> Result<KafkaConnection, SendFailure> {
        KafkaConnection::open(&self.dialer, address, self.login.as_ref()).await
    }

    async fn metadata_from(&self, address: &HostPort) -> Result<TopicMetadata, SendFailure> {
        self.connect(address).await?.call(KafkaRequest::metadata(&self.topic), wire::decode_metadata).await
    }

    async fn fetch_routes(&self) -> Result<Routes, SendFailure> {
        let calls: Vec<_> =
            self.bootstrap.iter().map(|address| Box::pin(self.metadata_from(address))).collect();
        let (TopicMetadata { code, brokers, leaders }, _slower) = select_ok(calls).await?;
        match code {
            0 if !leaders.is_empty() => {
                let brokers =
                    brokers.into_iter().map(|(id, address)| (id, (address, ConnectionPool::default())));
                Ok(Routes { leaders, brokers: brokers.collect(), fetched_at: now() })
            }
            0 | UNKNOWN_TOPIC | TOPIC_NOT_AUTHORIZED => Err(SendFailure::not_ready(
                "topic",
                format_args!("Kafka has no topic {:?} for this user", self.topic),
            )),
            _ => Err(SendFailure { blame: Blame::Target, ..refusal(code) }),
        }
    }

    /// Splits a batch by broker ID, taking as much as fits into one request per broker.
    fn shares(&self, batch: &[BatchEntry<'_>], routes: &Routes) -> BTreeMap<i32, Share> {
        let mut shares = BTreeMap::<i32, Share>::new();
        for (index, entry) in batch.iter().enumerate() {
            let key = match (&entry.record.key, device_of(entry.message)) {
                (Some(key), _) => &key[..],
                (None, "") => self.space.as_str().as_bytes(),
                (None, device) => device.as_bytes(),
            };
            let partition = partition_of(key, routes.leaders.len());
            let share = shares.entry(routes.leaders[partition]).or_default();
            share.bytes += key.len() + entry.record.body.len();
            share.bytes += entry.record.id.len() + entry.message.topic.len() + entry.message.properties.len();
            if share.partitions.is_empty() || share.bytes <= REQUEST_BYTES {
                share.partitions.entry(partition as i32).or_default().push(index, key, entry);
            }
        }
        shares
    }

    async fn produce(
        &self,
        routes: &Routes,
        leader: i32,
        share: Share,
        receipts: &SendReceipts,
    ) -> Result<(), SendFailure> {
        let (address, pool) = routes.brokers.get(&leader).ok_or_else(|| refusal(LEADER_NOT_AVAILABLE))?;
        let mut connection = match pool.take(KafkaConnection::is_open) {
            Some(connection) => connection,
            None => self.connect(address).await?,
        };
        let version = connection.produce_version;
        let mut encoded = Vec::new();
        let mut sent = Vec::new();
        for (partition, batch) in share.partitions {
            encoded.push((partition, batch.encode(self.compression)));
            sent.push((partition, batch.indices));
        }
        let request = KafkaRequest::produce(version, &self.topic, self.timeout, &encoded);
        drop(encoded);
        let response = connection.call(request, |bytes| wire::decode_produce(bytes, version)).await?;
        if !response.throttle.is_zero() {
            receipts.pace.pause(response.throttle);
        }
        pool.put(connection);
        let mut failures = Vec::new();
        for (partition, indices) in sent {
            match response.partitions.get(&partition) {
                Some(status) if status.code == 0 => receipts.stored(indices),
                Some(status) => failures.push(refusal(status.code).saying(&status.message)),
                None => failures.push(refusal(UNKNOWN_TOPIC)),
            }
        }
        worst(failures)
    }
}

impl OutputTarget for KafkaTarget {
    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>], receipts: &'a Arc<SendReceipts>) -> SendFuture<'a> {
        Box::pin(async move {
            let cell = Arc::clone(&self.routes.lock());
            let routes = cell.get_or_try_init(|| self.fetch_routes()).await?;
            let shares = self.shares(batch, routes).into_iter();
            let results =
                join_all(shares.map(|(leader, share)| self.produce(routes, leader, share, receipts))).await;
            let result = worst(results.into_iter().filter_map(Result::err));
            let may_have_moved = result.as_ref().is_err_and(|failure| failure.blame != Blame::Content);
            let mut current = self.routes.lock();
            if Arc::ptr_eq(&current, &cell)
                && (may_have_moved || now() - routes.fetched_at > METADATA_AGE_MAX)
            {
                *current = Arc::default();
            }
            result
        })
    }

    /// Also connects to every leader: a wrong `advertised.listeners` is a common error.
    fn test(&self) -> SendFuture<'_> {
        Box::pin(async move {
            let routes = self.fetch_routes().await?;
            let mut connecting = Vec::new();
            for leader in BTreeSet::from_iter(&routes.leaders) {
                let (address, _) = routes.brokers.get(leader).ok_or_else(|| refusal(LEADER_NOT_AVAILABLE))?;
                connecting.push(self.connect(address));
            }
            try_join_all(connecting).await.map(drop)
        })
    }

    fn close_idle(&self, idle: Duration) {
        let mut cell = self.routes.lock();
        if idle.is_zero() {
            // A broker that does not answer may have been replaced as the leader.
            *cell = Arc::default();
        } else if let Some(routes) = cell.get() {
            routes.brokers.values().for_each(|(_, pool)| pool.close_idle(idle));
        }
    }
}
