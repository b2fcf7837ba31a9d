//! Encodes and decodes the marks of sessions that ticks remove in pieces.

use bytes::Bytes;
use pb::session_sweep::login::Credential;
use pb::session_sweep::{Login, Scope};
use rookery_proto::rookery::storage::v1 as pb;

use super::persistent::{partition_from_wire, stamp_from_wire, stamp_to_wire};
use super::resource::{digest, space_from_wire, space_to_wire, time};
use super::session::{id_from_wire, id_to_wire};
use super::{WireError, required};
use crate::domain::catalog::{DeferredClose, Record, Sweep, SweepScope};
use crate::domain::connection_event::End;
use crate::domain::id::PasswordId;
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;

pub(super) fn sweep_to_wire(Sweep { scope, since, next }: &Sweep) -> pb::SessionSweep {
    let revoked =
        |space, it| Scope::Revoked(Login { space: Some(space_to_wire(space)), credential: Some(it) });
    let scope = match scope {
        SweepScope::Epoch { node, epoch } => Scope::Epoch(pb::NodeEpoch { node: *node, epoch: *epoch }),
        SweepScope::Disabled(space) => Scope::Disabled(space_to_wire(space)),
        SweepScope::Certificate(space, digest) => {
            revoked(space, Credential::CertificateDigest(Bytes::copy_from_slice(digest)))
        }
        SweepScope::Password(space, id) => revoked(space, Credential::PasswordId(id.to_string())),
        SweepScope::Deleted(space) => Scope::Deleted(space_to_wire(space)),
        SweepScope::RecoveredPartition(partition) => Scope::RecoveredPartition((*partition).into()),
        SweepScope::LostPartition(partition) => Scope::LostPartition((*partition).into()),
    };
    pb::SessionSweep { scope: Some(scope), since: Some(stamp_to_wire(*since)), next: Some(id_to_wire(*next)) }
}

pub(super) fn sweep_from_wire(sweep: pb::SessionSweep) -> Result<Record, WireError> {
    let scope = match required(sweep.scope, "scope")? {
        Scope::Epoch(pb::NodeEpoch { node, epoch }) => SweepScope::Epoch { node, epoch },
        Scope::Disabled(space) => SweepScope::Disabled(space_from_wire(Some(space))?),
        Scope::Revoked(Login { space, credential }) => match required(credential, "credential")? {
            Credential::CertificateDigest(bytes) => {
                SweepScope::Certificate(space_from_wire(space)?, digest(&bytes, "certificate digest")?)
            }
            Credential::PasswordId(id) => SweepScope::Password(space_from_wire(space)?, PasswordId::new(id)),
        },
        Scope::Deleted(space) => SweepScope::Deleted(space_from_wire(Some(space))?),
        Scope::RecoveredPartition(number) => SweepScope::RecoveredPartition(partition_from_wire(number)?),
        Scope::LostPartition(number) => SweepScope::LostPartition(partition_from_wire(number)?),
    };
    let sweep = Sweep { scope, since: stamp_from_wire(sweep.since)?, next: id_from_wire(sweep.next)? };
    Ok(Record::Sweep(Box::new(sweep)))
}

pub(super) fn spared_to_wire(id: SessionId, opened: Stamp) -> pb::SparedSession {
    pb::SparedSession { id: Some(id_to_wire(id)), opened: Some(stamp_to_wire(opened)) }
}

pub(super) fn spared_from_wire(spared: &pb::SparedSession) -> Result<Record, WireError> {
    Ok(Record::Spared { id: id_from_wire(spared.id)?, opened: stamp_from_wire(spared.opened)? })
}

pub(super) fn deferred_close_to_wire(id: SessionId, close: DeferredClose) -> pb::DeferredClose {
    pb::DeferredClose {
        id: Some(id_to_wire(id)),
        at: close.at.nanoseconds,
        reason: close.reason.code().into(),
    }
}

pub(super) fn deferred_close_from_wire(stored: &pb::DeferredClose) -> Result<Record, WireError> {
    let close =
        DeferredClose { at: time(stored.at), reason: End::parse(&stored.reason).unwrap_or(End::Unnamed) };
    Ok(Record::DeferredClose { id: id_from_wire(stored.id)?, close })
}
