//! Encodes and decodes the revocations of CAs.

use std::sync::Arc;

use bytes::Bytes;
use rookery_proto::rookery::storage::v1 as pb;

use super::provisioning::{authority_from_wire, authority_to_wire};
use super::resource::digest;
use super::{WireError, required};
use crate::domain::catalog::{Ancestry, CrlIssuer, RevocationBatch, RevocationChange};
use crate::domain::id::{FolderId, RegistryId};
use crate::domain::revocation::{CrlValidity, RevocationEdit, SerialNumber};
use pb::revocation_change::{Step, Store};
use pb::revocation_edit::Edit;

fn array<const LENGTH: usize>(bytes: &[u8], field: &'static str) -> Result<[u8; LENGTH], WireError> {
    bytes.try_into().map_err(|_| WireError::Malformed { field })
}

fn edit_to_wire(edit: &RevocationEdit) -> pb::RevocationEdit {
    let digits = |serial_number: &SerialNumber| Bytes::copy_from_slice(serial_number.as_bytes());
    let (point, edit): (&[u8], _) = match edit {
        RevocationEdit::Revoke(serial_number) => (&[], Edit::Revoke(digits(serial_number))),
        RevocationEdit::Hold(serial_number, point) => (point, Edit::Hold(digits(serial_number))),
        RevocationEdit::Release(serial_number, point) => (point, Edit::Release(digits(serial_number))),
        RevocationEdit::SetValidity(point, validity) => {
            let CrlValidity { this_update_s, next_update_s, has_deadline, quiet_until_s } = *validity;
            (
                point,
                Edit::Validity(pb::CrlValidity { this_update_s, next_update_s, has_deadline, quiet_until_s }),
            )
        }
        RevocationEdit::SetDeltaUpdate(point, at_s) => (point, Edit::DeltaUpdateS(*at_s)),
    };
    pb::RevocationEdit { distribution_point: Bytes::copy_from_slice(point), edit: Some(edit) }
}

fn edit_from_wire(wire: pb::RevocationEdit) -> Result<RevocationEdit, WireError> {
    let point = || array(&wire.distribution_point, "distribution point");
    Ok(match required(wire.edit, "edit of revocations")? {
        Edit::Revoke(digits) => RevocationEdit::Revoke(SerialNumber::new(&digits)),
        Edit::Hold(digits) => RevocationEdit::Hold(SerialNumber::new(&digits), point()?),
        Edit::Release(digits) => RevocationEdit::Release(SerialNumber::new(&digits), point()?),
        Edit::Validity(pb::CrlValidity { this_update_s, next_update_s, has_deadline, quiet_until_s }) => {
            let validity = CrlValidity { this_update_s, next_update_s, has_deadline, quiet_until_s };
            RevocationEdit::SetValidity(point()?, validity)
        }
        Edit::DeltaUpdateS(at_s) => RevocationEdit::SetDeltaUpdate(point()?, at_s),
    })
}

pub(super) fn revocation_batch_to_wire(batch: &RevocationBatch) -> pb::RevocationBatch {
    let CrlIssuer { key_digest, certificate, subjects, registry, folder, is_locked_out, ancestry } =
        &*batch.issuer;
    pb::RevocationBatch {
        issuer: Some(pb::CrlIssuer {
            key_digest: Bytes::copy_from_slice(key_digest),
            certificate: certificate.to_string(),
            subjects: subjects.iter().map(|subject| Bytes::copy_from_slice(subject)).collect(),
            registry_id: registry.to_string(),
            folder_id: folder.to_string(),
            is_locked_out: *is_locked_out,
            continues: match ancestry {
                Ancestry::Continues(predecessor) => Bytes::copy_from_slice(predecessor),
                Ancestry::Undecided | Ancestry::Unrelated => Bytes::new(),
            },
            is_unrelated: *ancestry == Ancestry::Unrelated,
        }),
        revision: batch.revision,
        edits: batch.edits.iter().map(edit_to_wire).collect(),
    }
}

pub(super) fn revocation_batch_from_wire(wire: pb::RevocationBatch) -> Result<RevocationBatch, WireError> {
    let issuer = required(wire.issuer, "issuer of revocations")?;
    Ok(RevocationBatch {
        issuer: Arc::new(CrlIssuer {
            key_digest: digest(&issuer.key_digest, "key digest")?,
            certificate: issuer.certificate.into(),
            subjects: issuer.subjects.iter().map(|it| array(it, "subject")).collect::<Result<_, _>>()?,
            registry: RegistryId::new(issuer.registry_id),
            folder: FolderId::new(issuer.folder_id),
            is_locked_out: issuer.is_locked_out,
            ancestry: match &issuer.continues[..] {
                [] if issuer.is_unrelated => Ancestry::Unrelated,
                [] => Ancestry::Undecided,
                predecessor => Ancestry::Continues(array(predecessor, "key digest of the predecessor")?),
            },
        }),
        revision: wire.revision,
        edits: wire.edits.into_iter().map(edit_from_wire).collect::<Result<_, _>>()?,
    })
}

pub(super) fn revocation_change_to_wire(change: &RevocationChange) -> pb::RevocationChange {
    let step = match change {
        RevocationChange::Store(batch, new_authority) => Step::Store(Store {
            batch: Some(revocation_batch_to_wire(batch)),
            new_authority: new_authority.as_deref().map(authority_to_wire),
        }),
        RevocationChange::Clear(key_digest) => Step::Clear(Bytes::copy_from_slice(key_digest)),
    };
    pb::RevocationChange { step: Some(step) }
}

pub(super) fn revocation_change_from_wire(wire: pb::RevocationChange) -> Result<RevocationChange, WireError> {
    Ok(match required(wire.step, "step of revocations")? {
        Step::Store(Store { batch, new_authority }) => RevocationChange::Store(
            revocation_batch_from_wire(required(batch, "batch of revocations")?)?,
            new_authority.map(authority_from_wire).transpose()?.map(Box::new),
        ),
        Step::Clear(key_digest) => RevocationChange::Clear(digest(&key_digest, "key digest")?),
    })
}
