//! `rookery mqtt subscribe`.

use std::collections::HashSet;

use rookery_engine::mqtt::client_side::{
    ServerPacket, encode_acknowledgement, encode_pingreq, encode_subscribe,
};
use rookery_engine::mqtt::packet::publish::PublishRef;
use rookery_engine::mqtt::packet::subscribe::{SubscribeOptions, SubscribeRequest};
use rookery_engine::mqtt::packet_type::PacketType;
use rookery_engine::mqtt::properties::SubscriptionIdentifiers;
use rookery_engine::mqtt::qos::{PacketIdentifier, QoS};
use rookery_engine::mqtt::reason::Reason;
use rookery_engine::mqtt::topic::filter::validate_topic_filter;
use rookery_engine::mqtt::version::Version;

use super::connection::{MqttSession, failed};
use super::print::Print;
use super::{properties, refusal};
use crate::arguments::ClientArguments;
use crate::arguments::mqtt::SubscribeArguments;
use crate::error::CliError;
use crate::output::value::Spelling;
use crate::output::{note, write_bytes};

/// Prints messages until interrupted, or until the wanted number has arrived.
pub async fn run(client: &ClientArguments, arguments: &SubscribeArguments) -> Result<(), CliError> {
    for filter in &arguments.topics {
        validate_topic_filter(filter).map_err(|error| CliError::Argument {
            flag: "--topic",
            rule: error.to_string(),
            value: filter.clone(),
        })?;
    }
    let mut session = MqttSession::open(client, &arguments.connection, only_in_5(arguments)).await?;
    session.send(&subscribe(session.version(), arguments)?).await?;

    let mut ping = tokio::time::interval(session.ping_interval());
    ping.tick().await;
    let mut subscriber = MqttSubscriber {
        filters: &arguments.topics,
        print: Print::new(client.format, arguments.details, &arguments.topics),
        spelling: client.format.spelling(),
        unreleased: HashSet::new(),
    };
    let mut messages = 0;
    while arguments.count.is_none_or(|count| messages < count) {
        let event = tokio::select! {
            event = session.receive(|packet| subscriber.take(packet)) => event??,
            _ = ping.tick() => SubscriberEvent::Reply(pingreq()),
            interrupted = tokio::signal::ctrl_c() => {
                interrupted.map_err(|error| failed(error.to_string()))?;
                break;
            }
        };
        match event {
            SubscriberEvent::Nothing => {}
            SubscriberEvent::Subscribed => note("subscribed"),
            SubscriberEvent::Reply(packet) => session.send(&packet).await?,
            SubscriberEvent::Message { printed, acknowledgement } => {
                if !write_bytes(&printed)? {
                    break;
                }
                messages += 1;
                session.send(&acknowledgement).await?;
            }
        }
    }
    session.close().await
}

/// The first flag in use that requires MQTT 5.
fn only_in_5(arguments: &SubscribeArguments) -> Option<&'static str> {
    let flags = [
        ("--no-local", arguments.no_local),
        ("--retain-as-published", arguments.retain_as_published),
        ("--retain-handling", arguments.retain_handling.is_some()),
        ("--identifier", arguments.identifier.is_some()),
    ];
    flags.into_iter().find(|(_, given)| *given).map(|(flag, _)| flag)
}

fn subscribe(version: Version, arguments: &SubscribeArguments) -> Result<Vec<u8>, CliError> {
    let options = SubscribeOptions {
        no_local: arguments.no_local,
        retain_as_published: arguments.retain_as_published,
        retain_handling: arguments.retain_handling.unwrap_or_default(),
    };
    let request = |filter| SubscribeRequest { filter, qos: arguments.qos, options };
    let requests = arguments.topics.iter().map(|filter| request(filter));
    let mut packet = Vec::new();
    encode_subscribe(&mut packet, version, PacketIdentifier::FIRST, arguments.identifier, requests)
        .map_err(|error| failed(error.to_string()))?;
    Ok(packet)
}

enum SubscriberEvent {
    Nothing,
    /// The server confirmed all filters.
    Subscribed,
    /// A packet to send to the server.
    Reply(Vec<u8>),
    /// A message: what to print, and the acknowledgement, which is empty for QoS 0.
    Message {
        printed: Vec<u8>,
        acknowledgement: Vec<u8>,
    },
}

fn pingreq() -> Vec<u8> {
    let mut packet = Vec::new();
    encode_pingreq(&mut packet);
    packet
}

fn acknowledgement(packet_type: PacketType, packet_identifier: PacketIdentifier) -> Vec<u8> {
    let mut packet = Vec::new();
    // The form without a reason is the same in every version.
    encode_acknowledgement(&mut packet, Version::V3_1_1, packet_type, packet_identifier, Reason::Success);
    packet
}

struct MqttSubscriber<'a> {
    filters: &'a [String],
    print: Print,
    spelling: Spelling,
    /// IDs of printed QoS 2 messages that await PUBREL, for skipping duplicates.
    unreleased: HashSet<PacketIdentifier>,
}

impl MqttSubscriber<'_> {
    fn take(&mut self, packet: ServerPacket<'_>) -> Result<SubscriberEvent, CliError> {
        match packet {
            ServerPacket::Suback(suback) => {
                let refused = self.filters.iter().map(String::as_str).zip(suback.reasons());
                let refused: Vec<_> = refused.filter(|(_, reason)| reason.is_error()).collect();
                match refused.is_empty() {
                    true => Ok(SubscriberEvent::Subscribed),
                    false => Err(failed(refusal::subscription(&refused))),
                }
            }
            ServerPacket::Publish(publish, identifiers) => self.message(&publish, identifiers),
            ServerPacket::Pubrel(released) => {
                self.unreleased.remove(&released.packet_identifier);
                Ok(SubscriberEvent::Reply(acknowledgement(PacketType::Pubcomp, released.packet_identifier)))
            }
            _ => Ok(SubscriberEvent::Nothing),
        }
    }

    fn message(
        &mut self,
        publish: &PublishRef<'_>,
        identifiers: SubscriptionIdentifiers<'_>,
    ) -> Result<SubscriberEvent, CliError> {
        let acknowledgement = match (publish.qos, publish.packet_identifier) {
            (QoS::AtLeastOnce, Some(identifier)) => acknowledgement(PacketType::Puback, identifier),
            (QoS::ExactlyOnce, Some(identifier)) => {
                let received = acknowledgement(PacketType::Pubrec, identifier);
                if !self.unreleased.insert(identifier) {
                    return Ok(SubscriberEvent::Reply(received));
                }
                received
            }
            _ => Vec::new(),
        };
        let more = properties::received(publish, identifiers, self.spelling)?;
        Ok(SubscriberEvent::Message { printed: self.print.message(publish, more), acknowledgement })
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::mqtt::packet::acknowledge::Acknowledgement;

    use super::*;
    use crate::arguments::Format;

    #[test]
    fn a_message_with_qos_2_is_printed_once_however_often_it_comes() {
        let filters = ["t".to_owned()];
        let print = Print::new(Format::Text, false, &filters);
        let mut subscriber = MqttSubscriber {
            filters: &filters,
            print,
            spelling: Spelling::Snake,
            unreleased: HashSet::new(),
        };
        let packet_identifier = PacketIdentifier::FIRST;
        let publish = PublishRef {
            topic: "t",
            payload: b"m",
            qos: QoS::ExactlyOnce,
            packet_identifier: Some(packet_identifier),
            ..PublishRef::default()
        };
        let release = ServerPacket::Pubrel(Acknowledgement { packet_identifier, reason: Reason::Success });
        for _ in 0..2 {
            let publish = ServerPacket::Publish(publish, SubscriptionIdentifiers::default());
            let first = subscriber.take(publish).unwrap();
            let is_printed = |event| matches!(event, SubscriberEvent::Message { acknowledgement, .. } if acknowledgement == b"\x50\x02\0\x01");
            assert!(is_printed(first));
            assert!(
                matches!(subscriber.take(publish).unwrap(), SubscriberEvent::Reply(packet) if packet == b"\x50\x02\0\x01")
            );
            assert!(
                matches!(subscriber.take(release).unwrap(), SubscriberEvent::Reply(packet) if packet == b"\x70\x02\0\x01")
            );
        }
    }
}
