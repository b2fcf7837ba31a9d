//! `rookery.devices.v1.CommandService`.

use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::domain::catalog::{MailboxChange, MailboxStep, Resource};
use rookery_engine::domain::device_command::{
    CommandId, LIFETIME_DEFAULT_S, LIFETIME_MAX_S, MailboxCommand, PAYLOAD_BYTES_MAX, SHOWN_BYTES_MAX,
};
use rookery_engine::domain::id::DeviceId;
use rookery_proto::rookery::devices::v1::{self as pb, command_service_server::CommandService};
use tonic::{Request, Response, Status};

use super::call::{Backend, accept, not_found};
use crate::api::convert::timestamp;
use crate::api::error::ApiError;
use crate::api::validate::{FieldViolation, subtopic};
use crate::fleet::rollouts::overlap::overtaken_by_command;

/// Maximum number of commands in a response.
const LISTED_MAX: usize = 1000;
/// Maximum long-poll time. Shorter than the idle timeout of load balancers.
const WAIT_MAX_S: u32 = 25;

pub struct CommandApi {
    backend: Backend,
}

impl CommandApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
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
    }
}

impl CommandService for CommandApi {
    async fn send(&self, request: Request<pb::SendCommandRequest>) -> Result<Response<pb::Command>, Status> {
        let (call, request) = accept(request)?;
        let (device, bytes) = (DeviceId::new(&request.device_id), request.payload.len());
        if bytes > PAYLOAD_BYTES_MAX {
            let rule = format!("must have at most {PAYLOAD_BYTES_MAX} bytes (got {bytes})");
            return Err(ApiError::from(FieldViolation::new("payload", rule)).into());
        }
        let lifetime_s = Some(at_most("expires_in_s", request.expires_in_s, LIFETIME_MAX_S)?)
            .filter(|it| *it > 0)
            .unwrap_or(LIFETIME_DEFAULT_S);
        // A retry with the same idempotency key gets the same ID, which the catalog deduplicates.
        let id = CommandId(call.repeatable_number(device.as_str()));
        let command = MailboxCommand {
            subtopic: subtopic("subtopic", &request.subtopic).map_err(ApiError::from)?.map(Into::into),
            key: request.key.into(),
            expects_reply: request.expect_reply,
            attempts_max: request.max_attempts,
            ..MailboxCommand::new(id, request.payload, clock::now(), lifetime_s)
        };
        let sent = self
            .backend
            .catalog_for(&call)
            .change_command(MailboxChange::send(device.clone(), command))
            .await;
        let sent = sent.map_err(ApiError::from)?;
        let (overtakes, via_gateway) = self.backend.catalog.read(|catalog| {
            catalog
                .device(device.as_str())
                .map(|it| (overtaken_by_command(catalog, it, &sent), catalog.reports_via_gateway(it)))
                .unwrap_or_default()
        });
        Ok(Response::new(pb::Command { overtakes, via_gateway, ..to_pb(&device, &sent) }))
    }

    async fn get(&self, request: Request<pb::GetCommandRequest>) -> Result<Response<pb::Command>, Status> {
        let (_, request) = accept(request)?;
        let (device, id) = (DeviceId::new(&request.device_id), command_id(&request.command_id)?);
        let wait = Duration::from_secs(at_most("wait_s", request.wait_s, WAIT_MAX_S)?.into());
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
                commands: newest.map(|it| to_pb(device, it)).collect(),
            }))
        })
    }

    async fn cancel(
        &self,
        request: Request<pb::CancelCommandRequest>,
    ) -> Result<Response<pb::Command>, Status> {
        let (call, request) = accept(request)?;
        let (device, id) = (DeviceId::new(&request.device_id), command_id(&request.command_id)?);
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
