//! Devices that a CA, an issuer or an authenticator vouches for.
//!
//! Reading order: CAs ([`authorities`]) and the [`registration`] of their devices, in the [`provisioning_table`];
//! their CRLs ([`revocations`], [`revocation_table`], [`lineage`]);
//! issuers and authenticators ([`identities`], [`identity_table`]) and their clients ([`external`], [`external_table`],
//! [`copied_labels`], [`session_labels`]).

pub(super) mod authorities;
pub(super) mod copied_labels;
pub(super) mod external;
pub(super) mod external_table;
pub(super) mod identities;
pub(super) mod identity_table;
pub(super) mod lineage;
pub(super) mod provisioning_table;
pub(super) mod registration;
pub(super) mod revocation_table;
pub(super) mod revocations;
pub(super) mod session_labels;
