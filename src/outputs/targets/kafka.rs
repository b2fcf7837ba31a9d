//! Kafka. The library dials by itself, also the brokers that the first ones name, so only a global administrator may
//! have such a target.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use rookery_engine::clock;
use rookery_engine::domain::principal::SpaceId;
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::error::{Error, ProtocolError};
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::client::{Client, ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;
use tokio::sync::OnceCell;

use super::contract::{BatchEntry, OutputTarget};
use crate::definition::Definition;
use crate::definition::target::{KafkaKeys, SaslKeys, SaslMechanism};
use crate::definition::url::HostPort;
use crate::dial::TargetDialer;
use crate::failure::{Blame, SendFailure, root_cause};
use crate::record::{device_of, user_properties};
use crate::secrets::Secrets;

/// Half of what a broker takes in one request by default.
const REQUEST_BYTES: usize = 512 * 1024;
/// New partitions of the topic are found after this time, as by the Java client.
const CONNECTED_MAX: Duration = Duration::from_secs(300);

pub(super) struct KafkaTarget {
    dialer: TargetDialer,
    brokers: Vec<HostPort>,
    topic: String,
    sasl: Option<SaslConfig>,
    /// The key of messages that no device has published.
    space: SpaceId,
    connected: Mutex<Arc<OnceCell<Connected>>>,
}

struct Connected {
    client: Client,
    partitions: Vec<OnceCell<PartitionClient>>,
    at: Instant,
}

/// Forgets the connections unless it is told that they work. A call that hangs ends by being dropped.
struct Doubt<'a>(Option<(&'a KafkaTarget, Arc<OnceCell<Connected>>)>);

impl Drop for Doubt<'_> {
    fn drop(&mut self) {
        let Some((target, used)) = self.0.take() else { return };
        let mut current = target.connected.lock();
        if Arc::ptr_eq(&current, &used) {
            *current = Arc::default();
        }
    }
}

/// The hash by which Kafka's own client picks the partition of a key, so that other producers agree with us.
fn murmur2(key: &[u8]) -> u32 {
    const MIX: u32 = 0x5bd1_e995;
    let (words, rest) = key.as_chunks::<4>();
    let mut hash = words.iter().fold(0x9747_b28c ^ key.len() as u32, |hash, word| {
        let word = u32::from_le_bytes(*word).wrapping_mul(MIX);
        hash.wrapping_mul(MIX) ^ (word ^ word >> 24).wrapping_mul(MIX)
    });
    if !rest.is_empty() {
        hash =
            (hash ^ rest.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte))).wrapping_mul(MIX);
    }
    hash = (hash ^ hash >> 13).wrapping_mul(MIX);
    hash ^ hash >> 15
}

fn failure(error: &Error) -> SendFailure {
    let Error::ServerError { protocol_error, error_message, .. } = error else {
        // The library has the failures of several brokers as one text.
        let cause = root_cause(error);
        let (step, problem) = match cause.to_ascii_lowercase() {
            it if it.contains("sasl") => ("login", "Kafka refuses the login"),
            it if it.contains("certificate") || it.contains("tls") => ("tls", "TLS with Kafka fails"),
            _ => ("connect", "Kafka cannot be reached, or wants other settings of `tls` or `sasl`"),
        };
        return SendFailure::not_ready(step, problem).saying(cause);
    };
    let blame = match protocol_error {
        ProtocolError::MessageTooLarge
        | ProtocolError::RecordListTooLarge
        | ProtocolError::InvalidRecord
        | ProtocolError::InvalidTimestamp => Blame::Content,
        _ => Blame::Target,
    };
    SendFailure::new(blame, "topic", format_args!("Kafka answers {protocol_error}"))
        .saying(error_message.as_deref().unwrap_or_default())
}

impl KafkaTarget {
    pub fn new(
        definition: &Definition,
        keys: &KafkaKeys,
        space: &SpaceId,
        secrets: &Secrets,
        dialer: TargetDialer,
    ) -> Self {
        let sasl = |keys: &SaslKeys| {
            let credentials = Credentials::new(
                keys.username.clone(),
                secrets.get("sasl.password").unwrap_or_default().to_owned(),
            );
            match keys.mechanism {
                SaslMechanism::Plain => SaslConfig::Plain(credentials),
                SaslMechanism::ScramSha256 => SaslConfig::ScramSha256(credentials),
                SaslMechanism::ScramSha512 => SaslConfig::ScramSha512(credentials),
            }
        };
        let (brokers, topic) = (definition.target.addresses(), keys.topic.clone());
        Self {
            dialer,
            brokers,
            topic,
            sasl: keys.sasl.as_ref().map(sasl),
            space: space.clone(),
            connected: Mutex::default(),
        }
    }

    async fn connect(&self) -> Result<Connected, SendFailure> {
        // The library would wait long for a broker that is silent, and says less about one that is not there.
        let probes = join_all(self.brokers.iter().map(|broker| self.dialer.connect_plain(broker))).await;
        let reached: Vec<_> = self
            .brokers
            .iter()
            .zip(&probes)
            .filter(|(_, it)| it.is_ok())
            .map(|(it, _)| it.to_string())
            .collect();
        if let Some(Err(failure)) = probes.into_iter().next().filter(|_| reached.is_empty()) {
            return Err(failure);
        }
        // Without this it repeats even a wrong password for ever.
        let never_again = BackoffConfig { deadline: Some(Duration::ZERO), ..BackoffConfig::default() };
        let mut builder = ClientBuilder::new(reached).client_id("rookery").backoff_config(never_again);
        if let Some(tls) = &self.dialer.tls {
            builder = builder.tls_config(Arc::clone(tls));
        }
        if let Some(sasl) = &self.sasl {
            builder = builder.sasl_config(sasl.clone());
        }
        let client = builder.build().await.map_err(|error| failure(&error))?;
        // Asking for it by name could create it.
        let topics = client.list_topics().await.map_err(|error| failure(&error))?;
        let topic = topics.iter().find(|it| it.name == self.topic && !it.partitions.is_empty());
        let topic = topic.ok_or_else(|| {
            SendFailure::not_ready("topic", format_args!("Kafka has no topic {:?} for this user", self.topic))
        })?;
        Ok(Connected {
            client,
            partitions: topic.partitions.iter().map(|_| OnceCell::new()).collect(),
            at: clock::monotonic(),
        })
    }

    async fn produce(
        &self,
        connected: &Connected,
        partition: usize,
        records: Vec<Record>,
    ) -> Result<(), SendFailure> {
        let open =
            || connected.client.partition_client(&self.topic, partition as i32, UnknownTopicHandling::Error);
        let client =
            connected.partitions[partition].get_or_try_init(open).await.map_err(|error| failure(&error))?;
        let mut records = records.into_iter().peekable();
        while records.peek().is_some() {
            let mut bytes = 0;
            let fits = |bytes: &mut usize, it: &Record| {
                std::mem::replace(bytes, *bytes + it.approximate_size()) == 0 || *bytes <= REQUEST_BYTES
            };
            let request = std::iter::from_fn(|| records.next_if(|it| fits(&mut bytes, it))).collect();
            client.produce(request, Compression::Snappy).await.map_err(|error| failure(&error))?;
        }
        Ok(())
    }

    fn records(&self, batch: &[BatchEntry<'_>], partitions: usize) -> BTreeMap<usize, Vec<Record>> {
        let mut sorted = BTreeMap::<_, Vec<_>>::new();
        for BatchEntry { message, records, .. } in batch {
            let key = Some(device_of(message)).filter(|it| !it.is_empty()).unwrap_or(self.space.as_str());
            let record = |it: &crate::record::OutputRecord| {
                // Ours come last, so that a device cannot stand in for them.
                let own = [("id", it.id.as_bytes()), ("topic", &message.topic)];
                let headers =
                    user_properties(message).map(|(name, value)| (name, value.as_bytes())).chain(own);
                Record {
                    key: Some(key.into()),
                    value: Some(it.body.to_vec()),
                    headers: headers.map(|(name, value)| (name.to_owned(), value.to_vec())).collect(),
                    timestamp: DateTime::from_timestamp_nanos(message.at.nanoseconds.cast_signed()),
                }
            };
            sorted
                .entry((murmur2(key.as_bytes()) & 0x7fff_ffff) as usize % partitions)
                .or_default()
                .extend(records.iter().map(record));
        }
        sorted
    }
}

impl OutputTarget for KafkaTarget {
    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>]) -> BoxFuture<'a, Result<(), SendFailure>> {
        Box::pin(async move {
            let cell = Arc::clone(&self.connected.lock());
            let mut doubt = Doubt(Some((self, Arc::clone(&cell))));
            let connected = cell.get_or_try_init(|| self.connect()).await?;
            let sorted = self.records(batch, connected.partitions.len()).into_iter();
            let results =
                join_all(sorted.map(|(partition, records)| self.produce(connected, partition, records)))
                    .await;
            // While a partition is not ready, halving would only send the others their messages again and again.
            let worst =
                results.into_iter().filter_map(Result::err).min_by_key(|it| it.blame == Blame::Content);
            if worst.as_ref().is_none_or(|it| it.blame == Blame::Content)
                && connected.at.elapsed() < CONNECTED_MAX
            {
                doubt.0 = None;
            }
            worst.map_or(Ok(()), Err)
        })
    }

    fn test(&self) -> BoxFuture<'_, Result<(), SendFailure>> {
        Box::pin(async move { self.produce(&self.connect().await?, 0, Vec::new()).await })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_hashes_that_kafka_gives_them() {
        let known = [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("a-little-bit-long-string", -985_981_536),
            ("abc", 479_470_107),
        ];
        known
            .into_iter()
            .for_each(|(key, hash)| assert_eq!(murmur2(key.as_bytes()).cast_signed(), hash, "{key}"));
    }
}
