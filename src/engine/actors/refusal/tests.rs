//! The response to every reason for a rejection, for every kind of publisher.

use super::RefusalResponse::{Close, Drop, ReasonCode, Withhold};
use super::*;
use crate::domain::fairness::SharedResource::{CommandBytes, QueueBytes, StoredBytes};

const ACKNOWLEDGED: [QoS; 2] = [QoS::AtLeastOnce, QoS::ExactlyOnce];

/// Reasons that get the same responses.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Kind {
    Forbidden,
    Quota,
    Temporary,
    QueueSpace,
    OutputSpace,
}

fn reasons() -> Vec<(MessageRefusal, Kind)> {
    let at = |limit| MessageRefusal::of_store(&Rejection::TooMany { limit, max: 1 }.into()).unwrap();
    let upgrade = StoreError::OldFormat { what: "commands", needed: 3, written: 2 };
    vec![
        (MessageRefusal::NotAllowed, Kind::Forbidden),
        (MessageRefusal::BadTopic, Kind::Forbidden),
        (MessageRefusal::BadProperty, Kind::Forbidden),
        (MessageRefusal::OverLimit { key: "limits.payload_bytes_max", max: 1 }, Kind::Quota),
        (at(Limit::PermanentBytes), Kind::Quota),
        (at(Limit::PermanentTopicsPerEntity), Kind::Quota),
        (at(Limit::RetainedTopicsPerDevice), Kind::Quota),
        (at(Limit::CommandsPerDevice), Kind::Quota),
        (at(Limit::CommandBytes), Kind::Quota),
        (at(Limit::FairShare(StoredBytes)), Kind::Quota),
        (at(Limit::FairShare(CommandBytes)), Kind::Quota),
        (at(Limit::FolderQuota(StoredBytes)), Kind::Quota),
        (at(Limit::FolderQuota(CommandBytes)), Kind::Quota),
        (at(Limit::Memory), Kind::Temporary),
        (MessageRefusal::of_store(&upgrade).unwrap(), Kind::Temporary),
        (MessageRefusal::QueuesFull, Kind::QueueSpace),
        (MessageRefusal::OutputFull, Kind::OutputSpace),
        (at(Limit::QueueDisk), Kind::QueueSpace),
        (at(Limit::FairShare(QueueBytes)), Kind::QueueSpace),
        (at(Limit::FolderQuota(QueueBytes)), Kind::QueueSpace),
    ]
}

/// The responses in a clean and in a persistent session. Each gets a new message, a retransmission that is recognized
/// by its content, and a retransmission with DUP.
fn responses(
    refusal: &MessageRefusal,
    version: Version,
    qos: QoS,
    setting: RefusedPublish,
) -> [[RefusalResponse; 3]; 2] {
    [false, true].map(|is_persistent| {
        [(false, false), (false, true), (true, true)].map(|(dup, is_retransmission)| {
            let publish = RejectedPublish { version, qos, dup, is_persistent };
            refusal.response(publish, || Some(setting), || is_retransmission)
        })
    })
}

/// A retransmitted state was acknowledged and dropped while a backlog was at its quota or fair share.
#[test]
fn mqtt_3_never_acknowledges_a_message_that_is_rejected_for_a_temporary_reason() {
    let table = [
        (Kind::Forbidden, RefusedPublish::Disconnect, [[Close; 3], [Close, Close, Drop]]),
        (Kind::Forbidden, RefusedPublish::Drop, [[Drop; 3]; 2]),
        (Kind::Quota, RefusedPublish::Disconnect, [[Close, Drop, Drop]; 2]),
        (Kind::Quota, RefusedPublish::Drop, [[Drop; 3]; 2]),
        (Kind::Temporary, RefusedPublish::Disconnect, [[Close; 3]; 2]),
        (Kind::Temporary, RefusedPublish::Drop, [[Close; 3]; 2]),
        (Kind::QueueSpace, RefusedPublish::Disconnect, [[Close; 3], [Withhold; 3]]),
        (Kind::QueueSpace, RefusedPublish::Drop, [[Close; 3], [Withhold; 3]]),
        (Kind::OutputSpace, RefusedPublish::Disconnect, [[Withhold; 3]; 2]),
        (Kind::OutputSpace, RefusedPublish::Drop, [[Withhold; 3]; 2]),
    ];
    for (refusal, kind) in reasons() {
        for (_, setting, expected) in table.iter().filter(|row| row.0 == kind) {
            for version in [Version::V3_1, Version::V3_1_1] {
                for qos in ACKNOWLEDGED {
                    let found = responses(&refusal, version, qos, *setting);
                    assert_eq!(found, *expected, "{refusal}, {version}, {qos:?}, {setting:?}");
                }
            }
        }
    }
}

#[test]
fn mqtt_5_gets_a_reason_code_unless_the_message_may_be_in_a_queue_already() {
    for (refusal, kind) in reasons() {
        for setting in [RefusedPublish::Disconnect, RefusedPublish::Drop] {
            for qos in ACKNOWLEDGED {
                let lacks_space = matches!(kind, Kind::QueueSpace | Kind::OutputSpace);
                let resent = if lacks_space && qos == QoS::ExactlyOnce { Withhold } else { ReasonCode };
                let expected = [[ReasonCode; 3], [ReasonCode, ReasonCode, resent]];
                assert_eq!(responses(&refusal, Version::V5, qos, setting), expected, "{refusal}, {qos:?}");
            }
        }
    }
}

#[test]
fn qos_0_closes_the_connection_only_for_a_permanent_reason() {
    for (refusal, kind) in reasons() {
        let by_default = if matches!(kind, Kind::Forbidden | Kind::Quota) { Close } else { Drop };
        for (setting, expected) in [(RefusedPublish::Disconnect, by_default), (RefusedPublish::Drop, Drop)] {
            for version in [Version::V3_1, Version::V3_1_1, Version::V5] {
                let found = responses(&refusal, version, QoS::AtMostOnce, setting);
                assert_eq!(found, [[expected; 3]; 2], "{refusal}, {version}, {setting:?}");
            }
        }
    }
}
