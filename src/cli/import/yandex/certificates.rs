//! Parses exported certificates, checks their fingerprints, and assigns them to their owners.

use std::collections::BTreeMap;

use rookery_engine::domain::credential::Fingerprint;
use rookery_engine::verify::certificate::{CertificateError, parse_pinned};

use super::objects::{YandexCertificate, YandexExport};
use super::{ImportedSpaces, id_in};
use crate::import::errors::ImportErrors;
use crate::import::fleet::ImportedCertificate;
use crate::import::report::{ImportReport, code};

/// Remarks on certificates, for the report.
#[derive(Default)]
struct Remarks {
    unusable: Vec<String>,
    differing: Vec<String>,
    shared: Vec<String>,
    without_owner: Vec<String>,
}

/// Gives each certificate to the device, registry or broker that it belongs to.
pub(super) fn assign(
    export: &mut YandexExport,
    spaces: &mut ImportedSpaces,
    errors: &mut ImportErrors,
    report: &mut ImportReport,
) {
    let mut remarks = Remarks::default();
    let mut owners: BTreeMap<[u8; 32], String> = BTreeMap::new();
    for found in std::mem::take(&mut export.certificates) {
        let is_known = |id: &str| {
            export.devices.contains_key(id)
                || spaces.registries.contains_key(id)
                || spaces.brokers.contains_key(id)
        };
        let owner = match found.owner.as_str() {
            "" => id_in(&found.stem, is_known).unwrap_or_default().to_owned(),
            owner => owner.to_owned(),
        };
        let Some((certificate, digest)) = read(&found, &owner, errors, &mut remarks) else { continue };
        if let Some(digest) = digest {
            match owners.get(&digest) {
                Some(first) if *first == owner => continue,
                Some(first) => {
                    remarks.shared.push(format!("{}, {}", code(first), code(&owner)));
                    continue;
                }
                None => {
                    owners.insert(digest, owner.clone());
                }
            }
        }
        if let Some(found) = export.devices.get_mut(&owner) {
            found.device.certificates.push(certificate);
        } else if let Some(space) = spaces.get_mut(&owner) {
            space.certificates.push(certificate);
        } else {
            let whose = if owner.is_empty() { String::new() } else { format!(" of {}", code(&owner)) };
            remarks.without_owner.push(format!("{}{whose}", code(&found.location.to_string())));
        }
    }
    remarks.report(report);
}

/// Parses a certificate, and returns it with its digest for deduplication. `None` after recording a problem.
fn read(
    found: &YandexCertificate,
    owner: &str,
    errors: &mut ImportErrors,
    remarks: &mut Remarks,
) -> Option<(ImportedCertificate, Option<[u8; 32]>)> {
    const SHA_256_DIGITS: usize = 64;
    if found.pem.is_empty() {
        let digits = found.fingerprint.replace(':', "").to_lowercase();
        if digits.len() == SHA_256_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
            return Some((ImportedCertificate::Sha256(digits), None));
        }
        let text = "has a fingerprint but no text (certificate_data)";
        remarks.unusable.push(format!("{}, {}: {text}", code(owner), code(&found.location.to_string())));
        return None;
    }
    let given = Fingerprint::parse(&found.fingerprint).ok();
    let (parsed, text) = match parse_pinned(&found.pem, given.as_ref()) {
        Ok(read) => read,
        Err(error @ (CertificateError::Key(_) | CertificateError::TooLarge(_))) => {
            remarks.unusable.push(format!("{}, {}: {error}", code(owner), code(&found.location.to_string())));
            return None;
        }
        Err(error) => {
            errors.add(&found.location, error);
            return None;
        }
    };
    let computed = Fingerprint::from_sha1(&parsed.sha1);
    let is_other = !found.fingerprint.is_empty() && given.as_ref() != Some(&computed);
    if is_other {
        let fingerprints = format!("{} instead of {}", code(&found.fingerprint), code(&computed.to_string()));
        remarks.differing.push(format!("{}: {fingerprints}", code(owner)));
    }
    let fingerprint = if is_other { String::new() } else { found.fingerprint.clone() };
    let certificate = ImportedCertificate::Pem { pem: text.into_owned(), fingerprint };
    Some((certificate, Some(parsed.sha256)))
}

impl Remarks {
    fn report(self, report: &mut ImportReport) {
        report.missing(
            "Certificates that cannot be used",
            "These certificates were skipped, because no client could authenticate with them. Give the devices \
             new certificates or passwords.",
            self.unusable,
        );
        report.missing(
            "Certificates with a mismatched fingerprint",
            "These certificates were imported, but their fingerprints differ from those in the export. If one is \
             the wrong certificate, its device cannot connect.",
            self.differing,
        );
        report.missing(
            "Certificates with two owners",
            "A certificate identifies one client, so it was assigned only to the first owner of each pair.",
            self.shared,
        );
        report.missing(
            "Certificates whose owner is not in the export",
            "These certificates were skipped.",
            self.without_owner,
        );
    }
}
