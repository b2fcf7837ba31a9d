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
    Catalog, Change, Command, Device, MergeOptions, Mutation, Put, PutChange, PutEntity, PutResult,
    Rejection, UnlistedFate,
};
use rookery_engine::domain::id::{FolderId, OperationId};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::store::{StoreError, fresh_id};
use rookery_identity::settings::plan::WantedIdentity;
use rookery_proto::google::rpc;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::fleet_object::Object;
use smol_str::SmolStr;
use tokio::sync::mpsc;
use tonic::{Code, Status};

use super::author::Author;
use super::failure::{
    aborts_call, conflicting_part, field_of, is_forbidden_by_state, is_over_quota, may_succeed_on_retry,
    rejection_of,
};
use super::identities::FileIdentities;
use super::outputs::{FileOutputs, ListedOutput};
use super::put::{AppliedPut, ApplyContext, PutAttempt};
use super::request::{CallOptions, ObjectOptions, read};
use super::revocations::PendingRevocations;
use super::target::PutTarget;
use super::warnings::{self, PermissionWarnings};
use super::{conflict, report, superseded};
use crate::api::convert::fleet::Context;
use crate::api::convert::identity::{wanted_authenticator, wanted_issuer};
use crate::api::error::ApiError;
use crate::api::grpc::request::{Backend, run_blocking};
use crate::api::validate::FieldViolation;
use rookery_engine::domain::token::ApiAction;

/// Maximum number of commands in flight.
const IN_FLIGHT_MAX: usize = 256;

/// Maximum number of passes over conflicting objects. Each pass reverses the order, so that a long chain of names
/// that shift by one is done in one pass.
const ROUNDS_MAX: usize = 8;

pub(super) type Answers = mpsc::Sender<Result<pb::ApplyResponse, Status>>;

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

/// An object from the request stream, either already attempted or deferred.
enum ReadObject {
    Tried(Box<PutAttempt>),
    /// An output, deferred until its registry or broker is applied.
    Output(Box<ListedOutput>),
    /// A deferred issuer or authenticator, with its position in the stream.
    Identity(u64, Box<(Result<WantedIdentity, FieldViolation>, MergeOptions)>),
    /// Revocations, which wait for their registry.
    Revocations,
}

/// The state of one `Apply` call.
struct Apply {
    shared: Arc<ApplyContext>,
    answers: Answers,
    /// Each with its position, its options and its last error.
    postponed: Vec<(u64, Put, ObjectOptions, ApiError)>,
    outputs: FileOutputs,
    identities: FileIdentities,
    created: u64,
    updated: u64,
    refused: u64,
    warnings: PermissionWarnings,
}

impl ApplyContext {
    async fn delete(
        self: Arc<Self>,
        device: Arc<Device>,
        subject: SmolStr,
    ) -> Result<Arc<Device>, StoreError> {
        let change = Change::PruneDevice { id: device.id.clone() };
        let (at, operation_id) = (clock::now(), OperationId::new(fresh_id()));
        let mutation = Mutation { at, operation_id, subject, idempotency_key: None, change };
        match self.machine.make(&Command::Mutate(mutation)).await {
            // Another caller may have deleted it first.
            Ok(_) | Err(StoreError::Rejected(Rejection::NotFound { .. })) => Ok(device),
            Err(error) => Err(error),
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
        let identities = FileIdentities::new(identities, machine.clone(), author.clone());
        let call = CallOptions { given: options, started_at: clock::now() };
        let (listed, removals) = (Mutex::default(), AtomicUsize::default());
        let shared = Arc::new(ApplyContext { machine, catalog, queues, author, call, listed, removals });
        Self {
            identities,
            outputs: FileOutputs::new(outputs, Arc::clone(&shared)),
            shared,
            answers,
            postponed: Vec::new(),
            created: 0,
            updated: 0,
            refused: 0,
            warnings: PermissionWarnings::default(),
        }
    }

    fn options(&self) -> &pb::ApplyOptions {
        &self.shared.call.given
    }

    async fn run(mut self, requests: ApplyRequests) -> Result<(), Status> {
        let context = Context {
            folder_id: FolderId::new(&self.options().folder_id),
            registry: None,
            is_dry_run: self.options().dry_run,
            is_prune: self.options().prune,
            kept_labels: self.options().keep_labels.iter().map(SmolStr::new).collect(),
            registry_kept_labels: None,
            registry_omits_passwords: false,
            is_administrator: self.shared.author.token.allows(ApiAction::Administer),
            new_id: String::new(),
        };
        self.take_objects(requests, context).await?;
        self.repeat_postponed().await?;
        self.put_outputs().await?;
        self.put_identities().await?;
        self.record_file().await?;
        let deleted = match self.options().prune && self.refused == 0 {
            true => self.prune().await?,
            false => 0,
        };
        self.warn_of_topic_lists().await?;
        if !self.options().dry_run {
            let Self { shared, created, updated, refused, .. } = self;
            shared.catalog.until_permissions_in_effect(Duration::ZERO).await;
            let subject = shared.author.subject();
            tracing::info!(%subject, created, updated, deleted, refused, "Apply fleet file");
        }
        Ok(())
    }

    async fn take_objects(&mut self, requests: ApplyRequests, mut context: Context) -> Result<(), Status> {
        let (shared, subject) = (Arc::clone(&self.shared), self.shared.author.subject());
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
            let flags = shared.call.flags_of(&request);
            match (request.object.as_mut().and_then(|it| it.object.as_mut()), last_space) {
                (Some(Object::Registry(_) | Object::Broker(_)), _) => last_space = Some(number),
                (Some(Object::Output(keys)), Some(owner)) => {
                    let listed = ListedOutput { number, owner, keys: Box::new(std::mem::take(keys)), flags };
                    return ready(Ok(ReadObject::Output(Box::new(listed)))).left_future();
                }
                (Some(Object::Issuer(keys)), _) => {
                    let wanted = wanted_issuer(std::mem::take(keys));
                    return ready(Ok(ReadObject::Identity(number, Box::new((wanted, flags))))).left_future();
                }
                (Some(Object::Authenticator(keys)), _) => {
                    let wanted = wanted_authenticator(std::mem::take(keys));
                    return ready(Ok(ReadObject::Identity(number, Box::new((wanted, flags))))).left_future();
                }
                _ => {}
            }
            let (put, options) = read((&mut context, &shared.call), request, &mut revocations, &subject);
            // A device waits for its registry, which determines the deletions and revocations that apply to it.
            let (sender, registry) = match &put {
                Ok(Put { entity: PutEntity::Registry { .. }, .. }) => {
                    let (sender, receiver) = oneshot::channel::<()>();
                    last_registry = Some(receiver.shared());
                    (Some(sender), None)
                }
                _ => (None, last_registry.clone()),
            };
            let (shared, position) = (Arc::clone(&shared), number);
            let attempt = async move {
                if let Some(registry) = registry {
                    let _closed = registry.await;
                }
                let attempt = Box::pin(shared.attempt(position, put, options)).await;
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
                    if let Err(error) = self.identities.add(number, wanted.0, wanted.1) {
                        self.refuse(number, error).await?;
                    }
                }
                ReadObject::Output(listed) => {
                    if let Err((number, error)) = self.outputs.add(*listed) {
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
            let result = self.outputs.put(listed).await;
            self.report(number, result).await?;
        }
        Ok(())
    }

    async fn put_identities(&mut self) -> Result<(), Status> {
        let entries = self.shared.listed.lock().entries();
        self.identities.recognize(&self.shared.call.given, entries);
        for (number, wanted, flags) in self.identities.take_listed()? {
            let result = self.identities.put(wanted, flags, self.outputs.spaces()).await;
            // It may name a registry or broker that was skipped.
            let may_lack_space = self.outputs.has_skipped_owners();
            let result = result.or_else(|error| {
                match is_over_quota(&error) || may_lack_space && !aborts_call(&error) {
                    true => Ok(report::skipped(&error)),
                    false => Err(error),
                }
            });
            self.report(number, result).await?;
        }
        Ok(())
    }

    /// Stores whose objects the file has listed.
    async fn record_file(&self) -> Result<(), ApiError> {
        let catalog = self.shared.machine.read(Catalog::clone);
        let writes = self.shared.listed.lock().writes(&catalog);
        for write in writes.into_iter().chain(self.identities.write(&catalog)) {
            let Some(command) = catalog.command_of_file(write, None) else { continue };
            match self.shared.machine.make(&command).await {
                // Another caller may have deleted the registry or broker.
                Ok(_) | Err(StoreError::Rejected(_)) => {}
                Err(error) => return Err(error.into()),
            }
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
            let shared = Arc::clone(&self.shared);
            let attempts = postponed.into_iter().rev();
            let attempts = attempts
                .map(move |(number, put, options, _)| Arc::clone(&shared).attempt(number, Ok(put), options));
            let mut attempts = stream::iter(attempts).buffer_unordered(IN_FLIGHT_MAX);
            while let Some(attempt) = attempts.next().await {
                self.take(attempt).await?;
            }
            if self.postponed.len() == count {
                break;
            }
        }
        for (number, put, options, error) in std::mem::take(&mut self.postponed) {
            Box::pin(self.skip_or_refuse(number, put, options, error)).await?;
        }
        Ok(())
    }

    async fn take(&mut self, attempt: PutAttempt) -> Result<(), Status> {
        let PutAttempt { number, outcome, options } = attempt;
        match outcome {
            Ok(applied) => self.accept(number, applied).await,
            Err((Some(put), error)) if may_succeed_on_retry(&error) => {
                self.postponed.push((number, put, options, error));
                Ok(())
            }
            // The other objects would fail in the same way.
            Err((_, error)) if aborts_call(&error) => Err(error.into()),
            Err((Some(put), error)) => Box::pin(self.skip_or_refuse(number, put, options, error)).await,
            Err((None, error)) => self.refuse(number, error).await,
        }
    }

    async fn accept(&mut self, number: u64, applied: AppliedPut) -> Result<(), Status> {
        let AppliedPut { put, result, mut answer } = applied;
        if let Some(result) = result {
            self.remember(number, &put, &result);
            let warnings = self.shared.machine.read(|it| self.warnings.of_put(it, &put, &result));
            answer.permission_warnings.extend(warnings);
            answer.set_change(change_of(result.change));
            answer.details.splice(..0, result.differences.iter().map(ToString::to_string));
            answer.id = result.id.to_string();
        }
        self.answer(pb::ApplyResponse { number, ..answer }).await
    }

    /// Skips an object that the rest of the cluster has no room for, and rejects any other. Of an existing device, only
    /// the conflicting parts are skipped.
    async fn skip_or_refuse(
        &mut self,
        number: u64,
        mut put: Put,
        mut options: ObjectOptions,
        mut error: ApiError,
    ) -> Result<(), Status> {
        let is_device = matches!(put.entity, PutEntity::Device { .. });
        if is_device && self.outputs.is_owner_skipped(number) {
            return self
                .answer(pb::ApplyResponse { number, ..report::skipped(&"its registry was skipped") })
                .await;
        }
        let mut unapplied = Vec::new();
        loop {
            let catalog = self.shared.machine.read(Catalog::clone);
            let is_foreign = |id: &str| {
                let listed = self.shared.listed.lock();
                let own = listed.options_of_device(&put, &options.merge, &catalog).file;
                listed.is_not_renamed(id)
                    || !listed.has_device(id)
                        && catalog.device(id).is_some_and(|it| own.is_some_and(|own| own.id != it.file))
            };
            if !is_forbidden_by_state(&put, &error, &catalog, is_foreign) {
                return self.report(number, Err(error)).await;
            }
            let part =
                conflicting_part(&error).filter(|(kind, _)| !options.merge.withheld_parts.contains(kind));
            let Some(((kind, key), device)) = part.zip(superseded::existing_device(&put, &catalog)) else {
                if !is_device {
                    self.outputs.note_skipped_owner(number);
                }
                return self.answer(pb::ApplyResponse { number, ..report::skipped(&error) }).await;
            };
            unapplied.extend(report::skipped_part(key, &error).unapplied);
            options.merge.withheld_parts.push(kind);
            put.attributes.id = Some(device.id.as_str().into());
            let attempt = Arc::clone(&self.shared).attempt(number, Ok(put), options).await;
            match attempt.outcome {
                Ok(mut applied) => {
                    applied.answer.unapplied.extend(unapplied);
                    return self.accept(number, applied).await;
                }
                Err((Some(stated), next)) => (put, options, error) = (stated, attempt.options, next),
                Err((None, error)) => return self.report(number, Err(error)).await,
            }
        }
    }

    fn remember(&mut self, number: u64, put: &Put, result: &PutResult) {
        match result.change {
            PutChange::Unchanged => {}
            PutChange::Created => self.created += 1,
            PutChange::Updated => self.updated += 1,
        }
        self.outputs.note_owner(number, &put.entity, &result.id);
        if !self.options().dry_run {
            let note = |catalog: &Catalog| {
                self.shared.author.note_put(&put.entity, result.change, &result.id, catalog);
            };
            self.shared.machine.read(note);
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
        let listed = std::mem::take(&mut *self.shared.listed.lock());
        let (outputs, staying_outputs) = self.outputs.surplus(&listed, &catalog);
        // This visits every device of the registries, so it must hold neither the catalog's lock nor a runtime thread.
        let view = catalog.clone();
        let unlisted = run_blocking(move || listed.surplus_devices(&view)).await?;
        let (identities, staying_identities) = self.identities.surplus(self.options())?;
        for answer in staying_outputs.into_iter().chain(staying_identities) {
            self.answer(answer).await?;
        }
        let mut surplus = Vec::new();
        for (device, fate) in unlisted {
            let UnlistedFate::Leave(part) = fate else {
                surplus.push(device);
                continue;
            };
            let (id, name) = (device.id.to_string(), name_of(&catalog, &device));
            self.answer(pb::ApplyResponse { id, name, ..report::answer_of(&part) }).await?;
        }
        let count = surplus.len() + outputs.len() + identities.len();
        let total = self.shared.removals.load(Ordering::Relaxed) + count;
        let is_allowed = total <= self.shared.deletions_max();
        if is_allowed || self.options().dry_run {
            for (kind, name) in &identities {
                self.answer(self.identities.delete(*kind, name).await?).await?;
            }
            self.delete_devices(surplus, &catalog).await?;
            // Outputs come last, because a revocation must not wait until they have drained.
            for answer in self.outputs.remove(&outputs).await? {
                self.answer(answer).await?;
            }
        }
        if is_allowed {
            return Ok(count);
        }
        let max = self.shared.deletions_max();
        let what = match (outputs.is_empty(), identities.is_empty()) {
            (true, true) => "devices",
            (false, true) => "devices, outputs",
            (_, false) => "devices, outputs, issuers, authenticators",
        };
        let text = format!("{total} {what} and credentials would be removed, but the limit is {max}");
        Err(Status::failed_precondition(text))
    }

    /// `before` still has the devices.
    async fn delete_devices(&self, devices: Vec<Arc<Device>>, before: &Catalog) -> Result<(), Status> {
        let (shared, subject) = (Arc::clone(&self.shared), self.shared.author.subject());
        let deletions =
            devices.into_iter().map(move |device| Arc::clone(&shared).delete(device, subject.clone()));
        let mut deletions = stream::iter(deletions).buffer_unordered(IN_FLIGHT_MAX);
        while let Some(deleted) = deletions.next().await {
            let device = deleted.map_err(ApiError::from)?;
            let mut details = Vec::new();
            if self.options().dry_run {
                let alarms = before.active_alarms_of(&device).count();
                details.extend(before.has_twin(&device).then(|| "twin".to_owned()));
                details.extend((alarms > 0).then(|| format!("active alarms: {alarms}")));
            } else {
                let registry = before.registry(device.registry_id.as_str());
                self.shared.author.note_deletion(&device, registry.map(|it| &it.attributes.folder_id));
            }
            let (change, id, name) =
                (pb::apply_response::Change::Delete.into(), device.id.to_string(), name_of(before, &device));
            self.answer(pb::ApplyResponse { change, id, name, details, ..pb::ApplyResponse::default() })
                .await?;
        }
        Ok(())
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
