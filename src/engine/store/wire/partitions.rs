//! The spool, and the placement of partitions.

use std::sync::Arc;

use rookery_proto::rookery::storage::v1 as pb;
use smol_str::SmolStr;

use super::persistent::{optional_id, partition_from_wire, stamp_from_wire, stamp_to_wire};
use super::resource::{own, pair, pair_from_wire, qos_from_wire, space_from_wire, space_to_wire, time};
use super::session::{id_from_wire, id_to_wire};
use super::{WireError, required};
use crate::domain::catalog::{LogPosition, Record, SpoolEntry, SpoolItem};
use crate::domain::placement::{PARTITIONS_MAX, Placement, PlacementChange};
use crate::domain::session::ClientName;
use crate::domain::stamp::Stamp;
use pb::spool_entry::{Item, Published, Subscribed};

pub(super) fn spooled_to_wire(stamp: Stamp, entry: &SpoolEntry) -> pb::SpoolEntry {
    let item = match SpoolItem::clone(&entry.item) {
        SpoolItem::Message {
            space,
            topic,
            payload,
            properties,
            qos,
            retain,
            is_stored,
            is_will,
            at,
            origin,
        } => {
            let (space, topic, origin) =
                (Some(space_to_wire(&space)), topic.to_string(), origin.map(id_to_wire));
            let (qos, at) = (qos.bits().into(), at.nanoseconds);
            Item::Published(Published {
                space,
                topic,
                payload,
                properties,
                qos,
                retain,
                is_stored,
                is_will,
                at,
                origin,
            })
        }
        SpoolItem::Subscribed { session, filters, position } => Item::Subscribed(Subscribed {
            session: Some(id_to_wire(session)),
            filters: filters.iter().map(SmolStr::to_string).collect(),
            index: position.index,
            offset: position.offset,
        }),
        SpoolItem::Fence { node } => Item::Fence(node),
    };
    let will_of = entry.will_of.as_ref().map(|client| pair(&client.login, &client.client_id));
    pb::SpoolEntry { stamp: Some(stamp_to_wire(stamp)), item: Some(item), will_of }
}

pub(super) fn spooled_from_wire(entry: pb::SpoolEntry) -> Result<Record, WireError> {
    let item = match required(entry.item, "spool item")? {
        Item::Published(message) => SpoolItem::Message {
            space: space_from_wire(message.space)?,
            topic: message.topic.into(),
            payload: own(&message.payload),
            properties: own(&message.properties),
            qos: qos_from_wire(message.qos)?,
            retain: message.retain,
            is_stored: message.is_stored,
            is_will: message.is_will,
            at: time(message.at),
            origin: optional_id(message.origin)?,
        },
        Item::Subscribed(Subscribed { session, filters, index, offset }) => SpoolItem::Subscribed {
            session: id_from_wire(session)?,
            filters: filters.into_iter().map(SmolStr::from).collect(),
            position: LogPosition { index, offset },
        },
        Item::Fence(node) => SpoolItem::Fence { node },
    };
    let will_of =
        entry.will_of.map(pair_from_wire).map(|(login, client_id)| Arc::new(ClientName { login, client_id }));
    Ok(Record::Spooled {
        stamp: stamp_from_wire(entry.stamp)?,
        entry: SpoolEntry { item: Arc::new(item), will_of },
    })
}

pub(super) fn stamps_to_wire(stamps: &[(u16, Stamp)]) -> pb::PartitionStamps {
    let entry = |(partition, stamp): &(u16, Stamp)| pb::partition_stamps::Entry {
        partition: (*partition).into(),
        stamp: Some(stamp_to_wire(*stamp)),
    };
    pb::PartitionStamps { entries: stamps.iter().map(entry).collect() }
}

pub(super) fn stamps_from_wire(stamps: pb::PartitionStamps) -> Result<Vec<(u16, Stamp)>, WireError> {
    let entries = stamps.entries.into_iter();
    entries.map(|entry| Ok((partition_from_wire(entry.partition)?, stamp_from_wire(entry.stamp)?))).collect()
}

pub(super) fn partitions_to_wire(taken: &[Stamp], placements: &[Placement]) -> pb::PartitionTable {
    let placement = |Placement { version, wanted, voters, replicas, is_settled }| {
        let version = Some(stamp_to_wire(version));
        pb::partition_table::Placement { version, wanted, voters, replicas, is_settled }
    };
    pb::PartitionTable {
        taken: taken.iter().copied().map(stamp_to_wire).collect(),
        placements: placements.iter().cloned().map(placement).collect(),
    }
}

pub(super) fn partitions_from_wire(table: pb::PartitionTable) -> Result<Record, WireError> {
    let count = table.taken.len();
    let are_whole =
        table.placements.len() == count && table.placements.iter().all(|it| !it.wanted.is_empty());
    if !(1..=usize::from(PARTITIONS_MAX)).contains(&count) || !(table.placements.is_empty() || are_whole) {
        return Err(WireError::Malformed { field: "partitions" });
    }
    let placement = |pb::partition_table::Placement { version, wanted, voters, replicas, is_settled }| {
        Ok(Placement { version: stamp_from_wire(version)?, wanted, voters, replicas, is_settled })
    };
    Ok(Record::Partitions {
        taken: Arc::new(table.taken.into_iter().map(Some).map(stamp_from_wire).collect::<Result<_, _>>()?),
        placements: Arc::new(table.placements.into_iter().map(placement).collect::<Result<_, WireError>>()?),
    })
}

pub(super) fn changes_to_wire(changes: &[PlacementChange]) -> pb::PlacementChanges {
    let change = |change: &PlacementChange| pb::placement_changes::Change {
        partition: change.partition.into(),
        replaces: Some(stamp_to_wire(change.replaces)),
        wanted: change.wanted.clone(),
        begins_anew: change.begins_anew,
    };
    pb::PlacementChanges { changes: changes.iter().map(change).collect() }
}

pub(super) fn changes_from_wire(changes: pb::PlacementChanges) -> Result<Vec<PlacementChange>, WireError> {
    let change = |pb::placement_changes::Change { partition, replaces, wanted, begins_anew }| {
        let (partition, replaces) = (partition_from_wire(partition)?, stamp_from_wire(replaces)?);
        Ok(PlacementChange { partition, replaces, wanted, begins_anew })
    };
    changes.changes.into_iter().map(change).collect()
}
