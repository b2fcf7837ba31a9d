//! Encodes and decodes device commands.

use std::sync::Arc;

use bytes::Bytes;
use rookery_proto::rookery::storage::v1 as pb;

use super::resource::{own, qos_from_wire, time};
use super::session::{id_from_wire, id_to_wire};
use super::{WireError, required};
use crate::domain::catalog::{MailboxChange, MailboxStep};
use crate::domain::device_command::{
    CommandCarrier, CommandEnding, CommandId, CommandKind, CommandReply, CommandStatus, MailboxCommand,
};
use crate::domain::id::DeviceId;
use crate::domain::not_sent::NotSentCause;
use crate::mqtt::reason::Reason;
use pb::mailbox_change::{Reply, Step};

/// Leaves `device_id` empty. Only snapshots need that field.
pub(super) fn device_command_to_wire(command: &MailboxCommand) -> pb::DeviceCommand {
    pb::DeviceCommand {
        device_id: String::new(),
        id: command.id.0,
        subtopic: command.subtopic.as_deref().map(Into::into),
        key: command.key.to_string(),
        payload: command.payload.clone(),
        properties: Bytes::copy_from_slice(&command.properties),
        expects_reply: command.expects_reply,
        created_at: command.created_at.nanoseconds,
        expires_at: command.expires_at.nanoseconds,
        order_index: command.order_index,
        status: command.status.as_str().to_owned(),
        attempts: command.attempts,
        attempts_max: command.attempts_max,
        carrier: command.carrier.map(|CommandCarrier { connection, qos }| pb::device_command::Carrier {
            connection: Some(id_to_wire(connection)),
            qos: qos.bits().into(),
        }),
        delivered_at: command.delivered_at.map(|at| at.nanoseconds),
        done_at: command.done_at.map(|at| at.nanoseconds),
        reply: Bytes::copy_from_slice(command.reply()),
        replaced_by: command.successor().map(|id| id.0),
        rejected: match command.ending.as_deref() {
            Some(CommandEnding::Rejected(reason)) => Some(reason.byte().into()),
            _ => None,
        },
        is_out_of_attempts: command.ending.as_deref() == Some(&CommandEnding::OutOfAttempts),
        is_over_quota: command.ending.as_deref() == Some(&CommandEnding::OverQuota),
        is_call: command.is_call(),
        keeps_long_reply: command.kind == CommandKind::LongReply,
        payload_bytes: command.original_payload_bytes,
        payload_digest: command.payload_digest,
        reply_bytes: command.original_reply_bytes().unwrap_or(0),
        not_sent: match command.ending.as_deref() {
            Some(CommandEnding::NotSent(cause)) => cause.as_str().to_owned(),
            _ => String::new(),
        },
    }
}

pub(super) fn device_command_from_wire(command: pb::DeviceCommand) -> Result<Arc<MailboxCommand>, WireError> {
    let carrier = |it: pb::device_command::Carrier| -> Result<_, WireError> {
        Ok(CommandCarrier { connection: id_from_wire(it.connection)?, qos: qos_from_wire(it.qos)? })
    };
    Ok(Arc::new(MailboxCommand {
        id: CommandId(command.id),
        kind: match (command.is_call, command.keeps_long_reply) {
            (true, _) => CommandKind::Call,
            (_, true) => CommandKind::LongReply,
            _ => CommandKind::ShortReply,
        },
        subtopic: command.subtopic.map(Into::into),
        key: command.key.into(),
        payload: own(&command.payload),
        original_payload_bytes: command.payload_bytes,
        payload_digest: command.payload_digest,
        properties: command.properties[..].into(),
        expects_reply: command.expects_reply,
        created_at: time(command.created_at),
        expires_at: time(command.expires_at),
        order_index: command.order_index,
        status: required(CommandStatus::parse(&command.status), "status")?,
        attempts: command.attempts,
        attempts_max: command.attempts_max,
        carrier: command.carrier.map(carrier).transpose()?,
        delivered_at: command.delivered_at.map(time),
        done_at: command.done_at.map(time),
        ending: match (command.replaced_by, command.rejected) {
            (Some(id), _) => Some(Box::new(CommandEnding::ReplacedBy(CommandId(id)))),
            (_, Some(code)) => Some(Box::new(CommandEnding::Rejected(reason_from_wire(code)?))),
            _ if command.is_out_of_attempts => Some(Box::new(CommandEnding::OutOfAttempts)),
            _ if command.is_over_quota => Some(Box::new(CommandEnding::OverQuota)),
            _ if !command.not_sent.is_empty() => Some(Box::new(CommandEnding::NotSent(required(
                NotSentCause::parse(&command.not_sent),
                "cause",
            )?))),
            _ => {
                CommandReply { kept: own(&command.reply), original_bytes: command.reply_bytes }.into_ending()
            }
        },
    }))
}

pub(super) fn mailbox_change_to_wire(change: &MailboxChange) -> pb::MailboxChange {
    pb::MailboxChange {
        device_id: change.device.to_string(),
        command_id: change.id.0,
        at: change.at.nanoseconds,
        step: Some(match &change.step {
            MailboxStep::Send(command) => Step::Send(device_command_to_wire(command)),
            MailboxStep::OverQuota(command) => Step::OverQuota(device_command_to_wire(command)),
            MailboxStep::Cancel => Step::Cancel(true),
            MailboxStep::Written(by) => Step::Written(id_to_wire(*by)),
            MailboxStep::Skipped(by) => Step::Skipped(id_to_wire(*by)),
            MailboxStep::Acknowledged => Step::Acknowledged(true),
            MailboxStep::Rejected(reason) => Step::Rejected(reason.byte().into()),
            MailboxStep::Replied(reply, has_failed) => Step::Replied(Reply {
                payload: reply.kept.clone(),
                has_failed: *has_failed,
                original_bytes: reply.original_bytes,
            }),
        }),
    }
}

pub(super) fn mailbox_change_from_wire(change: pb::MailboxChange) -> Result<MailboxChange, WireError> {
    Ok(MailboxChange {
        device: DeviceId::new(change.device_id),
        id: CommandId(change.command_id),
        at: time(change.at),
        step: match required(change.step, "step of a command")? {
            Step::Send(command) | Step::OverQuota(command)
                if command.done_at.is_some() || command.carrier.is_some() =>
            {
                return Err(WireError::Malformed { field: "new command" });
            }
            Step::Send(command) => MailboxStep::Send(device_command_from_wire(command)?),
            Step::OverQuota(command) => MailboxStep::OverQuota(device_command_from_wire(command)?),
            Step::Cancel(_) => MailboxStep::Cancel,
            Step::Written(by) => MailboxStep::Written(id_from_wire(Some(by))?),
            Step::Skipped(by) => MailboxStep::Skipped(id_from_wire(Some(by))?),
            Step::Acknowledged(_) => MailboxStep::Acknowledged,
            Step::Rejected(code) => MailboxStep::Rejected(reason_from_wire(code)?),
            Step::Replied(Reply { payload, has_failed, original_bytes }) => {
                MailboxStep::Replied(CommandReply { kept: own(&payload), original_bytes }, has_failed)
            }
        },
    })
}

fn reason_from_wire(code: u32) -> Result<Reason, WireError> {
    u8::try_from(code).ok().and_then(Reason::from_byte).ok_or(WireError::Malformed { field: "reason code" })
}
