//! Metrics about the expiry of device certificates.

use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::observe::metrics::{Family, SampleValue};

/// Names and help, in the order of the values in [`families`].
const GAUGES: [(&str, &str); 3] = [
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
];

/// The series of the first `registries_max` registries.
pub fn families(catalog: &Catalog, registries_max: usize) -> [Family; 3] {
    let now = clock::now();
    let mut families = GAUGES.map(|(name, help)| Family { name, help, values: Vec::new() });
    for registry in catalog.all_registries().take(registries_max) {
        let values = [
            catalog.expiring_certificate_count(registry, now),
            catalog.next_certificate_expiry_s(registry, now).unwrap_or(0),
            u64::from(registry.attributes.sessions.reject_expired_certificates),
        ];
        for (family, value) in families.iter_mut().zip(values) {
            family
                .values
                .push((vec![("registry", registry.id.as_str().to_owned())], SampleValue::Gauge(value)));
        }
    }
    families
}
