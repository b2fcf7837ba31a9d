//! Encodes and decodes the writers of the fleet's parts, and what fleet files have pruned.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use pb::attributed_change::Writer;
use pb::writer_item::Item;
use prost::Message as _;
use rookery_proto::rookery::storage::v1 as pb;
use smol_str::SmolStr;

use super::command::{command_from_wire, encode_command};
use super::persistent::{settings_patch_from_wire, settings_patch_to_wire};
use super::provisioning::{provisioning_item_from_wire, provisioning_item_to_wire};
use super::resource::{
    certificate_from_wire, certificate_to_wire, device_from_wire, device_to_wire, digest,
    log_options_from_wire, log_options_to_wire, message_from_wire, message_to_wire, password_from_wire,
    password_to_wire, refused_publish_from_wire, refused_publish_to_wire, time,
};
use super::{WireError, required};
use crate::domain::catalog::{
    AttributedChange, Command, FileId, FileWrite, FleetPart, KnownFile, OutsideChange, PartKind, PartWriter,
    PartWriters, PrunedDevice, PrunedOwner, Record, ScopeFiles, StatedSettings, WriterItem,
};
use crate::domain::id::FolderId;

/// A kind is stored as its position here, which is also its discriminant.
const PART_KINDS: [PartKind; 15] = [
    PartKind::Name,
    PartKind::Description,
    PartKind::Disabled,
    PartKind::Label,
    PartKind::Alias,
    PartKind::Setting,
    PartKind::Certificate,
    PartKind::Password,
    PartKind::Rule,
    PartKind::Output,
    PartKind::Authority,
    PartKind::Issuer,
    PartKind::Authenticator,
    PartKind::LockOut,
    PartKind::Revocations,
];

pub(super) fn attributed_to_wire(change: &AttributedChange, format: u32) -> pb::AttributedChange {
    let (writer, command) = match change {
        AttributedChange::Outside(at, command) => (Writer::OutsideAt(at.nanoseconds), Some(command)),
        AttributedChange::File(write, command) => (Writer::File(write_to_wire(write)), command.as_ref()),
    };
    let command = command.map(|it| encode_command(it, format)).unwrap_or_default();
    pb::AttributedChange { command, writer: Some(writer) }
}

pub(super) fn attributed_from_wire(change: pb::AttributedChange) -> Result<Command, WireError> {
    let command = match pb::Command::decode(change.command.clone())?.body {
        None if change.command.is_empty() => None,
        None | Some(pb::command::Body::Attributed(_)) => {
            return Err(WireError::Malformed { field: "attributed command" });
        }
        Some(body) => Some(command_from_wire(body)?),
    };
    Ok(Command::Attributed(Box::new(match required(change.writer, "writer")? {
        Writer::OutsideAt(at) => {
            AttributedChange::Outside(time(at), required(command, "attributed command")?)
        }
        Writer::File(write) => AttributedChange::File(write_from_wire(write)?, command),
    })))
}

fn write_to_wire(write: &FileWrite) -> pb::FileWrite {
    pb::FileWrite {
        scope: write.scope.to_string(),
        revision: write.revision,
        is_new: write.is_new,
        restores: write.restores,
        writers: write.writers.iter().map(|(part, writer)| part_to_wire(part, *writer)).collect(),
        file: write.file.as_ref().map(file_to_wire),
        earlier: write.earlier.as_deref().map(stated_to_wire),
    }
}

fn write_from_wire(write: pb::FileWrite) -> Result<FileWrite, WireError> {
    Ok(FileWrite {
        scope: write.scope.into(),
        revision: write.revision,
        is_new: write.is_new,
        restores: write.restores,
        writers: write.writers.into_iter().map(part_from_wire).collect::<Result<_, _>>()?,
        file: write.file.map(file_from_wire),
        earlier: write.earlier.map(stated_from_wire).transpose()?.map(Box::new),
    })
}

fn part_to_wire(part: &FleetPart, writer: Option<PartWriter>) -> pb::PartWriter {
    let outside = writer.and_then(|it| it.outside).map(|OutsideChange { revision, at, is_deletion }| {
        pb::part_writer::Outside { revision, at: at.nanoseconds, is_deletion }
    });
    pb::PartWriter {
        kind: part.kind as u32,
        name: part.name.to_string(),
        file: writer.map(|it| it.file.0),
        outside,
    }
}

fn part_from_wire(part: pb::PartWriter) -> Result<(FleetPart, Option<PartWriter>), WireError> {
    let unknown = WireError::UnknownValue { field: "kind of part", value: part.kind.into() };
    let kind = *PART_KINDS.get(part.kind as usize).ok_or(unknown)?;
    let outside = part.outside.map(|it| OutsideChange {
        revision: it.revision,
        at: time(it.at),
        is_deletion: it.is_deletion,
    });
    Ok((
        FleetPart { kind, name: part.name.into() },
        part.file.map(|id| PartWriter { file: FileId(id), outside }),
    ))
}

fn parts_to_wire(parts: &PartWriters) -> Vec<pb::PartWriter> {
    parts.iter().map(|(part, writer)| part_to_wire(part, Some(*writer))).collect()
}

fn parts_from_wire(wire: Vec<pb::PartWriter>) -> Result<PartWriters, WireError> {
    let mut parts = PartWriters::with_capacity(wire.len());
    for part in wire {
        let (part, writer) = part_from_wire(part)?;
        if parts.last().is_some_and(|(last, _)| *last >= part) {
            return Err(WireError::Malformed { field: "order of parts" });
        }
        parts.push((part, required(writer, "writer")?));
    }
    Ok(parts)
}

fn file_to_wire(file: &KnownFile) -> pb::KnownFile {
    let texts = |keys: &BTreeSet<SmolStr>| keys.iter().map(ToString::to_string).collect();
    pb::KnownFile {
        id: file.id.0,
        name: file.name.to_string(),
        first_keys: texts(&file.first_keys),
        keys: texts(&file.keys),
        listed_writers: file.listed_writers.iter().map(|it| it.0).collect(),
    }
}

fn file_from_wire(file: pb::KnownFile) -> KnownFile {
    KnownFile {
        id: FileId(file.id),
        name: file.name.into(),
        first_keys: file.first_keys.into_iter().map(Into::into).collect(),
        keys: file.keys.into_iter().map(Into::into).collect(),
        listed_writers: file.listed_writers.into_iter().map(FileId).collect(),
    }
}

fn stated_to_wire(settings: &StatedSettings) -> pb::StatedSettings {
    pb::StatedSettings {
        sessions: settings_patch_to_wire(&settings.sessions),
        refused_publish: settings.refused_publish.map(refused_publish_to_wire),
        log_options: settings.log_options.as_ref().map(log_options_to_wire),
        retained: settings.retained,
    }
}

fn stated_from_wire(settings: pb::StatedSettings) -> Result<StatedSettings, WireError> {
    Ok(StatedSettings {
        sessions: settings_patch_from_wire(settings.sessions)?,
        refused_publish: settings.refused_publish.map(refused_publish_from_wire).transpose()?,
        log_options: settings.log_options.map(log_options_from_wire).transpose()?,
        retained: settings.retained,
    })
}

pub(super) fn writer_item_to_wire(item: &WriterItem) -> pb::WriterItem {
    let (scope, item) = match item {
        WriterItem::Revisions(first, latest) => {
            ("", Item::Revisions(pb::writer_item::Revisions { first: *first, latest: *latest }))
        }
        WriterItem::Parts(scope, parts) => {
            (scope.as_str(), Item::Parts(pb::writer_item::Parts { parts: parts_to_wire(parts) }))
        }
        WriterItem::Files(scope, known) => {
            let (files, earlier) =
                (known.files.iter().map(file_to_wire).collect(), Some(stated_to_wire(&known.earlier)));
            (scope.as_str(), Item::Files(pb::writer_item::Files { files, earlier, revision: known.revision }))
        }
    };
    pb::WriterItem { scope: scope.to_owned(), item: Some(item) }
}

pub(super) fn writer_item_from_wire(wire: pb::WriterItem) -> Result<Record, WireError> {
    Ok(Record::Writers(match required(wire.item, "item of writers")? {
        Item::Revisions(it) => WriterItem::Revisions(it.first, it.latest),
        Item::Parts(it) => WriterItem::Parts(wire.scope.into(), Arc::new(parts_from_wire(it.parts)?)),
        Item::Files(it) => {
            let files = it.files.into_iter().map(file_from_wire).collect();
            let earlier = stated_from_wire(required(it.earlier, "earlier settings")?)?;
            WriterItem::Files(
                wire.scope.into(),
                Arc::new(ScopeFiles { files, earlier, revision: it.revision }),
            )
        }
    }))
}

pub(super) fn pruned_to_wire(pruned: &PrunedOwner) -> pb::PrunedOwner {
    let passwords = pruned.passwords.iter().map(|(password, at)| pb::pruned_owner::PrunedPassword {
        password: Some(password_to_wire(password)),
        at: at.nanoseconds,
    });
    let owner = pb::PrunedOwner {
        id: pruned.id.to_string(),
        folder_id: pruned.folder.to_string(),
        at: pruned.at.nanoseconds,
        passwords: passwords.collect(),
        ..pb::PrunedOwner::default()
    };
    let Some(it) = &pruned.device else { return owner };
    pb::PrunedOwner {
        device: Some(device_to_wire(&it.device)),
        writers: parts_to_wire(&it.writers),
        certificates: it.certificates.iter().map(|digest| Bytes::copy_from_slice(digest)).collect(),
        provisioned: it.provisioned.as_deref().map(certificate_to_wire),
        provisioning: it
            .provisioning
            .iter()
            .map(|item| provisioning_item_to_wire(&it.device.registry_id, item))
            .collect(),
        messages: it.messages.iter().map(|message| message_to_wire(message)).collect(),
        ..owner
    }
}

pub(super) fn pruned_from_wire(wire: pb::PrunedOwner) -> Result<Record, WireError> {
    let item = |item| match provisioning_item_from_wire(item)? {
        Record::Onboarding { item, .. } => Ok(item),
        _ => Err(WireError::Malformed { field: "item of onboarding" }),
    };
    let device = match wire.device {
        None => None,
        Some(device) => Some(PrunedDevice {
            device: Arc::new(device_from_wire(device)?),
            writers: parts_from_wire(wire.writers)?,
            certificates: wire
                .certificates
                .iter()
                .map(|it| digest(it, "certificate digest"))
                .collect::<Result<_, _>>()?,
            provisioned: wire.provisioned.as_ref().map(certificate_from_wire).transpose()?.map(Arc::new),
            provisioning: wire.provisioning.into_iter().map(item).collect::<Result<_, _>>()?,
            messages: wire
                .messages
                .into_iter()
                .map(|it| message_from_wire(it).map(Arc::new))
                .collect::<Result<_, _>>()?,
        }),
    };
    let passwords = wire.passwords.into_iter();
    let passwords =
        passwords.map(|it| Ok((password_from_wire(required(it.password, "password")?), time(it.at))));
    Ok(Record::Pruned(Arc::new(PrunedOwner {
        id: wire.id.into(),
        folder: FolderId::new(wire.folder_id),
        at: time(wire.at),
        passwords: passwords.collect::<Result<_, WireError>>()?,
        device,
    })))
}
