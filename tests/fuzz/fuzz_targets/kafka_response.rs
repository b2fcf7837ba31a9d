//! Any bytes as each Kafka response: nothing panics, no result is larger than its input, and hosts are safe to log.

#![cfg_attr(not(test), no_main)]

use rookery_outputs::kafka_wire as wire;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

pub fn fuzz(input: &[u8]) {
    if let Some(versions) = wire::decode_api_versions(input) {
        assert!((0..=1).contains(&versions.sasl_authenticate));
    }
    if let Some(status) = wire::decode_sasl_handshake(input) {
        assert!(status.message.len() < input.len() + 64);
    }
    for response in (0..=1).filter_map(|version| wire::decode_sasl_authenticate(input, version)) {
        assert!(response.token.len() + response.status.message.len() < input.len());
        assert!(response.session_lifetime.is_none_or(|lifetime| !lifetime.is_zero()));
    }
    if let Some(metadata) = wire::decode_metadata(input) {
        assert!(metadata.leaders.len() + metadata.brokers.len() < input.len());
        assert!(metadata.brokers.values().flat_map(|it| it.host.bytes()).all(|byte| byte.is_ascii_graphic()));
    }
    for response in wire::PRODUCE_VERSIONS.filter_map(|version| wire::decode_produce(input, version)) {
        let size: usize = response.partitions.values().map(|status| 1 + status.message.len()).sum();
        assert!(size < input.len());
    }
}
