//! Encodes and decodes catalog commands for the Raft log.

use super::writers::{attributed_from_wire, attributed_to_wire};
use bytes::Bytes;
use prost::Message as _;
use rookery_proto::rookery::storage::v1 as pb;

use super::alarms::{alarm_change_from_wire, alarm_change_to_wire};
use super::change::{change_from_wire, change_to_wire};
use super::delayed::{delayed_from_wire, delayed_to_wire};
use super::exchanges::{tag_from_wire, tag_to_wire};
use super::identity::{identity_change_from_wire, identity_change_to_wire};
use super::mailbox::{mailbox_change_from_wire, mailbox_change_to_wire};
use super::outputs::{output_change_from_wire, output_change_to_wire};
use super::partitions::{
    changes_from_wire, changes_to_wire, stamps_from_wire, stamps_to_wire, storage_from_wire, storage_to_wire,
};
use super::persistent::{backup_from_wire, backup_to_wire, pause_from_wire, pause_to_wire};
use super::persistent::{stamp_from_wire, stamp_to_wire};
use super::provisioning::{
    decisions_from_wire, decisions_to_wire, provisioning_change_from_wire, provisioning_change_to_wire,
};
use super::put::{put_from_wire, put_to_wire};
use super::quotas::{
    limit_changes_from_wire, limit_changes_to_wire, quota_changes_from_wire, quotas_to_wire,
};
use super::resource::{
    digest, key_from_wire, key_to_wire, limits_from_wire, limits_to_wire, monitoring_from_wire,
    monitoring_to_wire, own, publisher_from_wire, publisher_to_wire, qos_from_wire, space_from_wire,
    space_to_wire, time, token_from_wire, token_to_wire,
};
use super::revocations::{revocation_change_from_wire, revocation_change_to_wire};
use super::rollouts::{rollout_change_from_wire, rollout_change_to_wire};
use super::session::{
    close_from_wire, close_to_wire, id_from_wire, id_to_wire, open_from_wire, open_to_wire,
    subscriptions_from_wire, subscriptions_to_wire,
};
use super::silence::{silence_change_from_wire, silence_change_to_wire};
use super::{WireError, is_known, required};
use crate::domain::catalog::{
    CertificateLocation, CleanCertificates, Command, CommandPart, ConfigResend, LastSeen, Mutation, NewToken,
    SetPermanent, TokenCondition,
};
use crate::domain::id::{DeviceId, OperationId, RegistryId, TokenId};
use crate::domain::rollout::change::OverriddenRollout;
use crate::domain::running_time::PauseChange;
use crate::domain::session::SessionId;
use pb::clean_certificates::text::Place;
use pb::command::Body;

/// The bytes of a command for the log, in the format that the cluster writes.
pub fn encode_command(command: &Command, format: u32) -> Bytes {
    if let Command::SetPermanent(message) = command
        && let Some(bytes) = super::stored_command::encode(message, format)
    {
        return bytes;
    }
    let body = match command {
        Command::Mutate(mutation) => Body::Mutate(mutation_to_wire(mutation)),
        Command::CreateToken(new) => Body::CreateToken(pb::CreateToken {
            token: Some(token_to_wire(&new.token)),
            condition: condition_to_wire(new.condition).into(),
        }),
        Command::RevokeToken { id } => Body::RevokeToken(pb::RevokeToken { id: id.to_string() }),
        Command::SetPermanent(message) => Body::SetPermanent(permanent_to_wire(message)),
        Command::StoreDelayed(message, delay) => Body::StoreDelayed(delayed_to_wire(message, *delay)),
        Command::LastSeen(batch) => {
            Body::LastSeen(pb::LastSeenBatch { entries: batch.iter().map(last_seen_to_wire).collect() })
        }
        Command::ChangeSilence(change) => Body::ChangeSilence(silence_change_to_wire(change)),
        Command::SetLimits(limits) => Body::SetLimits(limits_to_wire(limits)),
        Command::ChangeLimits(limits, keys) => Body::ChangeLimits(limit_changes_to_wire(limits, keys)),
        Command::ChangeQuotas(folder, changes) => Body::ChangeQuotas(quotas_to_wire(folder, changes)),
        Command::OpenSession(open) => Body::OpenSession(open_to_wire(open)),
        Command::CloseSession(close) => Body::CloseSession(close_to_wire(close)),
        Command::ChangeSubscriptions(change) => Body::ChangeSubscriptions(subscriptions_to_wire(change)),
        Command::CleanCertificates(clean) => Body::CleanCertificates(clean_to_wire(clean)),
        Command::DecideStrictness(decisions) => Body::DecideStrictness(decisions_to_wire(decisions)),
        Command::Put(put) => Body::Put(put_to_wire(put)),
        Command::Attributed(change) => Body::Attributed(attributed_to_wire(change, format)),
        Command::Part(part) => Body::Part(part_to_wire(part)),
        Command::DeleteSession { id } => Body::DeleteSession(id_to_wire(*id)),
        Command::ChangeOutput(change) => Body::ChangeOutput(output_change_to_wire(change)),
        Command::ChangeAlarms(change) => Body::ChangeAlarms(alarm_change_to_wire(change)),
        Command::ChangeIdentity(change) => Body::ChangeIdentity(identity_change_to_wire(change)),
        Command::ChangeMailbox(change) => Body::ChangeMailbox(mailbox_change_to_wire(change)),
        Command::ChangeRollout(change) => Body::ChangeRollout(rollout_change_to_wire(change)),
        Command::ChangeOnboarding(registry, change) => {
            Body::ChangeOnboarding(provisioning_change_to_wire(registry, change))
        }
        Command::ChangeRevocations(change) => Body::ChangeRevocations(revocation_change_to_wire(change)),
        Command::ReplaceStored(message, version) => Body::ReplaceStored(pb::ReplaceStored {
            message: Some(permanent_to_wire(message)),
            version: *version,
            overridden: Vec::new(),
        }),
        Command::OverrideConfig(message, version, rollouts) => Body::ReplaceStored(pb::ReplaceStored {
            message: Some(permanent_to_wire(message)),
            version: *version,
            overridden: rollouts
                .iter()
                .map(|it| pb::OverriddenRollout { id: it.id, is_whole: it.is_whole })
                .collect(),
        }),
        Command::ResendConfigs(resend) => Body::ResendConfigs(pb::ResendConfigs {
            registry_id: resend.registry.to_string(),
            topics: resend.topics.iter().map(ToString::to_string).collect(),
            at: resend.at.nanoseconds,
        }),
        Command::TokenUsed { id, at } => {
            Body::TokenUsed(pb::TokenUse { id: id.to_string(), at: at.nanoseconds })
        }
        Command::DiscardOperations(ids) => {
            Body::DiscardOperations(pb::OperationIds { ids: ids.iter().map(ToString::to_string).collect() })
        }
        Command::Tick { now } => Body::Tick(now.nanoseconds),
        Command::ChangePauses(PauseChange::Add(pause)) => Body::AddPause(pause_to_wire(*pause)),
        Command::ChangePauses(PauseChange::Remove(pause)) => Body::RemovePause(pause_to_wire(*pause)),
        Command::RecordBackup(backup) => Body::RecordBackup(backup_to_wire(*backup)),
        Command::SpoolTaken(reports) => Body::SpoolTaken(stamps_to_wire(reports)),
        Command::DiscardSpooled(stamps) => Body::DiscardSpooled(pb::SpoolStamps {
            stamps: stamps.iter().copied().map(stamp_to_wire).collect(),
        }),
        Command::Place(changes) => Body::Place(changes_to_wire(changes)),
        Command::PlaceAfterLoss(changes, at) => Body::PlaceAfterLoss(pb::LossyPlacement {
            changes: Some(changes_to_wire(changes)),
            at: at.nanoseconds,
        }),
        Command::AcknowledgeLosses(seen) => Body::AcknowledgeLosses(stamps_to_wire(seen)),
        Command::SettlePartitions(reports) => Body::SettlePartitions(stamps_to_wire(reports)),
        Command::Evacuate { node, until } => {
            Body::Evacuate(pb::Evacuation { node: *node, until: until.map(|until| until.nanoseconds) })
        }
        Command::SetStorage { node, settings } => Body::SetStorage(storage_to_wire(*node, settings.as_ref())),
    };
    pb::Command { version: format, body: Some(body) }.encode_to_vec().into()
}

/// Decodes a logged command and its format. `newest` is the newest format that this release knows.
///
/// # Errors
/// [`WireError`] if it was not written by this version of the server or an older one.
pub fn decode_command(bytes: Bytes, newest: u32) -> Result<(Command, u32), WireError> {
    if let Some((message, format)) = super::stored_command::decode(&bytes)
        && is_known(format, newest)
    {
        return Ok((Command::SetPermanent(message), format));
    }
    let command = pb::Command::decode(bytes)?;
    if !is_known(command.version, newest) {
        return Err(WireError::UnknownVersion { found: command.version, newest_known: newest });
    }
    Ok((command_from_wire(required(command.body, "command body")?)?, command.version))
}

pub(super) fn command_from_wire(body: Body) -> Result<Command, WireError> {
    Ok(match body {
        Body::Mutate(mutation) => Command::Mutate(mutation_from_wire(mutation)?),
        Body::CreateToken(new) => Command::CreateToken(NewToken {
            condition: condition_from_wire(&new)?,
            token: token_from_wire(required(new.token, "token")?)?,
        }),
        Body::RevokeToken(revoke) => Command::RevokeToken { id: TokenId::new(revoke.id) },
        Body::SetPermanent(message) => Command::SetPermanent(permanent_from_wire(message)?),
        Body::StoreDelayed(delayed) => delayed_from_wire(delayed)?,
        Body::LastSeen(batch) => {
            let entries = batch.entries.into_iter().map(last_seen_from_wire);
            Command::LastSeen(entries.collect::<Result<_, _>>()?)
        }
        Body::ChangeSilence(change) => Command::ChangeSilence(silence_change_from_wire(change)?),
        Body::SetLimits(limits) => Command::SetLimits(limits_from_wire(limits)),
        Body::ChangeLimits(changes) => limit_changes_from_wire(changes)?,
        Body::ChangeQuotas(changes) => quota_changes_from_wire(&changes)?,
        Body::OpenSession(open) => Command::OpenSession(open_from_wire(open)?),
        Body::CloseSession(close) => Command::CloseSession(close_from_wire(close)?),
        Body::ChangeSubscriptions(change) => Command::ChangeSubscriptions(subscriptions_from_wire(change)?),
        Body::CleanCertificates(clean) => Command::CleanCertificates(clean_from_wire(clean)?),
        Body::DecideStrictness(list) => decisions_from_wire(&list)?,
        Body::Put(put) => Command::Put(put_from_wire(put)?),
        Body::Attributed(change) => attributed_from_wire(change)?,
        Body::Part(part) => Command::Part(part_from_wire(&part)),
        Body::DeleteSession(id) => Command::DeleteSession { id: id_from_wire(Some(id))? },
        Body::ChangeOutput(change) => Command::ChangeOutput(output_change_from_wire(change)?),
        Body::ChangeAlarms(change) => Command::ChangeAlarms(alarm_change_from_wire(change)?),
        Body::ChangeIdentity(change) => Command::ChangeIdentity(identity_change_from_wire(change)?),
        Body::ChangeMailbox(change) => Command::ChangeMailbox(mailbox_change_from_wire(change)?),
        Body::ChangeRollout(change) => Command::ChangeRollout(rollout_change_from_wire(change)?),
        Body::ChangeOnboarding(change) => provisioning_change_from_wire(change)?,
        Body::ChangeRevocations(change) => Command::ChangeRevocations(revocation_change_from_wire(change)?),
        Body::ReplaceStored(it) => replacement_from_wire(it)?,
        Body::ResendConfigs(resend) => Command::ResendConfigs(ConfigResend {
            registry: RegistryId::new(resend.registry_id),
            topics: resend.topics.into_iter().map(Into::into).collect(),
            at: time(resend.at),
        }),
        Body::TokenUsed(used) => Command::TokenUsed { id: TokenId::new(used.id), at: time(used.at) },
        Body::DiscardOperations(list) => {
            Command::DiscardOperations(list.ids.into_iter().map(OperationId::new).collect())
        }
        Body::Tick(now) => Command::Tick { now: time(now) },
        Body::AddPause(pause) => Command::ChangePauses(PauseChange::Add(pause_from_wire(pause))),
        Body::RemovePause(pause) => Command::ChangePauses(PauseChange::Remove(pause_from_wire(pause))),
        Body::RecordBackup(backup) => Command::RecordBackup(backup_from_wire(backup)),
        Body::SpoolTaken(reports) => Command::SpoolTaken(stamps_from_wire(reports)?),
        Body::DiscardSpooled(pb::SpoolStamps { stamps }) => {
            let stamps = stamps.into_iter().map(Some).map(stamp_from_wire);
            Command::DiscardSpooled(stamps.collect::<Result<_, _>>()?)
        }
        Body::Place(changes) => Command::Place(changes_from_wire(changes)?),
        Body::PlaceAfterLoss(it) => {
            Command::PlaceAfterLoss(changes_from_wire(required(it.changes, "changes")?)?, time(it.at))
        }
        Body::AcknowledgeLosses(seen) => Command::AcknowledgeLosses(stamps_from_wire(seen)?),
        Body::SettlePartitions(reports) => Command::SettlePartitions(stamps_from_wire(reports)?),
        Body::Evacuate(pb::Evacuation { node, until }) => Command::Evacuate { node, until: until.map(time) },
        Body::SetStorage(pb::NodeStorage { node, settings }) => {
            Command::SetStorage { node, settings: settings.map(storage_from_wire).transpose()? }
        }
    })
}

pub(super) fn part_to_wire(part: &CommandPart) -> pb::CommandPart {
    let CommandPart { command, number, is_last, at, ref bytes } = *part;
    pb::CommandPart { command, number, is_last, at: at.nanoseconds, data: bytes.clone() }
}

pub(super) fn part_from_wire(part: &pb::CommandPart) -> CommandPart {
    let pb::CommandPart { command, number, is_last, at, ref data } = *part;
    CommandPart { command, number, is_last, at: time(at), bytes: own(data) }
}

fn condition_to_wire(condition: TokenCondition) -> pb::create_token::Condition {
    match condition {
        TokenCondition::Always => pb::create_token::Condition::Always,
        TokenCondition::NoAdministrator => pb::create_token::Condition::NoAdministrator,
        TokenCondition::NewSecret => pb::create_token::Condition::NewSecret,
    }
}

fn condition_from_wire(new: &pb::CreateToken) -> Result<TokenCondition, WireError> {
    match new.condition() {
        pb::create_token::Condition::Always => Ok(TokenCondition::Always),
        pb::create_token::Condition::NoAdministrator => Ok(TokenCondition::NoAdministrator),
        pb::create_token::Condition::NewSecret => Ok(TokenCondition::NewSecret),
        pb::create_token::Condition::Unspecified => {
            Err(WireError::UnknownValue { field: "condition", value: new.condition.into() })
        }
    }
}

/// Packs a session ID into two integers.
pub(super) fn origin_to_wire(origin: Option<SessionId>) -> (u64, u64) {
    origin.map_or((0, 0), |session| {
        let pair = |high: u32, low: u32| u64::from(high) << 32 | u64::from(low);
        (pair(session.node, session.generation), pair(session.shard.into(), session.index))
    })
}

pub(super) fn permanent_to_wire(message: &SetPermanent) -> pb::SetPermanent {
    let (origin_node, origin_number) = origin_to_wire(message.origin);
    pb::SetPermanent {
        space: Some(space_to_wire(&message.space)),
        topic: message.topic.to_string(),
        payload: message.payload.clone(),
        qos: message.qos.bits().into(),
        at: message.at.nanoseconds,
        origin_node,
        origin_number,
        publisher: publisher_to_wire(message.publisher.as_ref()),
        properties: message.properties.clone(),
        tag: message.tag.map(tag_to_wire),
    }
}

/// Unpacks a session ID from two integers. Node ID 0 is never assigned, and means `None`.
pub(super) fn origin_from_wire(node: u64, number: u64) -> Option<SessionId> {
    let parts = |pair: u64| Some((u32::try_from(pair >> 32).ok()?, u32::try_from(pair & 0xffff_ffff).ok()?));
    let ((node, generation), (shard, index)) = (parts(node)?, parts(number)?);
    let shard = u16::try_from(shard).ok()?;
    (node != 0).then_some(SessionId { node, shard, index, generation })
}

pub(super) fn permanent_from_wire(message: pb::SetPermanent) -> Result<SetPermanent, WireError> {
    Ok(SetPermanent {
        space: space_from_wire(message.space)?,
        topic: message.topic.into(),
        payload: own(&message.payload),
        properties: own(&message.properties),
        qos: qos_from_wire(message.qos)?,
        at: time(message.at),
        origin: origin_from_wire(message.origin_node, message.origin_number),
        publisher: publisher_from_wire(message.publisher),
        tag: message.tag.map(tag_from_wire).transpose()?,
    })
}

fn last_seen_to_wire(entry: &LastSeen) -> pb::last_seen_batch::Entry {
    pb::last_seen_batch::Entry {
        device_id: entry.device_id.to_string(),
        monitoring: Some(monitoring_to_wire(&entry.monitoring)),
    }
}

fn last_seen_from_wire(entry: pb::last_seen_batch::Entry) -> Result<LastSeen, WireError> {
    let monitoring = monitoring_from_wire(entry.monitoring)?;
    Ok(LastSeen { device_id: DeviceId::new(entry.device_id), monitoring })
}

fn clean_to_wire(clean: &CleanCertificates) -> pb::CleanCertificates {
    let texts = clean.texts.iter().map(|(location, text)| pb::clean_certificates::Text {
        place: Some(match location {
            CertificateLocation::Credential { digest, created_at } => {
                Place::Credential(pb::clean_certificates::Credential {
                    digest: Bytes::copy_from_slice(digest),
                    created_at: created_at.nanoseconds,
                })
            }
            CertificateLocation::Operation(id) => Place::OperationId(id.to_string()),
        }),
        certificate_data: text.to_string(),
    });
    pb::CleanCertificates { texts: texts.collect(), is_last: clean.is_last }
}

fn clean_from_wire(clean: pb::CleanCertificates) -> Result<CleanCertificates, WireError> {
    let texts = clean.texts.into_iter().map(|text| {
        let location = match required(text.place, "certificate place")? {
            Place::Credential(credential) => CertificateLocation::Credential {
                digest: digest(&credential.digest, "certificate digest")?,
                created_at: time(credential.created_at),
            },
            Place::OperationId(id) => CertificateLocation::Operation(OperationId::new(id)),
        };
        Ok((location, text.certificate_data.into()))
    });
    Ok(CleanCertificates { texts: texts.collect::<Result<_, WireError>>()?, is_last: clean.is_last })
}

fn mutation_to_wire(mutation: &Mutation) -> pb::Mutation {
    pb::Mutation {
        at: mutation.at.nanoseconds,
        operation_id: mutation.operation_id.to_string(),
        subject: mutation.subject.to_string(),
        idempotency_key: mutation.idempotency_key.as_ref().map(key_to_wire),
        change: Some(change_to_wire(&mutation.change)),
    }
}

fn mutation_from_wire(mutation: pb::Mutation) -> Result<Mutation, WireError> {
    Ok(Mutation {
        at: time(mutation.at),
        operation_id: OperationId::new(mutation.operation_id),
        subject: mutation.subject.into(),
        idempotency_key: mutation.idempotency_key.map(key_from_wire),
        change: change_from_wire(required(mutation.change, "change")?)?,
    })
}

fn replacement_from_wire(replacement: pb::ReplaceStored) -> Result<Command, WireError> {
    let pb::ReplaceStored { message, version, overridden } = replacement;
    let message = permanent_from_wire(required(message, "message")?)?;
    if overridden.is_empty() {
        return Ok(Command::ReplaceStored(message, version));
    }
    let rollouts = overridden.iter().map(|it| OverriddenRollout { id: it.id, is_whole: it.is_whole });
    Ok(Command::OverrideConfig(message, version, rollouts.collect()))
}
