//! Checks what clients present to prove who they are: passwords, certificates and tokens.
//!
//! Reading order:
//! * Certificates: [`certificate`] parses PEM and computes fingerprints, and [`public_key`] reads their keys.
//!   [`authority`] checks CAs and each [`signature`] of theirs, [`chain`] finds a chain's leaf,
//!   and `x509_names` decodes names. [`usage`] checks what a certificate is for, and [`crl`] reads revocation lists.
//! * Passwords: [`hash`] creates hashes, and [`stored`] parses them. [`password`] combines the bounded thread [`pool`]
//!   with the [`cache`] of verified passwords. [`throttle`] slows down guessing, and [`generate`] creates passwords.
//!   An imported hash of one round of SHA-2 is [`wrapped`] in Argon2id, and keeps its `digest_scheme`.
//! * Tokens: [`jwt`] verifies tokens with the keys of [`jwks`] or a [`shared_secret`], and [`service_key`] handles
//!   service account keys.
//!
//! Invariant: this module does not depend on entities, the catalog or connections. The caller passes in an identity's
//! stored hashes, and learns which one matches.

pub mod authority;
pub mod cache;
pub mod certificate;
pub mod chain;
pub mod crl;
mod digest_scheme;
pub mod generate;
pub mod hash;
pub mod jwks;
pub mod jwt;
pub mod password;
pub mod pool;
pub mod public_key;
pub mod service_key;
pub mod shared_secret;
pub mod signature;
pub mod stored;
pub mod throttle;
pub mod usage;
pub mod wrapped;
mod x509_names;
