//! Converts provisioning CAs and certificate details.

use rookery_engine::domain::authority::{Authority, PER_MINUTE_DEFAULT};
use rookery_engine::domain::catalog::NewCertificate;
use rookery_engine::domain::credential::Certificate;
use rookery_engine::domain::device_naming::{NameField, NamingRule, check_pattern};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::name::check_name;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::verify::authority::{CertificateFacts, digests};
use rookery_proto::rookery::devices::v1 as pb;
use rookery_proto::rookery::fleet::v1::authority_list::Entry;

use super::attributes::{labels, labels_to_pb};
use super::timestamp;
use crate::api::credential::read_certificate;
use crate::api::validate::FieldViolation;

/// The range of a protobuf timestamp in seconds: the years 1 to 9999.
const SECONDS: (i64, i64) = (-62_135_596_800, 253_402_300_799);

/// Validates and converts a new CA.
///
/// # Errors
/// The first invalid field.
pub fn authority(entry: &Entry, now: Timestamp) -> Result<Authority, FieldViolation> {
    if entry.name.is_empty() {
        return Err(FieldViolation::new("name", "must not be empty"));
    }
    check_name(&entry.name).map_err(|error| FieldViolation::new("name", error))?;
    let NewCertificate { digest, fingerprint, certificate_data } =
        read_certificate("certificate", &entry.certificate)?;
    let (subject_digest, key_digest) =
        digests(&certificate_data).map_err(|error| FieldViolation::new("certificate", error))?;
    let field =
        NameField::parse(&entry.name_from).map_err(|error| FieldViolation::new("name_from", error))?;
    check_pattern(&entry.name_pattern).map_err(|error| FieldViolation::new("name_pattern", error))?;
    Ok(Authority {
        name: entry.name.as_str().into(),
        certificate: Certificate::new(digest, fingerprint, certificate_data, now),
        subject_digest,
        key_digest,
        admits_any: match entry.admit.as_str() {
            "any" => true,
            "" | "listed" => false,
            _ => return Err(FieldViolation::new("admit", "must be listed or any")),
        },
        renew_registered: entry.renew_registered,
        naming: NamingRule { field, pattern: entry.name_pattern.as_str().into() },
        labels: labels(&entry.labels)?,
        per_minute: Some(entry.per_minute).filter(|it| *it > 0).unwrap_or(PER_MINUTE_DEFAULT),
        rested_at: Timestamp::default(),
    })
}

/// Converts a CA for a fleet file.
pub fn entry_to_pb(authority: &Authority) -> Entry {
    Entry {
        name: authority.name.to_string(),
        certificate: authority.certificate.certificate_data.to_string(),
        admit: authority.admit().to_owned(),
        labels: labels_to_pb(&authority.labels),
        per_minute: authority.per_minute,
        name_from: authority.naming.field.unless_default().to_owned(),
        name_pattern: authority.naming.pattern.to_string(),
        renew_registered: authority.renew_registered,
    }
}

/// Converts a CA for an API response.
pub fn authority_to_pb(registry: &RegistryId, authority: &Authority) -> pb::Authority {
    let Entry { name, certificate, admit, labels, per_minute, name_pattern, .. } = entry_to_pb(authority);
    pb::Authority {
        registry_id: registry.to_string(),
        details: CertificateFacts::of_pem(&certificate).map(details),
        name,
        certificate,
        admit,
        labels,
        per_minute,
        name_from: authority.naming.field.as_str().to_owned(),
        name_pattern,
        renew_registered: authority.renews_registered(),
        created_time: Some(timestamp(authority.certificate.created_at)),
        fingerprint: authority.certificate.fingerprint.to_string(),
    }
}

/// Converts a certificate's subject, issuer and validity period.
pub fn details(facts: CertificateFacts) -> pb::CertificateDetails {
    let time =
        |seconds: i64| prost_types::Timestamp { seconds: seconds.clamp(SECONDS.0, SECONDS.1), nanos: 0 };
    pb::CertificateDetails {
        subject: facts.subject,
        issuer: facts.issuer,
        begins_time: Some(time(facts.not_before_s)),
        ends_time: Some(time(facts.not_after_s)),
    }
}
