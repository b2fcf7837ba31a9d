//! Encodes and decodes trusted CAs and the provisioning state of registries.

use bytes::Bytes;
use rookery_proto::rookery::storage::v1 as pb;

use super::resource::{
    certificate_from_wire, certificate_to_wire, digest, labels_from_wire, labels_to_wire,
    publisher_from_wire, publisher_to_wire, time,
};
use super::{WireError, external, required};
use crate::domain::authority::{Applicant, Authority};
use crate::domain::catalog::{Command, NameRecord, Onboarded, OnboardingChange, OnboardingItem, Record};
use crate::domain::device_naming::{FieldValues, NameField, NamingRule};
use crate::domain::id::{DeviceId, RegistryId};
use pb::onboarding_change::Step;
use pb::onboarding_item::{Item, Name};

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

fn authority_to_wire(authority: &Authority) -> pb::Authority {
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
    }
}

fn authority_from_wire(authority: pb::Authority) -> Result<Authority, WireError> {
    Ok(Authority {
        name: authority.name.into(),
        certificate: certificate_from_wire(required(authority.certificate, "certificate")?)?,
        subject_digest: digest(&authority.subject_digest, "subject digest")?,
        key_digest: digest(&authority.key_digest, "key digest")?,
        admits_any: authority.admits_any,
        labels: labels_from_wire(authority.labels),
        per_minute: authority.per_minute,
        rested_at: time(authority.rested_at),
        naming: NamingRule {
            field: field_from_wire(&authority.name_from)?,
            pattern: authority.name_pattern.into(),
        },
    })
}

pub(super) fn authorities_to_wire(all: &[Authority], may_add: bool) -> pb::AuthorityList {
    pb::AuthorityList { authorities: all.iter().map(authority_to_wire).collect(), may_add }
}

pub(super) fn authorities_from_wire(list: pb::AuthorityList) -> Result<Vec<Authority>, WireError> {
    list.authorities.into_iter().map(authority_from_wire).collect()
}

pub(super) fn onboarding_change_to_wire(
    registry: &RegistryId,
    change: &OnboardingChange,
) -> pb::OnboardingChange {
    let step = match change {
        OnboardingChange::Add(authority) => Step::Add(authority_to_wire(authority)),
        OnboardingChange::Remove(name) => Step::Remove(name.to_string()),
        OnboardingChange::Unblock(name) => Step::Unblock(name.to_string()),
        OnboardingChange::AdmitExternal(applicant) => {
            Step::AdmitExternal(external::applicant_to_wire(applicant))
        }
        OnboardingChange::Admit(applicant) => Step::Admit(pb::Applicant {
            key_digest: Bytes::copy_from_slice(&applicant.key_digest),
            certificate: Some(certificate_to_wire(&applicant.certificate)),
            not_before_s: applicant.not_before_s,
            name: applicant.name.to_string(),
            fresh_id: applicant.fresh_id.to_string(),
            identifiers: identifiers_to_wire(&applicant.identifiers),
        }),
    };
    pb::OnboardingChange { registry_id: registry.to_string(), step: Some(step) }
}

pub(super) fn onboarding_change_from_wire(wire: pb::OnboardingChange) -> Result<Command, WireError> {
    let change = match required(wire.step, "step of onboarding")? {
        Step::Add(authority) => OnboardingChange::Add(Box::new(authority_from_wire(authority)?)),
        Step::Remove(name) => OnboardingChange::Remove(name.into()),
        Step::Unblock(name) => OnboardingChange::Unblock(name.into()),
        Step::AdmitExternal(applicant) => {
            OnboardingChange::AdmitExternal(Box::new(external::applicant_from_wire(applicant)?))
        }
        Step::Admit(applicant) => OnboardingChange::Admit(Box::new(Applicant {
            key_digest: digest(&applicant.key_digest, "key digest")?,
            certificate: certificate_from_wire(required(applicant.certificate, "certificate")?)?,
            not_before_s: applicant.not_before_s,
            name: applicant.name.into(),
            fresh_id: DeviceId::new(applicant.fresh_id),
            identifiers: identifiers_from_wire(applicant.identifiers)?,
        })),
    };
    Ok(Command::ChangeOnboarding(RegistryId::new(wire.registry_id), change))
}

pub(super) fn onboarding_item_to_wire(registry: &RegistryId, item: &OnboardingItem) -> pb::OnboardingItem {
    let item = match item {
        OnboardingItem::Authorities(all) => Item::Authorities(authorities_to_wire(all, false)),
        OnboardingItem::Name(name, NameRecord { not_before_s, onboarded, is_blocked }) => Item::Name(Name {
            name: name.to_string(),
            not_before_s: *not_before_s,
            device_id: publisher_to_wire(onboarded.as_ref().map(|it| &it.device)),
            certificate_digest: onboarded.iter().flat_map(|it| it.certificate).collect(),
            is_created: onboarded.as_ref().is_some_and(|it| it.is_created),
            is_blocked: *is_blocked,
            identifiers: onboarded.iter().flat_map(|it| identifiers_to_wire(&it.identifiers)).collect(),
        }),
        OnboardingItem::Retired(identity) => Item::Retired(Bytes::copy_from_slice(identity)),
        OnboardingItem::Stripped(device) => Item::Stripped(device.to_string()),
        OnboardingItem::External(device, record) => Item::External(external::record_to_wire(device, record)),
        OnboardingItem::ExternalRate(source, at) => Item::ExternalRate(pb::ExternalRate {
            source: Some(external::source_to_wire(source)),
            rested_at: at.nanoseconds,
        }),
        OnboardingItem::Key(key) => Item::Key(Bytes::copy_from_slice(key)),
    };
    pb::OnboardingItem { registry_id: registry.to_string(), item: Some(item) }
}

pub(super) fn onboarding_item_from_wire(wire: pb::OnboardingItem) -> Result<Record, WireError> {
    let item = match required(wire.item, "item of onboarding")? {
        Item::Authorities(list) => OnboardingItem::Authorities(authorities_from_wire(list)?),
        Item::Name(Name {
            name,
            not_before_s,
            device_id,
            certificate_digest,
            is_created,
            is_blocked,
            identifiers,
        }) => {
            let onboarded = publisher_from_wire(device_id).map(|device| -> Result<_, WireError> {
                Ok(Onboarded {
                    device,
                    certificate: digest(&certificate_digest, "certificate digest")?,
                    is_created,
                    identifiers: identifiers_from_wire(identifiers)?,
                })
            });
            OnboardingItem::Name(
                name.into(),
                NameRecord { not_before_s, onboarded: onboarded.transpose()?, is_blocked },
            )
        }
        Item::Retired(identity) => OnboardingItem::Retired(digest(&identity, "removed certificate")?),
        Item::Stripped(device) => OnboardingItem::Stripped(DeviceId::new(device)),
        Item::External(record) => external::record_from_wire(record)?,
        Item::ExternalRate(rate) => {
            OnboardingItem::ExternalRate(external::source_from_wire(rate.source)?, time(rate.rested_at))
        }
        Item::Key(key) => OnboardingItem::Key(digest(&key, "key of an authority")?),
    };
    Ok(Record::Onboarding { registry: RegistryId::new(wire.registry_id), item })
}
