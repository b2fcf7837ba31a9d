//! A Kafka producer: [`records`] become requests on the [`wire`] of a [`connection`] to each partition leader.
//! [`cluster`] finds the leaders, and [`errors`] classifies their error codes.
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
//!
//! `tests/outputs/cases/kafka_reference.py` compares this producer with librdkafka. Idempotence or cloud logins would
//! be the reason to adopt that library; do not add them here.

mod cluster;
mod connection;
mod errors;
mod records;
pub mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use rookery_egress::dial::TargetDialer;
use rookery_egress::failure::{Blame, SendFailure};
use rookery_egress::secrets::Secrets;
use rookery_engine::clock;
use rookery_engine::domain::principal::SpaceId;

use self::cluster::{KafkaCluster, KafkaRoutes};
use self::connection::KafkaLogin;
use self::errors::{UNKNOWN_TOPIC, refusal, worst};
use self::records::{KafkaBatch, partition_of};
use self::wire::KafkaRequest;
use super::contract::{BatchEntry, OutputTarget, SendFuture, SendReceipts};
use crate::definition::Definition;
use crate::definition::target::{KafkaCompression, KafkaKeys, KafkaTimestamp};
use crate::record::device_of;

/// Half of the largest record batch that a broker accepts by default.
const REQUEST_BYTES: usize = 512 * 1024;

pub(super) struct KafkaTarget {
    cluster: KafkaCluster,
    compression: KafkaCompression,
    timestamp: KafkaTimestamp,
    timeout: Duration,
    /// The default key of messages that no device has published.
    space: SpaceId,
}

/// The part of a batch that goes to one broker.
#[derive(Default)]
struct Share {
    partitions: BTreeMap<i32, KafkaBatch>,
    /// Includes the records that did not fit, so that no later record overtakes them.
    bytes: usize,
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
        let login = keys.sasl.clone().map(|keys| KafkaLogin { keys, password });
        Self {
            cluster: KafkaCluster::new(keys.topic.clone(), dialer, definition.target.addresses(), login),
            compression: keys.compression.unwrap_or(KafkaCompression::Snappy),
            timestamp: keys.timestamp.unwrap_or(KafkaTimestamp::Received),
            timeout: definition.timeout,
            space: space.clone(),
        }
    }

    /// Splits a batch by broker ID, taking as much as fits into one request per broker.
    fn shares(&self, batch: &[BatchEntry<'_>], routes: &KafkaRoutes) -> BTreeMap<i32, Share> {
        let mut shares = BTreeMap::<i32, Share>::new();
        let sent_at = (self.timestamp == KafkaTimestamp::Sent).then(clock::now);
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
                let at = sent_at.unwrap_or(entry.message.at);
                share.partitions.entry(partition as i32).or_default().push(index, key, at, entry);
            }
        }
        shares
    }

    async fn produce(
        &self,
        routes: &KafkaRoutes,
        leader: i32,
        share: Share,
        receipts: &SendReceipts,
    ) -> Result<(), SendFailure> {
        let mut connection = self.cluster.connect(routes.address(leader)?).await?;
        let version = connection.produce_version;
        let mut encoded = Vec::new();
        let mut sent = Vec::new();
        for (partition, batch) in share.partitions {
            encoded.push((partition, batch.encode(self.compression)));
            sent.push((partition, batch.indices));
        }
        let request = KafkaRequest::produce(version, &self.cluster.topic, self.timeout, &encoded);
        drop(encoded);
        let response = connection.call(request, |bytes| wire::decode_produce(bytes, version)).await?;
        if !response.throttle.is_zero() {
            receipts.pace.pause(response.throttle);
        }
        self.cluster.release(connection);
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
            let routes = &self.cluster.routes().await?;
            let shares = self.shares(batch, routes).into_iter();
            let results =
                join_all(shares.map(|(leader, share)| self.produce(routes, leader, share, receipts))).await;
            let result = worst(results.into_iter().filter_map(Result::err));
            let may_have_moved = result.as_ref().is_err_and(|failure| failure.blame != Blame::Content);
            self.cluster.discard_routes_if(|current| may_have_moved && Arc::ptr_eq(current, routes));
            result
        })
    }

    /// Also connects to every leader: a wrong `advertised.listeners` is a common error.
    fn test(&self) -> SendFuture<'_> {
        Box::pin(async move {
            let routes = self.cluster.routes().await?;
            let mut connecting = Vec::new();
            for leader in BTreeSet::from_iter(&routes.leaders) {
                connecting.push(self.cluster.connect(routes.address(*leader)?));
            }
            try_join_all(connecting).await.map(drop)
        })
    }

    fn close_idle(&self, idle: Duration) {
        // Zero follows a timeout, and a broker that does not respond may have been replaced as the leader.
        self.cluster.discard_routes_if(|_| idle.is_zero());
        self.cluster.close_idle(idle);
    }
}
