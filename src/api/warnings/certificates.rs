//! Warnings about device certificates, CAs and CRLs whose expiry or revocation locks devices out.

use rookery_engine::actors::revoking_issuer::is_authority_revoked;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::Principal;

use super::kind::WarningKind;
use super::set::{Affected, WarningSet};
use crate::api::convert::authority::time_text;
use crate::api::namesakes;

/// Adds the registries that reject expired certificates and have devices with an expiring one.
pub fn add_expiring(warnings: &mut WarningSet<'_>, catalog: &Catalog) {
    let now = clock::now();
    for registry in catalog.all_registries().filter(|it| it.attributes.sessions.reject_expired_certificates) {
        let count = catalog.expiring_certificate_count(registry, now);
        let detail = match count {
            0 => continue,
            1 => "the certificate of 1 device expires soon or has expired".to_owned(),
            _ => format!("the certificates of {count} devices expire soon or have expired"),
        };
        let registry = Principal::Registry(registry.id.clone());
        warnings.add(&WarningKind::CERTIFICATES_EXPIRING, Affected::Entity(&registry), count, &detail);
    }
}

/// Adds the CAs that will soon stop provisioning, or have stopped, because they are revoked, or they or their CRLs
/// expire. A CA that is locked out needs no further action.
pub fn add_authorities(warnings: &mut WarningSet<'_>, catalog: &Catalog) {
    let now_s = clock::now().seconds().cast_signed();
    let table = catalog.revocations();
    for (registry, authority) in
        catalog.all_authorities().filter(|(_, it)| !table.is_locked_out(&it.key_digest))
    {
        let (registry, name) = (Principal::Registry(registry.clone()), authority.name.as_str());
        if is_authority_revoked(catalog, table, authority) {
            let detail = format!("CA {name:?} is revoked");
            warnings.add(&WarningKind::AUTHORITY_REVOKED, Affected::Entity(&registry), 0, &detail);
        }
        let mut add = |kind: &WarningKind, noun: &str, end_s: i64| {
            let verb = if end_s < now_s { "expired" } else { "expires" };
            let detail = format!("the {noun} of CA {name:?} {verb} at {}", time_text(end_s));
            // The earliest end comes first.
            warnings.add(
                kind,
                Affected::Entity(&registry),
                u64::from(u32::MAX).saturating_add_signed(-end_s),
                &detail,
            );
        };
        let lineage = table.lineage(&authority.key_digest);
        if let Some(deadline_s) = lineage.deadline_s().filter(|_| lineage.is_expiring(now_s)) {
            add(&WarningKind::CRL_EXPIRING, "CRL", deadline_s);
        }
        if let Some(expiry_s) = authority.near_expiry_s(now_s) {
            add(&WarningKind::AUTHORITY_EXPIRING, "certificate", expiry_s);
        }
    }
}

/// Adds the CAs that are not strict, and so also provision the certificates of servers.
pub fn add_lenient_authorities(notices: &mut WarningSet<'_>, catalog: &Catalog) {
    for (registry, authority) in catalog.all_authorities().filter(|(_, it)| it.strict == Some(false)) {
        let detail = format!("CA {:?} also provisions certificates that are not for clients", authority.name);
        let registry = Principal::Registry(registry.clone());
        notices.add(&WarningKind::AUTHORITY_LENIENT, Affected::Entity(&registry), 0, &detail);
    }
}

/// Adds each pair of undecided namesakes, once either has a CRL.
pub fn add_undecided_authorities(notices: &mut WarningSet<'_>, catalog: &Catalog) {
    let table = catalog.revocations();
    let has_list = |key: &[u8; 32]| table.of_key(key).is_some_and(|it| !it.revocations.is_empty());
    for (registry, authority) in catalog.all_authorities().filter(|(_, it)| has_list(&it.key_digest)) {
        let others = namesakes::undecided(table, authority, catalog.authorities_of(registry));
        for other in others.into_iter().filter(|it| authority.name < it.name || !has_list(&it.key_digest)) {
            let detail = format!("CA {:?} has the same subject as CA {:?}", authority.name, other.name);
            let registry = Principal::Registry(registry.clone());
            notices.add(&WarningKind::AUTHORITY_UNDECIDED, Affected::Entity(&registry), 0, &detail);
        }
    }
}
