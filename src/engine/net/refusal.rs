//! Explains failed TLS handshakes to a user who is setting up a client.

use rustls::{AlertDescription, Error};

use super::proxy_header;
use super::tls::HandshakeError;
use crate::domain::connection_event::{Cause, Refusal};

const NOT_TLS: Cause = Cause {
    problem: "it does not encrypt, and this port is for TLS",
    remedy: "enable TLS in the client, or open a plaintext port (listen.mqtt)",
    code: Refusal::NotEncrypted.code(),
};

const UNKNOWN_AUTHORITY: Cause = Cause {
    problem: "it does not trust the CA that issued the server's certificate",
    remedy: "give it the CA certificate: pki/ca.pem in the data directory, unless tls_cert is set",
    code: Refusal::UntrustedAuthority.code(),
};

const BAD_CERTIFICATE: Cause = Cause {
    problem: "it does not accept the server's certificate",
    remedy: "the name or address that it connects to must be in the certificate (security.tls_names), and its clock must be correct",
    code: Refusal::BadServerCertificate.code(),
};

/// The problem and its fix, if the user can act on this error.
pub fn cause(error: &HandshakeError) -> Option<Cause> {
    match error {
        HandshakeError::NotTls => Some(NOT_TLS),
        HandshakeError::ProxyHeader => Some(proxy_header::UNEXPECTED),
        HandshakeError::Protocol(Error::AlertReceived(alert)) => match alert {
            AlertDescription::UnknownCA => Some(UNKNOWN_AUTHORITY),
            AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown => Some(BAD_CERTIFICATE),
            _ => None,
        },
        _ => None,
    }
}
