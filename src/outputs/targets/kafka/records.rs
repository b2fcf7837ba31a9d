//! Kafka's record batch, version 2, and the choice of a partition.

use std::collections::BTreeMap;
use std::io::Write as _;

use bytes::BufMut as _;
use rookery_engine::domain::timestamp::Timestamp;

use crate::definition::target::KafkaCompression;
use crate::record::{ReceiverProperties, user_properties};
use crate::targets::contract::BatchEntry;

/// The bytes between a batch's length field and the data that its checksum covers.
const UNCHECKED_BYTES: usize = 9;
/// Starts an LZ4 frame of independent blocks of up to 64 KiB, without checksums.
const LZ4_HEADER: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
const LZ4_BLOCK_BYTES: usize = 64 * 1024;
const LZ4_UNCOMPRESSED: u32 = 1 << 31;

/// The records of one request for one partition.
#[derive(Default)]
pub(super) struct KafkaBatch {
    /// The records' indices in the runner's batch.
    pub indices: Vec<usize>,
    encoded: Vec<u8>,
    scratch: Vec<u8>,
    first_ms: i64,
    latest_ms: i64,
}

fn put_varint(out: &mut Vec<u8>, value: i64) {
    let mut zigzag = ((value << 1) ^ (value >> 63)).cast_unsigned();
    while zigzag >= 0x80 {
        out.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    out.push(zigzag as u8);
}

fn put_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as i64);
    out.extend_from_slice(bytes);
}

impl KafkaBatch {
    pub fn push(&mut self, index: usize, key: &[u8], at: Timestamp, entry: &BatchEntry<'_>) {
        let BatchEntry { message, record, .. } = entry;
        let at_ms = (at.nanoseconds / 1_000_000).cast_signed();
        if self.indices.is_empty() {
            self.first_ms = at_ms;
        }
        self.latest_ms = self.latest_ms.max(at_ms);
        let mut headers = BTreeMap::new();
        let ReceiverProperties { content_type, response_topic, correlation_data } =
            ReceiverProperties::of(message);
        headers.extend(content_type.map(|name| ("content_type", name.as_bytes())));
        headers.extend(response_topic.map(|topic| ("response_topic", topic.as_bytes())));
        headers.extend(correlation_data.map(|data| ("correlation_data", data)));
        headers.extend(user_properties(message).map(|(name, value)| (name, value.as_bytes())));
        // These replace user properties of the same name, so that a device cannot forge them.
        headers.insert("id", record.id.as_bytes());
        headers.insert("topic", &message.topic[..]);
        let out = &mut self.scratch;
        out.clear();
        out.push(0); // attributes
        put_varint(out, at_ms - self.first_ms);
        put_varint(out, self.indices.len() as i64);
        put_sized(out, key);
        put_sized(out, &record.body);
        put_varint(out, headers.len() as i64);
        for (name, value) in headers {
            put_sized(out, name.as_bytes());
            put_sized(out, value);
        }
        put_sized(&mut self.encoded, out);
        self.indices.push(index);
    }

    pub fn encode(&self, compression: KafkaCompression) -> Vec<u8> {
        let count = self.indices.len() as i32;
        let (codec, records) = compress(&self.encoded, compression);
        let mut checked = Vec::new();
        checked.put_i16(codec);
        checked.put_i32(count - 1); // last offset delta
        checked.put_i64(self.first_ms);
        checked.put_i64(self.latest_ms);
        checked.put_i64(-1); // producer ID
        checked.put_i16(-1); // producer epoch
        checked.put_i32(-1); // base sequence
        checked.put_i32(count);
        checked.put_slice(&records);
        let mut out = Vec::new();
        out.put_i64(0); // base offset
        out.put_i32((UNCHECKED_BYTES + checked.len()) as i32);
        out.put_i32(-1); // leader epoch
        out.put_i8(2); // version
        out.put_u32(crc32c::crc32c(&checked));
        out.put_slice(&checked);
        out
    }
}

/// Kafka's number of the codec, and the compressed bytes.
fn compress(bytes: &[u8], compression: KafkaCompression) -> (i16, Vec<u8>) {
    match compression {
        KafkaCompression::None => (0, bytes.to_vec()),
        KafkaCompression::Gzip => {
            let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
            (
                1,
                encoder
                    .write_all(bytes)
                    .and_then(|()| encoder.finish())
                    .expect("writing to a vector succeeds"),
            )
        }
        KafkaCompression::Snappy => {
            (2, snap::raw::Encoder::new().compress_vec(bytes).expect("a request is far below 4 GiB"))
        }
        KafkaCompression::Lz4 => {
            let mut frame = LZ4_HEADER.to_vec();
            for plain in bytes.chunks(LZ4_BLOCK_BYTES) {
                let packed = lz4_flex::block::compress(plain);
                let (flag, block) =
                    if packed.len() < plain.len() { (0, &packed[..]) } else { (LZ4_UNCOMPRESSED, plain) };
                frame.put_u32_le(flag | block.len() as u32);
                frame.put_slice(block);
            }
            frame.put_u32_le(0);
            (3, frame)
        }
    }
}

pub(super) fn partition_of(key: &[u8], partitions: usize) -> usize {
    (murmur2(key) & 0x7fff_ffff) as usize % partitions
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
