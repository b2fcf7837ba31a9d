//! The catalog's snapshot format: length-delimited items, between a header and an end marker with the item count.

use std::io::{BufRead, Read, Write};
use std::sync::Arc;

use super::writers::{pruned_from_wire, pruned_to_wire, writer_item_from_wire, writer_item_to_wire};
use bytes::Bytes;
use prost::Message as _;
use rookery_proto::rookery::storage::v1 as pb;

use super::alarms::{alarm_item_from_wire, alarm_item_to_wire};
use super::command::{part_from_wire, part_to_wire};
use super::delayed::{cleared_topic_from_wire, cleared_topic_to_wire};
use super::endings::{
    deferred_close_from_wire, deferred_close_to_wire, spared_from_wire, spared_to_wire, sweep_from_wire,
    sweep_to_wire,
};
use super::identity::{
    authenticator_from_wire, authenticator_to_wire, discovery_from_wire, discovery_to_wire, issuer_from_wire,
    issuer_to_wire,
};
use super::mailbox::{device_command_from_wire, device_command_to_wire};
use super::operation::{operation_from_wire, operation_to_wire};
use super::outputs::{output_from_wire, output_to_wire};
use super::partitions::{
    loss_from_wire, loss_to_wire, partitions_from_wire, partitions_to_wire, spooled_from_wire,
    spooled_to_wire, storage_from_wire, storage_to_wire,
};
use super::per_device::PerDeviceDecoder;
use super::persistent::{
    backup_from_wire, backup_to_wire, expiry_cap_from_wire, expiry_cap_to_wire, pause_from_wire,
    pause_to_wire, pending_will_from_wire, pending_will_to_wire, persistent_from_wire, persistent_to_wire,
    shared_subscription_from_wire, shared_subscription_to_wire,
};
use super::provisioning::{
    provisioning_item_from_wire, provisioning_item_to_wire, restorable_from_wire, restorable_to_wire,
    tombstone_from_wire, tombstone_to_wire,
};
use super::quotas::{quotas_from_wire, quotas_to_wire};
use super::resource::{
    broker_from_wire, broker_to_wire, certificate_from_wire, certificate_to_wire, device_from_wire,
    device_to_wire, export_from_wire, export_to_wire, idempotency_from_wire, idempotency_to_wire,
    limits_from_wire, limits_to_wire, message_from_wire, message_to_wire, monitoring_from_wire,
    monitoring_to_wire, owner_from_wire, owner_to_wire, password_from_wire, password_to_wire,
    registry_from_wire, registry_to_wire, space_from_wire, space_to_wire, time, token_from_wire,
    token_to_wire,
};
use super::revocations::{revocation_batch_from_wire, revocation_batch_to_wire};
use super::rollouts::{
    rollout_from_wire, rollout_records_from_wire, rollout_records_to_wire, rollout_to_wire,
};
use super::rules::{rules_from_wire, rules_to_wire};
use super::session::{session_from_wire, session_to_wire};
use super::silence::{silence_item_from_wire, silence_item_to_wire};
use super::{WireError, is_known, loading, required};
use crate::domain::catalog::{Catalog, ImportError, Record, RegistryRules};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::rights::Rules;
use crate::domain::stamp::Stamp;
use crate::store::features::FORMAT_3;
use pb::snapshot_item::Item;

/// The size limit of an item. The largest item is a stored message with a 4 MiB payload.
const ITEM_BYTES_MAX: u64 = 5 * 1024 * 1024;

/// An error in reading a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The source failed or ended too early.
    #[error("cannot read the snapshot: {0}")]
    Read(#[from] std::io::Error),
    /// Written by a newer version of the server.
    #[error("the snapshot has version {found} (the newest known is {newest_known})")]
    UnknownVersion {
        /// The version found.
        found: u32,
        /// The newest that can be read.
        newest_known: u32,
    },
    /// An item cannot be understood.
    #[error("item {position} of the snapshot: {source}")]
    Item {
        /// The item's position. The header is item 0.
        position: u64,
        /// The decoding error.
        source: WireError,
    },
    /// An item exceeds the size limit.
    #[error("item {position} of the snapshot is longer than {ITEM_BYTES_MAX} bytes (got {bytes})")]
    ItemTooLong {
        /// Its position.
        position: u64,
        /// Its length.
        bytes: u64,
    },
    /// The number of items differs from the count in the end marker.
    #[error("the snapshot ends after {found} items (expected {expected})")]
    Incomplete {
        /// The number of items read.
        found: u64,
        /// The count in the end marker.
        expected: u64,
    },
    /// The items contradict each other.
    #[error("the snapshot is not a valid state: {0}")]
    Contradiction(#[from] ImportError),
}

/// Writes the whole state, in the format that the cluster writes.
///
/// # Errors
/// If writing to `sink` fails.
pub fn write_snapshot(catalog: &Catalog, format: u32, sink: &mut dyn Write) -> std::io::Result<()> {
    let mut sink = std::io::BufWriter::with_capacity(64 * 1024, sink);
    let mut buffer = Vec::new();
    let stamp = if format >= FORMAT_3 { catalog.stamp() } else { catalog.applied_index().into() };
    let Stamp { term, index: applied_index, serial } = stamp;
    let header = pb::SnapshotHeader { version: format, applied_index, term, serial };
    write_item(Item::Header(header), &mut buffer, &mut sink)?;
    let mut items = 0;
    for record in catalog.records() {
        write_item(record_to_wire(&record), &mut buffer, &mut sink)?;
        items += 1;
    }
    write_item(Item::End(pb::SnapshotEnd { items }), &mut buffer, &mut sink)?;
    sink.flush()
}

fn write_item(item: Item, buffer: &mut Vec<u8>, sink: &mut dyn Write) -> std::io::Result<()> {
    encode_item(item, buffer);
    sink.write_all(buffer)
}

fn encode_item(item: Item, buffer: &mut Vec<u8>) {
    buffer.clear();
    let item = pb::SnapshotItem { item: Some(item) };
    item.encode_length_delimited(buffer).expect("a vector grows as needed");
}

/// Passes the encoding of each record to `sink`. This is the input of the state hash.
pub(crate) fn encode_records(records: impl Iterator<Item = Record>, mut sink: impl FnMut(&[u8])) {
    let mut buffer = Vec::new();
    for record in records {
        encode_item(record_to_wire(&record), &mut buffer);
        sink(&buffer);
    }
}

/// Reads a catalog that [`write_snapshot`] wrote. Allocates only for the items that arrive, even if a length field
/// is corrupt. `newest` is the newest format that this release supports. Also returns the snapshot's format.
///
/// # Errors
/// [`SnapshotError`] unless the bytes are exactly one whole snapshot of a known version.
pub fn read_snapshot(source: &mut dyn Read, newest: u32) -> Result<(Catalog, u32), SnapshotError> {
    read_snapshot_sharing(source, newest, &Catalog::new())
}

/// As [`read_snapshot`], but takes no memory for the payloads that `previous` already has.
///
/// # Errors
/// See [`read_snapshot`].
pub fn read_snapshot_sharing(
    source: &mut dyn Read,
    newest: u32,
    previous: &Catalog,
) -> Result<(Catalog, u32), SnapshotError> {
    let (mut items, stamp, format) = Items::open(source, newest)?;
    let catalog = loading::load::<SnapshotError>(stamp, || {
        Ok(items.next_record()?.map(|it| previous.share_payload(it)))
    })?;
    Ok((catalog, format))
}

/// Decodes a snapshot and passes each record to `visit`, in constant memory. Unlike [`read_snapshot`], this does not
/// check the records against each other.
///
/// # Errors
/// See [`read_snapshot`].
pub(crate) fn scan_snapshot(
    source: &mut dyn Read,
    newest: u32,
    mut visit: impl FnMut(Record),
) -> Result<(), SnapshotError> {
    let (mut items, _, _) = Items::open(source, newest)?;
    while let Some(record) = items.next_record()? {
        visit(record);
    }
    Ok(())
}

/// The items of a snapshot, one after the other.
struct Items<'a> {
    source: std::io::BufReader<&'a mut dyn Read>,
    /// The number of items read so far.
    position: u64,
    per_device: PerDeviceDecoder,
}

impl<'a> Items<'a> {
    /// Reads the header. Also returns the snapshot's position and format.
    fn open(source: &'a mut dyn Read, newest: u32) -> Result<(Self, Stamp, u32), SnapshotError> {
        let source = std::io::BufReader::with_capacity(64 * 1024, source);
        let mut items = Items { source, position: 0, per_device: PerDeviceDecoder::default() };
        match items.next_item()? {
            Item::Header(header) if is_known(header.version, newest) => {
                let stamp = Stamp { term: header.term, index: header.applied_index, serial: header.serial };
                Ok((items, stamp, header.version))
            }
            Item::Header(header) => {
                Err(SnapshotError::UnknownVersion { found: header.version, newest_known: newest })
            }
            _ => Err(items.error(WireError::Missing { field: "header" })),
        }
    }

    /// The next record, or `None` after a valid end.
    fn next_record(&mut self) -> Result<Option<Record>, SnapshotError> {
        if let Some((record, bytes)) = self.per_device.decode(self.source.buffer()) {
            self.source.consume(bytes);
            self.position += 1;
            return Ok(Some(record));
        }
        match self.next_item()? {
            Item::End(end) => {
                let found = self.position - 2;
                if end.items != found {
                    return Err(SnapshotError::Incomplete { found, expected: end.items });
                }
                if !self.source.fill_buf()?.is_empty() {
                    return Err(self.error(WireError::Malformed { field: "end" }));
                }
                Ok(None)
            }
            item => record_from_wire(item).map(Some).map_err(|source| self.error(source)),
        }
    }

    fn next_item(&mut self) -> Result<Item, SnapshotError> {
        let bytes = self.read_length()?;
        if bytes > ITEM_BYTES_MAX {
            return Err(SnapshotError::ItemTooLong { position: self.position, bytes });
        }
        // Grow the buffer as data arrives, instead of trusting the length field.
        let mut buffer = Vec::with_capacity(self.source.buffer().len().min(bytes as usize));
        let read = (&mut self.source).take(bytes).read_to_end(&mut buffer)?;
        if (read as u64) < bytes {
            return Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into());
        }
        let item = pb::SnapshotItem::decode(Bytes::from(buffer)).map_err(|error| self.error(error.into()))?;
        let item = required(item.item, "item").map_err(|error| self.error(error))?;
        self.position += 1;
        Ok(item)
    }

    /// A protobuf variable-length integer.
    fn read_length(&mut self) -> Result<u64, SnapshotError> {
        let mut length = 0_u64;
        for shift in (0..35).step_by(7) {
            let mut byte = [0];
            self.source.read_exact(&mut byte)?;
            length |= u64::from(byte[0] & 0x7f) << shift;
            if byte[0] & 0x80 == 0 {
                return Ok(length);
            }
        }
        Err(self.error(WireError::Malformed { field: "length" }))
    }

    fn error(&self, source: WireError) -> SnapshotError {
        SnapshotError::Item { position: self.position, source }
    }
}

fn record_to_wire(record: &Record) -> Item {
    match record {
        Record::Format4 => Item::HasFormat4(true),
        Record::Format5 => Item::HasFormat5(true),
        Record::Format6 => Item::HasFormat6(true),
        Record::Format7 => Item::HasFormat7(true),
        Record::Format8 => Item::HasFormat8(true),
        Record::Format9 => Item::HasFormat9(true),
        Record::Format10 => Item::HasFormat10(true),
        Record::Format11 => Item::HasFormat11(true),
        Record::Format12 => Item::HasFormat12(true),
        Record::Limits(limits) => Item::Limits(limits_to_wire(limits)),
        Record::Registry(registry) => Item::Registry(registry_to_wire(registry)),
        Record::Device(device) => Item::Device(device_to_wire(device)),
        Record::Broker(broker) => Item::Broker(broker_to_wire(broker)),
        Record::Certificate { owner, certificate } => Item::Certificate(pb::OwnedCertificate {
            owner: Some(owner_to_wire(owner)),
            certificate: Some(certificate_to_wire(certificate)),
        }),
        Record::Password { owner, password } => Item::Password(pb::OwnedPassword {
            owner: Some(owner_to_wire(owner)),
            password: Some(password_to_wire(password)),
        }),
        Record::Export(export) => Item::Export(export_to_wire(export)),
        Record::Rules { registry, rules } => {
            Item::Rules(rules_to_wire(registry, rules.rules.list(), rules.revision))
        }
        Record::Operation(operation) => Item::Operation(operation_to_wire(operation)),
        Record::Idempotency(record) => Item::Idempotency(idempotency_to_wire(record)),
        Record::Token(token) => Item::Token(token_to_wire(token)),
        Record::Message { space, message } => Item::Message(pb::SpaceMessage {
            space: Some(space_to_wire(space)),
            message: Some(message_to_wire(message)),
        }),
        Record::Monitoring { device, monitoring, heard } => Item::Monitoring(pb::DeviceMonitoring {
            device_id: device.to_string(),
            monitoring: Some(monitoring_to_wire(monitoring)),
            heard: *heard,
        }),
        Record::Alarm(item) => Item::Alarm(alarm_item_to_wire(item)),
        Record::Silence(item) => Item::Silence(silence_item_to_wire(item)),
        Record::Quotas(folder, quotas) => Item::Quotas(quotas_to_wire(folder, quotas)),
        Record::Epoch { node, epoch } => Item::Epoch(pb::NodeEpoch { node: *node, epoch: *epoch }),
        Record::Sweep(sweep) => Item::Sweep(sweep_to_wire(sweep)),
        Record::Spared { id, opened } => Item::Spared(spared_to_wire(*id, *opened)),
        Record::DeferredClose { id, close } => Item::DeferredClose(deferred_close_to_wire(*id, *close)),
        Record::Session(session) => Item::Session(session_to_wire(session)),
        Record::CertificatesAreClean => Item::CertificatesAreClean(pb::CertificatesAreClean {}),
        Record::Part(part) => Item::Part(part_to_wire(part)),
        Record::Partitions { taken, placements } => Item::Partitions(partitions_to_wire(taken, placements)),
        Record::Storage { node, settings } => Item::Storage(storage_to_wire(*node, Some(settings))),
        Record::LastBackup(backup) => Item::LastBackup(backup_to_wire(*backup)),
        Record::Pause(pause) => Item::Pause(pause_to_wire(*pause)),
        Record::ClearedTopic(digest, written) => Item::ClearedTopic(cleared_topic_to_wire(digest, *written)),
        Record::Tombstone(folder, key, at) => Item::Tombstone(tombstone_to_wire(folder, key, *at)),
        Record::RestorableCertificate(folder, digest) => {
            Item::RestorableCertificate(restorable_to_wire(folder, digest))
        }
        Record::DataLoss(loss) => Item::DataLoss(loss_to_wire(loss)),
        Record::Evacuation { node, until } => {
            Item::Evacuation(pb::Evacuation { node: *node, until: Some(until.nanoseconds) })
        }
        Record::PersistentSession { session, state, seen } => {
            Item::PersistentSession(persistent_to_wire(session, state, seen.as_deref()))
        }
        Record::ExpiryCap { space, cap } => Item::ExpiryCap(expiry_cap_to_wire(space, *cap)),
        Record::Group(group) => Item::Group(shared_subscription_to_wire(group)),
        Record::Output(output) => Item::Output(output_to_wire(output)),
        Record::Issuer(issuer) => Item::Issuer(issuer_to_wire(issuer)),
        Record::IssuerDiscovery(discovery) => Item::IssuerDiscovery(discovery_to_wire(discovery)),
        Record::Authenticator(authenticator) => Item::Authenticator(authenticator_to_wire(authenticator)),
        Record::Command { device, command } => Item::DeviceCommand(pb::DeviceCommand {
            device_id: device.to_string(),
            ..device_command_to_wire(command)
        }),
        Record::CallOutcome { device, outcome } => Item::CallOutcome(pb::DeviceCommand {
            device_id: device.to_string(),
            ..device_command_to_wire(outcome)
        }),
        Record::Rollout(rollout) => Item::Rollout(rollout_to_wire(rollout)),
        Record::RolloutRecords { registry, name, records } => {
            Item::RolloutRecords(rollout_records_to_wire(registry, name, records))
        }
        Record::Onboarding { registry, item } => Item::Onboarding(provisioning_item_to_wire(registry, item)),
        Record::Revocations(batch) => Item::Revocations(revocation_batch_to_wire(batch)),
        Record::Writers(item) => Item::Writers(writer_item_to_wire(item)),
        Record::Pruned(pruned) => Item::Pruned(pruned_to_wire(pruned)),
        Record::LastWill(index) => Item::LastWill(*index),
        Record::Will(will) => Item::Will(pending_will_to_wire(will)),
        Record::Spooled { stamp, entry } => Item::Spooled(spooled_to_wire(*stamp, entry)),
    }
}

pub(super) fn record_from_wire(item: Item) -> Result<Record, WireError> {
    Ok(match item {
        Item::Header(_) | Item::End(_) => return Err(WireError::Malformed { field: "item" }),
        Item::HasFormat4(_) => Record::Format4,
        Item::HasFormat5(_) => Record::Format5,
        Item::HasFormat6(_) => Record::Format6,
        Item::HasFormat7(_) => Record::Format7,
        Item::HasFormat8(_) => Record::Format8,
        Item::HasFormat9(_) => Record::Format9,
        Item::HasFormat10(_) => Record::Format10,
        Item::HasFormat11(_) => Record::Format11,
        Item::HasFormat12(_) => Record::Format12,
        Item::Limits(limits) => Record::Limits(limits_from_wire(limits)),
        Item::Registry(registry) => Record::Registry(Arc::new(registry_from_wire(registry)?)),
        Item::Device(device) => Record::Device(Arc::new(device_from_wire(device)?)),
        Item::Broker(broker) => Record::Broker(Arc::new(broker_from_wire(broker)?)),
        Item::Certificate(owned) => Record::Certificate {
            owner: owner_from_wire(owned.owner)?,
            certificate: Arc::new(certificate_from_wire(&required(owned.certificate, "certificate")?)?),
        },
        Item::Password(owned) => Record::Password {
            owner: owner_from_wire(owned.owner)?,
            password: password_from_wire(required(owned.password, "password")?),
        },
        Item::Export(export) => Record::Export(Arc::new(export_from_wire(export))),
        Item::Rules(stored) => Record::Rules {
            registry: RegistryId::new(stored.registry_id),
            rules: Arc::new(RegistryRules {
                rules: Rules::new(rules_from_wire(stored.rules)),
                revision: stored.revision,
            }),
        },
        Item::Operation(operation) => Record::Operation(Arc::new(operation_from_wire(operation)?)),
        Item::Idempotency(record) => Record::Idempotency(Arc::new(idempotency_from_wire(record)?)),
        Item::Token(token) => Record::Token(Arc::new(token_from_wire(token)?)),
        Item::Message(stored) => Record::Message {
            space: space_from_wire(stored.space)?,
            message: Arc::new(message_from_wire(required(stored.message, "message")?)?),
        },
        Item::Monitoring(seen) => Record::Monitoring {
            device: DeviceId::new(seen.device_id),
            monitoring: monitoring_from_wire(seen.monitoring)?,
            heard: seen.heard,
        },
        Item::Alarm(item) => Record::Alarm(alarm_item_from_wire(item)?),
        Item::Silence(item) => Record::Silence(silence_item_from_wire(item)?),
        Item::Quotas(quotas) => quotas_from_wire(&quotas)?,
        Item::Epoch(epoch) => Record::Epoch { node: epoch.node, epoch: epoch.epoch },
        Item::Sweep(sweep) => sweep_from_wire(sweep)?,
        Item::Spared(spared) => spared_from_wire(&spared)?,
        Item::DeferredClose(close) => deferred_close_from_wire(&close)?,
        Item::Session(session) => Record::Session(Arc::new(session_from_wire(session)?)),
        Item::CertificatesAreClean(_) => Record::CertificatesAreClean,
        Item::Part(part) => Record::Part(Arc::new(part_from_wire(&part))),
        Item::Partitions(table) => partitions_from_wire(table)?,
        Item::Storage(it) => Record::Storage {
            node: it.node,
            settings: storage_from_wire(required(it.settings, "settings")?)?,
        },
        Item::LastBackup(backup) => Record::LastBackup(backup_from_wire(backup)),
        Item::Pause(pause) => Record::Pause(pause_from_wire(pause)),
        Item::ClearedTopic(cleared) => cleared_topic_from_wire(&cleared)?,
        Item::Tombstone(tombstone) => tombstone_from_wire(tombstone)?,
        Item::RestorableCertificate(certificate) => restorable_from_wire(certificate)?,
        Item::DataLoss(loss) => Record::DataLoss(loss_from_wire(loss)?),
        Item::Evacuation(it) => {
            Record::Evacuation { node: it.node, until: time(required(it.until, "until")?) }
        }
        Item::PersistentSession(session) => persistent_from_wire(session)?,
        Item::ExpiryCap(cap) => expiry_cap_from_wire(cap)?,
        Item::Group(group) => Record::Group(Arc::new(shared_subscription_from_wire(group)?)),
        Item::Output(output) => Record::Output(output_from_wire(output)?),
        Item::Issuer(issuer) => Record::Issuer(issuer_from_wire(issuer)?),
        Item::IssuerDiscovery(discovery) => Record::IssuerDiscovery(discovery_from_wire(discovery)),
        Item::Authenticator(authenticator) => Record::Authenticator(authenticator_from_wire(authenticator)?),
        Item::CallOutcome(it) => Record::CallOutcome {
            device: DeviceId::new(&it.device_id),
            outcome: device_command_from_wire(it)?,
        },
        Item::DeviceCommand(it) => {
            Record::Command { device: DeviceId::new(&it.device_id), command: device_command_from_wire(it)? }
        }
        Item::Rollout(rollout) => Record::Rollout(Arc::new(rollout_from_wire(rollout)?)),
        Item::RolloutRecords(records) => rollout_records_from_wire(records)?,
        Item::Onboarding(item) => provisioning_item_from_wire(item)?,
        Item::Revocations(batch) => Record::Revocations(revocation_batch_from_wire(batch)?),
        Item::Writers(item) => writer_item_from_wire(item)?,
        Item::Pruned(pruned) => pruned_from_wire(pruned)?,
        Item::LastWill(index) => Record::LastWill(index),
        Item::Will(will) => Record::Will(Arc::new(pending_will_from_wire(will)?)),
        Item::Spooled(entry) => spooled_from_wire(entry)?,
    })
}
