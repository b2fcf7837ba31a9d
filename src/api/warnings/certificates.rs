//! Warnings about device certificates whose expiry locks devices out.

use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::Principal;

use super::kind::WarningKind;
use super::set::{Affected, WarningSet};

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
