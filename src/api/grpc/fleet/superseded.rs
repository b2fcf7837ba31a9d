//! Keeps an outdated fleet file from adding back a certificate that its device has since renewed.

use rookery_engine::domain::catalog::{
    Catalog, Command, Device, NewCertificate, Put, PutEntity, RegistryReference,
};
use rookery_engine::domain::device_naming::NamingRule;
use rookery_engine::verify::authority::CertificateFacts;

/// Removes the superseded certificates from a command, and returns their fingerprints.
pub(super) fn remove(command: &mut Command, catalog: &Catalog) -> Vec<String> {
    let Command::Put(put) = command else { return Vec::new() };
    let Some(device) = existing_device(put, catalog).filter(|it| catalog.provisioned(&it.id).is_some())
    else {
        return Vec::new();
    };
    let removed = put.credentials.certificates.extract_if(.., |it| is_superseded(it, device, catalog));
    removed.map(|certificate| certificate.fingerprint.to_string()).collect()
}

pub(super) fn existing_device<'a>(put: &Put, catalog: &'a Catalog) -> Option<&'a Device> {
    let PutEntity::Device { registry, .. } = &put.entity else { return None };
    let registry = match registry {
        RegistryReference::Id(id) => id,
        RegistryReference::Name(folder, name) => &catalog.registry_by_name(folder, name)?.id,
    };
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
