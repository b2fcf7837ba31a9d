//! A fast decoder for the seven kinds of snapshot items that a fleet has for each device.
//!
//! prost allocates a `String` for each text, which is then copied into a domain type and freed. That took a quarter of
//! a restart. This decoder reads the usual forms of these items straight from the file's buffer. It returns `None` for
//! anything else, such as a rare or new field, or damage. prost then decodes the item, and reports any error.
//!
//! The field numbers are those of `rookery.storage.v1`. Tests compare both decoders.

use std::sync::Arc;

use crate::domain::catalog::FileId;
use bytes::Bytes;
use rookery_proto::rookery::storage::v1 as pb;

use super::device_type::device_type_from_wire;
use super::fields::Fields;
use super::operation::metadata_from_wire;
use super::resource::{qos_from_wire, time};
use super::session::{address_from_wire, options_from_wire, version_from_wire};
use crate::domain::catalog::{Device, Operation, OperationResponse, Owner, Record, StoredMessage};
use crate::domain::credential::{Certificate, CredentialReference, Fingerprint, Password};
use crate::domain::id::{BrokerId, DeviceId, OperationId, PasswordId, RegistryId};
use crate::domain::labels::Labels;
use crate::domain::monitoring::MonitoringRecord;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::running_time::RunningInstant;
use crate::domain::session::{Persistence, Session, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::subscription::{SubscriptionOptions, SubscriptionStarts, Subscriptions};
use crate::domain::timestamp::Timestamp;

/// Longer lists of subscriptions are left to prost, because the check for duplicates here is quadratic.
const SUBSCRIPTIONS_MAX: usize = 16;

#[derive(Default)]
pub(super) struct PerDeviceDecoder {
    /// The previous session's subscriptions, with their encoding. Devices with the same firmware have equal ones.
    previous: (Vec<u8>, Subscriptions),
}

impl PerDeviceDecoder {
    /// Decodes the length-delimited item at the start of `bytes`. Also returns the number of bytes that it takes.
    pub(super) fn decode(&mut self, bytes: &[u8]) -> Option<(Record, usize)> {
        let (mut item, size) = Fields::length_delimited(bytes)?;
        let number = item.next_number()?;
        let fields = item.message(number)?;
        item.finish(())?;
        let record = match number {
            5 => Record::Device(device(fields)?),
            7 => certificate(fields)?,
            8 => password(fields)?,
            10 => operation(fields)?,
            13 => message(fields)?,
            14 => monitoring(fields)?,
            22 => self.persistent_session(fields)?,
            _ => return None,
        };
        Some((record, size))
    }

    fn persistent_session(&mut self, mut fields: Fields<'_>) -> Option<Record> {
        let session = self.session(fields.message(1)?)?;
        let state = Persistence {
            expiry_s: fields.varint(2)?,
            connection: fields.optional(3, |it, number| session_id(it.message(number)?))?,
            attached: stamp(fields.message(4)?)?,
            left_at: optional_time(&mut fields, 5)?,
            subscribed: SubscriptionStarts::new(&session.subscriptions, &fields.repeated(6, stamp)?)?,
            postponed_from: fields.optional(170, Fields::fixed)?.map(RunningInstant),
        };
        fields.finish(Record::PersistentSession { session, state: Arc::new(state), seen: None })
    }

    fn session(&mut self, mut fields: Fields<'_>) -> Option<Arc<Session>> {
        let session = Session {
            id: session_id(fields.message(1)?)?,
            epoch: fields.varint(2)?,
            principal: match (space(fields.message(3)?)?, fields.text(4)?) {
                (SpaceId::Registry(registry), id) if !id.is_empty() => {
                    Principal::Device { device: DeviceId::new(id), registry }
                }
                _ => return None,
            },
            client_id: fields.text(5)?.into(),
            credential: match fields.next_number()? {
                6 => CredentialReference::Certificate(fields.bytes(6)?.try_into().ok()?),
                7 => CredentialReference::Password(PasswordId::new(fields.text(7)?)),
                _ => return None,
            },
            peer: address_from_wire(fields.bytes(8)?).ok()?,
            opened_at: time(fields.fixed(9)?),
            subscriptions: self.subscriptions(&mut fields, 10)?,
            version: version_from_wire(fields.varint(11)?).ok()?,
            device_type: device_type_from_wire(fields.varint(250)?).ok()?,
        };
        fields.finish(Arc::new(session))
    }

    fn subscriptions(&mut self, fields: &mut Fields<'_>, number: u64) -> Option<Subscriptions> {
        let (encoding, previous) = &mut self.previous;
        if !fields.skip_if_equal(number, encoding) {
            let start = *fields;
            let list = fields.repeated(number, subscription)?;
            let is_repeated = |at: usize| list[..at].iter().any(|(filter, _)| *filter == list[at].0);
            if list.len() > SUBSCRIPTIONS_MAX || (1..list.len()).any(is_repeated) {
                return None;
            }
            *previous = Subscriptions::new(list).ok()?;
            fields.read_since(start).clone_into(encoding);
        }
        Some(previous.clone())
    }
}

fn device(mut fields: Fields<'_>) -> Option<Arc<Device>> {
    let device = Device {
        id: DeviceId::new(fields.text(1)?),
        registry_id: RegistryId::new(fields.text(2)?),
        created_at: time(fields.fixed(3)?),
        name: fields.text(4)?.into(),
        description: fields.text(5)?.into(),
        labels: Labels::from_sorted(&fields.repeated(6, pair)?)?,
        topic_aliases: fields
            .repeated(7, pair)?
            .into_iter()
            .map(|(key, value)| (key.into(), value.into()))
            .collect(),
        is_disabled: fields.varint::<u64>(8)? != 0,
        device_type: device_type_from_wire(fields.varint(250)?).ok()?,
        file: FileId(fields.varint(410)?),
    };
    fields.finish(Arc::new(device))
}

fn certificate(mut outer: Fields<'_>) -> Option<Record> {
    let (owner, mut fields) = (owner(outer.message(1)?)?, outer.message(2)?);
    let mut certificate = Certificate::new(
        fields.bytes(1)?.try_into().ok()?,
        Fingerprint::from_digits(fields.text(2)?)?,
        fields.text(3)?,
        time(fields.fixed(4)?),
    );
    certificate.last_used_at = optional_time(&mut fields, 5)?;
    outer.finish(Record::Certificate { owner, certificate: fields.finish(Arc::new(certificate))? })
}

fn password(mut outer: Fields<'_>) -> Option<Record> {
    let (owner, mut fields) = (owner(outer.message(1)?)?, outer.message(2)?);
    let password = Password {
        id: PasswordId::new(fields.text(1)?),
        hash: fields.text(2)?.into(),
        created_at: time(fields.fixed(3)?),
    };
    outer.finish(Record::Password { owner, password: fields.finish(password)? })
}

/// Only the operations that created or updated a device.
fn operation(mut fields: Fields<'_>) -> Option<Record> {
    let (id, created_at) = (OperationId::new(fields.text(1)?), time(fields.fixed(2)?));
    let (created_by, number) = (fields.text(3)?.into(), fields.varint::<i32>(4)?);
    let kind = pb::operation::Kind::try_from(number).ok()?;
    let metadata = metadata_from_wire(kind, number, owner(fields.message(5)?)?, fields.text(6)?).ok()?;
    let response = OperationResponse::Device(device(fields.message(9)?)?.into());
    fields.finish(Record::Operation(Arc::new(Operation { id, created_at, created_by, metadata, response })))
}

/// Only messages without a publisher, such as states and configs.
fn message(mut outer: Fields<'_>) -> Option<Record> {
    let (space, mut fields) = (space(outer.message(1)?)?, outer.message(2)?);
    let message = StoredMessage {
        topic: fields.text(1)?.into(),
        payload: Bytes::copy_from_slice(fields.bytes(2).filter(|payload| !payload.is_empty())?),
        qos: qos_from_wire(fields.varint(3)?).ok()?,
        index: fields.varint(4)?,
        at: time(fields.fixed(5)?),
        properties: fields.bytes(7)?.into(),
        offset: 0,
        publisher: None,
    };
    outer.finish(Record::Message { space, message: fields.finish(Arc::new(message))? })
}

fn monitoring(mut outer: Fields<'_>) -> Option<Record> {
    let (device, mut fields) = (DeviceId::new(outer.text(1)?), outer.message(2)?);
    let monitoring = MonitoringRecord {
        last_auth_ip: fields.optional(1, |it, number| it.text(number)?.parse().ok())?,
        last_auth_time: optional_time(&mut fields, 2)?,
        last_pub_activity_time: optional_time(&mut fields, 3)?,
        last_sub_activity_time: optional_time(&mut fields, 4)?,
        last_online_time: optional_time(&mut fields, 5)?,
        last_disconnect_time: optional_time(&mut fields, 6)?,
    };
    let heard = outer.varint(3)?;
    outer.finish(Record::Monitoring { device, monitoring: fields.finish(monitoring)?, heard })
}

#[expect(clippy::option_option, reason = "as in `Fields::optional`")]
fn optional_time(fields: &mut Fields<'_>, number: u64) -> Option<Option<Timestamp>> {
    fields.optional(number, |it, number| it.fixed(number).map(time))
}

fn pair(mut fields: Fields<'_>) -> Option<(&str, &str)> {
    let pair = (fields.text(1)?, fields.text(2)?);
    fields.finish(pair)
}

fn owner(mut fields: Fields<'_>) -> Option<Owner> {
    let owner = match fields.next_number()? {
        1 => Owner::Registry(RegistryId::new(fields.text(1)?)),
        2 => Owner::Device(DeviceId::new(fields.text(2)?)),
        3 => Owner::Broker(BrokerId::new(fields.text(3)?)),
        _ => return None,
    };
    fields.finish(owner)
}

fn space(mut fields: Fields<'_>) -> Option<SpaceId> {
    let space = match fields.next_number()? {
        1 => SpaceId::Registry(RegistryId::new(fields.text(1)?)),
        2 => SpaceId::Broker(BrokerId::new(fields.text(2)?)),
        _ => return None,
    };
    fields.finish(space)
}

fn session_id(mut fields: Fields<'_>) -> Option<SessionId> {
    let id = SessionId {
        node: fields.varint(1)?,
        shard: fields.varint(2)?,
        index: fields.varint(3)?,
        generation: fields.varint(4)?,
    };
    fields.finish(id)
}

fn stamp(mut fields: Fields<'_>) -> Option<Stamp> {
    let stamp = Stamp { term: fields.varint(1)?, index: fields.varint(2)?, serial: fields.varint(3)? };
    fields.finish(stamp)
}

fn subscription(mut fields: Fields<'_>) -> Option<(&str, SubscriptionOptions)> {
    let filter = fields.text(1)?;
    let options = pb::Subscription {
        filter: String::new(),
        qos: fields.varint(2)?,
        flags: fields.varint(3)?,
        identifier: fields.varint(4)?,
    };
    fields.finish((filter, options_from_wire(&options).ok()?))
}
