//! Applies the objects of a fleet file through the Raft log.
//!
//! Each object is one command, and up to [`IN_FLIGHT_MAX`] are in flight. A dry run does the same on a copy of the
//! catalog. An object that is refused because of another entity, such as an alias that has yet to move, is retried
//! after the rest.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::{Shared, ready};
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _, stream};
use parking_lot::Mutex;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{
    Catalog, Change, Command, Device, Mutation, Outcome, Put, PutChange, PutEntity, PutResult, Rejection,
};
use rookery_engine::domain::id::{FolderId, OperationId};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::store::{CatalogHandle, StoreError, fresh_id};
use rookery_identity::settings::plan::WantedIdentity;
use rookery_proto::google::rpc;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::fleet_object::Object;
use smol_str::SmolStr;
use tokio::sync::mpsc;
use tonic::{Code, Status};

use super::author::Author;
use super::conflict;
use super::defaults;
use super::failure::{aborts_call, field_of, may_succeed_on_retry, rejection_of};
use super::identities::FileIdentities;
use super::outputs::{FileOutputs, ListedOutput};
use super::prune::ListedItems;
use super::queue_limits::DiscardCheck;
use super::request::read;
use super::revocations::PendingRevocations;
use super::screening::{ObjectOptions, RevivalPolicy, Screening};
use super::superseded;
use super::target::PutTarget;
use super::warnings::{self, PermissionWarnings};
use crate::api::convert::fleet::Context;
use crate::api::convert::identity::{wanted_authenticator, wanted_issuer};
use crate::api::error::ApiError;
use crate::api::grpc::call::{Backend, run_blocking};
use crate::api::validate::FieldViolation;
use rookery_engine::domain::token::ApiAction;

/// Maximum number of commands in flight.
const IN_FLIGHT_MAX: usize = 256;

/// Maximum number of passes over conflicting objects. Each pass reverses the order, so that a long chain of names
/// that shift by one is done in one pass.
const ROUNDS_MAX: usize = 8;

/// While the proposal queue is full, an object is retried this many times, with this pause.
const OVERLOADS_MAX: usize = 100;
const OVERLOAD_PAUSE: Duration = Duration::from_millis(100);

pub(super) type Answers = mpsc::Sender<Result<pb::ApplyResponse, Status>>;

/// An object that was not rejected.
struct AppliedPut {
    /// Without what the screening has removed.
    command: Command,
    /// `None` if the whole object was skipped.
    result: Option<PutResult>,
    screening: Screening,
    /// Describes the revocations that were loaded first.
    loaded: Vec<String>,
}

/// The messages of a call after its options.
pub(super) type ApplyRequests = BoxStream<'static, Result<pb::ApplyRequest, Status>>;

/// Applies each object and sends its result.
pub(super) async fn run(
    backend: Backend,
    author: Author,
    options: pb::ApplyOptions,
    requests: ApplyRequests,
    answers: Answers,
) -> Result<(), Status> {
    Box::pin(Apply::new(backend, author, options, answers).run(requests)).await
}

/// The state that all attempts of one call share.
#[derive(Clone)]
struct ApplyContext {
    machine: PutTarget,
    /// The real catalog, used to check the cluster's data format even in a dry run.
    catalog: CatalogHandle,
    discard_check: DiscardCheck,
    author: Author,
    /// The number of credentials removed so far, which counts toward `deletions_max`.
    removals: Arc<AtomicUsize>,
    deletions_max: usize,
    policy: RevivalPolicy,
}

/// The result of trying to apply one object.
struct PutAttempt {
    number: u64,
    outcome: Result<AppliedPut, (Option<Command>, ApiError)>,
    /// Fingerprints of the certificates that were left out.
    superseded_certificates: Vec<String>,
    options: ObjectOptions,
}

/// An object from the request stream, either already attempted or deferred.
enum ReadObject {
    Tried(Box<PutAttempt>),
    /// An output, deferred until its registry or broker is applied.
    Output(ListedOutput),
    /// A deferred issuer or authenticator, with its position in the stream.
    Identity(u64, Result<WantedIdentity, FieldViolation>),
    /// Revocations, which wait for their registry.
    Revocations,
}

/// The state of one `Apply` call.
struct Apply {
    shared: ApplyContext,
    options: pb::ApplyOptions,
    answers: Answers,
    /// Each with its position, its options and its last error.
    postponed: Vec<(u64, Command, ObjectOptions, ApiError)>,
    outputs: FileOutputs,
    identities: FileIdentities,
    listed: ListedItems,
    created: u64,
    updated: u64,
    refused: u64,
    warnings: PermissionWarnings,
}

impl ApplyContext {
    async fn attempt(
        self,
        number: u64,
        mut command: Result<Command, FieldViolation>,
        options: ObjectOptions,
    ) -> PutAttempt {
        command = command.and_then(|it| self.machine.read(|catalog| defaults::complete(it, catalog)));
        let removed = command.as_mut().map(|it| self.machine.read(|catalog| superseded::remove(it, catalog)));
        let superseded_certificates = removed.unwrap_or_default();
        let outcome = match command {
            Ok(command) => {
                self.screen_and_put(command.clone(), &options).await.map_err(|it| (Some(command), it))
            }
            Err(violation) => Err((None, violation.into())),
        };
        PutAttempt { number, outcome, superseded_certificates, options }
    }

    async fn screen_and_put(
        &self,
        mut command: Command,
        options: &ObjectOptions,
    ) -> Result<AppliedPut, ApiError> {
        let Command::Put(put) = &mut command else { unreachable!("every attempt is a put") };
        // The permissions come first, because the screening reveals the history of a folder.
        self.machine.read(|catalog| self.author.check(&put.entity, catalog))?;
        self.machine.read(|catalog| self.author.check_folder(put, catalog))?;
        let screening = self.machine.read(|catalog| Screening::of(put, catalog, self.policy, options));
        if let Some(violation) = screening.violation().filter(|_| self.policy.no_revive) {
            return Err(violation.into());
        }
        if screening.skips_object {
            return Ok(AppliedPut { command, result: None, screening, loaded: Vec::new() });
        }
        let is_global_admin = self.author.token.allows(ApiAction::Administer);
        let loaded = match &options.revocations {
            Some(listed) => Box::pin(listed.load(put, &self.machine, &self.catalog, is_global_admin)).await?,
            None => Vec::new(),
        };
        let links = Box::pin(options.links.store(put, &self.machine, &self.catalog, is_global_admin)).await?;
        let result = Some(links.add_to(self.put(&command).await?));
        Ok(AppliedPut { command, result, screening, loaded })
    }

    async fn put(&self, command: &Command) -> Result<PutResult, ApiError> {
        self.catalog.until_writable(command).await?;
        self.discard_check.run(command, &self.machine).await?;
        self.check_removals(command)?;
        let mut overloads = 0;
        let result = loop {
            match self.machine.make(command).await {
                Err(StoreError::Overloaded { .. }) if overloads < OVERLOADS_MAX => {
                    overloads += 1;
                    tokio::time::sleep(OVERLOAD_PAUSE).await;
                }
                Ok(Outcome::Put(result)) => break result,
                Ok(outcome) => unreachable!("the outcome of a put is {outcome:?}"),
                Err(error) => return Err(error.into()),
            }
        };
        if let PutTarget::Copy(_) = self.machine {
            self.removals.fetch_add(result.removals(), Ordering::Relaxed);
        }
        Ok(result)
    }

    async fn delete(self, device: Arc<Device>, subject: SmolStr) -> Result<Arc<Device>, StoreError> {
        let change = Change::PruneDevice { id: device.id.clone() };
        let (at, operation_id) = (clock::now(), OperationId::new(fresh_id()));
        let mutation = Mutation { at, operation_id, subject, idempotency_key: None, change };
        match self.machine.make(&Command::Mutate(mutation)).await {
            // Another caller may have deleted it first.
            Ok(_) | Err(StoreError::Rejected(Rejection::NotFound { .. })) => Ok(device),
            Err(error) => Err(error),
        }
    }

    /// Enforces `deletions_max` for credentials. A dry run skips the check, so that it can report the total.
    fn check_removals(&self, command: &Command) -> Result<(), ApiError> {
        let (PutTarget::Log(catalog), Command::Put(put)) = (&self.machine, command) else { return Ok(()) };
        if !put.credentials.is_all {
            return Ok(());
        }
        let Ok(plan) = catalog.read(|catalog| catalog.plan_put(put)) else { return Ok(()) };
        let removals = plan.into_result().removals();
        let before = self.removals.fetch_add(removals, Ordering::Relaxed);
        match removals > 0 && before + removals > self.deletions_max {
            true => {
                let rule = format!("more than {} credentials would be removed", self.deletions_max);
                Err(FieldViolation::new("deletions_max", rule).into())
            }
            false => Ok(()),
        }
    }
}

impl Apply {
    fn new(backend: Backend, author: Author, options: pb::ApplyOptions, answers: Answers) -> Self {
        let Backend { catalog, queues, outputs, identities, .. } = backend;
        let machine = match options.dry_run {
            true => PutTarget::Copy(Arc::new(Mutex::new(catalog.view()))),
            false => PutTarget::Log(catalog.clone()),
        };
        let deletions_max = usize::try_from(options.deletions_max).unwrap_or(usize::MAX);
        Self {
            identities: FileIdentities::new(identities, machine.clone(), author.clone()),
            outputs: FileOutputs::new(outputs, machine.clone(), author.clone()),
            shared: ApplyContext {
                machine,
                catalog,
                discard_check: DiscardCheck::new(queues, &options),
                author,
                removals: Arc::default(),
                deletions_max,
                policy: RevivalPolicy::new(&options, clock::now()),
            },
            options,
            answers,
            postponed: Vec::new(),
            listed: ListedItems::default(),
            created: 0,
            updated: 0,
            refused: 0,
            warnings: PermissionWarnings::default(),
        }
    }

    async fn run(mut self, requests: ApplyRequests) -> Result<(), Status> {
        let context = Context {
            folder_id: FolderId::new(&self.options.folder_id),
            registry: None,
            is_dry_run: self.options.dry_run,
            is_prune: self.options.prune,
            kept_labels: self.options.keep_labels.iter().map(SmolStr::new).collect(),
            registry_kept_labels: None,
            registry_omits_passwords: false,
            is_administrator: self.shared.author.token.allows(ApiAction::Administer),
            new_id: String::new(),
        };
        self.take_objects(requests, context).await?;
        self.repeat_postponed().await?;
        self.put_outputs().await?;
        self.put_identities().await?;
        let deleted = match self.options.prune && self.refused == 0 {
            true => self.prune().await?,
            false => 0,
        };
        self.warn_of_topic_lists().await?;
        if !self.options.dry_run {
            let Self { shared, created, updated, refused, .. } = self;
            shared.catalog.until_permissions_in_effect(Duration::ZERO).await;
            let subject = shared.author.subject();
            tracing::info!(%subject, created, updated, deleted, refused, "Apply fleet file");
        }
        Ok(())
    }

    async fn take_objects(&mut self, requests: ApplyRequests, mut context: Context) -> Result<(), Status> {
        let (shared, subject) = (self.shared.clone(), self.shared.author.subject());
        let (mut number, mut last_space, mut revocations) = (0, None, PendingRevocations::default());
        let mut last_registry: Option<Shared<oneshot::Receiver<()>>> = None;
        let objects = requests.map(move |request| {
            let mut request = match request {
                Ok(request) => request,
                Err(status) => return ready(Err(status)).left_future(),
            };
            if let Some(Object::Revocations(part)) = request.object.as_ref().and_then(|it| it.object.as_ref())
            {
                revocations.add(part);
                return ready(Ok(ReadObject::Revocations)).left_future();
            }
            number += 1;
            match (request.object.as_mut().and_then(|it| it.object.as_mut()), last_space) {
                (Some(Object::Registry(_) | Object::Broker(_)), _) => last_space = Some(number),
                (Some(Object::Output(keys)), Some(owner)) => {
                    let listed = ListedOutput { number, owner, keys: Box::new(std::mem::take(keys)) };
                    return ready(Ok(ReadObject::Output(listed))).left_future();
                }
                (Some(Object::Issuer(keys)), _) => {
                    let wanted = wanted_issuer(std::mem::take(keys));
                    return ready(Ok(ReadObject::Identity(number, wanted))).left_future();
                }
                (Some(Object::Authenticator(keys)), _) => {
                    let wanted = wanted_authenticator(std::mem::take(keys));
                    return ready(Ok(ReadObject::Identity(number, wanted))).left_future();
                }
                _ => {}
            }
            let (command, options) = read(&mut context, request, &mut revocations, &subject);
            // A device waits for its registry, which determines the deletions and revocations that apply to it.
            let (sender, registry) = match &command {
                Ok(Command::Put(Put { entity: PutEntity::Registry { .. }, .. })) => {
                    let (sender, receiver) = oneshot::channel::<()>();
                    last_registry = Some(receiver.shared());
                    (Some(sender), None)
                }
                _ => (None, last_registry.clone()),
            };
            let (shared, position) = (shared.clone(), number);
            let attempt = async move {
                if let Some(registry) = registry {
                    let _closed = registry.await;
                }
                let attempt = Box::pin(shared.attempt(position, command, options)).await;
                drop(sender);
                Ok::<_, Status>(ReadObject::Tried(Box::new(attempt)))
            };
            attempt.right_future()
        });
        let mut objects = std::pin::pin!(objects.buffer_unordered(IN_FLIGHT_MAX));
        while let Some(object) = objects.next().await {
            match object? {
                ReadObject::Tried(attempt) => self.take(*attempt).await?,
                ReadObject::Revocations => {}
                ReadObject::Identity(number, wanted) => {
                    if let Err(error) = self.identities.add(number, wanted) {
                        self.refuse(number, error).await?;
                    }
                }
                ReadObject::Output(listed) => {
                    if let Err((number, error)) = self.outputs.add(listed) {
                        self.refuse(number, error).await?;
                    }
                }
            }
        }
        Ok(())
    }

    async fn put_outputs(&mut self) -> Result<(), Status> {
        for listed in self.outputs.take_listed() {
            let number = listed.number;
            let result = self.outputs.put(listed, self.options.discard).await;
            self.report(number, result).await?;
        }
        Ok(())
    }

    async fn put_identities(&mut self) -> Result<(), Status> {
        for (number, wanted) in self.identities.take_listed()? {
            let result = self.identities.put(wanted, self.outputs.spaces()).await;
            self.report(number, result).await?;
        }
        Ok(())
    }

    async fn report(
        &mut self,
        number: u64,
        result: Result<pb::ApplyResponse, ApiError>,
    ) -> Result<(), Status> {
        match result {
            Ok(answer) => {
                self.created += u64::from(answer.change() == pb::apply_response::Change::Create);
                self.updated += u64::from(answer.change() == pb::apply_response::Change::Update);
                self.answer(pb::ApplyResponse { number, ..answer }).await
            }
            Err(error) if aborts_call(&error) => Err(error.into()),
            Err(error) => self.refuse(number, error).await,
        }
    }

    async fn repeat_postponed(&mut self) -> Result<(), Status> {
        for _ in 0..ROUNDS_MAX {
            let postponed = std::mem::take(&mut self.postponed);
            let count = postponed.len();
            let shared = self.shared.clone();
            let attempts = postponed.into_iter().rev();
            let attempts = attempts.map(move |(number, command, options, _)| {
                shared.clone().attempt(number, Ok(command), options)
            });
            let mut attempts = stream::iter(attempts).buffer_unordered(IN_FLIGHT_MAX);
            while let Some(attempt) = attempts.next().await {
                self.take(attempt).await?;
            }
            if self.postponed.len() == count {
                break;
            }
        }
        for (number, _, _, error) in std::mem::take(&mut self.postponed) {
            self.refuse(number, error).await?;
        }
        Ok(())
    }

    async fn take(&mut self, attempt: PutAttempt) -> Result<(), Status> {
        let PutAttempt { number, outcome, superseded_certificates, options } = attempt;
        match outcome {
            Ok(AppliedPut { command, result, screening, loaded }) => {
                let mut answer = screening.into_answer(number);
                if let Some(result) = result {
                    self.remember(number, &command, &result, &options);
                    let warnings = self.shared.machine.read(|it| self.warnings.of_put(it, &command, &result));
                    answer.permission_warnings.extend(warnings);
                    answer.set_change(change_of(result.change));
                    answer.details =
                        result.differences.iter().map(ToString::to_string).chain(loaded).collect();
                    answer.id = result.id.to_string();
                    answer.new_passwords = result.new_passwords().map(ToString::to_string).collect();
                    answer.accepts_fast_hashes = !answer.new_passwords.is_empty();
                }
                self.answer(pb::ApplyResponse { superseded_certificates, ..answer }).await
            }
            Err((Some(command), error)) if may_succeed_on_retry(&error) => {
                self.postponed.push((number, command, options, error));
                Ok(())
            }
            // The other objects would fail in the same way.
            Err((_, error)) if aborts_call(&error) => Err(error.into()),
            Err((_, error)) => self.refuse(number, error).await,
        }
    }

    fn remember(&mut self, number: u64, command: &Command, result: &PutResult, options: &ObjectOptions) {
        match result.change {
            PutChange::Unchanged => {}
            PutChange::Created => self.created += 1,
            PutChange::Updated => self.updated += 1,
        }
        let Command::Put(put) = command else { return };
        self.outputs.note_owner(number, &put.entity, &result.id);
        if !self.options.dry_run {
            let note = |catalog: &Catalog| {
                self.shared.author.note_put(&put.entity, result.change, &result.id, catalog);
            };
            self.shared.machine.read(note);
        }
        if self.options.prune {
            self.shared.machine.read(|it| self.listed.add(&put.entity, &result.id, options.prune_scope, it));
        }
    }

    /// The rules, issuers and authenticators of a registry are known only after the last object.
    async fn warn_of_topic_lists(&self) -> Result<(), Status> {
        let catalog = self.shared.machine.read(Catalog::clone);
        let spaces: BTreeSet<SpaceId> =
            self.outputs.spaces().into_iter().chain(self.identities.spaces(&catalog)).collect();
        for space in &spaces {
            if let Some(answer) = warnings::of_topic_lists(&catalog, space) {
                self.answer(answer).await?;
            }
        }
        Ok(())
    }

    async fn refuse(&mut self, number: u64, error: ApiError) -> Result<(), Status> {
        self.refused += 1;
        let (field, is_denied) = (field_of(&error).to_owned(), error.code() == Code::PermissionDenied);
        let rejection = rejection_of(&error);
        let conflicting_id = rejection.and_then(conflict::conflicting_id).unwrap_or_default().to_owned();
        let message = rejection.map(|rejection| {
            let stored = self.shared.catalog.view();
            let is_new = |id: &str| stored.principal(id).is_none();
            self.shared.machine.read(|planned| conflict::message(rejection, planned, is_new))
        });
        let status = Status::from(error);
        let message = message.unwrap_or_else(|| status.message().to_owned());
        if is_denied {
            self.shared.author.note_refusal(&status);
        }
        let error = rpc::Status { code: status.code().into(), message, details: vec![] };
        self.answer(pb::ApplyResponse {
            number,
            error: Some(error),
            field,
            conflicting_id,
            ..pb::ApplyResponse::default()
        })
        .await
    }

    async fn answer(&self, answer: pb::ApplyResponse) -> Result<(), Status> {
        self.answers.send(Ok(answer)).await.map_err(|_gone| Status::cancelled("the client disconnected"))
    }

    /// Removes unlisted devices and outputs from the file's registries and brokers, and unlisted issuers and
    /// authenticators. Returns the number removed.
    async fn prune(&mut self) -> Result<usize, Status> {
        let catalog = self.shared.machine.read(Catalog::clone);
        let listed = std::mem::take(&mut self.listed);
        let outputs = self.outputs.surplus(&listed).await?;
        // This visits every device of the registries, so it must hold neither the catalog's lock nor a runtime thread.
        let surplus = run_blocking(move || listed.surplus_devices(&catalog)).await?;
        let identities = self.identities.surplus(&self.options)?;
        let count = surplus.len() + outputs.len() + identities.len();
        let total = self.shared.removals.load(Ordering::Relaxed) + count;
        let is_allowed = total <= self.shared.deletions_max;
        if is_allowed || self.options.dry_run {
            for (kind, name) in &identities {
                self.answer(self.identities.delete(*kind, name).await?).await?;
            }
            for output in &outputs {
                self.answer(self.outputs.delete(output).await?).await?;
            }
            let (shared, subject) = (self.shared.clone(), self.shared.author.subject());
            let deletions =
                surplus.into_iter().map(move |device| shared.clone().delete(device, subject.clone()));
            let mut deletions = stream::iter(deletions).buffer_unordered(IN_FLIGHT_MAX);
            while let Some(deleted) = deletions.next().await {
                let device = deleted.map_err(ApiError::from)?;
                let name = self.shared.machine.read(|catalog| {
                    if !self.options.dry_run {
                        let registry = catalog.registry(device.registry_id.as_str());
                        let folder = registry.map(|registry| &registry.attributes.folder_id);
                        self.shared.author.note_deletion(&device, folder);
                    }
                    name_of(catalog, &device)
                });
                let (change, id) = (pb::apply_response::Change::Delete.into(), device.id.to_string());
                self.answer(pb::ApplyResponse { change, id, name, ..pb::ApplyResponse::default() }).await?;
            }
        }
        if is_allowed {
            return Ok(count);
        }
        let max = self.shared.deletions_max;
        let what = match (outputs.is_empty(), identities.is_empty()) {
            (true, true) => "devices",
            (false, true) => "devices, outputs",
            (_, false) => "devices, outputs, issuers, authenticators",
        };
        let text = format!("{total} {what} and credentials would be removed, but the limit is {max}");
        Err(Status::failed_precondition(text))
    }
}

fn name_of(catalog: &Catalog, device: &Device) -> String {
    let registry = catalog.registry(device.registry_id.as_str());
    let registry = registry.map(|registry| registry.attributes.name.as_str()).filter(|name| !name.is_empty());
    let registry = registry.unwrap_or(device.registry_id.as_str());
    format!("{registry}/{}", if device.name.is_empty() { device.id.as_str() } else { &device.name })
}

fn change_of(change: PutChange) -> pb::apply_response::Change {
    match change {
        PutChange::Unchanged => pb::apply_response::Change::None,
        PutChange::Created => pb::apply_response::Change::Create,
        PutChange::Updated => pb::apply_response::Change::Update,
    }
}
