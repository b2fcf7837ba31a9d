//! Encodes and decodes the placement of partitions, and the spool (the catalog's outbox to the partitions).

use std::sync::Arc;

use rookery_proto::rookery::storage::v1 as pb;
use smol_str::SmolStr;

use super::outputs::{lifecycle_from_wire, lifecycle_to_wire};
use super::persistent::{optional_id, partition_from_wire, stamp_from_wire, stamp_to_wire};
use super::resource::{
    own, pair, pair_from_wire, publisher_from_wire, publisher_to_wire, qos_from_wire, space_from_wire,
    space_to_wire, time,
};
use super::session::{id_from_wire, id_to_wire};
use super::{WireError, required};
use crate::domain::catalog::{LogPosition, Record, SpoolEntry, SpoolItem};
use crate::domain::placement::{
    DataLoss, PARTITIONS_MAX, Placement, PlacementChange, PlacementKind, StorageSettings,
};
use crate::domain::session::ClientName;
use crate::domain::stamp::Stamp;
use pb::placement_changes::change::Kind;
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
            publisher,
            client_id,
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
                publisher: publisher_to_wire(publisher.as_ref()),
                client_id: client_id.to_string(),
            })
        }
        SpoolItem::Subscribed { session, filters, position } => Item::Subscribed(Subscribed {
            session: Some(id_to_wire(session)),
            filters: filters.iter().map(SmolStr::to_string).collect(),
            index: position.index,
            offset: position.offset,
        }),
        SpoolItem::Lifecycle(event) => Item::Lifecycle(lifecycle_to_wire(&event)),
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
            publisher: publisher_from_wire(message.publisher),
            client_id: message.client_id.into(),
        },
        Item::Lifecycle(event) => SpoolItem::Lifecycle(Arc::new(lifecycle_from_wire(event)?)),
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
    let placement = |Placement { version, wanted, voters, replicas, is_settled, survivor }| {
        let (version, continued) = (Some(stamp_to_wire(version)), survivor.map(|it| stamp_to_wire(it.1)));
        let survivor = survivor.map_or(0, |(replica, _)| replica);
        pb::partition_table::Placement { version, wanted, voters, replicas, is_settled, survivor, continued }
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
    let placement = |it: pb::partition_table::Placement| {
        let pb::partition_table::Placement { version, wanted, voters, replicas, is_settled, .. } = it;
        let continued = it.continued.map(Some).map(stamp_from_wire).transpose()?;
        let (version, survivor) = (stamp_from_wire(version)?, continued.map(|since| (it.survivor, since)));
        Ok(Placement { version, wanted, voters, replicas, is_settled, survivor })
    };
    Ok(Record::Partitions {
        taken: Arc::new(table.taken.into_iter().map(Some).map(stamp_from_wire).collect::<Result<_, _>>()?),
        placements: Arc::new(table.placements.into_iter().map(placement).collect::<Result<_, WireError>>()?),
    })
}

pub(super) fn loss_to_wire(loss: &DataLoss) -> pb::DataLoss {
    pb::DataLoss {
        partition: loss.partition.into(),
        stamp: Some(stamp_to_wire(loss.stamp)),
        at: loss.at.nanoseconds,
        is_total: loss.is_total,
        sessions: loss.sessions,
    }
}

pub(super) fn loss_from_wire(loss: pb::DataLoss) -> Result<DataLoss, WireError> {
    Ok(DataLoss {
        partition: partition_from_wire(loss.partition)?,
        stamp: stamp_from_wire(loss.stamp)?,
        at: time(loss.at),
        is_total: loss.is_total,
        sessions: loss.sessions,
    })
}

pub(super) fn changes_to_wire(changes: &[PlacementChange]) -> pb::PlacementChanges {
    let change = |change: &PlacementChange| pb::placement_changes::Change {
        partition: change.partition.into(),
        replaces: Some(stamp_to_wire(change.replaces)),
        wanted: change.wanted.clone(),
        kind: match change.kind {
            PlacementKind::Move => None,
            PlacementKind::Found => Some(Kind::Found(true)),
            PlacementKind::Restart => Some(Kind::Restart(true)),
            PlacementKind::Continue(survivor) => Some(Kind::Survivor(survivor)),
        },
    };
    pb::PlacementChanges { changes: changes.iter().map(change).collect() }
}

pub(super) fn changes_from_wire(changes: pb::PlacementChanges) -> Result<Vec<PlacementChange>, WireError> {
    let change = |pb::placement_changes::Change { partition, replaces, wanted, kind }| {
        let (partition, replaces) = (partition_from_wire(partition)?, stamp_from_wire(replaces)?);
        let kind = match kind {
            None => PlacementKind::Move,
            Some(Kind::Found(_)) => PlacementKind::Found,
            Some(Kind::Restart(_)) => PlacementKind::Restart,
            Some(Kind::Survivor(survivor)) => PlacementKind::Continue(survivor),
        };
        Ok(PlacementChange { partition, replaces, wanted, kind })
    };
    changes.changes.into_iter().map(change).collect()
}

pub(super) fn storage_to_wire(node: u32, settings: Option<&StorageSettings>) -> pb::NodeStorage {
    let settings = settings.map(|it| pb::node_storage::Settings {
        stores: it.stores,
        zone: it.zone.to_string(),
        replicas: it.replicas.into(),
        replace_after_s: it.replace_after_s,
    });
    pb::NodeStorage { node, settings }
}

pub(super) fn storage_from_wire(settings: pb::node_storage::Settings) -> Result<StorageSettings, WireError> {
    let pb::node_storage::Settings { stores, zone, replicas, replace_after_s } = settings;
    let replicas = replicas.try_into().map_err(|_large| WireError::Malformed { field: "replicas" })?;
    Ok(StorageSettings { stores, zone: zone.into(), replicas, replace_after_s })
}
