//! Encodes delayed messages, and the cleared topics that they yield to.

use rookery_proto::rookery::storage::v1 as pb;

use super::command::{permanent_from_wire, permanent_to_wire};
use super::resource::time;
use super::{WireError, required};
use crate::domain::catalog::{Command, Delay, Moment, Record, SetPermanent, TopicDigest, YieldsTo};
use pb::store_delayed::YieldsTo as WireYieldsTo;

pub(super) fn delayed_to_wire(
    message: &SetPermanent,
    Delay { arrival, yields_to }: Delay,
) -> pb::StoreDelayed {
    let yields_to = match yields_to {
        YieldsTo::Nothing => WireYieldsTo::Nothing,
        YieldsTo::Acknowledged => WireYieldsTo::Acknowledged,
        YieldsTo::Any => WireYieldsTo::Any,
    };
    pb::StoreDelayed {
        message: Some(permanent_to_wire(message)),
        arrival_index: arrival.index,
        arrived_at: arrival.at.nanoseconds,
        yields_to: yields_to.into(),
    }
}

pub(super) fn delayed_from_wire(wire: pb::StoreDelayed) -> Result<Command, WireError> {
    let yields_to = match WireYieldsTo::try_from(wire.yields_to) {
        Ok(WireYieldsTo::Nothing) => YieldsTo::Nothing,
        Ok(WireYieldsTo::Acknowledged) => YieldsTo::Acknowledged,
        Ok(WireYieldsTo::Any) => YieldsTo::Any,
        Ok(WireYieldsTo::Unspecified) | Err(_) => {
            return Err(WireError::UnknownValue { field: "yields_to", value: wire.yields_to.into() });
        }
    };
    let arrival = Moment { index: wire.arrival_index, at: time(wire.arrived_at) };
    let message = permanent_from_wire(required(wire.message, "message")?)?;
    Ok(Command::StoreDelayed(message, Delay { arrival, yields_to }))
}

pub(super) fn cleared_topic_to_wire(digest: &TopicDigest, written: Moment) -> pb::ClearedTopic {
    pb::ClearedTopic { digest: digest.to_vec().into(), index: written.index, at: written.at.nanoseconds }
}

pub(super) fn cleared_topic_from_wire(wire: &pb::ClearedTopic) -> Result<Record, WireError> {
    let malformed = |_| WireError::Malformed { field: "digest of a cleared topic" };
    let digest = wire.digest[..].try_into().map_err(malformed)?;
    Ok(Record::ClearedTopic(digest, Moment { index: wire.index, at: time(wire.at) }))
}
