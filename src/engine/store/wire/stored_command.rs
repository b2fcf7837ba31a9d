//! A fast codec for the most frequent command, which stores a message.
//!
//! Through prost's types, each node allocated and copied every text and the payload twice. This codec handles the usual
//! form of the command, with the same bytes. It returns `None` for anything else, which prost then handles.
//!
//! The field numbers are those of `rookery.storage.v1`. A test compares both codecs.

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, fixed64, uint32};

use super::command::{origin_from_wire, origin_to_wire};
use super::fields::Fields;
use super::resource::{qos_from_wire, time};
use crate::domain::catalog::command::SetPermanent;
use crate::domain::id::{BrokerId, DeviceId, RegistryId};
use crate::domain::principal::SpaceId;

/// The number of `Command.set_permanent`.
const SET_PERMANENT: u32 = 5;

/// The size of a length-delimited field whose key takes one byte. An empty field is omitted.
fn delimited_bytes(length: usize) -> usize {
    if length == 0 { 0 } else { 1 + encoded_len_varint(length as u64) + length }
}

fn put_header(number: u32, length: usize, out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(length as u64, out);
}

fn put_delimited(number: u32, value: &[u8], out: &mut Vec<u8>) {
    if !value.is_empty() {
        put_header(number, value.len(), out);
        out.extend_from_slice(value);
    }
}

pub(super) fn encode(message: &SetPermanent, format: u32) -> Option<Bytes> {
    let SetPermanent { space, topic, payload, properties, qos, at, origin, publisher, tag: None } = message
    else {
        return None;
    };
    let space_id = Some(space.as_str().as_bytes()).filter(|id| !id.is_empty() && format > 0)?;
    let publisher = publisher.as_ref().map_or("", DeviceId::as_str).as_bytes();
    let (qos, (origin_node, origin_number)) = (u32::from(qos.bits()), origin_to_wire(*origin));
    let fixed = [(5, at.nanoseconds), (6, origin_node), (7, origin_number)];
    let fixed = fixed.iter().filter(|(_, value)| *value != 0);
    let lengths =
        [delimited_bytes(space_id.len()), topic.len(), payload.len(), publisher.len(), properties.len()];
    let body_bytes = lengths.into_iter().map(delimited_bytes).sum::<usize>()
        + if qos == 0 { 0 } else { uint32::encoded_len(4, &qos) }
        + fixed.clone().map(|(number, value)| fixed64::encoded_len(*number, value)).sum::<usize>();

    let mut out = Vec::with_capacity(uint32::encoded_len(1, &format) + delimited_bytes(body_bytes));
    uint32::encode(1, &format, &mut out);
    put_header(SET_PERMANENT, body_bytes, &mut out);
    put_header(1, lengths[0], &mut out);
    put_delimited(if matches!(space, SpaceId::Registry(_)) { 1 } else { 2 }, space_id, &mut out);
    put_delimited(2, topic.as_bytes(), &mut out);
    put_delimited(3, payload, &mut out);
    if qos != 0 {
        uint32::encode(4, &qos, &mut out);
    }
    fixed.for_each(|(number, value)| fixed64::encode(*number, value, &mut out));
    put_delimited(8, publisher, &mut out);
    put_delimited(9, properties, &mut out);
    Some(out.into())
}

/// Returns the message and the command's format.
pub(super) fn decode(bytes: &[u8]) -> Option<(SetPermanent, u32)> {
    let mut command = Fields::new(bytes);
    let format = command.varint(1)?;
    let mut fields = command.message(SET_PERMANENT.into())?;
    command.finish(())?;
    let mut kind = fields.message(1)?;
    let space = match kind.next_number()? {
        1 => SpaceId::Registry(RegistryId::new(kind.text(1)?)),
        2 => SpaceId::Broker(BrokerId::new(kind.text(2)?)),
        _ => return None,
    };
    let message = SetPermanent {
        space: kind.finish(space)?,
        topic: fields.text(2)?.into(),
        payload: Bytes::copy_from_slice(fields.bytes(3)?),
        qos: qos_from_wire(fields.varint(4)?).ok()?,
        at: time(fields.fixed(5)?),
        origin: origin_from_wire(fields.fixed(6)?, fields.fixed(7)?),
        publisher: Some(fields.text(8)?).filter(|id| !id.is_empty()).map(DeviceId::new),
        properties: Bytes::copy_from_slice(fields.bytes(9)?),
        tag: None,
    };
    fields.finish((message, format))
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use rookery_proto::rookery::storage::v1 as pb;

    use super::super::command::permanent_to_wire;
    use super::*;
    use crate::domain::session::SessionId;
    use crate::mqtt::qos::QoS;

    #[test]
    fn both_codecs_agree_with_and_without_each_field() {
        for present in 0..128 {
            let has = |field: u32| present >> field & 1 == 1;
            let message = SetPermanent {
                space: if has(0) {
                    SpaceId::Broker(BrokerId::new("b"))
                } else {
                    SpaceId::Registry(RegistryId::new("r"))
                },
                topic: "site/рига".into(),
                payload: vec![7; if has(1) { 300 } else { 0 }].into(),
                properties: vec![1; if has(2) { 2 } else { 0 }].into(),
                qos: if has(3) { QoS::AtLeastOnce } else { QoS::AtMostOnce },
                at: time(if has(4) { u64::MAX } else { 0 }),
                origin: has(5).then_some(SessionId {
                    node: 3,
                    shard: has(4).into(),
                    index: 0,
                    generation: 9,
                }),
                publisher: has(6).then(|| DeviceId::new("pump")),
                tag: None,
            };
            let body = Some(pb::command::Body::SetPermanent(permanent_to_wire(&message)));
            let bytes = pb::Command { version: 11, body }.encode_to_vec();
            assert_eq!(encode(&message, 11).unwrap(), bytes);
            assert_eq!(decode(&bytes), Some((message, 11)));
            assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
            assert_eq!(decode(&[&bytes[..], &[0x78, 1]].concat()), None, "an unknown field is left to prost");
        }
    }
}
