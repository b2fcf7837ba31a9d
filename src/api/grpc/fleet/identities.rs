//! The issuers and authenticators of a fleet file. They are written last, because they refer to its registries.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::report;
use pb::apply_response::Change;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{
    CLUSTER_SCOPE, Catalog, Command, FileListing, FileWrite, FleetPart, MergeOptions, ObjectState, PartKind,
    UnlistedFate,
};
use rookery_engine::domain::identity::{AUTHENTICATORS_MAX, ISSUERS_MAX};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::token::ApiAction;
use rookery_identity::Identities;
use rookery_identity::settings::plan::WantedIdentity;
use rookery_identity::settings::resource::IdentityKind;
use rookery_proto::rookery::fleet::v1 as pb;
use smol_str::SmolStr;

use super::author::Author;
use super::target::PutTarget;
use crate::api::error::ApiError;
use crate::api::validate::FieldViolation;

pub(super) type IdentityName = (IdentityKind, String);
/// An issuer or authenticator, with its position in the stream and its flags.
pub(super) type ListedIdentity = (u64, WantedIdentity, MergeOptions);

/// The issuers and authenticators of one call.
pub(super) struct FileIdentities {
    identities: Arc<Identities>,
    target: PutTarget,
    author: Author,
    /// The deferred objects, with their positions in the stream.
    listed: Vec<ListedIdentity>,
    /// Known once the registries and brokers of the file are.
    listing: FileListing,
    names: BTreeSet<IdentityName>,
}

impl FileIdentities {
    pub fn new(identities: Arc<Identities>, target: PutTarget, author: Author) -> Self {
        let listing = FileListing::new(CLUSTER_SCOPE.into(), MergeOptions::default());
        Self { identities, target, author, listing, listed: Vec::new(), names: BTreeSet::new() }
    }

    /// Keeps an issuer or authenticator for later.
    pub fn add(
        &mut self,
        number: u64,
        wanted: Result<WantedIdentity, FieldViolation>,
        flags: MergeOptions,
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
        self.listed.push((number, wanted, flags));
        Ok(())
    }

    /// The token is checked only once, because changing an issuer's roles ends the login that applies the file.
    pub fn take_listed(&mut self) -> Result<Vec<ListedIdentity>, ApiError> {
        let is_valid = |catalog: &Catalog| {
            catalog.token(&self.author.token.id).is_some_and(|token| !token.has_expired(clock::now()))
        };
        if self.target.read(is_valid) { Ok(std::mem::take(&mut self.listed)) } else { Err(ApiError::Revoked) }
    }

    /// Recognizes the file by the keys of its other entries. `seen` is the latest outside change that those contain.
    pub fn recognize(
        &mut self,
        options: &pb::ApplyOptions,
        (mut keys, seen): (BTreeSet<SmolStr>, Option<u64>),
    ) {
        let lists =
            [("issuers", options.lists_all_issuers), ("authenticators", options.lists_all_authenticators)];
        keys.extend(lists.into_iter().filter(|(_, is_listed)| *is_listed).map(|(key, _)| SmolStr::new(key)));
        let file =
            self.target.read(|catalog| catalog.recognize_file(CLUSTER_SCOPE, &options.file_name, keys));
        let options = MergeOptions {
            file: file.filter(|_| self.check_role().is_ok()),
            seen,
            prunes: options.prune,
            ..MergeOptions::default()
        };
        self.listing = FileListing::new(CLUSTER_SCOPE.into(), options);
    }

    /// The new record of the file, if it lists an issuer or authenticator.
    pub fn write(&self, catalog: &Catalog) -> Option<FileWrite> {
        (!self.names.is_empty()).then(|| self.listing.write(catalog))
    }

    fn check_role(&self) -> Result<(), ApiError> {
        if self.author.token.allows(ApiAction::Administer) {
            return Ok(());
        }
        Err(ApiError::NeedsGlobalAdmin("issuers and authenticators"))
    }

    /// Creates or replaces an issuer or authenticator. `spaces` are the registries and brokers of the file.
    pub async fn put(
        &mut self,
        wanted: WantedIdentity,
        flags: MergeOptions,
        spaces: Vec<SpaceId>,
    ) -> Result<pb::ApplyResponse, ApiError> {
        let (kind, name, catalog) = (wanted.kind, wanted.name.clone(), self.target.read(Catalog::clone));
        let event_type = match wanted.kind {
            IdentityKind::Issuer => "rookery.audit.IssuerService.Put",
            IdentityKind::Authenticator => "rookery.audit.AuthenticatorService.Put",
        };
        let is_dry_run = matches!(self.target, PutTarget::Copy(_));
        let wanted = WantedIdentity { preferred_spaces: spaces, is_dry_run, ..wanted };
        let plan = self.identities.plan(catalog.clone(), wanted).await;
        let exists = match kind {
            IdentityKind::Issuer => catalog.issuer(&name).is_some(),
            IdentityKind::Authenticator => catalog.authenticator(&name).is_some(),
        };
        let (state, change) = match &plan {
            _ if !exists => (ObjectState::Missing, Change::Create),
            Ok(plan) if plan.command.is_none() => (ObjectState::Equal, Change::None),
            _ => (ObjectState::Different, Change::Update),
        };
        let options = MergeOptions {
            file: self.listing.options.file.clone(),
            seen: self.listing.options.seen,
            ..flags
        };
        let merged = catalog.merge_object(CLUSTER_SCOPE, part_of(kind, &name), state, &options);
        let mut answer = report::answer(&merged);
        answer.records_writers |= self.listing.note(&catalog, merged.owner);
        if merged.is_skipped {
            return Ok(answer);
        }
        let plan = plan?;
        match catalog.command_of_file(merged.write, plan.command) {
            Some(command) if state == ObjectState::Equal => drop(self.target.make(&command).await?),
            Some(command) => self.make(&command, &name, event_type).await?,
            None => {}
        }
        let (details, permission_warnings) = (plan.differences, plan.warnings);
        Ok(pb::ApplyResponse { change: change.into(), id: name, details, permission_warnings, ..answer })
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

    /// The unlisted issuers and authenticators to remove, and the responses for those that stay.
    pub fn surplus(
        &self,
        options: &pb::ApplyOptions,
    ) -> Result<(Vec<IdentityName>, Vec<pb::ApplyResponse>), ApiError> {
        if options.lists_all_issuers || options.lists_all_authenticators {
            self.check_role()?;
        }
        let (catalog, mut surplus, mut staying) = (self.target.read(Catalog::clone), Vec::new(), Vec::new());
        let issuers = catalog
            .issuers()
            .map(|it| ((IdentityKind::Issuer, it.name.to_string()), options.lists_all_issuers));
        let others = catalog
            .authenticators()
            .map(|it| ((IdentityKind::Authenticator, it.name.to_string()), options.lists_all_authenticators));
        for ((kind, name), is_listed_kind) in issuers.chain(others).filter(|(it, _)| !self.names.contains(it))
        {
            match self.listing.fate_of_object(&catalog, &part_of(kind, &name), is_listed_kind) {
                UnlistedFate::Remove => surplus.push((kind, name)),
                UnlistedFate::Leave(part) => staying.push(pb::ApplyResponse {
                    name,
                    removed_kind: kind.as_str().to_owned(),
                    ..report::answer_of(&part)
                }),
                UnlistedFate::Ignore => {}
            }
        }
        Ok((surplus, staying))
    }

    pub async fn delete(&self, kind: IdentityKind, name: &str) -> Result<pb::ApplyResponse, ApiError> {
        let event_type = match kind {
            IdentityKind::Issuer => "rookery.audit.IssuerService.Delete",
            IdentityKind::Authenticator => "rookery.audit.AuthenticatorService.Delete",
        };
        let command = self
            .target
            .read(|it| it.pruning_command(CLUSTER_SCOPE, part_of(kind, name), kind.delete(name), true));
        self.make(&command, name, event_type).await?;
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

fn part_of(kind: IdentityKind, name: &str) -> FleetPart {
    match kind {
        IdentityKind::Issuer => FleetPart::new(PartKind::Issuer, name),
        IdentityKind::Authenticator => FleetPart::new(PartKind::Authenticator, name),
    }
}
