//! The cluster's certificate authority, and the keys that it certifies.

use hmac::{Hmac, KeyInit, Mac};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PublicKeyData as _, SanType,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, CertificateSigningRequestDer};
use sha2::Sha256;
use x509_parser::prelude::{FromDer as _, SubjectPublicKeyInfo, X509Certificate};
use zeroize::Zeroizing;

use super::PeerPkiError;
use super::name::{PeerIdentity, host_name};

/// Start of every certificate's validity. The clock of a machine that has just booted may be far behind.
const FROM_YEAR: i32 = 1970;
/// Certificates do not expire, see [`super`].
const TO_YEAR: i32 = 9999;

/// The certificate authority of one cluster.
pub(crate) struct ClusterAuthority {
    certificate_pem: String,
    certificate: CertificateDer<'static>,
    key_pem: Zeroizing<String>,
    issuer: Issuer<'static, KeyPair>,
}

impl ClusterAuthority {
    /// Generates the CA of a new cluster.
    pub(crate) fn generate(cluster_id: &str) -> Result<ClusterAuthority, PeerPkiError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
            .map_err(failed("generate the cluster's CA key"))?;
        let mut params = params(&format!("rookery cluster {cluster_id}"));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let certificate = params.self_signed(&key).map_err(failed("create the cluster's CA"))?;
        ClusterAuthority::from_pem(&certificate.pem(), &Zeroizing::new(key.serialize_pem()))
    }

    /// Loads an existing CA.
    pub(crate) fn from_pem(
        certificate_pem: &str,
        key_pem: &Zeroizing<String>,
    ) -> Result<ClusterAuthority, PeerPkiError> {
        let certificate = certificate_from_pem(certificate_pem, "the CA certificate")?;
        let key = KeyPair::from_pem(key_pem).map_err(failed("read the cluster's CA key"))?;
        let issuer = Issuer::from_ca_cert_der(&certificate, key)
            .map_err(failed("read the cluster's CA certificate"))?;
        let authority = ClusterAuthority {
            certificate_pem: certificate_pem.to_owned(),
            certificate,
            key_pem: key_pem.clone(),
            issuer,
        };
        authority.check_signed(&authority.certificate, "the CA certificate")?;
        Ok(authority)
    }

    /// Checks that this CA signed `certificate`. With TLS alone, only the peer would notice a damaged certificate.
    pub(crate) fn check_signed(&self, certificate: &[u8], what: &'static str) -> Result<(), PeerPkiError> {
        let key = self.issuer.key().subject_public_key_info();
        let verify = || {
            let (_, key) = SubjectPublicKeyInfo::from_der(&key).ok()?;
            let (rest, certificate) = X509Certificate::from_der(certificate).ok()?;
            certificate.verify_signature(Some(&key)).ok().filter(|()| rest.is_empty())
        };
        verify().ok_or(PeerPkiError::Signature { what })
    }

    /// Issues a node certificate (PEM) for the key in a PKCS #10 request (DER). The rest of the request is ignored.
    pub(crate) fn certify(&self, request: &[u8], identity: &PeerIdentity) -> Result<String, PeerPkiError> {
        let request = CertificateSigningRequestParams::from_der(&CertificateSigningRequestDer::from(request))
            .map_err(failed("read a certificate signing request"))?;
        let mut params = params(&host_name(identity.node_id));
        let invalid = "name the node in its certificate";
        params.subject_alt_names = vec![
            SanType::DnsName(host_name(identity.node_id).try_into().map_err(failed(invalid))?),
            SanType::URI(identity.uri().try_into().map_err(failed(invalid))?),
        ];
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params
            .signed_by(&request.public_key, &self.issuer)
            .map_err(failed("sign the certificate of a node"))?;
        Ok(certificate.pem())
    }

    pub(crate) fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// The CA's private key, which every member holds.
    pub(crate) fn key_pem(&self) -> &Zeroizing<String> {
        &self.key_pem
    }

    /// Derives a key for `purpose` from the CA's key, so only members can compute it.
    pub(crate) fn derived_key(&self, purpose: &str) -> Zeroizing<[u8; 32]> {
        let mac = Hmac::<Sha256>::new_from_slice(self.key_pem.trim().as_bytes());
        let mac = mac.expect("HMAC takes keys of any length").chain_update(purpose.as_bytes());
        Zeroizing::new(mac.finalize().into_bytes().into())
    }

    pub(crate) fn certificate(&self) -> &CertificateDer<'static> {
        &self.certificate
    }
}

/// The key of one node. It never leaves the node.
pub(crate) struct NodeKey {
    key: KeyPair,
}

impl NodeKey {
    pub(crate) fn generate() -> Result<NodeKey, PeerPkiError> {
        Ok(NodeKey {
            key: KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
                .map_err(failed("generate the node's key"))?,
        })
    }

    /// A certificate signing request for this key (PKCS #10, DER).
    pub(crate) fn request(&self) -> Result<Vec<u8>, PeerPkiError> {
        let request = CertificateParams::default()
            .serialize_request(&self.key)
            .map_err(failed("create a certificate signing request"))?;
        Ok(request.der().to_vec())
    }

    pub(crate) fn pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.key.serialize_pem())
    }

    /// A self-signed certificate, for a node that has not joined a cluster yet.
    pub(crate) fn self_signed(&self) -> Result<CertificateDer<'static>, PeerPkiError> {
        let made = params("rookery node without a cluster").self_signed(&self.key);
        Ok(made.map_err(failed("create a temporary certificate"))?.der().clone())
    }
}

/// The first certificate of PEM text.
pub(crate) fn certificate_from_pem(
    pem: &str,
    what: &'static str,
) -> Result<CertificateDer<'static>, PeerPkiError> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_invalid| PeerPkiError::Pem { what })
}

fn params(common_name: &str) -> CertificateParams {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    let mut params = CertificateParams::default();
    params.distinguished_name = name;
    params.not_before = rcgen::date_time_ymd(FROM_YEAR, 1, 1);
    params.not_after = rcgen::date_time_ymd(TO_YEAR, 12, 31);
    params
}

fn failed(action: &'static str) -> impl FnOnce(rcgen::Error) -> PeerPkiError {
    move |source| PeerPkiError::Certificate { action, source }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ca_ignores_requested_names_and_constraints() {
        let authority = ClusterAuthority::generate("c1").unwrap();
        let authority = ClusterAuthority::from_pem(authority.certificate_pem(), authority.key_pem()).unwrap();
        let mut asked = CertificateParams::default();
        asked.subject_alt_names = vec![SanType::URI("rookery://c1/node/1".to_owned().try_into().unwrap())];
        asked.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let request =
            asked.serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap();
        let identity = PeerIdentity { cluster_id: "c1".to_owned(), node_id: 2 };
        let pem = authority.certify(request.der(), &identity).unwrap();
        let certificate = certificate_from_pem(&pem, "it").unwrap();
        assert_eq!(PeerIdentity::of_certificate(&certificate).unwrap(), identity);
        let (_, parsed) = x509_parser::parse_x509_certificate(&certificate).unwrap();
        assert!(!parsed.is_ca());
    }

    #[test]
    fn a_request_must_prove_its_key() {
        let authority = ClusterAuthority::generate("c1").unwrap();
        let mut request = NodeKey::generate().unwrap().request().unwrap();
        let last = request.len() - 1;
        request[last] ^= 1;
        let identity = PeerIdentity { cluster_id: "c1".to_owned(), node_id: 2 };
        assert!(authority.certify(&request, &identity).is_err());
        assert!(authority.certify(b"nothing", &identity).is_err());
    }

    #[test]
    fn members_derive_the_same_key_and_another_for_each_purpose() {
        let (own, other) =
            (ClusterAuthority::generate("c1").unwrap(), ClusterAuthority::generate("c1").unwrap());
        let joined = ClusterAuthority::from_pem(own.certificate_pem(), own.key_pem()).unwrap();
        assert_eq!(own.derived_key("a"), joined.derived_key("a"));
        assert_ne!(own.derived_key("a"), own.derived_key("b"));
        assert_ne!(own.derived_key("a"), other.derived_key("a"));
    }

    #[test]
    fn an_authority_names_no_node() {
        let authority = ClusterAuthority::generate("c1").unwrap();
        assert!(PeerIdentity::of_certificate(authority.certificate()).is_err());
    }
}
