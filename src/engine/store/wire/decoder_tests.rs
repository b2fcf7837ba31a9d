//! Compares the decoder for per-device items with prost's.

use std::sync::Arc;

use prost::Message as _;
use rookery_proto::rookery::storage::v1 as pb;

use super::per_device::PerDeviceDecoder;
use super::snapshot::{encode_records, record_from_wire};
use crate::domain::catalog::{Device, Operation, OperationResponse, Owner, Record, StoredMessage};
use crate::domain::credential::{Certificate, CredentialReference, Fingerprint};
use crate::domain::device_type::DeviceType;
use crate::domain::id::DeviceId;
use crate::domain::labels::Labels;
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::running_time::RunningInstant;
use crate::domain::session::{Persistence, Session};
use crate::domain::sleeping_fleet::SleepingFleet;
use crate::domain::subscription::{SubscriptionOptions, SubscriptionStarts, Subscriptions};
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

fn encoded(record: &Record) -> Vec<u8> {
    let mut item = Vec::new();
    encode_records(std::iter::once(record.clone()), |bytes| item.extend_from_slice(bytes));
    item
}

fn decoded_by_prost(item: &[u8]) -> Option<Record> {
    record_from_wire(pb::SnapshotItem::decode_length_delimited(item).ok()?.item?).ok()
}

/// The per-device records of a small fleet, and variants with every optional field that the fast decoder reads.
fn samples() -> Vec<Record> {
    let catalog = SleepingFleet::new(2, QoS::AtLeastOnce).catalog;
    let at = Timestamp::from_nanoseconds(7);
    let full = MonitoringRecord {
        last_auth_ip: Some([10, 0, 0, 1].into()),
        last_auth_time: Some(at),
        last_pub_activity_time: Some(Timestamp::default()),
        last_sub_activity_time: Some(at.plus_seconds(1)),
        last_online_time: Some(at.plus_seconds(2)),
        last_disconnect_time: Some(at.plus_seconds(3)),
    };
    let mut samples: Vec<_> = [(full, 300), (MonitoringRecord::default(), 0)]
        .map(|(monitoring, heard)| Record::Monitoring { device: DeviceId::new("d"), monitoring, heard })
        .into();
    for record in catalog.records() {
        let variant = match &record {
            Record::Device(device) => Record::Device(unusual_device(device)),
            Record::Operation(operation) => {
                let OperationResponse::Device(device) = &operation.response else { continue };
                let response = OperationResponse::Device(unusual_device(&device.device()).into());
                Record::Operation(Arc::new(Operation { response, ..Operation::clone(operation) }))
            }
            Record::Password { .. } => record.clone(),
            Record::PersistentSession { session, state, .. } if session.principal.device().is_some() => {
                unusual_session(session, state)
            }
            _ => continue,
        };
        samples.extend([record, variant]);
    }
    for (text, last_used_at) in [("", None), ("PEM", Some(at))] {
        let mut certificate = Certificate::new([7; 32], Fingerprint::from_sha1(&[8; 20]), text, at);
        certificate.last_used_at = last_used_at;
        let owner = Owner::Device(DeviceId::new("d"));
        samples.push(Record::Certificate { owner, certificate: certificate.into() });
    }
    let message = StoredMessage {
        topic: "$devices/d/state".into(),
        payload: "on".into(),
        properties: [1, 1].into(),
        qos: QoS::ExactlyOnce,
        index: 1 << 40,
        offset: 0,
        at,
        publisher: None,
    };
    samples.push(Record::Message { space: crate::domain::sleeping_fleet::space(), message: message.into() });
    samples
}

fn unusual_device(device: &Device) -> Arc<Device> {
    Arc::new(Device {
        name: "pump".into(),
        description: "Straße".into(),
        labels: Labels::parse([("a", ""), ("b", "2")]).unwrap(),
        topic_aliases: [("short".into(), "$devices/d/events".into())].into(),
        is_disabled: true,
        file: crate::domain::catalog::FileId(0x8765_4321),
        device_type: DeviceType::Service,
        ..device.clone()
    })
}

fn unusual_session(session: &Session, state: &Persistence) -> Record {
    let options = SubscriptionOptions::new(QoS::ExactlyOnce, 3, Some(9)).unwrap();
    let session = Session {
        credential: CredentialReference::Certificate([7; 32]),
        peer: Some([1_u16; 8].into()),
        subscriptions: Subscriptions::new([("a", options), ("c", QoS::AtMostOnce.into())]).unwrap(),
        version: Version::V5,
        device_type: DeviceType::User,
        ..session.clone()
    };
    let state = Persistence {
        connection: Some(session.id),
        postponed_from: Some(RunningInstant(5)),
        subscribed: SubscriptionStarts::new(&session.subscriptions, &[state.attached; 2]).unwrap(),
        ..state.clone()
    };
    Record::PersistentSession { session: session.into(), state: state.into(), seen: None }
}

/// A new field in one of these items would otherwise make every restart slow without notice.
#[test]
fn the_fast_decoder_reads_all_seven_kinds() {
    let (mut decoder, samples) = (PerDeviceDecoder::default(), samples());
    let kinds: std::collections::HashSet<_> = samples.iter().map(std::mem::discriminant).collect();
    assert_eq!(kinds.len(), 7);
    for record in samples {
        let item = encoded(&record);
        // The second time, the subscriptions come from the cache.
        for _ in 0..2 {
            let buffer = [&item[..], b"next"].concat();
            assert_eq!(decoder.decode(&buffer), Some((record.clone(), item.len())));
        }
    }
}

#[test]
fn the_fast_decoder_accepts_no_damage_that_prost_rejects_or_reads_differently() {
    let mut decoder = PerDeviceDecoder::default();
    for item in samples().iter().map(encoded) {
        for position in 0..item.len() {
            assert_eq!(decoder.decode(&item[..position]), None);
            let byte = item[position];
            for wrong in (0..8).map(|bit| byte ^ (1 << bit)).chain([0, byte.wrapping_add(1)]) {
                let mut damaged = item.clone();
                damaged[position] = wrong;
                if let Some((record, _)) = decoder.decode(&damaged) {
                    assert_eq!(Some(record), decoded_by_prost(&damaged), "{damaged:?}");
                }
            }
        }
    }
}
