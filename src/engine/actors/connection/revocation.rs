//! Lets a later CRL find the connection, and rejects a CONNECT whose certificate was revoked meanwhile.

use super::{ConnectionActor, Phase};
use crate::actors::revoking_issuer::revoking_issuer;
use crate::actors::session::authenticator::LoginRefusal;
use crate::domain::catalog::Catalog;
use crate::verify::crl::PresentedCertificate;

impl ConnectionActor {
    /// Parses the client certificate, and records its serial number for the shard's scan. Call this before the client
    /// is authenticated.
    pub(super) fn note_certificate(&self) -> Option<PresentedCertificate> {
        let certificate = PresentedCertificate::of_der(self.link.transport.borrow().certificate()?)?;
        self.link.certificate_serial.set(Some(certificate.claimed));
        Some(certificate)
    }

    /// Call this before CONNACK. The node has then applied every CRL that was stored before the CONNECT, even if it was
    /// behind when it authenticated the client.
    pub(super) fn late_revocation(&self) -> Option<LoginRefusal> {
        let claimed = self.link.certificate_serial.get()?;
        let Phase::Connecting(connecting) = &self.phase else { return None };
        let identity = connecting.identity.as_ref();
        let cleared = identity.map(|it| it.cleared_keys).unwrap_or_default();
        self.link.cleared_keys.set(cleared);
        let if_listed = |it: &Catalog| {
            it.revocations().rejected_signers(claimed).needs_check(cleared).then(|| it.revocations().clone())
        };
        let table = self.environment.catalog.read(if_listed)?;
        let certificate = PresentedCertificate::of_der(self.link.transport.borrow().certificate()?)?;
        revoking_issuer(&table, &certificate)?;
        Some(LoginRefusal::revoked(identity.map(|it| it.principal.id())))
    }
}
