//! The five requests that a producer needs, in versions that brokers from Kafka 1.0 to 4 accept.
//!
//! Decoders return `None` for a malformed response, and never allocate by a length that the broker has sent.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};
use rookery_egress::url::HostPort;

const PRODUCE: i16 = 0;
const METADATA: i16 = 3;
const SASL_HANDSHAKE: i16 = 17;
const API_VERSIONS: i16 = 18;
const SASL_AUTHENTICATE: i16 = 36;

/// The requests of these versions are identical. From version 6 on, a broker answers before it throttles.
pub const PRODUCE_VERSIONS: RangeInclusive<i16> = 3..=8;
const ALL_IN_SYNC_REPLICAS: i16 = -1;
const HOST_BYTES_MAX: usize = 255;

pub(super) struct KafkaRequest {
    key: i16,
    version: i16,
    body: Vec<u8>,
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    out.put_i16(text.len() as i16);
    out.put_slice(text.as_bytes());
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_i32(bytes.len() as i32);
    out.put_slice(bytes);
}

impl KafkaRequest {
    pub fn api_versions() -> Self {
        Self { key: API_VERSIONS, version: 0, body: Vec::new() }
    }

    pub fn sasl_handshake(mechanism: &str) -> Self {
        let mut body = Vec::new();
        put_string(&mut body, mechanism);
        Self { key: SASL_HANDSHAKE, version: 1, body }
    }

    pub fn sasl_authenticate(version: i16, token: &[u8]) -> Self {
        let mut body = Vec::new();
        put_bytes(&mut body, token);
        Self { key: SASL_AUTHENTICATE, version, body }
    }

    pub fn metadata(topic: &str) -> Self {
        let mut body = Vec::new();
        body.put_i32(1);
        put_string(&mut body, topic);
        body.put_u8(0); // do not create the topic
        Self { key: METADATA, version: 4, body }
    }

    /// `batches` has an encoded record batch for each partition.
    pub fn produce(version: i16, topic: &str, timeout: Duration, batches: &[(i32, Vec<u8>)]) -> Self {
        let mut body = Vec::new();
        body.put_i16(-1); // no transactional ID
        body.put_i16(ALL_IN_SYNC_REPLICAS);
        body.put_i32(timeout.as_millis() as i32);
        body.put_i32(1);
        put_string(&mut body, topic);
        body.put_i32(batches.len() as i32);
        for (partition, batch) in batches {
            body.put_i32(*partition);
            put_bytes(&mut body, batch);
        }
        Self { key: PRODUCE, version, body }
    }

    pub fn into_frame(self, correlation_id: i32) -> Vec<u8> {
        let mut header = Vec::new();
        header.put_i16(self.key);
        header.put_i16(self.version);
        header.put_i32(correlation_id);
        put_string(&mut header, "rookery");
        let length = (header.len() + self.body.len()) as u32;
        [&length.to_be_bytes()[..], &header, &self.body].concat()
    }
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn i16(&mut self) -> Option<i16> {
        self.0.try_get_i16().ok()
    }

    fn i32(&mut self) -> Option<i32> {
        self.0.try_get_i32().ok()
    }

    /// A negative length stands for null, which is read as empty.
    fn take(&mut self, length: i32) -> Option<&'a [u8]> {
        self.0.split_off(..usize::try_from(length).unwrap_or(0))
    }

    fn string(&mut self) -> Option<&'a str> {
        let length = self.i16()?;
        str::from_utf8(self.take(length.into())?).ok()
    }

    fn array<T>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        for _ in 0..self.i32()? {
            items.push(item(self)?);
        }
        Some(items)
    }

    /// The start of the list of topics, which must have the one topic of the request.
    fn one_topic(&mut self) -> Option<()> {
        (self.i32()? == 1).then_some(())
    }
}

/// An error code, which is 0 for success, and the broker's explanation.
#[derive(Debug, PartialEq, Eq)]
pub struct KafkaStatus {
    pub code: i16,
    pub message: String,
}

/// The request versions that a broker accepts.
pub struct KafkaVersions {
    pub produce: RangeInclusive<i16>,
    /// The version to use. Version 1 reports the lifetime of the session.
    pub sasl_authenticate: i16,
}

pub fn decode_api_versions(bytes: &[u8]) -> Option<KafkaVersions> {
    let mut reader = Reader(bytes);
    let _error = reader.i16()?;
    let versions = reader.array(|reader| Some((reader.i16()?, reader.i16()?..=reader.i16()?)))?;
    let mut versions = BTreeMap::from_iter(versions);
    Some(KafkaVersions {
        produce: versions.remove(&PRODUCE)?,
        sasl_authenticate: versions.get(&SASL_AUTHENTICATE).is_some_and(|range| range.contains(&1)).into(),
    })
}

pub fn decode_sasl_handshake(bytes: &[u8]) -> Option<KafkaStatus> {
    let mut reader = Reader(bytes);
    let code = reader.i16()?;
    let mechanisms = reader.array(Reader::string)?;
    Some(KafkaStatus {
        code,
        message: format!("the listener offers the SASL mechanisms [{}]", mechanisms.join(", ")),
    })
}

pub struct SaslResponse {
    pub status: KafkaStatus,
    /// The broker's next SASL token.
    pub token: Vec<u8>,
    /// `None` if the session does not expire.
    pub session_lifetime: Option<Duration>,
}

pub fn decode_sasl_authenticate(bytes: &[u8], version: i16) -> Option<SaslResponse> {
    let mut reader = Reader(bytes);
    let status = KafkaStatus { code: reader.i16()?, message: reader.string()?.to_owned() };
    let length = reader.i32()?;
    let token = reader.take(length)?.to_vec();
    let lifetime_ms = if version >= 1 { reader.0.try_get_i64().ok()? } else { 0 };
    let session_lifetime = (lifetime_ms > 0).then(|| Duration::from_millis(lifetime_ms.cast_unsigned()));
    Some(SaslResponse { status, token, session_lifetime })
}

pub struct TopicMetadata {
    pub code: i16,
    pub brokers: BTreeMap<i32, HostPort>,
    /// For each partition, the ID of its leader.
    pub leaders: Vec<i32>,
}

pub fn decode_metadata(bytes: &[u8]) -> Option<TopicMetadata> {
    let mut reader = Reader(bytes);
    let _throttle_ms = reader.i32()?;
    let brokers = reader.array(|reader| {
        let id = reader.i32()?;
        // The host appears in the status and the log.
        let is_host =
            |host: &&str| host.len() <= HOST_BYTES_MAX && host.bytes().all(|byte| byte.is_ascii_graphic());
        let host = reader.string().filter(is_host)?.to_owned();
        let port = reader.i32()?.try_into().ok()?;
        let _rack = reader.string()?;
        Some((id, HostPort { host, port }))
    })?;
    let _cluster_id = reader.string()?;
    let _controller_id = reader.i32()?;
    reader.one_topic()?;
    let code = reader.i16()?;
    let _name = reader.string()?;
    let _is_internal = reader.take(1)?;
    let partitions = reader.array(|reader| {
        let _error = reader.i16()?;
        let partition = usize::try_from(reader.i32()?).ok()?;
        let leader = reader.i32()?;
        let _replicas = reader.array(Reader::i32)?;
        let _in_sync_replicas = reader.array(Reader::i32)?;
        Some((partition, leader))
    })?;
    let mut leaders = vec![-1; partitions.len()];
    for (partition, leader) in partitions {
        *leaders.get_mut(partition)? = leader;
    }
    Some(TopicMetadata { code, brokers: brokers.into_iter().collect(), leaders })
}

pub struct ProduceResponse {
    pub partitions: BTreeMap<i32, KafkaStatus>,
    /// How long the producer must wait before its next request. The statuses hold regardless.
    pub throttle: Duration,
}

pub fn decode_produce(bytes: &[u8], version: i16) -> Option<ProduceResponse> {
    let mut reader = Reader(bytes);
    reader.one_topic()?;
    let _name = reader.string()?;
    let partitions = reader.array(|reader| {
        let partition = reader.i32()?;
        let code = reader.i16()?;
        let _offsets_and_time = reader.take(if version >= 5 { 24 } else { 16 })?;
        let mut message = "";
        if version >= 8 {
            let of_records = reader.array(|reader| reader.i32().and_then(|_index| reader.string()))?;
            let of_batch = reader.string()?;
            message = of_records.first().copied().unwrap_or(of_batch);
        }
        Some((partition, KafkaStatus { code, message: message.to_owned() }))
    })?;
    // Older brokers have delayed the response instead.
    let throttle_ms = u64::try_from(reader.i32()?).ok().filter(|_| version >= 6).unwrap_or(0);
    Some(ProduceResponse {
        partitions: partitions.into_iter().collect(),
        throttle: Duration::from_millis(throttle_ms),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{ProptestConfig, any, prop, prop_assert, proptest};
    use proptest::test_runner::RngSeed;

    use super::*;

    fn produced() -> Vec<u8> {
        [&b"\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x05\0\0"[..], &[0; 28], b"\xff\xff\0\0\x03\xe8"].concat()
    }

    fn metadata() -> Vec<u8> {
        let brokers = b"\0\0\0\0\0\0\0\x01\0\0\0\x07\0\x01h\0\0\x23\x84\xff\xff\xff\xff\0\0\0\x07";
        [&brokers[..], b"\0\0\0\x01\0\0\0\x01t\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\x07", &[0; 8]].concat()
    }

    #[test]
    fn a_throttled_response_is_a_success() {
        let response = decode_produce(&produced(), 8).unwrap();
        assert_eq!(response.partitions[&5].code, 0);
        assert_eq!(response.throttle, Duration::from_secs(1));
    }

    #[test]
    fn truncated_metadata_is_malformed() {
        let bytes = metadata();
        let whole = decode_metadata(&bytes).unwrap();
        assert_eq!(whole.brokers[&whole.leaders[0]].to_string(), "h:9092");
        assert!((0..bytes.len()).all(|length| decode_metadata(&bytes[..length]).is_none()));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_damaged_response_causes_no_panic_and_no_large_result(
            changes in prop::collection::vec(any::<(usize, u8)>(), 1..4),
            version in PRODUCE_VERSIONS,
        ) {
            for mut bytes in [produced(), metadata()] {
                let length = bytes.len();
                changes.iter().for_each(|(at, byte)| bytes[at % length] = *byte);
                prop_assert!(decode_produce(&bytes, version).is_none_or(|it| it.partitions.len() < length));
                prop_assert!(decode_metadata(&bytes).is_none_or(|it| it.leaders.len() < length));
                prop_assert!(decode_sasl_authenticate(&bytes, 1).is_none_or(|it| it.token.len() < length));
                decode_sasl_handshake(&bytes);
                decode_api_versions(&bytes);
            }
        }
    }
}
