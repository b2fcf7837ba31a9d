//! Metrics about the expiry and revocation of device certificates, CAs and CRLs.

use rookery_engine::actors::revoking_issuer::is_authority_revoked;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::observe::metrics::{Family, SampleValue};

/// Names and help, in the order of the values in [`families`].
const GAUGES: [(&str, &str); 7] = [
    (
        "rookery_registry_certificates_expiring",
        "Enabled devices of a `registry` whose certificate in use expires soon or has recently expired",
    ),
    (
        "rookery_registry_certificate_expiry_timestamp_seconds",
        "When the last certificate of an enabled device of a `registry` next expires, as Unix time; 0 if none will",
    ),
    (
        "rookery_registry_rejects_expired_certificates",
        "1 if a `registry` rejects expired client certificates, otherwise 0",
    ),
    (
        "rookery_registry_crls_expiring",
        "CAs of a `registry` with a CRL that is outdated, or whose successor is late",
    ),
    (
        "rookery_registry_crl_next_update_timestamp_seconds",
        "The earliest deadline of the CRLs of a `registry`, as Unix time; 0 if there is none",
    ),
    (
        "rookery_registry_authorities_expiring",
        "Strict CAs of a `registry` that expire within 30 days or have expired",
    ),
    (
        "rookery_registry_authorities_revoked",
        "CAs of a `registry` that a stored CRL revokes, and that are not locked out",
    ),
];

/// The series of the first `registries_max` registries.
pub fn families(catalog: &Catalog, registries_max: usize) -> [Family; 7] {
    let now = clock::now();
    let now_s = now.seconds().cast_signed();
    let mut families = GAUGES.map(|(name, help)| Family { name, help, values: Vec::new() });
    for registry in catalog.all_registries().take(registries_max) {
        let table = catalog.revocations();
        let authorities =
            || catalog.authorities_of(&registry.id).iter().filter(|it| !table.is_locked_out(&it.key_digest));
        let lists = || authorities().map(|it| table.lineage(&it.key_digest));
        let values = [
            catalog.expiring_certificate_count(registry, now),
            catalog.next_certificate_expiry_s(registry, now).unwrap_or(0),
            u64::from(registry.attributes.sessions.reject_expired_certificates),
            lists().filter(|it| it.is_expiring(now_s)).count() as u64,
            lists().filter_map(|it| it.deadline_s()).min().map_or(0, |it| it.max(0).cast_unsigned()),
            authorities().filter_map(|it| it.near_expiry_s(now_s)).count() as u64,
            authorities().filter(|it| is_authority_revoked(catalog, table, it)).count() as u64,
        ];
        for (family, value) in families.iter_mut().zip(values) {
            family
                .values
                .push((vec![("registry", registry.id.as_str().to_owned())], SampleValue::Gauge(value)));
        }
    }
    families
}
