//! Decides whether the stored CRLs and lock-outs apply to a client's certificate, or to a CA.

use std::sync::Arc;

use crate::domain::authority::Authority;
use crate::domain::catalog::{Catalog, CrlIssuer, RevocationTable};
use crate::verify::authority::CertificateFacts;
use crate::verify::crl::PresentedCertificate;

/// How many CAs above a CA are checked. The limit also ends a cycle of CAs that have signed each other.
const ANCESTORS_MAX: usize = 3;

/// The CA that has signed a certificate, if the certificate is revoked, on hold or locked out. May verify signatures.
pub fn revoking_issuer<'a>(
    table: &'a RevocationTable,
    certificate: &PresentedCertificate,
) -> Option<&'a Arc<CrlIssuer>> {
    let signers = table.rejected_signers(certificate.claimed);
    signers.issuers().iter().copied().find(|it| certificate.is_issued_by(&it.certificate) == Some(true))
}

/// Whether `table` rejects the certificate of a CA, or that of a CA of any registry above it. The result is never
/// stored, so the order in which CAs and lists were added does not matter. Verifies signatures only on a match.
pub fn is_authority_revoked(catalog: &Catalog, table: &RevocationTable, authority: &Authority) -> bool {
    !table.is_empty() && is_chain_revoked(catalog, table, authority, ANCESTORS_MAX)
}

fn is_chain_revoked(
    catalog: &Catalog,
    table: &RevocationTable,
    authority: &Authority,
    ancestors: usize,
) -> bool {
    let pem = authority.certificate.certificate_data.text();
    let Some(certificate) = PresentedCertificate::of_pem(&pem) else { return false };
    let is_issued_by = |issuer: &str| certificate.is_issued_by(issuer) == Some(true);
    // A root does not revoke itself. Its serial number often equals that of the first certificate that it has issued.
    let signers = table.rejected_signers(certificate.claimed);
    if signers
        .issuers()
        .iter()
        .any(|it| it.key_digest != authority.key_digest && is_issued_by(&it.certificate))
    {
        return true;
    }
    let facts = CertificateFacts::of_der(&certificate.der);
    let Some(facts) = facts.filter(|it| ancestors > 0 && it.normalized_issuer != it.normalized_subject)
    else {
        return false;
    };
    catalog.authorities_named(facts.issuer_digest).any(|(_, parent)| {
        is_chain_revoked(catalog, table, parent, ancestors - 1)
            && is_issued_by(&parent.certificate.certificate_data.text())
    })
}
