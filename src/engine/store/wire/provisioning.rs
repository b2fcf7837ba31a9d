//! Encodes and decodes trusted CAs and the provisioning state of registries.

use bytes::Bytes;
use rookery_proto::rookery::storage::v1 as pb;

use super::device_type::{device_type_from_wire, device_type_to_wire};
use super::resource::{
    certificate_from_wire, certificate_to_wire, digest, labels_from_wire, labels_to_wire,
    publisher_from_wire, publisher_to_wire, time,
};
use super::{WireError, external, required};
use crate::domain::authority::{Applicant, Authority, RegisteredCertificate};
use crate::domain::catalog::{
    Command, NameRecord, Provisioned, ProvisioningBlocks, ProvisioningChange, ProvisioningItem, Record,
};
use crate::domain::device_naming::{FieldValues, NameField, NamingRule};
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::revocation::SerialNumber;
use crate::domain::timestamp::Timestamp;
use pb::onboarding_change::Step;
use pb::onboarding_item::{Item, Name};
use pb::strictness_decisions::Decision;

fn field_from_wire(name: &str) -> Result<NameField, WireError> {
    NameField::parse(name).map_err(|_| WireError::Malformed { field: "certificate field" })
}

fn identifiers_to_wire(identifiers: &FieldValues) -> Vec<pb::Pair> {
    let values = identifiers.0.iter();
    values
        .map(|(field, value)| pb::Pair { key: field.as_str().to_owned(), value: value.to_string() })
        .collect()
}

fn identifiers_from_wire(pairs: Vec<pb::Pair>) -> Result<FieldValues, WireError> {
    let values = pairs.into_iter().map(|pair| Ok((field_from_wire(&pair.key)?, pair.value.into())));
    values.collect::<Result<_, _>>().map(FieldValues)
}

pub(super) fn authority_to_wire(authority: &Authority) -> pb::Authority {
    pb::Authority {
        name: authority.name.to_string(),
        certificate: Some(certificate_to_wire(&authority.certificate)),
        subject_digest: Bytes::copy_from_slice(&authority.subject_digest),
        key_digest: Bytes::copy_from_slice(&authority.key_digest),
        admits_any: authority.admits_any,
        labels: labels_to_wire(&authority.labels),
        per_minute: authority.per_minute,
        rested_at: authority.rested_at.nanoseconds,
        name_from: authority.naming.field.unless_default().to_owned(),
        name_pattern: authority.naming.pattern.to_string(),
        renew_registered: authority.renew_registered,
        strict: authority.strict,
    }
}

pub(super) fn authority_from_wire(authority: pb::Authority) -> Result<Authority, WireError> {
    Ok(Authority {
        name: authority.name.into(),
        certificate: certificate_from_wire(&required(authority.certificate, "certificate")?)?,
        subject_digest: digest(&authority.subject_digest, "subject digest")?,
        key_digest: digest(&authority.key_digest, "key digest")?,
        admits_any: authority.admits_any,
        labels: labels_from_wire(authority.labels),
        per_minute: authority.per_minute,
        rested_at: time(authority.rested_at),
        renew_registered: authority.renew_registered,
        strict: authority.strict,
        naming: NamingRule {
            field: field_from_wire(&authority.name_from)?,
            pattern: authority.name_pattern.into(),
        },
    })
}

fn registered_to_wire(registered: &RegisteredCertificate) -> pb::RegisteredCertificate {
    pb::RegisteredCertificate {
        digest: Bytes::copy_from_slice(&registered.digest),
        not_before_s: registered.not_before_s,
        identifiers: identifiers_to_wire(&registered.identifiers),
    }
}

fn registered_from_wire(wire: pb::RegisteredCertificate) -> Result<RegisteredCertificate, WireError> {
    Ok(RegisteredCertificate {
        digest: digest(&wire.digest, "digest of the registered certificate")?,
        not_before_s: wire.not_before_s,
        identifiers: identifiers_from_wire(wire.identifiers)?,
    })
}

pub(super) fn authorities_to_wire(all: &[Authority], may_add: bool) -> pb::AuthorityList {
    pb::AuthorityList { authorities: all.iter().map(authority_to_wire).collect(), may_add }
}

pub(super) fn authorities_from_wire(list: pb::AuthorityList) -> Result<Vec<Authority>, WireError> {
    list.authorities.into_iter().map(authority_from_wire).collect()
}

pub(super) fn decisions_to_wire(decisions: &[([u8; 32], bool)]) -> pb::StrictnessDecisions {
    let decisions = decisions
        .iter()
        .map(|(key, strict)| Decision { key_digest: Bytes::copy_from_slice(key), strict: *strict });
    pb::StrictnessDecisions { decisions: decisions.collect() }
}

pub(super) fn decisions_from_wire(list: &pb::StrictnessDecisions) -> Result<Command, WireError> {
    let decisions = list.decisions.iter().map(|it| Ok((digest(&it.key_digest, "key digest")?, it.strict)));
    decisions.collect::<Result<_, WireError>>().map(Command::DecideStrictness)
}

pub(super) fn provisioning_change_to_wire(
    registry: &RegistryId,
    change: &ProvisioningChange,
) -> pb::OnboardingChange {
    let step = match change {
        ProvisioningChange::Add(authority) => Step::Add(authority_to_wire(authority)),
        ProvisioningChange::Remove(name) => Step::Remove(name.to_string()),
        ProvisioningChange::Unblock(name) => Step::Unblock(name.to_string()),
        ProvisioningChange::Block(blocks) => Step::Block(pb::ProvisioningBlocks {
            certificates: blocks.certificates.iter().map(|it| Bytes::copy_from_slice(it)).collect(),
            names: blocks.names.iter().map(ToString::to_string).collect(),
            dates: blocks
                .dates
                .iter()
                .map(|(name, at)| pb::provisioning_blocks::NameDate {
                    name: name.to_string(),
                    not_before_s: *at,
                })
                .collect(),
        }),
        ProvisioningChange::AdmitExternal(applicant) => {
            Step::AdmitExternal(external::applicant_to_wire(applicant))
        }
        ProvisioningChange::Admit(applicant) => Step::Admit(pb::Applicant {
            key_digest: Bytes::copy_from_slice(&applicant.key_digest),
            certificate: Some(certificate_to_wire(&applicant.certificate)),
            not_before_s: applicant.not_before_s,
            name: applicant.name.to_string(),
            fresh_id: applicant.fresh_id.to_string(),
            identifiers: identifiers_to_wire(&applicant.identifiers),
            same_key_as: applicant.same_key_as.map(|it| Bytes::copy_from_slice(&it)).unwrap_or_default(),
            registered: applicant.registered.as_ref().map(registered_to_wire),
            serial_number: applicant.serial_number.map(|it| Bytes::copy_from_slice(it.as_bytes())),
            prefers_serial_numbers: applicant.prefers_serial_numbers,
        }),
    };
    pb::OnboardingChange { registry_id: registry.to_string(), step: Some(step) }
}

pub(super) fn provisioning_change_from_wire(wire: pb::OnboardingChange) -> Result<Command, WireError> {
    let change = match required(wire.step, "step of onboarding")? {
        Step::Add(authority) => ProvisioningChange::Add(Box::new(authority_from_wire(authority)?)),
        Step::Remove(name) => ProvisioningChange::Remove(name.into()),
        Step::Unblock(name) => ProvisioningChange::Unblock(name.into()),
        Step::Block(blocks) => {
            let certificates = blocks.certificates.iter().map(|it| digest(it, "removed certificate"));
            ProvisioningChange::Block(ProvisioningBlocks {
                certificates: certificates.collect::<Result<_, _>>()?,
                names: blocks.names.into_iter().map(Into::into).collect(),
                dates: blocks.dates.into_iter().map(|it| (it.name.into(), it.not_before_s)).collect(),
            })
        }
        Step::AdmitExternal(applicant) => {
            ProvisioningChange::AdmitExternal(Box::new(external::applicant_from_wire(applicant)?))
        }
        Step::Admit(applicant) => ProvisioningChange::Admit(Box::new(Applicant {
            key_digest: digest(&applicant.key_digest, "key digest")?,
            certificate: certificate_from_wire(&required(applicant.certificate, "certificate")?)?,
            not_before_s: applicant.not_before_s,
            name: applicant.name.into(),
            fresh_id: DeviceId::new(applicant.fresh_id),
            identifiers: identifiers_from_wire(applicant.identifiers)?,
            same_key_as: match applicant.same_key_as.is_empty() {
                true => None,
                false => Some(digest(&applicant.same_key_as, "digest of the renewed certificate")?),
            },
            registered: applicant.registered.map(registered_from_wire).transpose()?,
            serial_number: applicant.serial_number.map(|it| SerialNumber::new(&it)),
            prefers_serial_numbers: applicant.prefers_serial_numbers,
        })),
    };
    Ok(Command::ChangeOnboarding(RegistryId::new(wire.registry_id), change))
}

pub(super) fn provisioning_item_to_wire(
    registry: &RegistryId,
    item: &ProvisioningItem,
) -> pb::OnboardingItem {
    let item = match item {
        ProvisioningItem::Authorities(all) => Item::Authorities(authorities_to_wire(all, false)),
        ProvisioningItem::Name(name, NameRecord { not_before_s, provisioned, is_blocked }) => {
            Item::Name(Name {
                name: name.to_string(),
                not_before_s: *not_before_s,
                device_id: publisher_to_wire(provisioned.as_ref().map(|it| &it.device)),
                certificate_digest: provisioned.iter().flat_map(|it| it.certificate).collect(),
                is_created: provisioned.as_ref().is_some_and(|it| it.is_created),
                is_blocked: *is_blocked,
                identifiers: provisioned.iter().flat_map(|it| identifiers_to_wire(&it.identifiers)).collect(),
            })
        }
        ProvisioningItem::Retired(identity) => Item::Retired(Bytes::copy_from_slice(identity)),
        ProvisioningItem::Stripped(device) => Item::Stripped(device.to_string()),
        ProvisioningItem::External(device, record) => {
            Item::External(external::record_to_wire(device, record))
        }
        ProvisioningItem::ExternalRate(source, device_type, at) => Item::ExternalRate(pb::ExternalRate {
            device_type: device_type_to_wire(*device_type),
            source: Some(external::source_to_wire(source)),
            rested_at: at.nanoseconds,
        }),
        ProvisioningItem::Key(key) => Item::Key(Bytes::copy_from_slice(key)),
    };
    pb::OnboardingItem { registry_id: registry.to_string(), item: Some(item) }
}

pub(super) fn provisioning_item_from_wire(wire: pb::OnboardingItem) -> Result<Record, WireError> {
    let item = match required(wire.item, "item of onboarding")? {
        Item::Authorities(list) => ProvisioningItem::Authorities(authorities_from_wire(list)?),
        Item::Name(Name {
            name,
            not_before_s,
            device_id,
            certificate_digest,
            is_created,
            is_blocked,
            identifiers,
        }) => {
            let provisioned = publisher_from_wire(device_id).map(|device| -> Result<_, WireError> {
                Ok(Provisioned {
                    device,
                    certificate: digest(&certificate_digest, "certificate digest")?,
                    is_created,
                    identifiers: identifiers_from_wire(identifiers)?,
                })
            });
            ProvisioningItem::Name(
                name.into(),
                NameRecord { not_before_s, provisioned: provisioned.transpose()?, is_blocked },
            )
        }
        Item::Retired(identity) => ProvisioningItem::Retired(digest(&identity, "removed certificate")?),
        Item::Stripped(device) => ProvisioningItem::Stripped(DeviceId::new(device)),
        Item::External(record) => external::record_from_wire(record)?,
        Item::ExternalRate(rate) => ProvisioningItem::ExternalRate(
            external::source_from_wire(rate.source)?,
            device_type_from_wire(rate.device_type)?,
            time(rate.rested_at),
        ),
        Item::Key(key) => ProvisioningItem::Key(digest(&key, "key of an authority")?),
    };
    Ok(Record::Onboarding { registry: RegistryId::new(wire.registry_id), item })
}

pub(super) fn restorable_to_wire(folder: &FolderId, digest: &[u8]) -> pb::RestorableCertificate {
    pb::RestorableCertificate { folder_id: folder.to_string(), digest: Bytes::copy_from_slice(digest) }
}

pub(super) fn restorable_from_wire(wire: pb::RestorableCertificate) -> Result<Record, WireError> {
    let digest = digest(&wire.digest, "restorable certificate")?;
    Ok(Record::RestorableCertificate(FolderId::new(wire.folder_id), digest))
}

pub(super) fn tombstone_to_wire(folder: &FolderId, key: &[u8], at: Timestamp) -> pb::Tombstone {
    pb::Tombstone {
        folder_id: folder.to_string(),
        key: Bytes::copy_from_slice(key),
        deleted_at: at.nanoseconds,
    }
}

pub(super) fn tombstone_from_wire(wire: pb::Tombstone) -> Result<Record, WireError> {
    let key = wire.key[..].try_into().map_err(|_| WireError::Malformed { field: "key of a tombstone" })?;
    Ok(Record::Tombstone(FolderId::new(wire.folder_id), key, time(wire.deleted_at)))
}
