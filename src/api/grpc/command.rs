//! `rookery.devices.v1.CommandService`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, MailboxChange, MailboxStep, Resource};
use rookery_engine::domain::device_call::{CallOutcome, TIMEOUT_DEFAULT_S, TIMEOUT_MAX_S};
use rookery_engine::domain::device_command::{
    CommandId, CommandKind, LIFETIME_DEFAULT_S, LIFETIME_MAX_S, MailboxCommand, PAYLOAD_BYTES_MAX,
    SHORT_REPLY_BYTES_MAX, SHOWN_BYTES_MAX,
};
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::not_sent::NotSentCause;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_engine::store::Feature;
use rookery_proto::rookery::devices::v1::{self as pb, command_service_server::CommandService};
use tokio::sync::Semaphore;
use tonic::{Code, Request, Response, Status};

use super::request::{Backend, Call, accept, not_found};
use super::status::scan::{SCANS_MAX, on_own_thread};
use crate::api::access::decision::denied;
use crate::api::audit::{AffectedResource, FailedAfterChange};
use crate::api::convert::timestamp;
use crate::api::error::{ApiError, with_metadata};
use crate::api::validate::{FieldViolation, subtopic};
use crate::api::waiting::{WaitKind, WaitPermit};
use crate::fleet::rollouts::overlap::overtaken_by_command;
use crate::fleet::rollouts::plan::{DeviceInView, PlanCache};
use crate::fleet::rollouts::standing;

/// Maximum number of commands in a response.
const LISTED_MAX: usize = 1000;
/// Maximum long-poll time. Shorter than the idle timeout of load balancers.
const WAIT_MAX_S: u32 = 25;
/// How long after its timeout a call waits for the log entry that finishes it.
const CALL_GRACE: Duration = Duration::from_secs(2);

pub struct CommandApi {
    backend: Backend,
    /// Limits the threads that evaluate the conditions of rollouts.
    evaluations: Arc<Semaphore>,
}

impl CommandApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend, evaluations: Arc::new(Semaphore::new(SCANS_MAX)) }
    }

    fn admit_wait(&self, call: &Call, kind: WaitKind, device: &DeviceId) -> Result<WaitPermit, Status> {
        let space =
            self.backend.catalog.read(|catalog| catalog.principal(device.as_str()).map(|it| it.space()));
        self.backend.admit_wait(call, kind, space.as_ref())
    }

    /// Checks that the caller may send or cancel a command, and names the command in the audit record.
    async fn authorize(
        &self,
        call: &Call,
        device: &DeviceId,
        command: &MailboxCommand,
    ) -> Result<(), ApiError> {
        call.audit.set_detail(audit_detail(command));
        let (catalog, token) = (&self.backend.catalog, &call.caller.token);
        let check = || catalog.read(|catalog| check_role(catalog, token, device, command));
        if check().is_ok() {
            return Ok(());
        }
        // Another node may have just created the device, or allowed the command.
        catalog.catch_up(None).await?;
        check()
    }

    /// Authorizes a new command, and prepares it for the comparison with retries.
    async fn prepare(
        &self,
        call: &Call,
        device: &DeviceId,
        command: MailboxCommand,
    ) -> Result<MailboxCommand, ApiError> {
        self.authorize(call, device, &command).await?;
        let is_repeatable = call.has_idempotency_key() && self.backend.catalog.supports(Feature::SAFE_CALLS);
        Ok(if is_repeatable { command.with_payload_digest() } else { command })
    }

    /// Proxies and HTTP libraries retry by themselves, so only a key keeps a call from being executed twice.
    fn require_key(&self, call: &Call) -> Result<(), ApiError> {
        if call.has_idempotency_key() {
            return Ok(());
        }
        if self.backend.catalog.supports(Feature::SAFE_CALLS) {
            let rule = "is required: send this header with a new value for each call, such as a UUID, and with the \
                        same value for its retries";
            return Err(FieldViolation::new("idempotency-key", rule).into());
        }
        self.backend.event_log.calls.note_missing_key(&call.caller.token.id, clock::now());
        Ok(())
    }

    /// Those of the named rollouts that have selected the device, or will. The command is already stored, so a failed
    /// evaluation keeps all names instead of failing the call.
    async fn selecting(&self, id: &DeviceId, rollouts: Vec<String>) -> Vec<String> {
        if rollouts.is_empty() {
            return rollouts;
        }
        let (catalog, id, mut names) = (self.backend.catalog.view(), id.clone(), rollouts.clone());
        let evaluation = on_own_thread(&self.evaluations, move || {
            let Some(device) = catalog.device(id.as_str()) else { return Ok(names) };
            let (seen, mut plans) =
                (DeviceInView { catalog: &catalog, device, now: clock::now() }, PlanCache::default());
            names.retain(|name| {
                catalog.rollout(&device.registry_id, name).is_some_and(|rollout| {
                    rollout.records.stored(&id).is_some() || standing::is_pending(rollout, seen, &mut plans)
                })
            });
            Ok(names)
        });
        evaluation.await.unwrap_or(rollouts)
    }
}

/// An operator may send and cancel any command, and support staff only the registry's `support_commands`.
fn check_role(
    catalog: &Catalog,
    token: &ApiToken,
    device: &DeviceId,
    command: &MailboxCommand,
) -> Result<(), ApiError> {
    if token.allows(ApiAction::Operate) {
        return Ok(());
    }
    let registry = catalog.require_registry(catalog.require_device(device.as_str())?.registry_id.as_str())?;
    let (folder, allowed) = (&registry.attributes.folder_id, &registry.attributes.sessions.support_commands);
    let subtopic = command.subtopic.as_deref();
    let subject = match subtopic {
        _ if token.allows_in(folder, ApiAction::Operate) => return Ok(()),
        None => "a command without a subtopic".to_owned(),
        Some(text) if !allowed.allows(subtopic) => {
            format!("the subtopic {text:?} is not in the registry's support_commands")
        }
        Some(_) if !command.key.is_empty() => {
            "a command with a key, which replaces other commands".to_owned()
        }
        Some(_) if token.allows_in(folder, ApiAction::Assist) => return Ok(()),
        Some(_) => "a command".to_owned(),
    };
    Err(ApiError::Denied(format!("{subject}: {}", denied(token, ApiAction::Operate, Some(folder)))))
}

fn audit_detail(command: &MailboxCommand) -> String {
    match &command.subtopic {
        Some(subtopic) => format!("command_id={} subtopic={subtopic}", command.id),
        None => format!("command_id={}", command.id),
    }
}

fn command_id(text: &str) -> Result<CommandId, ApiError> {
    CommandId::parse(text).ok_or_else(|| not_found(Resource::Command, text))
}

fn to_pb(device: &DeviceId, command: &MailboxCommand) -> pb::Command {
    pb::Command {
        id: command.id.to_string(),
        status: command.status.as_str().to_owned(),
        done: command.is_done(),
        attempts: command.attempts,
        max_attempts: command.attempts_max,
        failure_reason: command.failure_reason().unwrap_or_default(),
        created_time: Some(timestamp(command.created_at)),
        delivered_time: command.delivered_at.map(timestamp),
        expires_time: Some(timestamp(command.expires_at)),
        reply: command.reply().to_vec().into(),
        replaced_by: command.replaced_by().map(|id| id.to_string()).unwrap_or_default(),
        device_id: device.to_string(),
        subtopic: command.subtopic.as_deref().unwrap_or_default().to_owned(),
        key: command.key.to_string(),
        expect_reply: command.expects_reply,
        payload: command.payload.slice(..command.payload.len().min(SHOWN_BYTES_MAX)),
        overtakes: Vec::new(),
        via_gateway: false,
        call: command.is_call(),
        outcome: command.final_outcome().map_or("", CallOutcome::as_str).to_owned(),
        payload_bytes: command.original_payload_bytes.max(command.payload.len() as u32),
        reply_bytes: command.original_reply_bytes().unwrap_or(command.reply().len() as u32),
    }
}

fn checked_payload(payload: Bytes) -> Result<Bytes, ApiError> {
    if payload.len() > PAYLOAD_BYTES_MAX {
        let rule = format!("must have at most {PAYLOAD_BYTES_MAX} bytes (got {})", payload.len());
        return Err(FieldViolation::new("payload", rule).into());
    }
    Ok(payload)
}

fn called_device(catalog: &Catalog, request: &pb::CallDeviceRequest) -> Result<DeviceId, ApiError> {
    let device = match (&*request.device_id, &*request.registry_id, &*request.device_name) {
        (id, "", "") if !id.is_empty() => catalog.require_device(id)?,
        ("", registry, name) if !registry.is_empty() && !name.is_empty() => {
            let registry = catalog.require_registry(registry)?;
            catalog.device_by_name(&registry.id, name).ok_or_else(|| not_found(Resource::Device, name))?
        }
        _ => {
            let rule = "must be given alone, or be replaced by both registry_id and device_name";
            return Err(FieldViolation::new("device_id", rule).into());
        }
    };
    Ok(device.id.clone())
}

/// The finished call, or the error that says whether the device may have executed it.
fn call_response(device: &DeviceId, call: &MailboxCommand) -> Result<Response<pb::Command>, Status> {
    let (id, resource) = (call.id.to_string(), AffectedResource(device.as_str().into()));
    let mut metadata = vec![("command_id", id.as_str()), ("device_id", device.as_str())];
    let (code, reason, message) = match call.call_outcome() {
        CallOutcome::Answered => {
            let mut response = Response::new(to_pb(device, call));
            response.extensions_mut().insert(resource);
            return Ok(response);
        }
        CallOutcome::NotSent(cause) => {
            metadata.push(("cause", cause.as_str()));
            let topic = if cause == NotSentCause::NotSubscribed {
                format!(" {}", call.topic(device))
            } else {
                String::new()
            };
            (Code::FailedPrecondition, "NOT_SENT", format!("call {id} was not sent: {cause}{topic}"))
        }
        CallOutcome::Unknown => {
            let answer = if call.expects_reply { "reply" } else { "acknowledgement" };
            let message = format!("call {id} got no {answer} in time; the device may have executed it");
            (Code::DeadlineExceeded, "NO_REPLY", message)
        }
    };
    Err(FailedAfterChange(resource).mark(with_metadata(code, &message, reason, &metadata)))
}

impl CommandService for CommandApi {
    async fn call(&self, request: Request<pb::CallDeviceRequest>) -> Result<Response<pb::Command>, Status> {
        let (call, request) = accept(request)?;
        let device = self.backend.catalog.read(|catalog| called_device(catalog, &request))?;
        let timeout_s = Some(at_most("timeout_s", request.timeout_s, TIMEOUT_MAX_S)?)
            .filter(|it| *it > 0)
            .unwrap_or(TIMEOUT_DEFAULT_S);
        let id = CommandId(call.repeatable_number(device.as_str()));
        let command = MailboxCommand {
            subtopic: subtopic("subtopic", &request.subtopic).map_err(ApiError::from)?.map(Into::into),
            expects_reply: !request.no_reply,
            ..MailboxCommand::call(id, checked_payload(request.payload)?, clock::now(), timeout_s)
        };
        let command = self.prepare(&call, &device, command).await?;
        self.require_key(&call)?;
        let _waiting = self.admit_wait(&call, WaitKind::DeviceCall, &device)?;
        let wait = Duration::from_secs(timeout_s.into()) + CALL_GRACE;
        let (counted, created_at) = (self.backend.event_log.calls.begin(), command.created_at);
        let ended = self.backend.catalog_for(&call).call_device(&device, command, wait).await;
        // A retry finds the call of an earlier request, which has counted it.
        counted.end(ended.as_ref().ok().filter(|it| it.created_at == created_at).map(|it| it.call_outcome()));
        call_response(&device, &*ended.map_err(ApiError::from)?)
    }

    async fn send(&self, request: Request<pb::SendCommandRequest>) -> Result<Response<pb::Command>, Status> {
        let (call, request) = accept(request)?;
        let (device, payload) = (DeviceId::new(&request.device_id), checked_payload(request.payload)?);
        let lifetime_s = Some(at_most("expires_in_s", request.expires_in_s, LIFETIME_MAX_S)?)
            .filter(|it| *it > 0)
            .unwrap_or(LIFETIME_DEFAULT_S);
        // A retry with the same idempotency key gets the same ID, which the catalog deduplicates.
        let id = CommandId(call.repeatable_number(device.as_str()));
        let command = MailboxCommand {
            kind: if request.expect_reply { CommandKind::LongReply } else { CommandKind::ShortReply },
            subtopic: subtopic("subtopic", &request.subtopic).map_err(ApiError::from)?.map(Into::into),
            key: request.key.into(),
            expects_reply: request.expect_reply,
            attempts_max: request.max_attempts,
            ..MailboxCommand::new(id, payload, clock::now(), lifetime_s)
        };
        let command = self.prepare(&call, &device, command).await?;
        let sent = self.backend.catalog_for(&call).send_command(&device, command).await;
        let sent = sent.map_err(ApiError::from)?;
        let (overtakes, via_gateway) = self.backend.catalog.read(|catalog| {
            catalog
                .device(device.as_str())
                .map(|it| (overtaken_by_command(catalog, it, &sent), catalog.reports_via_gateway(it)))
                .unwrap_or_default()
        });
        let overtakes = self.selecting(&device, overtakes).await;
        Ok(Response::new(pb::Command { overtakes, via_gateway, ..to_pb(&device, &sent) }))
    }

    async fn get(&self, request: Request<pb::GetCommandRequest>) -> Result<Response<pb::Command>, Status> {
        let (call, request) = accept(request)?;
        let (device, id) = (DeviceId::new(&request.device_id), command_id(&request.command_id)?);
        let wait = Duration::from_secs(at_most("wait_s", request.wait_s, WAIT_MAX_S)?.into());
        let is_pending =
            |catalog: &Catalog| catalog.require_command(&device, id).is_ok_and(|it| !it.is_done());
        let waits = !wait.is_zero() && self.backend.catalog.read(is_pending);
        let _waiting = waits.then(|| self.admit_wait(&call, WaitKind::Other, &device)).transpose()?;
        let found = self.backend.catalog.await_command(&device, id, wait).await;
        Ok(Response::new(to_pb(&device, &*found.map_err(ApiError::from)?)))
    }

    async fn list(
        &self,
        request: Request<pb::ListCommandsRequest>,
    ) -> Result<Response<pb::ListCommandsResponse>, Status> {
        let (_, request) = accept(request)?;
        self.backend.catalog.read(|catalog| {
            let device = &catalog.require_device(&request.device_id).map_err(ApiError::from)?.id;
            let newest = catalog.commands_of(device).iter().rev().take(LISTED_MAX);
            Ok(Response::new(pb::ListCommandsResponse {
                commands: newest
                    .map(|it| to_pb(device, &it.with_reply_up_to(SHORT_REPLY_BYTES_MAX)))
                    .collect(),
            }))
        })
    }

    async fn cancel(
        &self,
        request: Request<pb::CancelCommandRequest>,
    ) -> Result<Response<pb::Command>, Status> {
        let (call, request) = accept(request)?;
        let (device, id) = (DeviceId::new(&request.device_id), command_id(&request.command_id)?);
        let catalog = &self.backend.catalog;
        let find = || catalog.read(|catalog| catalog.require_command(&device, id).cloned());
        if find().is_err() {
            // Another node may have just accepted the command.
            catalog.catch_up(None).await.map_err(ApiError::from)?;
        }
        self.authorize(&call, &device, &*find().map_err(ApiError::from)?).await?;
        let change =
            MailboxChange { device: device.clone(), id, at: clock::now(), step: MailboxStep::Cancel };
        let canceled = self.backend.catalog_for(&call).change_command(change).await;
        Ok(Response::new(to_pb(&device, &*canceled.map_err(ApiError::from)?)))
    }
}

fn at_most(field: &str, number: u32, max: u32) -> Result<u32, ApiError> {
    if number > max {
        return Err(FieldViolation::new(field, format!("must be at most {max} (got {number})")).into());
    }
    Ok(number)
}
