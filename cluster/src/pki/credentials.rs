//! A member's credentials: its own key and certificate, and the cluster's CA.

use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use zeroize::Zeroizing;

use super::authority::{ClusterAuthority, NodeKey, certificate_from_pem};
use super::{PeerIdentity, PeerPkiError};

pub(crate) struct PeerCredentials {
    identity: PeerIdentity,
    authority: ClusterAuthority,
    certificate_pem: String,
    certificate: CertificateDer<'static>,
    key_pem: Zeroizing<String>,
}

impl PeerCredentials {
    /// Generates a new CA and the credentials of the node that bootstraps the cluster.
    pub(crate) fn found(identity: &PeerIdentity) -> Result<PeerCredentials, PeerPkiError> {
        let authority = ClusterAuthority::generate(&identity.cluster_id)?;
        let key = NodeKey::generate()?;
        let certificate_pem = authority.certify(&key.request()?, identity)?;
        PeerCredentials::new(authority, &certificate_pem, key.pem())
    }

    /// Builds credentials from an issued certificate, which determines the node's identity.
    ///
    /// # Errors
    /// When the certificate names no node, or the key is not the certificate's.
    pub(crate) fn new(
        authority: ClusterAuthority,
        certificate_pem: &str,
        key_pem: Zeroizing<String>,
    ) -> Result<PeerCredentials, PeerPkiError> {
        let certificate = certificate_from_pem(certificate_pem, "the node's certificate")?;
        let identity = PeerIdentity::of_certificate(&certificate)?;
        let credentials = PeerCredentials {
            identity,
            authority,
            certificate_pem: certificate_pem.to_owned(),
            certificate,
            key_pem,
        };
        // Fails if the key does not match the certificate.
        let chain = vec![credentials.certificate.clone()];
        CertifiedKey::from_der(chain, credentials.key()?, rookery_tls::provider())?;
        Ok(credentials)
    }

    pub(crate) fn identity(&self) -> &PeerIdentity {
        &self.identity
    }

    pub(crate) fn authority(&self) -> &ClusterAuthority {
        &self.authority
    }

    pub(crate) fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }

    pub(crate) fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    pub(crate) fn key_pem(&self) -> &str {
        &self.key_pem
    }

    /// The node's private key in DER, for rustls.
    pub(crate) fn key(&self) -> Result<PrivateKeyDer<'static>, PeerPkiError> {
        PrivateKeyDer::from_pem_slice(self.key_pem.as_bytes())
            .map_err(|_invalid| PeerPkiError::Pem { what: "the node's key" })
    }
}
