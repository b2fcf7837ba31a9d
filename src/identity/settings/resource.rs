//! An issuer or an authenticator, for code that treats both alike.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_engine::domain::catalog::{Catalog, Command, IdentityChange};
use rookery_engine::domain::identity::{HttpAuthenticator, IdentityEndpoint, Issuer};
use rookery_engine::domain::principal::SpaceId;
use serde_json::Value as Json;

use super::{authenticator, issuer};

/// The two kinds of [`IdentityResource`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum IdentityKind {
    /// An issuer of JWTs.
    Issuer,
    /// An HTTP service that checks passwords.
    Authenticator,
}

impl IdentityKind {
    /// The name of the kind.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Issuer => "issuer",
            Self::Authenticator => "authenticator",
        }
    }

    /// The command that deletes the resource with this name.
    pub fn delete(self, name: &str) -> Command {
        Command::ChangeIdentity(match self {
            Self::Issuer => IdentityChange::DeleteIssuer(name.into()),
            Self::Authenticator => IdentityChange::DeleteAuthenticator(name.into()),
        })
    }

    pub(super) fn find(self, catalog: &Catalog, name: &str) -> Option<IdentityResource> {
        match self {
            Self::Issuer => catalog.issuer(name).cloned().map(IdentityResource::Issuer),
            Self::Authenticator => catalog.authenticator(name).cloned().map(IdentityResource::Authenticator),
        }
    }
}

/// An issuer or an authenticator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IdentityResource {
    /// An issuer of JWTs.
    Issuer(Arc<Issuer>),
    /// An HTTP service that checks passwords.
    Authenticator(Arc<HttpAuthenticator>),
}

impl IdentityResource {
    /// All settings, including defaults, with `{"set": true}` in the place of each secret.
    pub fn to_json(&self) -> Json {
        match self {
            Self::Issuer(it) => issuer::to_json(it),
            Self::Authenticator(it) => authenticator::to_json(it),
        }
    }

    /// The folders that clients connect to.
    pub(super) fn folders<'a>(&self, catalog: &'a Catalog) -> BTreeSet<&'a str> {
        let spaces = match self {
            Self::Issuer(it) => it.mqtt.iter().map(|binding| binding.identity.space()).collect(),
            Self::Authenticator(it) => vec![SpaceId::Registry(it.admission.registry.clone())],
        };
        spaces.iter().filter_map(|space| Some(catalog.folder_of_space(space)?.as_str())).collect()
    }

    pub(super) fn endpoint(&self) -> &IdentityEndpoint {
        match self {
            Self::Issuer(it) => &it.endpoint,
            Self::Authenticator(it) => &it.endpoint,
        }
    }

    pub(super) fn endpoint_mut(&mut self) -> &mut IdentityEndpoint {
        match self {
            Self::Issuer(it) => &mut Arc::make_mut(it).endpoint,
            Self::Authenticator(it) => &mut Arc::make_mut(it).endpoint,
        }
    }

    pub(super) fn put(self) -> Command {
        Command::ChangeIdentity(match self {
            Self::Issuer(it) => IdentityChange::PutIssuer(it),
            Self::Authenticator(it) => IdentityChange::PutAuthenticator(it),
        })
    }
}
