//! The issuers and authenticators of a fleet file. They are written last, because they refer to its registries.

use std::collections::BTreeSet;
use std::sync::Arc;

use pb::apply_response::Change;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Command};
use rookery_engine::domain::identity::{AUTHENTICATORS_MAX, ISSUERS_MAX};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::token::ApiAction;
use rookery_identity::Identities;
use rookery_identity::settings::plan::WantedIdentity;
use rookery_identity::settings::resource::IdentityKind;
use rookery_proto::rookery::fleet::v1 as pb;

use super::author::Author;
use super::target::PutTarget;
use crate::api::error::ApiError;
use crate::api::validate::FieldViolation;

/// The issuers and authenticators of one call.
pub(super) struct FileIdentities {
    identities: Arc<Identities>,
    target: PutTarget,
    author: Author,
    /// The deferred objects, with their positions in the stream.
    listed: Vec<(u64, WantedIdentity)>,
    names: BTreeSet<(IdentityKind, String)>,
}

impl FileIdentities {
    pub fn new(identities: Arc<Identities>, target: PutTarget, author: Author) -> Self {
        Self { identities, target, author, listed: Vec::new(), names: BTreeSet::new() }
    }

    /// Keeps an issuer or authenticator for later.
    pub fn add(
        &mut self,
        number: u64,
        wanted: Result<WantedIdentity, FieldViolation>,
    ) -> Result<(), ApiError> {
        self.check_role()?;
        if self.listed.len() as u64 >= ISSUERS_MAX + AUTHENTICATORS_MAX {
            let rule = format!(
                "a cluster has at most {ISSUERS_MAX} issuers and {AUTHENTICATORS_MAX} authenticators"
            );
            return Err(FieldViolation::new("object", rule).into());
        }
        let wanted = wanted?;
        self.names.insert((wanted.kind, wanted.name.clone()));
        self.listed.push((number, wanted));
        Ok(())
    }

    /// The token is checked only once, because changing an issuer's roles ends the login that applies the file.
    pub fn take_listed(&mut self) -> Result<Vec<(u64, WantedIdentity)>, ApiError> {
        let is_valid = |catalog: &Catalog| {
            catalog.token(&self.author.token.id).is_some_and(|token| !token.has_expired(clock::now()))
        };
        if self.target.read(is_valid) { Ok(std::mem::take(&mut self.listed)) } else { Err(ApiError::Revoked) }
    }

    fn check_role(&self) -> Result<(), ApiError> {
        if self.author.token.allows(ApiAction::Administer) {
            return Ok(());
        }
        Err(ApiError::NeedsGlobalAdmin("issuers and authenticators"))
    }

    /// Creates or replaces an issuer or authenticator. `spaces` are the registries and brokers of the file.
    pub async fn put(
        &self,
        wanted: WantedIdentity,
        spaces: Vec<SpaceId>,
    ) -> Result<pb::ApplyResponse, ApiError> {
        let name = wanted.name.clone();
        let event_type = match wanted.kind {
            IdentityKind::Issuer => "rookery.audit.IssuerService.Put",
            IdentityKind::Authenticator => "rookery.audit.AuthenticatorService.Put",
        };
        let is_dry_run = matches!(self.target, PutTarget::Copy(_));
        let wanted = WantedIdentity { preferred_spaces: spaces, is_dry_run, ..wanted };
        let plan = self.identities.plan(self.target.read(Catalog::clone), wanted).await?;
        let mut change = Change::None;
        if let Some(command) = &plan.command {
            self.make(command, &name, event_type).await?;
            change = if plan.differences.is_empty() { Change::Create } else { Change::Update };
        }
        Ok(pb::ApplyResponse {
            change: change.into(),
            id: name,
            details: plan.differences,
            permission_warnings: plan.warnings,
            ..Default::default()
        })
    }

    /// The registries and brokers that the file's issuers and authenticators send clients to.
    pub fn spaces(&self, catalog: &Catalog) -> Vec<SpaceId> {
        let is_listed = |kind, name: &str| self.names.contains(&(kind, name.to_owned()));
        let issuers = catalog.issuers().filter(|it| is_listed(IdentityKind::Issuer, &it.name));
        let authenticators =
            catalog.authenticators().filter(|it| is_listed(IdentityKind::Authenticator, &it.name));
        let of_issuers = issuers.flat_map(|it| &it.mqtt).map(|binding| binding.identity.space());
        of_issuers.chain(authenticators.map(|it| SpaceId::Registry(it.admission.registry.clone()))).collect()
    }

    /// Returns the stored issuers and authenticators to prune, for each kind that the file lists completely.
    pub fn surplus(&self, options: &pb::ApplyOptions) -> Result<Vec<(IdentityKind, String)>, ApiError> {
        let mut stored = Vec::new();
        let catalog = self.target.read(Catalog::clone);
        if options.lists_all_issuers {
            self.check_role()?;
            stored.extend(catalog.issuers().map(|it| (IdentityKind::Issuer, it.name.to_string())));
        }
        if options.lists_all_authenticators {
            self.check_role()?;
            stored.extend(
                catalog.authenticators().map(|it| (IdentityKind::Authenticator, it.name.to_string())),
            );
        }
        stored.retain(|resource| !self.names.contains(resource));
        Ok(stored)
    }

    pub async fn delete(&self, kind: IdentityKind, name: &str) -> Result<pb::ApplyResponse, ApiError> {
        let event_type = match kind {
            IdentityKind::Issuer => "rookery.audit.IssuerService.Delete",
            IdentityKind::Authenticator => "rookery.audit.AuthenticatorService.Delete",
        };
        self.make(&kind.delete(name), name, event_type).await?;
        Ok(pb::ApplyResponse {
            change: Change::Delete.into(),
            id: name.to_owned(),
            name: name.to_owned(),
            removed_kind: kind.as_str().to_owned(),
            ..Default::default()
        })
    }

    async fn make(&self, command: &Command, name: &str, event_type: &'static str) -> Result<(), ApiError> {
        if let PutTarget::Copy(_) = self.target {
            return Ok(self.target.make(command).await.map(drop)?);
        }
        self.identities.change(command).await?;
        self.author.note(event_type, (name, name), None, Ok(()));
        Ok(())
    }
}
