//! CONNECT with an external identity: a JWT as the password, or a password that an HTTP service checks.
//!
//! The engine chooses the issuer or authenticator and admits the device. [`IdentityResolver`] does everything between,
//! because the engine opens no outgoing connections.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::future::BoxFuture;

use super::external_refusal::ExternalRefusal;
use super::provisioner::creation_record;
use crate::clock;
use crate::domain::catalog::{Catalog, Command, ProvisioningChange, Rejection, admission};
use crate::domain::connection_event::Refusal;
use crate::domain::credential::CredentialReference;
use crate::domain::external_credential::{ExternalCredential, IdentitySource};
use crate::domain::external_identity::{ExternalApplicant, ExternalIdentity, ExternalTarget};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::identity::{HttpAuthenticator, Issuer};
use crate::domain::label_source::LabelSource;
use crate::domain::principal::Principal;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::reason::Reason;
use crate::observe::audit_log::AuditLog;
use crate::store::{CatalogHandle, StoreError, fresh_id};
use crate::verify::jwt::{InvalidJwt, SignedJwt, looks_like_jwt};
use crate::verify::pool::Requester;

/// The timeout for catching up with the cluster before rejecting a client. Longer than a leader election.
pub(super) const CATCH_UP_MAX: Duration = Duration::from_secs(3);

/// The fields of a CONNECT with a password.
#[derive(Clone, Copy)]
pub struct PasswordRequest<'a> {
    /// The username; empty if there is none.
    pub username: &'a str,
    /// The password or token.
    pub password: &'a [u8],
    pub client_id: &'a str,
    pub address: IpAddr,
    /// Whether the address has recent authentication failures.
    pub requester: Requester,
    /// Whether the password is known not to be a local password of the username.
    pub is_checked_locally: bool,
}

/// The external source that authenticates a client.
pub enum ExternalRoute {
    /// The issuer that a token names. The token is not verified yet.
    Token(Arc<Issuer>, Arc<SignedJwt>),
    /// An authentication service.
    Service(Arc<HttpAuthenticator>),
}

impl ExternalRoute {
    /// `Ok(None)` if only local passwords apply.
    ///
    /// # Errors
    /// The password is a token that no issuer or authenticator could accept.
    pub fn choose(catalog: &CatalogHandle, request: PasswordRequest<'_>) -> Result<Option<Self>, InvalidJwt> {
        // A token that was read from a file often ends with a newline.
        let text = request.password.trim_ascii();
        let token = looks_like_jwt(text).then(|| SignedJwt::parse(text));
        catalog.read(|catalog| {
            let service = service_for(catalog, request.username);
            let issuer_of = |token: &SignedJwt| match token.issuer.as_deref() {
                // Adding the issuer without a URL must not take tokens away from a service.
                None if service.is_none() => catalog.issuer_by_url(""),
                None | Some("") => None,
                Some(url) => catalog.issuer_by_url(url),
            };
            let invalid = match token.filter(|_| catalog.issuers().next().is_some()) {
                Some(Ok(token)) => match issuer_of(&token) {
                    // Adding single sign-on must not take tokens away from a service that checks them.
                    Some(issuer) if issuer.mqtt.is_empty() && service.is_some() => None,
                    Some(issuer) => return Ok(Some(Self::Token(Arc::clone(issuer), Arc::new(token)))),
                    None => Some(InvalidJwt::Issuer),
                },
                Some(Err(InvalidJwt::TooLarge)) => return Err(InvalidJwt::TooLarge),
                Some(Err(invalid)) => Some(invalid),
                None => None,
            };
            match service {
                Some(_) if !request.is_checked_locally && has_password(catalog, request.username) => Ok(None),
                Some(service) => Ok(Some(Self::Service(Arc::clone(service)))),
                None => invalid.map_or(Ok(None), Err),
            }
        })
    }

    /// The kind and name of the source, for logs.
    fn source(&self) -> (&'static str, &str) {
        match self {
            Self::Token(issuer, _) => ("issuer", issuer.name.as_str()),
            Self::Service(service) => ("authenticator", service.name.as_str()),
        }
    }
}

fn has_password(catalog: &Catalog, id: &str) -> bool {
    catalog.login(id).is_some_and(|login| !login.passwords.is_empty())
}

/// The password of a local identity is never sent out, even if a device uses its name instead of its ID by mistake.
///
/// An ID in another folder must not take a username away from an authenticator. Such a username stays with the
/// authenticator if it has the authenticator's non-empty prefix, or names one of its devices.
fn service_for<'a>(catalog: &'a Catalog, username: &str) -> Option<&'a Arc<HttpAuthenticator>> {
    let service = catalog.authenticator_for(username)?;
    let source = IdentitySource::Authenticator(service.name.clone());
    let may_use = |device: &DeviceId| {
        service.admission.adopts
            || catalog.external_owner(device).is_some_and(|it| it.is_created && it.source == source)
    };
    let registry = &service.admission.registry;
    let stays_external = || {
        catalog.folder_of_id(username) != catalog.folder_of_id(registry.as_str())
            && (!service.username_prefix.is_empty() || catalog.external_device(registry, username).is_some())
    };
    let namesake = catalog.device_by_name(registry, username).filter(|it| !may_use(&it.id));
    let is_local = has_password(catalog, username) && !stays_external()
        || namesake.is_some_and(|it| has_password(catalog, it.id.as_str()));
    (!is_local).then_some(service)
}

/// Verifies tokens and calls authentication services. Its futures must leave expensive work to other threads.
pub trait IdentityResolver: Send + Sync {
    /// Authenticates the client through `route`.
    fn resolve<'a>(
        &'a self,
        route: &'a ExternalRoute,
        request: PasswordRequest<'a>,
    ) -> BoxFuture<'a, Result<ExternalIdentity, ExternalRefusal>>;

    /// Counts a final decision for metrics.
    fn count(&self, route: &ExternalRoute, code: Reason);
}

/// How a client with an external identity has logged in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExternalLogin {
    /// The issuer or authenticator, as the connection log shows it.
    pub description: String,
    /// When the connection is closed.
    pub expires_at: Option<Timestamp>,
}

type Decision = Result<(Principal, CredentialReference, ExternalLogin), ExternalRefusal>;

/// Authenticates and admits clients with external identities.
#[derive(Clone)]
pub(super) struct ExternalLogins {
    catalog: CatalogHandle,
    /// Weak, because the resolver refers back to the engine.
    pub resolver: Arc<OnceLock<Weak<dyn IdentityResolver>>>,
    /// Gets a record for each device that is created.
    pub audit_log: AuditLog,
}

const fn unavailable(reason: &'static str) -> ExternalRefusal {
    ExternalRefusal::new(Refusal::ServerUnavailable, reason)
}

impl ExternalLogins {
    pub fn new(catalog: CatalogHandle) -> Self {
        Self { catalog, resolver: Arc::default(), audit_log: AuditLog::default() }
    }

    /// `None` if only local passwords apply.
    ///
    /// A token can be accepted using the local catalog. Before rejecting a client, or sending out a password that may
    /// just have become a local one, the node catches up with the cluster.
    pub async fn decide(&self, request: PasswordRequest<'_>) -> Option<Decision> {
        let choose = || ExternalRoute::choose(&self.catalog, request).transpose();
        let route = choose()?;
        let Some(resolver) = self.resolver.get().and_then(Weak::upgrade) else {
            return Some(Err(unavailable("the node is starting or stopping")));
        };
        let code =
            |decision: &Decision| decision.as_ref().map_or_else(ExternalRefusal::code, |_| Reason::Success);
        if let Ok(route @ ExternalRoute::Token(..)) = route {
            let decision = self.attempt(&*resolver, &route, request).await;
            if matches!(code(&decision), Reason::Success | Reason::ServerUnavailable) {
                resolver.count(&route, code(&decision));
                return Some(decision);
            }
        }
        if self.catalog.catch_up(Some(CATCH_UP_MAX)).await.is_err() {
            return Some(Err(unavailable("the node cannot catch up with its cluster")));
        }
        let route = match choose()? {
            Ok(route) => route,
            Err(invalid) => return Some(Err(invalid.into())),
        };
        let decision = self.attempt(&*resolver, &route, request).await;
        resolver.count(&route, code(&decision));
        Some(decision)
    }

    async fn attempt(
        &self,
        resolver: &dyn IdentityResolver,
        route: &ExternalRoute,
        request: PasswordRequest<'_>,
    ) -> Decision {
        let identity = resolver.resolve(route, request).await?;
        let (principal, credential) = self
            .admit(&identity, route, request.address)
            .await
            .map_err(|refusal| self.catalog.read(|catalog| refusal.of(catalog, &identity.target)))?;
        let (kind, name) = route.source();
        let mut description = format!("{kind}: \"{name}\"");
        // Many subjects share a backend identity, so its log names each one.
        if let (ExternalRoute::Token(_, token), None) = (route, principal.device()) {
            description.extend(token.claims().text("sub").map(|subject| format!(", subject: {subject:?}")));
        }
        Ok((principal, credential, ExternalLogin { description, expires_at: identity.expires_at }))
    }

    async fn admit(
        &self,
        identity: &ExternalIdentity,
        route: &ExternalRoute,
        address: IpAddr,
    ) -> Result<(Principal, CredentialReference), ExternalRefusal> {
        let mut credential = identity.credential.clone();
        let (principal, is_adopted) = match &identity.target {
            ExternalTarget::Backend(principal) => (principal.clone(), false),
            ExternalTarget::Device(registry, device) => {
                credential.labels = LabelSource::of_claims(device.labels.clone());
                let applicant = ExternalApplicant {
                    credential: credential.clone(),
                    device: device.clone(),
                    fresh_id: DeviceId::new(fresh_id()),
                    at: clock::now(),
                };
                let make_plan = || self.catalog.read(|catalog| catalog.plan_external(registry, &applicant));
                let mut plan = make_plan()?;
                if plan.is_change {
                    self.store(registry, &applicant, route, address).await?;
                    // Another connection may have created the device first, with another ID.
                    plan = make_plan()?;
                }
                (Principal::Device { device: plan.device, registry: registry.clone() }, plan.is_adopted)
            }
        };
        let labels = credential.labels.with_topics(identity.topics.clone());
        let credential = ExternalCredential { is_adopted, labels, ..credential };
        let credential = CredentialReference::External(Arc::new(credential));
        self.catalog
            .read(|catalog| admission::admitted(catalog, &principal, &credential))
            .map_err(Rejection::from)?;
        Ok((principal, credential))
    }

    async fn store(
        &self,
        registry: &RegistryId,
        applicant: &ExternalApplicant,
        route: &ExternalRoute,
        address: IpAddr,
    ) -> Result<(), ExternalRefusal> {
        let change = ProvisioningChange::AdmitExternal(Box::new(applicant.clone()));
        let command = Command::ChangeOnboarding(registry.clone(), change);
        let (kind, name) = route.source();
        let (this, fresh_id, creator) = (self.clone(), applicant.fresh_id.clone(), format!("{kind}:{name}"));
        // A separate task, so that a new device is audited even if its client disconnects.
        let proposed = actix_rt::spawn(async move {
            let result = this.catalog.make(&command).await;
            if let Some(record) =
                this.catalog.read(|catalog| creation_record(catalog, &fresh_id, creator, address))
            {
                this.audit_log.write(record);
            }
            result
        });
        match proposed.await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(StoreError::Rejected(rejection))) => Err(rejection.into()),
            _ => Err(unavailable("the device could not be stored in the log")),
        }
    }
}
