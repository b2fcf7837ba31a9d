//! Why a client with a token, or with a password for an authentication service, is rejected.

use smol_str::SmolStr;

use crate::domain::authority::ProvisioningError;
use crate::domain::catalog::admission::NotAdmitted;
use crate::domain::catalog::{Catalog, Rejection};
use crate::domain::connection_event::Refusal;
use crate::domain::external_identity::ExternalTarget;
use crate::mqtt::reason::Reason;
use crate::verify::jwt::InvalidJwt;

/// A rejection. Nothing in it is secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalRefusal {
    /// The stable code.
    pub why: Refusal,
    /// The text for the connection log and the client.
    pub reason: &'static str,
    /// The ID of the device, registry or broker whose log gets the entry.
    pub entity: Option<String>,
    /// The name of the device, which may not exist.
    pub name: Option<SmolStr>,
}

impl ExternalRefusal {
    /// The rejection of a [`TopicListError`](crate::domain::topic_list::TopicListError), which omits the claims.
    pub const fn invalid_topic_list() -> Self {
        Self::new(Refusal::IdentityTopics, "the topic list is invalid or too long (topics_from)")
    }

    /// A rejection of an unidentified client.
    pub const fn new(why: Refusal, reason: &'static str) -> Self {
        Self { why, reason, entity: None, name: None }
    }

    /// Attributes the rejection to an identity.
    #[must_use]
    pub fn of(self, catalog: &Catalog, target: &ExternalTarget) -> Self {
        match target {
            ExternalTarget::Backend(principal) => Self { entity: Some(principal.id().to_owned()), ..self },
            ExternalTarget::Device(registry, claimed) => Self {
                entity: catalog.external_device(registry, &claimed.name).map(|device| device.id.to_string()),
                name: Some(claimed.name.clone()),
                ..self
            },
        }
    }

    /// The reason code of the CONNACK.
    pub const fn code(&self) -> Reason {
        match self.why {
            Refusal::ServerUnavailable
            | Refusal::IssuerUnavailable
            | Refusal::AuthenticatorUnavailable
            | Refusal::IdentityLimit => Reason::ServerUnavailable,
            Refusal::RegistryDisabled | Refusal::DeviceDisabled => Reason::Banned,
            Refusal::TokenRequirement
            | Refusal::IdentityNotListed
            | Refusal::IdentityNameTaken
            | Refusal::IdentityBlocked
            | Refusal::IdentityTopics
            | Refusal::CredentialRemoved => Reason::NotAuthorized,
            _ => Reason::BadUserNameOrPassword,
        }
    }
}

impl From<InvalidJwt> for ExternalRefusal {
    fn from(invalid: InvalidJwt) -> Self {
        let why = match invalid {
            InvalidJwt::TooLarge => Refusal::TokenTooLarge,
            InvalidJwt::Malformed => Refusal::TokenMalformed,
            InvalidJwt::Algorithm => Refusal::TokenAlgorithm,
            InvalidJwt::UnknownKey => Refusal::TokenUnknownKey,
            InvalidJwt::Signature => Refusal::TokenSignature,
            InvalidJwt::Issuer => Refusal::TokenIssuer,
            InvalidJwt::Audience => Refusal::TokenAudience,
            InvalidJwt::NoExpiry => Refusal::TokenNoExpiry,
            InvalidJwt::Expired => Refusal::TokenExpired,
            InvalidJwt::NotYetValid => Refusal::TokenNotYetValid,
        };
        Self::new(why, invalid.reason())
    }
}

impl From<Rejection> for ExternalRefusal {
    fn from(rejection: Rejection) -> Self {
        let (why, reason) = match rejection {
            Rejection::ProvisioningError(ProvisioningError::NotListed) => {
                (Refusal::IdentityNotListed, "no device has this name, and only listed devices are admitted")
            }
            Rejection::ProvisioningError(ProvisioningError::NameTaken) => (
                Refusal::IdentityNameTaken,
                "the device has its own credentials or belongs to another identity",
            ),
            Rejection::ProvisioningError(ProvisioningError::Blocked) => {
                (Refusal::IdentityBlocked, "the device was deleted, and its name is blocked")
            }
            Rejection::ProvisioningError(ProvisioningError::TooFast) => {
                (Refusal::IdentityLimit, "the rate limit for new devices (per_minute) is reached")
            }
            Rejection::TooMany { .. } | Rejection::InvalidLabels(_) => {
                (Refusal::IdentityLimit, "quotas.devices_max or the limit of labels is reached")
            }
            Rejection::NotAdmitted(NotAdmitted::DeviceDisabled) => {
                (Refusal::DeviceDisabled, "device is disabled")
            }
            Rejection::NotAdmitted(NotAdmitted::RegistryDisabled) => {
                (Refusal::RegistryDisabled, "registry is disabled")
            }
            Rejection::NotAdmitted(NotAdmitted::CredentialRemoved) => {
                (Refusal::CredentialRemoved, "the binding or authenticator was removed")
            }
            _ => (Refusal::ServerUnavailable, "the device could not be stored"),
        };
        Self::new(why, reason)
    }
}
