//! Warnings about device certificates, CAs and CRLs whose expiry locks devices out.

use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::Principal;

use super::kind::WarningKind;
use super::set::{Affected, WarningSet};
use crate::api::convert::authority::time_text;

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

/// Adds the CAs that will soon stop provisioning, or have stopped, because they or their CRLs expire.
pub fn add_authorities(warnings: &mut WarningSet<'_>, catalog: &Catalog) {
    let now_s = clock::now().seconds().cast_signed();
    for (registry, authority) in catalog.all_authorities() {
        let (registry, name) = (Principal::Registry(registry.clone()), authority.name.as_str());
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
        let revocations = catalog.revocations().of_key(&authority.key_digest).map(|it| &it.revocations);
        if let Some(deadline_s) =
            revocations.filter(|it| it.is_expiring(now_s)).and_then(|it| it.deadline_s())
        {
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
