//! Describes what uploaded CRLs have changed, and which registered certificates they affect.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, CertificateFilter};
use rookery_engine::domain::revocation::{RevocationEdit, SerialNumber};
use rookery_engine::domain::token::ApiToken;
use rookery_engine::verify::crl::PresentedCertificate;
use rookery_proto::rookery::devices::v1 as pb;

use super::credential::summary;
use crate::api::convert::authority::{outdated_warning, revocation_summary, time_text};
use crate::api::crl::StoredCrl;

/// The maximum number of affected certificates in a response.
const NAMED_MAX: usize = 100;
/// The catalog has no index of serial numbers, so counting reads every certificate. It stops before the call times out.
const COUNTING_MAX: Duration = Duration::from_secs(10);
/// A list may be this much ahead of the cluster's clock without a warning.
const CLOCK_SKEW_S: i64 = 300;

/// May read all certificates, so call this on a blocking thread.
pub(super) fn report(
    catalog: &Catalog,
    stored: &StoredCrl,
    reader: Arc<ApiToken>,
) -> pb::RevokeCertificatesResponse {
    let StoredCrl { before, after, .. } = stored;
    let now_s = clock::now().seconds().cast_signed();
    let mut response = pb::RevokeCertificatesResponse {
        revocations: Some(revocation_summary(after, now_s)),
        warnings: date_warnings(stored, now_s),
        ..pb::RevokeCertificatesResponse::default()
    };
    for edit in after.edits_since(before) {
        match edit {
            RevocationEdit::Revoke(_) => response.new_revocations += 1,
            RevocationEdit::Hold(number, _) => response.new_holds += u32::from(!before.rejects(number)),
            RevocationEdit::Release(number, _) => {
                response.released_holds += u32::from(!after.rejects(number))
            }
            RevocationEdit::SetValidity(..) => {}
        }
    }
    if response.new_revocations + response.new_holds > 0 {
        add_affected(&mut response, catalog, stored, reader);
    }
    response
}

fn date_warnings(StoredCrl { upload, after, .. }: &StoredCrl, now_s: i64) -> Vec<String> {
    let future =
        upload.lists.iter().map(|list| list.this_update_s).max().filter(|it| *it > now_s + CLOCK_SKEW_S);
    let future = future.map(|at| {
        format!("the thisUpdate of a list is in the future ({}); check the clock of the CA", time_text(at))
    });
    let is_superseded = upload.lists.iter().all(|list| {
        after.validity(&list.distribution_point).is_some_and(|it| it.this_update_s > list.this_update_s)
    });
    let superseded = is_superseded.then(|| {
        "a newer list is already stored, so the holds and the nextUpdate of this one are ignored".to_owned()
    });
    [outdated_warning(after, now_s), future, superseded].into_iter().flatten().collect()
}

fn add_affected(
    response: &mut pb::RevokeCertificatesResponse,
    catalog: &Catalog,
    StoredCrl { upload, before, after }: &StoredCrl,
    reader: Arc<ApiToken>,
) {
    let is_new = |number: SerialNumber| after.rejects(number) && !before.rejects(number);
    let filter = CertificateFilter { reader: Some(reader), ..CertificateFilter::default() };
    let (begun, authority) = (clock::monotonic(), &upload.authority.certificate.certificate_data.text());
    let (mut owners, mut unreadable, mut unverifiable) = (HashSet::new(), 0, 0);
    for (owner, certificate) in catalog.certificates_after(&filter, None) {
        if begun.elapsed() > COUNTING_MAX {
            let text =
                "there are too many certificates to count all affected ones; the lists apply to all of them";
            response.warnings.push(text.to_owned());
            break;
        }
        let Some(parsed) = PresentedCertificate::of_pem(&certificate.certificate_data.text()) else {
            unreadable += 1;
            continue;
        };
        if parsed.claimed.issuer != upload.subject || !is_new(parsed.claimed.serial_number) {
            continue;
        }
        let is_issued = parsed.is_issued_by(authority);
        unverifiable += u32::from(is_issued.is_none());
        if is_issued != Some(true) {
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
}
