//! Encodes and decodes the credentials and devices of external identities.

use bytes::Bytes;
use pb::identity_source::Source;
use rookery_proto::rookery::storage::v1 as pb;

use super::resource::{digest, pair, pair_from_wire, time};
use super::{WireError, required};
use crate::domain::catalog::{ExternalOwner, ExternalRecord, ProvisioningItem};
use crate::domain::external_credential::{ExternalCredential, IdentitySource};
use crate::domain::external_identity::{ClaimedDevice, ExternalApplicant};
use crate::domain::id::DeviceId;
use crate::domain::label_source::{LabelSource, SessionClaims};
use crate::domain::labels::Labels;
use crate::domain::rule::Action;
use crate::domain::topic_list::TopicList;

pub(super) fn source_to_wire(source: &IdentitySource) -> pb::IdentitySource {
    let source = match source {
        IdentitySource::Issuer(url) => Source::IssuerUrl(url.to_string()),
        IdentitySource::Authenticator(name) => Source::AuthenticatorName(name.to_string()),
    };
    pb::IdentitySource { source: Some(source) }
}

pub(super) fn source_from_wire(wire: Option<pb::IdentitySource>) -> Result<IdentitySource, WireError> {
    Ok(match required(wire.and_then(|wire| wire.source), "identity source")? {
        Source::IssuerUrl(url) => IdentitySource::Issuer(url.into()),
        Source::AuthenticatorName(name) => IdentitySource::Authenticator(name.into()),
    })
}

pub(super) fn credential_to_wire(credential: &ExternalCredential) -> pb::ExternalCredential {
    pb::ExternalCredential {
        source: Some(source_to_wire(&credential.source)),
        binding_digest: Bytes::copy_from_slice(&credential.binding_digest),
        is_adopted: credential.is_adopted,
        labels: match &credential.labels {
            LabelSource::Device => None,
            LabelSource::Operator => Some(pb::LabelClaims::default()),
            LabelSource::Claims(claims) => Some(claims_to_wire(claims)),
        },
    }
}

pub(super) fn credential_from_wire(wire: pb::ExternalCredential) -> Result<ExternalCredential, WireError> {
    Ok(ExternalCredential {
        source: source_from_wire(wire.source)?,
        binding_digest: digest(&wire.binding_digest, "binding digest")?,
        is_adopted: wire.is_adopted,
        labels: wire.labels.map(claims_from_wire).map_or(LabelSource::Device, LabelSource::new),
    })
}

pub(super) fn claims_to_wire(claims: &SessionClaims) -> pb::LabelClaims {
    let [listed_publish, listed_subscribe] =
        Action::ALL.map(|it| claims.topics.filters(it).map(Into::into).collect());
    let mut wire = pb::LabelClaims { listed_publish, listed_subscribe, ..pb::LabelClaims::default() };
    for (key, value) in &claims.labels {
        match value {
            Some(value) => wire.present.push(pair(key, value)),
            None => wire.missing.push(key.to_string()),
        }
    }
    wire
}

pub(super) fn claims_from_wire(wire: pb::LabelClaims) -> SessionClaims {
    let present = wire.present.into_iter().map(pair_from_wire).map(|(key, value)| (key, Some(value)));
    let [publish, subscribe] =
        [&wire.listed_publish, &wire.listed_subscribe].map(|it| it.iter().map(String::as_str));
    SessionClaims {
        labels: present.chain(wire.missing.into_iter().map(|key| (key.into(), None))).collect(),
        topics: TopicList::from_checked(publish, subscribe),
    }
}

pub(super) fn applicant_to_wire(applicant: &ExternalApplicant) -> pb::ExternalApplicant {
    let ClaimedDevice { name, description, labels } = &applicant.device;
    let labels = labels.iter().map(|(key, value)| pb::external_applicant::LabelEdit {
        key: key.to_string(),
        value: value.as_ref().map(ToString::to_string),
    });
    pb::ExternalApplicant {
        credential: Some(credential_to_wire(&applicant.credential)),
        name: name.to_string(),
        description: description.to_string(),
        labels: labels.collect(),
        fresh_id: applicant.fresh_id.to_string(),
        at: applicant.at.nanoseconds,
    }
}

pub(super) fn applicant_from_wire(wire: pb::ExternalApplicant) -> Result<ExternalApplicant, WireError> {
    let labels = wire.labels.into_iter().map(|edit| (edit.key.into(), edit.value.map(Into::into))).collect();
    Ok(ExternalApplicant {
        credential: credential_from_wire(required(wire.credential, "external credential")?)?,
        device: ClaimedDevice { name: wire.name.into(), description: wire.description.into(), labels },
        fresh_id: DeviceId::new(wire.fresh_id),
        at: time(wire.at),
    })
}

pub(super) fn record_to_wire(device: &DeviceId, record: &ExternalRecord) -> pb::ExternalRecord {
    pb::ExternalRecord {
        device_id: device.to_string(),
        owner: record.owner.as_ref().map(|owner| pb::external_record::Owner {
            source: Some(source_to_wire(&owner.source)),
            name: owner.name.to_string(),
            is_created: owner.is_created,
        }),
        label_keys: record.label_keys.iter().map(ToString::to_string).collect(),
        copied_labels: record.copied_labels.iter().map(|(key, value)| pair(key, value)).collect(),
        lists_all_copies: record.lists_all_copies,
    }
}

pub(super) fn record_from_wire(wire: pb::ExternalRecord) -> Result<ProvisioningItem, WireError> {
    let owner = wire.owner.map(|pb::external_record::Owner { source, name, is_created }| {
        source_from_wire(source).map(|source| ExternalOwner { source, name: name.into(), is_created })
    });
    let label_keys = wire.label_keys.into_iter().map(Into::into).collect();
    let copied_labels = Labels::from_checked(wire.copied_labels.into_iter().map(pair_from_wire));
    Ok(ProvisioningItem::External(
        DeviceId::new(wire.device_id),
        ExternalRecord {
            owner: owner.transpose()?,
            label_keys,
            copied_labels,
            lists_all_copies: wire.lists_all_copies,
        },
    ))
}
