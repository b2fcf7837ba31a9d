//! Keeps an outdated fleet file from adding back a certificate that its device has since renewed.

use rookery_engine::domain::catalog::{Catalog, Device, NewCertificate, Put, PutEntity, RegistryReference};
use rookery_engine::domain::device_naming::NamingRule;
use rookery_engine::domain::id::RegistryId;
use rookery_engine::verify::authority::CertificateFacts;

/// Removes the superseded certificates from a put, and returns their fingerprints.
pub(super) fn remove(put: &mut Put, catalog: &Catalog) -> Vec<String> {
    let Some(device) = existing_device(put, catalog).filter(|it| catalog.provisioned(&it.id).is_some())
    else {
        return Vec::new();
    };
    let removed = put.credentials.certificates.extract_if(.., |it| is_superseded(it, device, catalog));
    removed.map(|certificate| certificate.fingerprint.to_string()).collect()
}

/// Whether a put for a missing device lists a certificate that is no newer than the last one provisioned for its name.
/// Replaced certificates leave no record, so such a certificate may belong to a deleted device.
pub fn may_be_outdated(put: &Put, catalog: &Catalog) -> bool {
    let registry = registry_of(put, catalog).filter(|_| !put.credentials.certificates.is_empty());
    let record =
        registry.zip(put.attributes.name.as_deref()).and_then(|(id, name)| catalog.name_record(id, name));
    let Some(latest_s) = record.filter(|it| it.provisioned.is_none()).and_then(|it| it.not_before_s) else {
        return false;
    };
    let facts = |it: &NewCertificate| CertificateFacts::of_pem(&it.certificate_data);
    put.credentials.certificates.iter().any(|it| facts(it).is_none_or(|it| it.not_before_s <= latest_s))
}

/// The registry of a put for a device.
pub(super) fn registry_of<'a>(put: &'a Put, catalog: &'a Catalog) -> Option<&'a RegistryId> {
    match &put.entity {
        PutEntity::Device { registry: RegistryReference::Id(id), .. } => Some(id),
        PutEntity::Device { registry: RegistryReference::Name(folder, name), .. } => {
            Some(&catalog.registry_by_name(folder, name)?.id)
        }
        PutEntity::Registry { .. } | PutEntity::Broker { .. } => None,
    }
}

pub(super) fn existing_device<'a>(put: &Put, catalog: &'a Catalog) -> Option<&'a Device> {
    let registry = registry_of(put, catalog)?;
    let device = match &put.attributes.id {
        Some(id) => catalog.device(id)?,
        None => catalog.device_by_name(registry, put.attributes.name.as_deref()?)?,
    };
    Some(device)
}

/// The catalog keeps no list of replaced certificates. Each was issued by a CA for the device's name, and starts before
/// the current one. The signature is not checked, because that CA may have been removed.
fn is_superseded(certificate: &NewCertificate, device: &Device, catalog: &Catalog) -> bool {
    if catalog.by_certificate(&certificate.digest).is_some() {
        return false;
    }
    let facts = CertificateFacts::of_pem(&certificate.certificate_data);
    let Some(facts) = facts.filter(|it| it.normalized_issuer != it.normalized_subject) else { return false };
    let by_common_name = NamingRule::default();
    let rules =
        catalog.authorities_of(&device.registry_id).iter().map(|it| &it.naming).chain([&by_common_name]);
    let mut named = rules.filter_map(|rule| Some((rule, rule.device_name(&facts.fields).ok()?)));
    named.any(|(rule, name)| {
        let Some(record) = catalog.name_record(&device.registry_id, &name) else { return false };
        let Some(current) = &record.provisioned else { return false };
        current.device == device.id
            && Some(facts.not_before_s) < record.not_before_s
            && !current.identifiers.conflict_with(&rule.machine_identifiers(&facts.fields, &name))
    })
}
