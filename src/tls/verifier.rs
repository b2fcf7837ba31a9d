//! Verifies a server by a CA, or by the exact certificate that it presents (pinning).

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore,
    SignatureScheme,
};

/// Makes a client configuration trust the CAs in `roots` and in `trusted`, and any server that presents one of
/// `trusted` itself. Such a pinned certificate may have any name, validity period, version and extensions.
///
/// # Errors
/// When one of `trusted` cannot be parsed.
pub fn client_trusting(
    builder: ConfigBuilder<ClientConfig, rustls::WantsVerifier>,
    mut roots: Arc<RootCertStore>,
    trusted: Vec<CertificateDer<'static>>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
    for certificate in &trusted {
        Arc::make_mut(&mut roots).add(certificate.clone())?;
    }
    let algorithms = crate::provider().signature_verification_algorithms;
    let verifier = Arc::new(PinningVerifier { roots, pinned: trusted, algorithms });
    Ok(builder.dangerous().with_custom_certificate_verifier(verifier))
}

#[derive(Debug)]
struct PinningVerifier {
    roots: Arc<RootCertStore>,
    pinned: Vec<CertificateDer<'static>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl PinningVerifier {
    /// The public key of a pinned certificate. Only the parser for trust anchors accepts X.509 version 1.
    fn pinned_key(&self, certificate: &CertificateDer<'_>) -> Option<SubjectPublicKeyInfoDer<'static>> {
        let pinned = self.pinned.iter().find(|pinned| *pinned == certificate)?;
        Some(webpki::spki_for_anchor(&webpki::anchor_from_trusted_cert(pinned).ok()?))
    }
}

impl ServerCertVerifier for PinningVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        // For a pinned certificate, the handshake signature proves that the server has the private key.
        if self.pinned_key(end_entity).is_none() {
            let parsed = ParsedCertificate::try_from(end_entity)?;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.roots,
                intermediates,
                now,
                self.algorithms.all,
            )?;
            verify_server_name(&parsed, server_name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(key) = self.pinned_key(certificate) else {
            return crypto::verify_tls12_signature(message, certificate, signed, &self.algorithms);
        };
        let key =
            webpki::RawPublicKeyEntity::try_from(&key).map_err(|_invalid| CertificateError::BadEncoding)?;
        // In TLS 1.2 a scheme does not name the curve, so it stands for several algorithms.
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut candidates = of_scheme.flat_map(|(_, algorithms)| algorithms.iter());
        if candidates.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok()) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.pinned_key(certificate) {
            Some(key) => crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms),
            None => crypto::verify_tls13_signature(message, certificate, signed, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::PrivateKeyDer;
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use rustls::{ClientConnection, Connection, ServerConnection};

    use super::*;
    use crate::tests::transfer;

    #[test]
    fn a_pinned_certificate_is_accepted_only_with_its_private_key() {
        let provider = crate::provider();
        let own = rcgen::generate_simple_self_signed(["own".to_owned()]).unwrap();
        let chain = vec![own.cert.der().clone()];
        let handshake = |version, key: &rcgen::KeyPair| {
            let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
            let identity = CertifiedKey::new(chain.clone(), provider.key_provider.load_private_key(key)?);
            let server = crate::server(&[version], provider.cipher_suites.clone(), provider.kx_groups[0])?
                .with_no_client_auth()
                .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
            let client =
                client_trusting(crate::api_client(), Arc::new(RootCertStore::empty()), chain.clone())?
                    .with_no_client_auth();
            let mut server = Connection::from(ServerConnection::new(Arc::new(server))?);
            let mut client =
                Connection::from(ClientConnection::new(Arc::new(client), "other".try_into().unwrap())?);
            for _ in 0..3 {
                transfer(&mut client, &mut server)?;
                transfer(&mut server, &mut client)?;
            }
            Ok::<_, Error>(!client.is_handshaking())
        };
        for version in rustls::ALL_VERSIONS {
            assert_eq!(handshake(*version, &own.signing_key), Ok(true));
            let other_key = rcgen::KeyPair::generate_for(own.signing_key.algorithm()).unwrap();
            assert_eq!(handshake(*version, &other_key), Err(CertificateError::BadSignature.into()));
        }
    }
}
