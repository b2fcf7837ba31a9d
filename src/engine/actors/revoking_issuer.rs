//! Decides whether a stored CRL applies to a certificate.

use std::sync::Arc;

use crate::domain::catalog::{CrlIssuer, RevocationTable};
use crate::verify::crl::PresentedCertificate;

/// The CA that has revoked a certificate or put it on hold. May verify signatures.
pub fn revoking_issuer<'a>(
    table: &'a RevocationTable,
    certificate: &PresentedCertificate,
) -> Option<&'a Arc<CrlIssuer>> {
    table
        .issuers_listing(certificate.claimed)
        .find(|issuer| certificate.is_issued_by(&issuer.certificate) == Some(true))
}
