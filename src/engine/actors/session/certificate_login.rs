//! Authenticates a client by its certificate: checks the CRLs, looks the certificate up, and provisions an unknown one.

use std::net::SocketAddr;
use std::sync::Arc;

use super::authenticator::{
    Authenticator, ClientIdentity, LoginDecision, LoginMethod, LoginRefusal, LoginVerdict, PeerCertificate,
    refusal,
};
use super::provisioner::{ProvisioningRefusal, check_provisioning};
use super::revoked::RevocationStatus;
use crate::actors::revoking_issuer::revoking_issuer;
use crate::clock;
use crate::domain::catalog::{Catalog, KeySetDigest, admission};
use crate::domain::connection_event::Refusal;
use crate::domain::credential::{CertificateDigest, CredentialReference};
use crate::domain::id::DeviceId;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::reason::Reason;
use crate::verify::crl::PresentedCertificate;

/// A CONNECT with a certificate and without a password.
pub(super) struct CertificateAttempt {
    pub(super) certificate: PeerCertificate,
    /// The checks read this, because the catalog may know only the certificate's digest.
    pub(super) presented: Option<PresentedCertificate>,
    /// False for a web page of an untrusted origin.
    pub(super) is_trusted: bool,
    pub(super) peer: SocketAddr,
}

impl Authenticator {
    pub(super) fn by_certificate(&self, attempt: CertificateAttempt) -> LoginVerdict {
        let Some(listed) = attempt.presented.clone().filter(|it| self.revocations.is_listed(it)) else {
            return self.by_unrevoked(attempt);
        };
        let this = self.clone();
        LoginVerdict::Later(Box::pin(async move {
            // A hold may just have been released.
            this.catch_up().await?;
            match this.revocations.check(listed).await {
                RevocationStatus::Accepted(cleared_keys) => {
                    let identity = this.by_unrevoked(attempt).decision().await?;
                    Ok(ClientIdentity { cleared_keys, ..identity })
                }
                RevocationStatus::Revoked(named) => {
                    let owner =
                        this.catalog.read(|catalog| catalog.by_certificate(&attempt.certificate.digest));
                    Err(LoginRefusal::revoked(
                        owner.as_ref().map(|it| it.principal.id()).or(named.as_deref()),
                    ))
                }
                RevocationStatus::Unknown => {
                    let reason = "the certificate could not be checked";
                    Err(refusal(Reason::ServerUnavailable, reason, Refusal::ServerUnavailable, None))
                }
            }
        }))
    }

    fn by_unrevoked(&self, attempt: CertificateAttempt) -> LoginVerdict {
        match (self.by_registered(&attempt), &attempt.presented) {
            (Ok(identity), _) => LoginVerdict::Now(Ok(identity)),
            (Err(refusal), Some(presented))
                if attempt.is_trusted && refusal.why == Refusal::UnknownCertificate =>
            {
                let der = Arc::clone(&presented.der);
                LoginVerdict::Later(Box::pin(self.clone().by_authority(attempt, der)))
            }
            _ => self.by_newest_state(move |this| this.by_registered(&attempt)),
        }
    }

    fn by_registered(&self, attempt: &CertificateAttempt) -> LoginDecision {
        let (digest, presented) = (attempt.certificate.digest, attempt.presented.as_ref());
        self.catalog.read(|catalog| registered_identity(catalog, digest, presented, attempt.is_trusted))
    }

    /// Tries to provision an unknown certificate through a trusted CA.
    async fn by_authority(self, attempt: CertificateAttempt, der: Arc<[u8]>) -> LoginDecision {
        let (digest, address) = (attempt.certificate.digest, attempt.peer.ip());
        let is_known = || self.catalog.read(|catalog| catalog.by_certificate(&digest).is_some());
        // The state machine verifies no signatures, so only this node can tell that a stored list revokes the CA.
        self.catch_up().await?;
        let result = if is_known() { Ok(()) } else { self.provisioner.provision(&der, address).await };
        // Another connection may have registered the certificate meanwhile.
        let result = result.or_else(|refusal| if is_known() { Ok(()) } else { Err(refusal) });
        let Err(ProvisioningRefusal { why, reason, device }) = result else {
            return self.by_registered(&attempt);
        };
        let code = match why {
            Refusal::ServerUnavailable | Refusal::OnboardingLimit | Refusal::CrlOutdated => {
                Reason::ServerUnavailable
            }
            Refusal::RegistryDisabled | Refusal::DeviceDisabled => Reason::Banned,
            _ => Reason::NotAuthorized,
        };
        Err(refusal(code, reason, why, device.as_ref().map(DeviceId::as_str)))
    }
}

fn registered_identity(
    catalog: &Catalog,
    digest: CertificateDigest,
    presented: Option<&PresentedCertificate>,
    is_trusted: bool,
) -> LoginDecision {
    let code = Reason::NotAuthorized;
    let Some(owner) = catalog.by_certificate(&digest) else {
        return Err(refusal(code, "certificate is not registered", Refusal::UnknownCertificate, None));
    };
    if !is_trusted {
        let reason = "a web page needs a password, or its origin in listen.websocket_origins";
        return Err(refusal(code, reason, Refusal::ForeignPage, Some(owner.principal.id())));
    }
    let settings = catalog.session_settings(&owner.principal.space());
    let (rejects_expired, disconnects_expired) = settings
        .map_or((false, false), |it| (it.reject_expired_certificates, it.disconnect_expired_certificates));
    // A certificate is still valid during the second of its `notAfter`. An unreadable one counts as expired.
    let expired_at_s = presented.map_or(0, |it| it.not_after_s.saturating_add(1));
    let expired_at = Timestamp::default().plus_seconds(expired_at_s.max(0).cast_unsigned());
    if rejects_expired && expired_at <= clock::now() {
        let reason = "certificate has expired";
        return Err(refusal(code, reason, Refusal::CertificateDates, Some(owner.principal.id())));
    }
    let identity = ClientIdentity {
        principal: owner.principal,
        login: LoginMethod::Certificate(owner.fingerprint),
        credential: CredentialReference::Certificate(digest),
        certificate_deadline: disconnects_expired.then_some(expired_at),
        cleared_keys: KeySetDigest::default(),
    };
    match admission::admitted(catalog, &identity.principal, &identity.credential) {
        Ok(()) => Ok(identity),
        Err(why) => Err(LoginRefusal::not_admitted(&identity, why)),
    }
}

/// Makes the checks of a CONNECT with this certificate and no password, and changes nothing. Verifies signatures, so
/// call it on a view and on a blocking thread.
///
/// # Errors
/// Why the client would be rejected, even if it retried.
pub fn check_certificate(
    catalog: &Catalog,
    digest: CertificateDigest,
    presented: &PresentedCertificate,
) -> Result<(), Refusal> {
    if revoking_issuer(catalog.revocations(), presented).is_some() {
        return Err(Refusal::CertificateRevoked);
    }
    match registered_identity(catalog, digest, Some(presented), true).map_err(|refusal| refusal.why) {
        Err(Refusal::UnknownCertificate) => check_provisioning(catalog, &presented.der),
        decision => decision.map(drop),
    }
}
