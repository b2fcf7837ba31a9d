//! The clients of all issuers and authenticators on one node.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use rookery_background::task;
use rookery_egress::Egress;
use rookery_egress::error::SettingsError;
use rookery_engine::actors::session::external::{ExternalRoute, IdentityResolver, PasswordRequest};
use rookery_engine::actors::session::external_refusal::ExternalRefusal;
use rookery_engine::domain::catalog::{Catalog, Command};
use rookery_engine::domain::connection_event::Refusal;
use rookery_engine::domain::external_identity::ExternalIdentity;
use rookery_engine::domain::identity::{HttpAuthenticator, Issuer};
use rookery_engine::mqtt::reason::Reason;
use rookery_engine::store::{CatalogHandle, StoreError};
use rookery_engine::verify::jwt::SignedJwt;
use smol_str::SmolStr;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::authenticator::AuthenticatorClient;
use crate::binding;
use crate::ignored::IgnoredField;
use crate::issuer::{FetchCause, IssuerClient, TokenFailure};
use crate::settings::plan::{self, IdentityPlan, WantedIdentity};
use crate::statistics::SourceStatistics;

const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// The entry point for authenticating through issuers and authenticators.
pub struct Identities {
    egress: Arc<Egress>,
    threads: Handle,
    verifying: Arc<Semaphore>,
    issuers: Mutex<BTreeMap<SmolStr, Arc<IssuerClient>>>,
    authenticators: Mutex<BTreeMap<SmolStr, Arc<AuthenticatorClient>>>,
}

impl Identities {
    /// Starts accepting external identities, and refreshing the keys of issuers.
    pub fn start(egress: Arc<Egress>, threads: &Handle) -> Arc<Self> {
        let this = Arc::new(Self {
            egress,
            threads: threads.clone(),
            verifying: Arc::new(Semaphore::new(2 * threads.metrics().num_workers())),
            issuers: Mutex::default(),
            authenticators: Mutex::default(),
        });
        let weak: Weak<Self> = Arc::downgrade(&this);
        this.egress.environment.authenticator.resolve_with(weak.clone());
        threads.spawn(task::essential("identities", async move {
            while weak.upgrade().map(|this| this.maintain()).is_some() {
                sleep(MAINTENANCE_INTERVAL).await;
            }
        }));
        this
    }

    /// Validates an issuer or authenticator against `catalog`, and returns the command that stores it.
    pub async fn plan(
        &self,
        catalog: Catalog,
        wanted: WantedIdentity,
    ) -> Result<IdentityPlan, SettingsError> {
        let egress = Arc::clone(&self.egress);
        let planned = self.threads.spawn(async move { plan::plan(&egress, &catalog, wanted).await });
        planned.await.map_err(|_stopped| SettingsError::NotServing)?
    }

    /// Applies a change, and returns once it is in effect on all serving nodes.
    pub async fn change(&self, command: &Command) -> Result<(), StoreError> {
        self.egress.change(command).await
    }

    pub(crate) fn catalog(&self) -> &CatalogHandle {
        &self.egress.environment.catalog
    }

    /// The client of an issuer with exactly these settings.
    pub fn issuer(&self, settings: &Arc<Issuer>) -> Arc<IssuerClient> {
        let mut clients = self.issuers.lock();
        if clients.get(&settings.name).is_none_or(|client| client.settings != *settings) {
            let (egress, verifying) = (Arc::clone(&self.egress), Arc::clone(&self.verifying));
            let client = IssuerClient::new(Arc::clone(settings), egress, self.threads.clone(), verifying);
            clients.insert(settings.name.clone(), Arc::new(client));
        }
        Arc::clone(&clients[&settings.name])
    }

    pub(crate) fn authenticator(&self, settings: &Arc<HttpAuthenticator>) -> Arc<AuthenticatorClient> {
        let mut clients = self.authenticators.lock();
        if clients.get(&settings.name).is_none_or(|client| client.settings != *settings) {
            let client = AuthenticatorClient::new(
                Arc::clone(settings),
                Arc::clone(&self.egress),
                self.threads.clone(),
            );
            clients.insert(settings.name.clone(), Arc::new(client));
        }
        Arc::clone(&clients[&settings.name])
    }

    /// The clients of the sources in the catalog. Those of deleted sources are dropped.
    fn current(&self) -> (Vec<Arc<IssuerClient>>, Vec<Arc<AuthenticatorClient>>) {
        self.catalog().read(|catalog| {
            self.issuers.lock().retain(|name, _| catalog.issuer(name).is_some());
            self.authenticators.lock().retain(|name, _| catalog.authenticator(name).is_some());
            (
                catalog.issuers().map(|settings| self.issuer(settings)).collect(),
                catalog.authenticators().map(|settings| self.authenticator(settings)).collect(),
            )
        })
    }

    fn maintain(&self) {
        let (issuers, authenticators) = self.current();
        authenticators.iter().for_each(|client| client.clean_up());
        // Without a lease, the node may have outdated settings and could not store keys.
        if self.egress.environment.lease.epoch().is_some() {
            issuers.iter().for_each(|client| drop(client.start_fetch(FetchCause::Schedule)));
        }
    }

    /// The statistics of each issuer and authenticator on this node.
    pub fn statistics(&self) -> Vec<Arc<SourceStatistics>> {
        let (issuers, authenticators) = self.current();
        let of_issuers = issuers.iter().map(|client| &client.statistics);
        of_issuers.chain(authenticators.iter().map(|client| &client.statistics)).cloned().collect()
    }

    async fn by_token(
        &self,
        issuer: &Arc<Issuer>,
        token: &Arc<SignedJwt>,
    ) -> Result<ExternalIdentity, ExternalRefusal> {
        let client = self.issuer(issuer);
        // An unverified token is not attributed to a device, or anyone could write to any device's log.
        client.verify_signature(token).await.map_err(|failure| match failure {
            TokenFailure::Invalid(invalid) => ExternalRefusal::from(invalid),
            TokenFailure::Unavailable(_) => {
                ExternalRefusal::new(Refusal::IssuerUnavailable, "the issuer's keys cannot be fetched now")
            }
        })?;
        client.statistics.log_ignored(IgnoredField::in_token(issuer, token.claims()));
        binding::identify(issuer, token).map_err(|refusal| {
            self.catalog().read(|catalog| binding::attribute(catalog, issuer, token.claims(), refusal))
        })
    }

    async fn by_service(
        &self,
        service: &Arc<HttpAuthenticator>,
        request: PasswordRequest<'_>,
    ) -> Result<ExternalIdentity, ExternalRefusal> {
        let client = self.authenticator(service);
        let (why, reason) = match client.ask_cached(request).await {
            Ok(Some((device, topics))) => {
                let is_valid = topics.is_some();
                let identity = client.identity(device, topics.unwrap_or_default());
                return match is_valid {
                    true => Ok(identity),
                    false => Err(self
                        .catalog()
                        .read(|catalog| ExternalRefusal::invalid_topic_list().of(catalog, &identity.target))),
                };
            }
            Ok(None) => {
                (Refusal::AuthenticatorDenied, "the authentication service denied the username or password")
            }
            Err(_) => (Refusal::AuthenticatorUnavailable, "the authentication service is unavailable"),
        };
        let entity = self.catalog().read(|catalog| {
            Some(catalog.external_device(&service.admission.registry, request.username)?.id.to_string())
        });
        Err(ExternalRefusal { entity, ..ExternalRefusal::new(why, reason) })
    }
}

impl IdentityResolver for Identities {
    fn resolve<'a>(
        &'a self,
        route: &'a ExternalRoute,
        request: PasswordRequest<'a>,
    ) -> BoxFuture<'a, Result<ExternalIdentity, ExternalRefusal>> {
        match route {
            ExternalRoute::Token(issuer, token) => Box::pin(self.by_token(issuer, token)),
            ExternalRoute::Service(service) => Box::pin(self.by_service(service, request)),
        }
    }

    fn count(&self, route: &ExternalRoute, code: Reason) {
        // Look the source up by name, because its settings may have changed while the client waited.
        let statistics = match route {
            ExternalRoute::Token(issuer, _) => {
                self.issuers.lock().get(&issuer.name).map(|it| Arc::clone(&it.statistics))
            }
            ExternalRoute::Service(service) => {
                self.authenticators.lock().get(&service.name).map(|it| Arc::clone(&it.statistics))
            }
        };
        if let Some(statistics) = statistics {
            statistics.count_connect(code);
        }
    }
}
