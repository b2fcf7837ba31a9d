//! The tables of issuers and authenticators, and the changes that the log carries for them.

use std::sync::Arc;

use imbl::OrdMap;
use smol_str::SmolStr;

use crate::domain::identity::{HttpAuthenticator, Issuer, IssuerDiscovery};

/// A change to one issuer or authenticator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IdentityChange {
    /// Creates or updates an issuer. An update must have the next revision number.
    PutIssuer(Arc<Issuer>),
    /// Deletes the issuer with this name.
    DeleteIssuer(SmolStr),
    /// Stores fetched keys and endpoints. It is rejected unless an issuer without static keys has their URL.
    StoreDiscovery(Arc<IssuerDiscovery>),
    /// Creates or updates an authenticator. An update must have the next revision number.
    PutAuthenticator(Arc<HttpAuthenticator>),
    /// Deletes the authenticator with this name.
    DeleteAuthenticator(SmolStr),
}

/// All sources of external identities. There are few, so they have no indices.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct IdentityTable {
    /// By name.
    pub(in crate::domain::catalog) issuers: OrdMap<SmolStr, Arc<Issuer>>,
    /// By the issuer's URL.
    pub(in crate::domain::catalog) discoveries: OrdMap<SmolStr, Arc<IssuerDiscovery>>,
    /// By name.
    pub(in crate::domain::catalog) authenticators: OrdMap<SmolStr, Arc<HttpAuthenticator>>,
}
