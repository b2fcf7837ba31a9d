//! Issuers and authenticators: lookups, and the rules that involve other resources.

use std::collections::BTreeSet;
use std::sync::Arc;

use smol_str::SmolStr;

use super::identity_table::IdentityChange;
use crate::domain::catalog::entity::Resource;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::resources::registries::check_count;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::identity::{AUTHENTICATORS_MAX, HttpAuthenticator, ISSUERS_MAX, Issuer, IssuerDiscovery};
use crate::domain::names::Names as _;
use crate::domain::principal::SpaceId;

impl Catalog {
    /// Whether the cluster has any issuer or authenticator.
    #[inline]
    pub fn has_identity_sources(&self) -> bool {
        !self.identities.issuers.is_empty() || !self.identities.authenticators.is_empty()
    }

    /// All issuers, ordered by name.
    pub fn issuers(&self) -> impl Iterator<Item = &Arc<Issuer>> {
        self.identities.issuers.values()
    }

    /// The issuer with this name.
    pub fn issuer(&self, name: &str) -> Option<&Arc<Issuer>> {
        self.identities.issuers.get(name)
    }

    /// The issuer with this name.
    ///
    /// # Errors
    /// [`Rejection::NotFound`].
    pub fn require_issuer(&self, name: &str) -> Result<&Arc<Issuer>, Rejection> {
        self.issuer(name).ok_or_else(|| not_found(Resource::Issuer, name))
    }

    /// The issuer whose URL is exactly this `iss` claim.
    pub fn issuer_by_url(&self, url: &str) -> Option<&Arc<Issuer>> {
        self.issuers().find(|issuer| issuer.endpoint.url == url)
    }

    /// The keys and endpoints that were last fetched from an issuer.
    pub fn discovery_of(&self, issuer: &Issuer) -> Option<&Arc<IssuerDiscovery>> {
        self.identities.discoveries.get(&issuer.endpoint.url)
    }

    /// The static or fetched keys of an issuer, as JWKS.
    pub fn jwks_of<'a>(&'a self, issuer: &'a Issuer) -> Option<&'a Arc<str>> {
        issuer.jwks.as_ref().or_else(|| Some(&self.discovery_of(issuer)?.jwks))
    }

    /// All authenticators, ordered by name.
    pub fn authenticators(&self) -> impl Iterator<Item = &Arc<HttpAuthenticator>> {
        self.identities.authenticators.values()
    }

    /// The authenticator with this name.
    pub fn authenticator(&self, name: &str) -> Option<&Arc<HttpAuthenticator>> {
        self.identities.authenticators.get(name)
    }

    /// The authenticator with this name.
    ///
    /// # Errors
    /// [`Rejection::NotFound`].
    pub fn require_authenticator(&self, name: &str) -> Result<&Arc<HttpAuthenticator>, Rejection> {
        self.authenticator(name).ok_or_else(|| not_found(Resource::Authenticator, name))
    }

    /// The authenticator with the longest prefix of this username.
    pub fn authenticator_for(&self, username: &str) -> Option<&Arc<HttpAuthenticator>> {
        self.authenticators()
            .filter(|it| username.starts_with(it.username_prefix.as_str()))
            .max_by_key(|it| it.username_prefix.len())
    }

    pub(in crate::domain::catalog) fn change_identity(
        &mut self,
        change: IdentityChange,
        events: &mut Vec<Event>,
    ) -> Result<(), Rejection> {
        match change {
            IdentityChange::PutIssuer(issuer) => {
                let before = self.issuer(&issuer.name).cloned();
                let current = before.as_ref().map(|it| it.revision);
                check_revision(Resource::Issuer, &issuer.name, current, issuer.revision)?;
                self.insert_issuer(Arc::clone(&issuer))?;
                self.bindings_changed(before.iter().chain([&issuer]), events);
                if let Some(before) = before {
                    self.issuer_replaced(&before, Some(&issuer), events);
                }
            }
            IdentityChange::DeleteIssuer(name) => {
                let before = Arc::clone(self.require_issuer(&name)?);
                self.identities.issuers.remove(&name);
                self.bindings_changed(std::iter::once(&before), events);
                self.issuer_replaced(&before, None, events);
            }
            IdentityChange::StoreDiscovery(discovery) => return self.insert_discovery(discovery),
            IdentityChange::PutAuthenticator(authenticator) => {
                let current = self.authenticator(&authenticator.name).map(|it| it.revision);
                check_revision(
                    Resource::Authenticator,
                    &authenticator.name,
                    current,
                    authenticator.revision,
                )?;
                self.insert_authenticator(authenticator)?;
            }
            IdentityChange::DeleteAuthenticator(name) => {
                self.require_authenticator(&name)?;
                self.identities.authenticators.remove(&name);
            }
        }
        self.end_unbound_sessions(events);
        Ok(())
    }

    /// Emits [`Event::RightsChanged`] for the issuers' registries that have label conditions. Bindings decide which
    /// labels may be copies from format 4, and cached routes depend on that.
    fn bindings_changed<'a>(&self, issuers: impl Iterator<Item = &'a Arc<Issuer>>, events: &mut Vec<Event>) {
        let mut registries = BTreeSet::new();
        for binding in issuers.flat_map(|issuer| &issuer.mqtt) {
            if let SpaceId::Registry(registry) = binding.identity.space()
                && self.all_rules_of(&registry).is_some_and(|rules| !rules.condition_keys().is_empty())
            {
                registries.insert(registry);
            }
        }
        events.extend(registries.into_iter().map(|registry| Event::RightsChanged { registry, device: None }));
    }

    /// Removes what depended on the previous settings of an issuer. `after` is `None` if the issuer was deleted.
    fn issuer_replaced(&mut self, before: &Issuer, after: Option<&Issuer>, events: &mut Vec<Event>) {
        if !after.is_some_and(|after| after.keeps_logins_of(before)) {
            self.end_logins(&before.name, events);
        }
        if after.is_none_or(|after| after.endpoint.url != before.endpoint.url || !after.uses_discovery()) {
            self.identities.discoveries.remove(&before.endpoint.url);
        }
    }

    pub(in crate::domain::catalog) fn insert_issuer(&mut self, issuer: Arc<Issuer>) -> Result<(), Rejection> {
        issuer.mqtt.iter().try_for_each(|binding| self.check_space(&binding.identity.space()))?;
        if let Some(other) = self.issuer_by_url(&issuer.endpoint.url).filter(|it| it.name != issuer.name) {
            let name = other.name.clone();
            return Err(Rejection::SettingTaken { resource: Resource::Issuer, name, setting: "url" });
        }
        if self.issuer(&issuer.name).is_none() {
            check_count(self.identities.issuers.len(), Some(ISSUERS_MAX), Limit::Issuers)?;
        }
        self.identities.issuers.insert(issuer.name.clone(), issuer);
        Ok(())
    }

    pub(in crate::domain::catalog) fn insert_discovery(
        &mut self,
        discovery: Arc<IssuerDiscovery>,
    ) -> Result<(), Rejection> {
        if self.issuer_by_url(&discovery.url).is_none_or(|issuer| !issuer.uses_discovery()) {
            return Err(not_found(Resource::Issuer, &discovery.url));
        }
        self.identities.discoveries.insert(discovery.url.clone(), discovery);
        Ok(())
    }

    pub(in crate::domain::catalog) fn insert_authenticator(
        &mut self,
        new: Arc<HttpAuthenticator>,
    ) -> Result<(), Rejection> {
        self.existing_registry(&new.admission.registry)?;
        let other =
            self.authenticators().find(|it| it.username_prefix == new.username_prefix && it.name != new.name);
        if let Some(other) = other {
            let (resource, name) = (Resource::Authenticator, other.name.clone());
            return Err(Rejection::SettingTaken { resource, name, setting: "username_prefix" });
        }
        if self.authenticator(&new.name).is_none() {
            check_count(
                self.identities.authenticators.len(),
                Some(AUTHENTICATORS_MAX),
                Limit::Authenticators,
            )?;
        }
        self.identities.authenticators.insert(new.name.clone(), new);
        Ok(())
    }

    /// A registry or broker cannot be deleted while a source refers to it: its editor may not change that source.
    pub(in crate::domain::catalog) fn check_has_no_identity_source(
        &self,
        space: &SpaceId,
    ) -> Result<(), Rejection> {
        let issuers = self.issuers().filter(|it| it.mqtt.iter().any(|it| it.identity.space() == *space));
        let authenticators =
            self.authenticators().filter(|it| it.admission.registry.as_str() == space.as_str());
        let mut users = issuers
            .map(|it| (Resource::Issuer, &it.name))
            .chain(authenticators.map(|it| (Resource::Authenticator, &it.name)));
        users.next().map_or(Ok(()), |(resource, name)| {
            Err(Rejection::UsedByIdentitySource { id: space.as_str().into(), resource, name: name.clone() })
        })
    }
}

/// Detects a concurrent change, whose secrets or settings this one would silently undo.
fn check_revision(
    resource: Resource,
    name: &SmolStr,
    current: Option<u64>,
    new: u64,
) -> Result<(), Rejection> {
    if current.unwrap_or(0).checked_add(1) == Some(new) {
        Ok(())
    } else {
        Err(Rejection::ChangedConcurrently { resource, name: name.clone() })
    }
}
