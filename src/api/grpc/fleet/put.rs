//! Applies one registry, device or broker: merges it with what the cluster has, and proposes the result.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_engine::domain::catalog::{
    Catalog, Command, MergeOptions, MergeReport, Outcome, Put, PutChange, PutResult, Rejection,
};
use rookery_engine::domain::token::ApiAction;
use rookery_engine::store::queues::Queues;
use rookery_engine::store::{CatalogHandle, StoreError};
use rookery_proto::rookery::fleet::v1 as pb;

use super::author::Author;
use super::failure::rejection_of;
use super::prune::ListedItems;
use super::request::{CallOptions, EntryOptions, ObjectOptions};
use super::target::PutTarget;
use super::{access_labels, defaults, queue_limits, report, superseded};
use crate::api::error::ApiError;
use crate::api::revivals;
use crate::api::validate::FieldViolation;

/// While the proposal queue is full, an object is retried this many times, with this pause.
const OVERLOADS_MAX: usize = 100;
const OVERLOAD_PAUSE: Duration = Duration::from_millis(100);
/// How often an object is merged again, because an outside change has overtaken its command.
const MERGES_MAX: usize = 8;

/// The state that all objects of one call share.
pub(super) struct ApplyContext {
    pub machine: PutTarget,
    /// The real catalog, used to check the cluster's data format even in a dry run.
    pub catalog: CatalogHandle,
    pub queues: Queues,
    pub author: Author,
    pub call: CallOptions,
    pub listed: Mutex<ListedItems>,
    /// The number of credentials removed so far, which counts toward `deletions_max`.
    pub removals: AtomicUsize,
}

/// An object that was not rejected.
pub(super) struct AppliedPut {
    /// What the merge has left of the put.
    pub put: Put,
    /// `None` if the whole object was skipped.
    pub result: Option<PutResult>,
    /// The findings, and in `details` the revocations that were loaded first.
    pub answer: pb::ApplyResponse,
}

/// The result of trying to apply one object.
pub(super) struct PutAttempt {
    pub number: u64,
    pub outcome: Result<AppliedPut, (Option<Put>, ApiError)>,
    pub options: ObjectOptions,
}

impl ApplyContext {
    pub fn deletions_max(&self) -> usize {
        usize::try_from(self.call.given.deletions_max).unwrap_or(usize::MAX)
    }

    pub async fn attempt(
        self: Arc<Self>,
        number: u64,
        put: Result<Put, FieldViolation>,
        options: ObjectOptions,
    ) -> PutAttempt {
        let put = match put {
            Ok(put) => put,
            Err(violation) => return PutAttempt { number, outcome: Err((None, violation.into())), options },
        };
        let mut outcome = self.merge_and_put(put.clone(), &options).await;
        for _ in 1..MERGES_MAX {
            if !matches!(
                outcome.as_ref().err().and_then(rejection_of),
                Some(Rejection::ChangedConcurrently { .. })
            ) {
                break;
            }
            outcome = Box::pin(self.merge_and_put(put.clone(), &options)).await;
        }
        PutAttempt { number, outcome: outcome.map_err(|error| (Some(put), error)), options }
    }

    async fn merge_and_put(&self, mut put: Put, options: &ObjectOptions) -> Result<AppliedPut, ApiError> {
        // The permissions come first, because the merge reveals the history of a folder.
        self.machine.read(|catalog| {
            self.author.check(&put.entity, catalog)?;
            self.author.check_folder(&put, catalog)
        })?;
        if let Some(entry) = &options.entry {
            return Box::pin(self.put_space(put, options, entry)).await;
        }
        let states_name = put.attributes.name.is_some();
        let (merged, mut answer) = self.machine.read(|catalog| {
            let superseded_certificates = superseded::remove(&mut put, catalog);
            let has_outdated_certificate = superseded::may_be_outdated(&put, catalog);
            let merge = self.listed.lock().options_of_device(&put, &options.merge, catalog);
            let renames_child = self.call.discards_for_device(&put, catalog);
            let (merged, answer) = merge_put(
                catalog,
                &mut put,
                &MergeOptions { has_outdated_certificate, renames_child, ..merge },
            );
            (merged, pb::ApplyResponse { superseded_certificates, ..answer })
        });
        if merged.is_skipped {
            answer.records_writers |=
                self.machine.read(|it| self.listed.lock().add_skipped(&put, merged.owner, it));
            return Ok(AppliedPut { put, result: None, answer });
        }
        let owner = merged.owner;
        let result = self.put(&put, merged, &mut answer).await?;
        if states_name && put.attributes.name.is_none() {
            self.listed.lock().add_not_renamed(&result.id);
        }
        answer.records_writers |=
            self.machine.read(|catalog| self.listed.lock().add_device(&result.id, owner, catalog));
        Ok(AppliedPut { put, result: Some(result), answer })
    }

    async fn put_space(
        &self,
        stated: Put,
        options: &ObjectOptions,
        entry: &EntryOptions,
    ) -> Result<AppliedPut, ApiError> {
        let view = self.machine.read(Catalog::clone);
        defaults::check(&stated, &view)?;
        let (scope, (name, keys)) =
            (view.scope_of(&stated).unwrap_or_default(), options.file_of(&stated, &self.call));
        let mut merge = MergeOptions {
            file: view.recognize_file(&scope, &name, keys),
            seen: view.seen_revision(&entry.seen),
            ..options.merge.clone()
        };
        let mut put = stated.clone();
        let (mut merged, mut answer) = merge_put(&view, &mut put, &merge);
        let names = [scope.as_str(), stated.attributes.name.as_deref().unwrap_or_default()];
        if !self.call.given.discard
            && !self.call.names_for_discard(&names)
            && let Some(loss) = queue_limits::loss(&self.queues, &put, &view).await?
        {
            merge.withheld_limits = Some(loss);
            put = stated.clone();
            (merged, answer) = merge_put(&view, &mut put, &merge);
        }
        let is_global_admin = self.author.token.allows(ApiAction::Administer);
        let mut unapplied = Vec::new();
        if let Some(listed) = &entry.revocations {
            let loaded = listed.load(self, &put, &merge, !entry.seen.is_empty()).await?;
            (answer.details, unapplied) = (loaded.details, loaded.unapplied);
        }
        let links = entry.links.store((&stated, &put), &self.machine, &self.catalog, is_global_admin).await?;
        unapplied.extend(links.skipped.clone());
        answer.unapplied.extend(unapplied.iter().flat_map(|it| report::answer_of(it).unapplied));
        let mut result = links.add_to(self.put(&put, merged, &mut answer).await?);
        if !answer.details.is_empty() && result.change == PutChange::Unchanged {
            result.change = PutChange::Updated;
        }
        self.listed.lock().add_space(&result.id, merge, options);
        Ok(AppliedPut { put, result: Some(result), answer })
    }

    async fn put(
        &self,
        put: &Put,
        merged: MergeReport,
        answer: &mut pb::ApplyResponse,
    ) -> Result<PutResult, ApiError> {
        let command = Some(Command::Put(put.clone()));
        let command =
            self.machine.read(|it| it.command_of_file(merged.write, command)).expect("there is a put");
        self.catalog.until_writable(&command).await?;
        let counted = self.check_removals(put)?;
        let mut overloads = 0;
        let result = loop {
            match self.machine.make(&command).await {
                Err(StoreError::Overloaded { .. }) if overloads < OVERLOADS_MAX => {
                    overloads += 1;
                    tokio::time::sleep(OVERLOAD_PAUSE).await;
                }
                Ok(Outcome::Put(result)) => break result,
                Ok(outcome) => unreachable!("the outcome of a put is {outcome:?}"),
                Err(error) => {
                    self.removals.fetch_sub(counted, Ordering::Relaxed);
                    return Err(error.into());
                }
            }
        };
        if let PutTarget::Copy(_) = self.machine {
            self.removals.fetch_add(result.removals(), Ordering::Relaxed);
        }
        let needs_value = result.new_passwords().filter(|id| !merged.reused_passwords.contains(id));
        answer.new_passwords = needs_value.map(ToString::to_string).collect();
        answer.accepts_fast_hashes = !answer.new_passwords.is_empty();
        Ok(result)
    }

    /// Enforces `deletions_max` for credentials, and returns how many it has counted. A dry run skips the check, so
    /// that it can report the total.
    fn check_removals(&self, put: &Put) -> Result<usize, ApiError> {
        let (PutTarget::Log(catalog), true) = (&self.machine, put.credentials.is_all) else { return Ok(0) };
        let Ok(plan) = catalog.read(|catalog| catalog.plan_put(put)) else { return Ok(0) };
        let removals = plan.into_result().removals();
        let before = self.removals.fetch_add(removals, Ordering::Relaxed);
        if removals > 0 && before + removals > self.deletions_max() {
            let rule = format!("more than {} credentials would be removed", self.deletions_max());
            return Err(FieldViolation::new("deletions_max", rule).into());
        }
        Ok(removals)
    }
}

fn merge_put(catalog: &Catalog, put: &mut Put, options: &MergeOptions) -> (MergeReport, pb::ApplyResponse) {
    let merged = catalog.merge_put(put, options, &|device, key| access_labels::effect(catalog, device, key));
    let revivals = merged.removals.iter().map(|it| revivals::describe(catalog, put, it)).collect();
    let answer = pb::ApplyResponse { revivals, ..report::answer(&merged) };
    (merged, answer)
}
