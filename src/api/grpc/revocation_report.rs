//! Describes what uploaded CRLs, a link or a lock-out have changed, and which certificates and CAs that affects.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use rookery_engine::actors::revoking_issuer::is_authority_revoked;
use rookery_engine::clock;
use rookery_engine::domain::authority::Authority;
use rookery_engine::domain::catalog::{Ancestry, Catalog, CertificateFilter};
use rookery_engine::domain::revocation::{CrlKind, RevocationEdit, RevocationList, SerialNumber};
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_engine::verify::crl::{PresentedCertificate, key_identifier};
use rookery_proto::rookery::devices::v1 as pb;

use super::credential::summary;
use crate::api::convert::authority::{outdated_warning, revocation_summary, time_text};
use crate::api::crl::StoredCrl;
use crate::api::namesakes;

/// The maximum number of affected certificates in a response.
const NAMED_MAX: usize = 100;
/// The catalog has no index of serial numbers, so counting reads every certificate. It stops before the call times out.
const COUNTING_MAX: Duration = Duration::from_secs(25);
/// A list may be this much ahead of the cluster's clock without a warning.
const CLOCK_SKEW_S: i64 = 300;

/// May read all certificates, so call this on a blocking thread.
pub(super) fn report(
    catalog: &Catalog,
    stored: &StoredCrl,
    reader: Arc<ApiToken>,
) -> pb::RevokeCertificatesResponse {
    let (key, now_s) = (&stored.upload.authority.key_digest, clock::now().seconds().cast_signed());
    let mut response = pb::RevokeCertificatesResponse {
        revocations: revocation_summary(&stored.after, key, now_s),
        warnings: date_warnings(stored, now_s),
        ..pb::RevokeCertificatesResponse::default()
    };
    let (before, after) = (stored.before.revocations_of(key), stored.after.revocations_of(key));
    for edit in after.edits_since(&before) {
        match edit {
            RevocationEdit::Revoke(_) => response.new_revocations += 1,
            RevocationEdit::Hold(number, _) => response.new_holds += u32::from(!before.rejects(number)),
            RevocationEdit::Release(number, _) => {
                response.released_holds += u32::from(!after.rejects(number))
            }
            RevocationEdit::SetValidity(..) | RevocationEdit::SetDeltaUpdate(..) => {}
        }
    }
    response.warnings.extend(side_effects(catalog, stored, &reader));
    let uncovered = UncoveredCertificates::new(catalog, stored);
    let rejects_more = response.new_revocations + response.new_holds > 0
        || stored.upload.is_locked_out == Some(true)
        || matches!(stored.upload.ancestry, Some(Ancestry::Continues(_)));
    if rejects_more || !uncovered.namesakes.is_empty() {
        add_affected(&mut response, catalog, stored, uncovered, reader);
    }
    response
}

/// The warnings about missing lists, and about the CAs that the change has revoked. May verify signatures.
pub(super) fn side_effects(catalog: &Catalog, stored: &StoredCrl, reader: &ApiToken) -> Vec<String> {
    let revoked = catalog.all_authorities().filter_map(|(registry, authority)| {
        let registry = catalog.registry(registry.as_str())?;
        let is_new = reader.allows_in(&registry.attributes.folder_id, ApiAction::Read)
            && is_authority_revoked(catalog, &stored.after, authority)
            && !is_authority_revoked(catalog, &stored.before, authority);
        is_new.then(|| {
            format!(
                "this revokes CA {:?} of registry {}, which then provisions and renews nothing; its registered \
                 certificates keep working until a global admin runs `rookery registry authority lock-out {} \
                 --registry-id {}`",
                authority.name, registry.id, authority.name, registry.id
            )
        })
    });
    missing_list(stored).map(str::to_owned).into_iter().chain(revoked).collect()
}

/// A complete list causes the warning only once, because cron mails every warning.
fn missing_list(StoredCrl { upload, before, after }: &StoredCrl) -> Option<&'static str> {
    let key = &upload.authority.key_digest;
    let (old, new) = (before.revocations_of(key), after.revocations_of(key));
    let lacks_delta = |list: &RevocationList| {
        let (point, at) = (&list.distribution_point, Some(list.this_update_s));
        matches!(list.kind, CrlKind::Complete { has_delta: true, .. })
            && old.complete_update_s(point) < at
            && new.delta_update_s(point) < at
    };
    if upload.lists.iter().any(|list| list.kind.is_delta()) {
        (!after.lineage(key).has_complete_list())
            .then_some("a delta CRL has only recent revocations; store the CA's complete CRL too")
    } else {
        upload.lists.iter().any(lacks_delta).then_some(
            "the CA publishes its recent revocations in a delta CRL; store that list too, in the same file or with \
             another command",
        )
    }
}

fn date_warnings(StoredCrl { upload, after, .. }: &StoredCrl, now_s: i64) -> Vec<String> {
    if upload.lists.is_empty() {
        return Vec::new();
    }
    let future =
        upload.lists.iter().map(|list| list.this_update_s).max().filter(|it| *it > now_s + CLOCK_SKEW_S);
    let future = future.map(|at| {
        format!("the thisUpdate of a list is in the future ({}); check the clock of the CA", time_text(at))
    });
    let key = &upload.authority.key_digest;
    let stored = after.revocations_of(key);
    let is_superseded = upload.lists.iter().all(|list| {
        let point = &list.distribution_point;
        let delta_update_s = stored.delta_update_s(point).filter(|_| list.kind.is_delta());
        stored.complete_update_s(point).max(delta_update_s) > Some(list.this_update_s)
    });
    let superseded = is_superseded.then(|| {
        "a newer list is already stored, so the holds and the nextUpdate of this one are ignored".to_owned()
    });
    [outdated_warning(&after.lineage(key), now_s), future, superseded].into_iter().flatten().collect()
}

/// Counts the registered certificates that the lists name, but that an undecided namesake of their CA has signed.
struct UncoveredCertificates<'a> {
    /// Each with its count.
    namesakes: Vec<(&'a Authority, u32)>,
    /// All entries, not only the new ones, so that every run of a job fails until the decision.
    listed: BTreeSet<SerialNumber>,
}

impl<'a> UncoveredCertificates<'a> {
    fn new(catalog: &'a Catalog, StoredCrl { upload, after, .. }: &StoredCrl) -> Self {
        let listed = || upload.lists.iter().flat_map(|list| list.revoked.iter().chain(&list.held)).copied();
        let namesakes =
            namesakes::undecided(after, &upload.authority, catalog.authorities_of(&upload.registry));
        match namesakes.is_empty() || listed().next().is_none() {
            true => Self { namesakes: Vec::new(), listed: BTreeSet::new() },
            false => Self {
                namesakes: namesakes.into_iter().map(|it| (it, 0)).collect(),
                listed: listed().collect(),
            },
        }
    }

    fn count(&mut self, certificate: &PresentedCertificate, StoredCrl { upload, after, .. }: &StoredCrl) {
        let claimed = certificate.claimed;
        if claimed.issuer != upload.subject || !self.listed.contains(&claimed.serial_number) {
            return;
        }
        let rejected = after.rejected_signers(claimed);
        for (namesake, count) in
            self.namesakes.iter_mut().filter(|(it, _)| !rejected.contains(&it.key_digest))
        {
            *count += u32::from(
                certificate.is_issued_by(&namesake.certificate.certificate_data.text()) == Some(true),
            );
        }
    }

    fn add_to(
        self,
        response: &mut pb::RevokeCertificatesResponse,
        StoredCrl { upload, after, .. }: &StoredCrl,
    ) {
        for (namesake, count) in self.namesakes.into_iter().filter(|(_, count)| *count > 0) {
            response.undecided_namesakes.push(namesake.name.to_string());
            response.warnings.push(format!(
                "the list names {count} of the registered certificates of CA {:?}, which has the same subject and \
                 another key, and those still connect; {}",
                namesake.name,
                namesakes::choices(after, &upload.registry, [namesake, &upload.authority])
            ));
        }
    }
}

/// Whether the change makes a certificate rejected; `None` if that depends on a signature that cannot be verified.
///
/// `locked_key` is the key identifier of a CA that is being locked out. A certificate that names it counts unverified,
/// because verifying a whole fleet would take too long. The lock-out itself relies only on signatures.
fn is_affected(
    certificate: &PresentedCertificate,
    stored: &StoredCrl,
    locked_key: Option<&[u8]>,
) -> Option<bool> {
    let before = stored.before.rejected_signers(certificate.claimed);
    let after = stored.after.rejected_signers(certificate.claimed);
    let mut verdict = Some(false);
    for signer in after.issuers().iter().filter(|it| !before.contains(&it.key_digest)) {
        if locked_key.is_some() && certificate.authority_key_identifier().as_deref() == locked_key {
            return Some(true);
        }
        match certificate.is_issued_by(&signer.certificate) {
            Some(true) => return Some(true),
            Some(false) => {}
            None => verdict = None,
        }
    }
    verdict
}

fn add_affected(
    response: &mut pb::RevokeCertificatesResponse,
    catalog: &Catalog,
    stored: &StoredCrl,
    mut uncovered: UncoveredCertificates<'_>,
    reader: Arc<ApiToken>,
) {
    let filter = CertificateFilter { reader: Some(reader), ..CertificateFilter::default() };
    let locked_key = key_identifier(&stored.upload.authority.certificate.certificate_data.text())
        .filter(|_| stored.upload.is_locked_out == Some(true));
    let (begun, mut owners, mut unreadable, mut unverifiable) = (clock::monotonic(), HashSet::new(), 0, 0);
    for (owner, certificate) in catalog.certificates_after(&filter, None) {
        if begun.elapsed() > COUNTING_MAX {
            let text = "there are too many certificates to count all affected ones; the change applies to all of them";
            response.warnings.push(text.to_owned());
            break;
        }
        let Some(parsed) = PresentedCertificate::of_pem(&certificate.certificate_data.text()) else {
            unreadable += 1;
            continue;
        };
        uncovered.count(&parsed, stored);
        let is_affected = is_affected(&parsed, stored, locked_key.as_deref());
        unverifiable += u32::from(is_affected.is_none());
        if is_affected != Some(true) {
            continue;
        }
        if response.affected_certificates.len() < NAMED_MAX {
            let named = pb::CertificateSummary { revoked: true, ..summary(catalog, &owner, certificate) };
            response.affected_certificates.push(named);
        }
        let count = match owner.device() {
            Some(_) => &mut response.affected_devices,
            None => &mut response.affected_backends,
        };
        *count += u32::from(owners.insert(owner));
    }
    if unreadable > 0 {
        response.warnings.push(format!(
            "certificates that are stored only as a digest are checked when they connect, but not counted: {unreadable}"
        ));
    }
    if unverifiable > 0 {
        response.warnings.push(format!(
            "listed certificates stay valid until you delete them, because their signature algorithm cannot be \
             verified: {unverifiable}"
        ));
    }
    uncovered.add_to(response, stored);
}
