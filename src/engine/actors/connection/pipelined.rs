//! Collects the SUBSCRIBE or UNSUBSCRIBE packets that a client has sent without waiting, so that they share one commit.

use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use crate::actors::space_actor::messages::{FilterRequest, RequestPacket};
use crate::domain::subscription::SubscriptionOptions;
use crate::mqtt::frame::{FrameLimits, next_frame};
use crate::mqtt::packet::subscribe::SubscribeRef;
use crate::mqtt::packet::{ClientPacket, decode_client_packet};
use crate::mqtt::qos::PacketIdentifier;
use crate::mqtt::topic::{has_wildcard, intersect};
use crate::mqtt::version::Version;

/// No packet is added that would take a run beyond these limits. They bound the search for overlaps, and the command.
const FILTERS_MAX: Threshold = Threshold::new(256, 2);
const BYTES_MAX: usize = 32 * 1024;

/// Consecutive packets of one type.
#[derive(Debug)]
pub(super) struct PacketRun<Filter> {
    pub(super) packets: Vec<RequestPacket>,
    pub(super) filters: Vec<Filter>,
    /// The size of the packets.
    pub(super) bytes: usize,
}

impl<Filter> PacketRun<Filter> {
    /// Takes packets from the start of `bytes` for as long as `read` accepts them, and no filters conflict.
    fn collect(
        bytes: &[u8],
        (version, limits): (Version, FrameLimits),
        read: impl Fn(ClientPacket<'_>) -> Option<(PacketIdentifier, Vec<Filter>)>,
        conflict: impl Fn(&Filter, &Filter) -> bool,
    ) -> Self {
        let mut run = Self { packets: Vec::new(), filters: Vec::new(), bytes: 0 };
        while let Ok(Some(frame)) = next_frame(&bytes[run.bytes..], limits)
            && (run.packets.is_empty() || run.bytes + frame.len <= BYTES_MAX)
            && let Some((identifier, filters)) = decode_client_packet(&frame, version).ok().and_then(&read)
        {
            let positions = run.filters.len()..run.filters.len() + filters.len();
            let has_conflict = || filters.iter().any(|new| run.filters.iter().any(|old| conflict(old, new)));
            if !run.packets.is_empty() && (positions.end > FILTERS_MAX.get() || has_conflict()) {
                break;
            }
            run.packets.push(RequestPacket { identifier, filters: positions });
            run.filters.extend(filters);
            run.bytes += frame.len;
        }
        run
    }
}

/// The SUBSCRIBE packets at the start of `bytes`. A packet that overlaps an earlier one ends the run, because each of
/// the two is due its own copy of a retained message (MQTT-3.8.4-3).
pub(super) fn subscribes(
    bytes: &[u8],
    framing: (Version, FrameLimits),
    is_bridge: bool,
) -> PacketRun<FilterRequest> {
    let read = |packet: ClientPacket<'_>| match packet {
        ClientPacket::Subscribe(packet) => Some((packet.packet_identifier, requests_of(&packet, is_bridge))),
        _ => None,
    };
    PacketRun::collect(bytes, framing, read, |old, new| overlap(&old.filter, &new.filter))
}

/// The UNSUBSCRIBE packets at the start of `bytes`.
pub(super) fn unsubscribes(bytes: &[u8], framing: (Version, FrameLimits)) -> PacketRun<SmolStr> {
    let read = |packet: ClientPacket<'_>| match packet {
        ClientPacket::Unsubscribe(packet) => {
            Some((packet.packet_identifier, packet.filters().map(Into::into).collect()))
        }
        _ => None,
    };
    PacketRun::collect(bytes, framing, read, |_, _| false)
}

fn requests_of(packet: &SubscribeRef<'_>, is_bridge: bool) -> Vec<FilterRequest> {
    let requests = packet.requests().map(|request| FilterRequest {
        filter: request.filter.into(),
        options: SubscriptionOptions {
            qos: request.qos,
            no_local: request.options.no_local || is_bridge,
            retain_as_published: request.options.retain_as_published || is_bridge,
            identifier: packet.identifier,
        },
        retain_handling: request.options.retain_handling,
    });
    requests.collect()
}

fn overlap(one: &str, other: &str) -> bool {
    one == other || (has_wildcard(one) || has_wildcard(other)) && intersect(one, other).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::client_side::encode_subscribe;
    use crate::mqtt::packet::subscribe::{SubscribeOptions, SubscribeRequest};
    use crate::mqtt::qos::QoS;

    const FRAMING: (Version, FrameLimits) = (Version::V3_1_1, FrameLimits { packet_bytes_max: 1 << 20 });

    fn packets(filters: &[&str]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for &filter in filters {
            let request =
                SubscribeRequest { filter, qos: QoS::AtMostOnce, options: SubscribeOptions::default() };
            encode_subscribe(&mut bytes, FRAMING.0, PacketIdentifier::FIRST, None, [request]).unwrap();
        }
        bytes
    }

    #[test]
    fn a_run_ends_before_an_overlap_another_packet_or_a_limit() {
        let count = |bytes: &[u8]| subscribes(bytes, FRAMING, false).packets.len();
        assert_eq!(count(&packets(&["a/1", "b/+", "a/2", "c/#"])), 4);
        assert_eq!(count(&packets(&["a/1", "b", "a/+", "c"])), 2);
        assert_eq!(count(&packets(&["a", "a"])), 1);
        assert_eq!(count(&[packets(&["a"]), vec![0xc0, 0], packets(&["b"])].concat()), 1);
        assert_eq!(count(&[packets(&["a"]), packets(&["b"])[..4].to_vec()].concat()), 1);
        let many: Vec<String> = (0..300).map(|number| number.to_string()).collect();
        assert_eq!(count(&packets(&many.iter().map(String::as_str).collect::<Vec<_>>())), FILTERS_MAX.get());
        assert_eq!(count(&packets(&[&"a".repeat(BYTES_MAX), "b"])), 1);
    }
}
