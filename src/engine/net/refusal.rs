//! Explains failed TLS handshakes to a user who is setting up a client.

use rustls::{AlertDescription, Error, PeerIncompatible};

use super::proxy_header;
use super::tls::{HandshakeError, HandshakeFacts};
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

const NEEDS_RSA: Cause = Cause {
    problem: "the client needs an RSA server certificate",
    remedy: "add one with security.tls_rsa_cert and security.tls_rsa_key",
    code: Refusal::NeedsRsaCertificate.code(),
};

const OLD_VERSION: Cause = Cause {
    problem: "the client offers neither TLS 1.3 nor TLS 1.2 with signature algorithms",
    remedy: "enable TLS 1.2, update the client's firmware, or connect it through a TLS-terminating proxy",
    code: Refusal::OldTlsVersion.code(),
};

const NO_COMMON_SUITE: Cause = Cause {
    problem: "the client offers no supported cipher suite, curve or signature algorithm",
    remedy: "enable ECDHE with P-256, AES-GCM and SHA-256, update the client's firmware, or connect it through a TLS-terminating proxy",
    code: Refusal::NoCommonCipherSuite.code(),
};

const TIMEOUT: Cause = Cause {
    problem: "the client did not finish the TLS handshake in time",
    remedy: "check the client's signal and MTU, or raise limits.handshake_timeout_s",
    code: Refusal::HandshakeTimeout.code(),
};

const EVICTED: Cause = Cause {
    problem: "the client's slow TLS handshake was closed to make room for newer connections",
    remedy: "raise limits.handshakes_max, limits.connections_max or the limit of open files",
    code: Refusal::HandshakeEvicted.code(),
};

const CLIENT_CERTIFICATE: Cause = Cause {
    problem: "the client's certificate is malformed, too large or unsupported, or does not match its key",
    remedy: "give the client a P-256 or RSA-2048 certificate with the matching key",
    code: Refusal::UnusableClientCertificate.code(),
};

const ABORTED: Cause = Cause {
    problem: "the client aborted the TLS handshake",
    remedy: "check the client's CA certificate, server name, clock, TLS buffer size and connect timeout",
    code: Refusal::HandshakeAborted.code(),
};

const INVALID: Cause = Cause {
    problem: "the client sent an invalid TLS handshake message",
    remedy: "check the client's TLS error; the node logs details at the debug level",
    code: Refusal::InvalidHandshake.code(),
};

/// The problem and its fix. `None` only for peers that speak neither TLS nor MQTT, such as TCP health checks.
pub fn cause(error: &HandshakeError, facts: HandshakeFacts) -> Option<Cause> {
    Some(match error {
        HandshakeError::NotTls => NOT_TLS,
        HandshakeError::ProxyHeader => proxy_header::UNEXPECTED,
        _ if !facts.has_hello => return None,
        HandshakeError::Timeout(_) => TIMEOUT,
        HandshakeError::Evicted => EVICTED,
        HandshakeError::Connection(_) => ABORTED,
        HandshakeError::Protocol(error) => protocol_cause(error, facts),
    })
}

fn protocol_cause(error: &Error, facts: HandshakeFacts) -> Cause {
    match error {
        Error::AlertReceived(AlertDescription::UnknownCA) => UNKNOWN_AUTHORITY,
        Error::AlertReceived(
            AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired
            | AlertDescription::CertificateUnknown,
        ) => BAD_CERTIFICATE,
        Error::AlertReceived(_) => ABORTED,
        Error::PeerIncompatible(
            PeerIncompatible::NoCipherSuitesInCommon | PeerIncompatible::NoSignatureSchemesInCommon,
        ) if facts.lacks_rsa => NEEDS_RSA,
        // rustls looks for signature algorithms, which TLS 1.2 introduced, before it checks the version.
        Error::PeerIncompatible(
            PeerIncompatible::SignatureAlgorithmsExtensionRequired
            | PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled,
        ) => OLD_VERSION,
        Error::PeerIncompatible(_) => NO_COMMON_SUITE,
        Error::InvalidCertificate(_) => CLIENT_CERTIFICATE,
        _ => INVALID,
    }
}
