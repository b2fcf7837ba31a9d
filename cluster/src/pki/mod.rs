//! Authentication of nodes: the cluster's own certificate authority and the certificates of its nodes.
//!
//! The first node creates the CA. Every member holds the CA's key, so any member can issue a certificate to a new node.
//! A certificate names the cluster and the node (see [`name`]). Certificates do not expire. To revoke a node's access,
//! remove the node: the replicated node table records removals permanently.
//!
//! Reading order: [`authority`] issues certificates, [`credentials`] holds a member's keys and certificates, and
//! [`tls`] configures the peer listener and its clients with them.

pub(crate) mod authority;
pub(crate) mod credentials;
pub(crate) mod name;
pub(crate) mod tls;

pub(crate) use authority::{ClusterAuthority, NodeKey};
pub(crate) use credentials::PeerCredentials;
pub(crate) use name::PeerIdentity;

/// A channel binding: a secret that only the two ends of one TLS session share.
pub(crate) type SessionBinding = [u8; 32];

/// An error in creating, parsing or using a key or certificate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerPkiError {
    /// A key or certificate could not be made or read.
    #[error("cannot {action}: {source}")]
    Certificate {
        action: &'static str,
        #[source]
        source: rcgen::Error,
    },
    /// PEM text holds nothing usable.
    #[error("{what} is not valid PEM")]
    Pem { what: &'static str },
    /// A certificate does not match its signature.
    #[error("{what} is damaged, or belongs to another cluster")]
    Signature { what: &'static str },
    /// A certificate is not that of a node.
    #[error("the certificate names no node of a cluster")]
    NoIdentity,
    /// Key and certificates do not belong together.
    #[error("cannot use the node's certificate: {0}")]
    Tls(#[from] rustls::Error),
    /// The CA certificate cannot be used to verify other certificates.
    #[error("cannot use the cluster's CA: {0}")]
    Verifier(#[from] rustls::server::VerifierBuilderError),
}

/// Exports key material from a TLS session (RFC 5705, with the label from RFC 9266). The value is unique to the
/// session, so a man in the middle, who runs two sessions, causes the two nodes to see different values.
pub(crate) fn session_binding<Data>(
    session: &rustls::ConnectionCommon<Data>,
) -> Result<SessionBinding, rustls::Error> {
    session.export_keying_material(SessionBinding::default(), b"EXPORTER-Channel-Binding", None)
}
