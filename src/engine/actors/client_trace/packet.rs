//! Describes MQTT packets for a trace. Only decoded fields are shown, never raw bytes, which could hold credentials.

use bytes::Bytes;

use super::event::{SHOWN_BYTES_MAX, TracedKind, TracedPacket, truncated};
use crate::mqtt::client_side::{ServerPacket, decode_server_packet};
use crate::mqtt::frame::Frame;
use crate::mqtt::packet::acknowledge::Acknowledgement;
use crate::mqtt::packet::publish::PublishRef;
use crate::mqtt::packet::{ClientPacket, decode_client_packet};
use crate::mqtt::qos::PacketIdentifier;
use crate::mqtt::reason::Reason;
use crate::mqtt::version::Version;

/// Describes a packet from the client, other than its first CONNECT.
pub fn received(frame: &Frame<'_>, version: Version) -> TracedPacket {
    let kind = TracedKind::Received(frame.header.packet_type);
    let details = match decode_client_packet(frame, version) {
        Ok(ClientPacket::Publish(packet)) => return publish(kind, &packet),
        Ok(
            ClientPacket::Puback(packet)
            | ClientPacket::Pubrec(packet)
            | ClientPacket::Pubrel(packet)
            | ClientPacket::Pubcomp(packet),
        ) => acknowledgement(packet),
        Ok(ClientPacket::Subscribe(packet)) => {
            let requests = packet.requests().map(|it| format!("{} (QoS {})", it.filter, it.qos));
            listed(packet.packet_identifier, requests)
        }
        Ok(ClientPacket::Unsubscribe(packet)) => {
            listed(packet.packet_identifier, packet.filters().map(str::to_owned))
        }
        Ok(ClientPacket::Disconnect(packet)) if packet.reason != Reason::Success => packet.reason.to_string(),
        Ok(ClientPacket::Disconnect(_) | ClientPacket::Pingreq | ClientPacket::Auth) => String::new(),
        Err(violation) => violation.to_string(),
    };
    TracedPacket::new(kind, &details)
}

/// Describes a packet to the client.
pub fn sent(frame: &Frame<'_>, version: Version) -> TracedPacket {
    let kind = TracedKind::Sent(frame.header.packet_type);
    let details = match decode_server_packet(frame, version) {
        Ok(ServerPacket::Publish(packet, _)) => return publish(kind, &packet),
        Ok(ServerPacket::Connack { session_present: true, reason, .. }) => {
            format!("{reason}, session present")
        }
        Ok(ServerPacket::Connack { reason, .. } | ServerPacket::Disconnect { reason, .. }) => {
            reason.to_string()
        }
        Ok(
            ServerPacket::Puback(packet)
            | ServerPacket::Pubrec(packet)
            | ServerPacket::Pubrel(packet)
            | ServerPacket::Pubcomp(packet),
        ) => acknowledgement(packet),
        Ok(ServerPacket::Suback(packet) | ServerPacket::Unsuback(packet)) => {
            listed(packet.packet_identifier, packet.reasons().map(|reason| reason.to_string()))
        }
        Ok(ServerPacket::Pingresp | ServerPacket::Auth) => String::new(),
        Err(violation) => violation.to_string(),
    };
    TracedPacket::new(kind, &details)
}

fn publish(kind: TracedKind, packet: &PublishRef<'_>) -> TracedPacket {
    let mut details = vec![format!("QoS {}", packet.qos)];
    details.extend(packet.packet_identifier.map(|id| format!("ID {}", id.get())));
    details.extend(packet.retain.then(|| "retain".to_owned()));
    details.extend(packet.dup.then(|| "DUP".to_owned()));
    details.extend(packet.topic_alias.map(|alias| format!("topic alias {alias}")));
    TracedPacket {
        topic: truncated(packet.topic),
        payload: Bytes::copy_from_slice(&packet.payload[..packet.payload.len().min(SHOWN_BYTES_MAX)]),
        payload_bytes: packet.payload.len(),
        ..TracedPacket::new(kind, &details.join(", "))
    }
}

fn acknowledgement(Acknowledgement { packet_identifier, reason }: Acknowledgement) -> String {
    listed(packet_identifier, (reason != Reason::Success).then(|| reason.to_string()))
}

fn listed(id: PacketIdentifier, items: impl IntoIterator<Item = String>) -> String {
    let mut text = format!("ID {}", id.get());
    for item in items {
        if text.len() > SHOWN_BYTES_MAX {
            break;
        }
        text.extend([", ", &item]);
    }
    text
}
