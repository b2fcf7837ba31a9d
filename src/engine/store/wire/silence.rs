//! Encodes and decodes the commands and the state behind silent devices.

use rookery_proto::rookery::storage::v1 as pb;

use super::resource::time;
use super::{WireError, required};
use crate::domain::catalog::{SilenceChange, SilenceItem};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::lifecycle::SilenceDetails;
use crate::domain::listening_clock::ListeningClock;
use pb::silence_change::{self, Change};
use pb::silence_item::{self, Item};

pub(super) fn silence_change_to_wire(change: &SilenceChange) -> pb::SilenceChange {
    let change = match *change {
        SilenceChange::Listened { term, since_previous_ms } => {
            Change::Listened(silence_change::Listened { term, since_previous_ms })
        }
        SilenceChange::Review { at, ref devices } => Change::Review(silence_change::Review {
            at: at.nanoseconds,
            device_ids: devices.iter().map(ToString::to_string).collect(),
        }),
    };
    pb::SilenceChange { change: Some(change) }
}

pub(super) fn silence_change_from_wire(change: pb::SilenceChange) -> Result<SilenceChange, WireError> {
    Ok(match required(change.change, "change of silence")? {
        Change::Listened(silence_change::Listened { term, since_previous_ms }) => {
            SilenceChange::Listened { term, since_previous_ms }
        }
        Change::Review(review) => SilenceChange::Review {
            at: time(review.at),
            devices: review.device_ids.into_iter().map(DeviceId::new).collect(),
        },
    })
}

pub(super) fn silence_item_to_wire(item: &SilenceItem) -> pb::SilenceItem {
    let item = match *item {
        SilenceItem::Clock(ListeningClock { elapsed_ms, fault, restored, has_round }) => {
            Item::Clock(silence_item::Clock { elapsed_ms, fault, restored, has_round })
        }
        SilenceItem::Restart { ref registry, at } => {
            Item::Restart(silence_item::Restart { registry_id: registry.to_string(), at })
        }
        SilenceItem::Mark { ref device, has_reported } => {
            Item::Mark(silence_item::Mark { device_id: device.to_string(), has_reported })
        }
    };
    pb::SilenceItem { item: Some(item) }
}

pub(super) fn silence_item_from_wire(item: pb::SilenceItem) -> Result<SilenceItem, WireError> {
    Ok(match required(item.item, "item of silence")? {
        Item::Clock(silence_item::Clock { elapsed_ms, fault, restored, has_round }) => {
            SilenceItem::Clock(ListeningClock { elapsed_ms, fault, restored, has_round })
        }
        Item::Restart(it) => SilenceItem::Restart { registry: RegistryId::new(it.registry_id), at: it.at },
        Item::Mark(it) => {
            SilenceItem::Mark { device: DeviceId::new(it.device_id), has_reported: it.has_reported }
        }
    })
}

pub(super) fn silence_details_to_wire(details: SilenceDetails) -> pb::SilenceDetails {
    let SilenceDetails { last_report, threshold_s, has_reported } = details;
    pb::SilenceDetails { last_report: last_report.map(|at| at.nanoseconds), threshold_s, has_reported }
}

pub(super) fn silence_details_from_wire(details: pb::SilenceDetails) -> SilenceDetails {
    let pb::SilenceDetails { last_report, threshold_s, has_reported } = details;
    SilenceDetails { last_report: last_report.map(time), threshold_s, has_reported }
}
