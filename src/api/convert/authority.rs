//! Converts provisioning CAs and certificate details.

use rookery_engine::actors::revoking_issuer::is_authority_revoked;
use rookery_engine::domain::authority::{Authority, PER_MINUTE_DEFAULT};
use rookery_engine::domain::catalog::{Ancestry, CaLineage, Catalog, NewCertificate, RevocationTable};
use rookery_engine::domain::credential::Certificate;
use rookery_engine::domain::device_naming::{NameField, NamingRule, check_pattern};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::name::check_name;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::verify::authority::{CertificateFacts, digests};
use rookery_engine::verify::usage::IgnoredRestrictions;
use rookery_proto::rookery::devices::v1 as pb;
use rookery_proto::rookery::fleet::v1::authority_list::Entry;

use super::attributes::{labels, labels_to_pb};
use super::timestamp;
use crate::api::credential::read_certificate;
use crate::api::namesakes;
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
        certificate: Certificate::new(digest, fingerprint, &certificate_data, now),
        subject_digest,
        key_digest,
        admits_any: match entry.admit.as_str() {
            "any" => true,
            "" | "listed" => false,
            _ => return Err(FieldViolation::new("admit", "must be listed or any")),
        },
        renew_registered: entry.renew_registered,
        strict: entry.strict,
        naming: NamingRule { field, pattern: entry.name_pattern.as_str().into() },
        labels: labels(&entry.labels)?,
        per_minute: Some(entry.per_minute).filter(|it| *it > 0).unwrap_or(PER_MINUTE_DEFAULT),
        rested_at: Timestamp::default(),
    })
}

/// Converts a CA for a fleet file. `all` are the CAs of its registry.
pub fn entry_to_pb(authority: &Authority, all: &[Authority], table: &RevocationTable) -> Entry {
    Entry {
        name: authority.name.to_string(),
        certificate: authority.certificate.certificate_data.text().into_owned(),
        admit: authority.admit().to_owned(),
        labels: labels_to_pb(&authority.labels),
        per_minute: authority.per_minute,
        name_from: authority.naming.field.unless_default().to_owned(),
        name_pattern: authority.naming.pattern.to_string(),
        renew_registered: authority.renew_registered,
        strict: Some(authority.is_strict()),
        continues: namesakes::predecessor(table, authority, all)
            .map(|it| it.name.to_string())
            .unwrap_or_default(),
        unrelated: table.ancestry(&authority.key_digest) == Ancestry::Unrelated,
    }
}

/// Converts a CA for an API response. May verify signatures.
pub fn authority_to_pb(
    catalog: &Catalog,
    registry: &RegistryId,
    authority: &Authority,
    now: Timestamp,
) -> pb::Authority {
    let (now_s, table, all) =
        (now.seconds().cast_signed(), catalog.revocations(), catalog.authorities_of(registry));
    let Entry { name, certificate, admit, labels, per_minute, name_pattern, continues, unrelated, .. } =
        entry_to_pb(authority, all, table);
    let (key, facts) = (&authority.key_digest, CertificateFacts::of_pem(&certificate));
    let (revoked, locked_out) = (is_authority_revoked(catalog, table, authority), table.is_locked_out(key));
    let undecided = namesakes::undecided(table, authority, all);
    let mut warnings = Vec::from_iter(standing_warning(revoked, locked_out).map(str::to_owned));
    warnings.extend(facts.as_ref().and_then(|facts| date_warning(authority, facts, now_s)));
    warnings.extend(restriction_warnings(&certificate));
    warnings.extend(outdated_warning(&table.lineage(key), now_s).filter(|_| !locked_out));
    warnings.extend(undecided.iter().map(|it| {
        let choices = namesakes::choices(table, registry, [*it, authority]);
        format!("the CRLs of this CA do not cover CA {:?}, which has the same subject; {choices}", it.name)
    }));
    pb::Authority {
        registry_id: registry.to_string(),
        warnings,
        details: facts.map(details),
        strict: authority.is_strict(),
        revocations: revocation_summary(table, key, now_s),
        revoked,
        locked_out,
        continues,
        unrelated,
        undecided_namesakes: undecided.iter().map(|it| it.name.to_string()).collect(),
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

fn standing_warning(is_revoked: bool, is_locked_out: bool) -> Option<&'static str> {
    match (is_revoked, is_locked_out) {
        (_, true) => Some("the CA is locked out, so every certificate that it has signed is rejected"),
        (true, false) => Some(
            "the CA is revoked, so it provisions and renews nothing; its registered certificates keep working until \
             a global admin locks it out",
        ),
        (false, false) => None,
    }
}

fn date_warning(authority: &Authority, facts: &CertificateFacts, now_s: i64) -> Option<String> {
    let problem = match facts.is_valid_at(now_s) {
        true => return None,
        false if now_s < facts.not_before_s => {
            format!("is not valid until {}", time_text(facts.not_before_s))
        }
        false => format!("expired at {}", time_text(facts.not_after_s)),
    };
    let effect = match authority.is_strict() {
        true => "so this strict CA provisions no certificates",
        false => "but the CA provisions certificates anyway, because it is not strict",
    };
    Some(format!("the CA certificate {problem}, {effect}"))
}

fn restriction_warnings(certificate: &str) -> impl Iterator<Item = String> + use<> {
    let IgnoredRestrictions { has_name_constraints, excludes_clients } =
        IgnoredRestrictions::of_pem(certificate);
    let warnings = [
        (
            has_name_constraints,
            "the CA has name constraints, which are not enforced; use name_pattern to restrict names",
        ),
        (excludes_clients, "the CA's own extended key usage lacks clientAuth, which is not enforced"),
    ];
    warnings.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned())
}

/// The warning for a CA whose CRL is past its `nextUpdate`.
pub fn outdated_warning(lineage: &CaLineage<'_>, now_s: i64) -> Option<String> {
    let deadline = time_text(lineage.deadline_s().filter(|_| lineage.is_outdated(now_s))?);
    Some(format!(
        "the nextUpdate of a CRL passed at {deadline}, so the CA provisions no certificates until a newer list is \
         stored; registered certificates keep working"
    ))
}

/// Converts what the CRLs of a CA have stored. `None` if no list applies to the CA.
pub fn revocation_summary(
    table: &RevocationTable,
    key: &[u8; 32],
    now_s: i64,
) -> Option<pb::RevocationSummary> {
    let (own, lineage) = (table.revocations_of(key), table.lineage(key));
    (!own.is_empty() || lineage.has_complete_list()).then(|| pb::RevocationSummary {
        revoked_count: u32::try_from(own.revoked_count()).unwrap_or(u32::MAX),
        held_count: u32::try_from(own.held_count()).unwrap_or(u32::MAX),
        next_update_time: lineage.deadline_s().map(time),
        outdated: lineage.is_outdated(now_s),
    })
}

/// A time from a certificate or CRL, in RFC 3339 format.
pub fn time_text(seconds: i64) -> String {
    time(seconds).to_string()
}

fn time(seconds: i64) -> prost_types::Timestamp {
    prost_types::Timestamp { seconds: seconds.clamp(SECONDS.0, SECONDS.1), nanos: 0 }
}

/// Converts a certificate's subject, issuer and validity period.
pub fn details(facts: CertificateFacts) -> pb::CertificateDetails {
    pb::CertificateDetails {
        subject: facts.subject,
        issuer: facts.issuer,
        begins_time: Some(time(facts.not_before_s)),
        ends_time: Some(time(facts.not_after_s)),
    }
}
