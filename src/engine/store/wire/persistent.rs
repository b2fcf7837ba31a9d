//! Encodes and decodes persistent sessions, their settings, shared subscriptions and last wills.

use std::sync::Arc;

use rookery_proto::rookery::storage::v1 as pb;

use super::exchanges::{seen_from_wire, seen_to_wire};
use super::resource::{own, qos_from_wire, space_from_wire, space_to_wire, time};
use super::session::{id_from_wire, id_to_wire, session_from_wire, session_to_wire};
use super::{WireError, required};
use crate::domain::catalog::{
    ExpiryCap, PendingWill, QueueLimitsPatch, Record, SessionRequest, SharedSubscription, SpaceSettings,
    SpaceSettingsPatch, WillStage,
};
use crate::domain::device_type::DeviceType;
use crate::domain::last_backup::LastBackup;
use crate::domain::principal::SpaceId;
use crate::domain::queue::once::Seen;
use crate::domain::queue::policy::{LimitSetting, QueueSettings};
use crate::domain::queue::{QueueId, QueueLimits};
use crate::domain::recent_messages::KeptMessages;
use crate::domain::running_time::{ExpiryPause, RunningInstant};
use crate::domain::session::{DisplacementCandidate, Persistence, Session, SessionId, Will};
use crate::domain::silent_after::SilentAfter;
use crate::domain::stamp::Stamp;
use crate::domain::subscription::{SubscriptionStarts, Subscriptions};
use crate::domain::support_commands::SupportCommands;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::version::Version;

pub(super) fn stamp_to_wire(Stamp { term, index, serial }: Stamp) -> pb::CatalogStamp {
    pb::CatalogStamp { term, index, serial }
}

pub(super) fn stamp_from_wire(stamp: Option<pb::CatalogStamp>) -> Result<Stamp, WireError> {
    let pb::CatalogStamp { term, index, serial } = required(stamp, "stamp")?;
    Ok(Stamp { term, index, serial })
}

pub(super) fn optional_id(id: Option<pb::SessionId>) -> Result<Option<SessionId>, WireError> {
    id.map(|id| id_from_wire(Some(id))).transpose()
}

pub(super) fn partition_from_wire(number: u32) -> Result<u16, WireError> {
    u16::try_from(number).map_err(|_| WireError::Malformed { field: "partition" })
}

pub(super) fn expiry_cap_to_wire(space: &SpaceId, cap: ExpiryCap) -> pb::ExpiryCap {
    pb::ExpiryCap {
        space: Some(space_to_wire(space)),
        expiry_s: cap.expiry_s,
        since: Some(stamp_to_wire(cap.since)),
        next: Some(id_to_wire(cap.next)),
    }
}

pub(super) fn expiry_cap_from_wire(stored: pb::ExpiryCap) -> Result<Record, WireError> {
    let pb::ExpiryCap { space, expiry_s, since, next } = stored;
    let cap = ExpiryCap { expiry_s, since: stamp_from_wire(since)?, next: id_from_wire(next)? };
    Ok(Record::ExpiryCap { space: space_from_wire(space)?, cap })
}

/// Omits default settings, so that data from older formats keeps its encoding.
pub(super) fn settings_to_wire(settings: &SpaceSettings) -> Option<pb::SessionSettings> {
    let whole = |limits: QueueSettings| QueueLimitsPatch {
        messages_max: Some(limits.messages_max),
        bytes_max: Some(limits.bytes_max),
        age_max_s: Some(limits.age_max_s),
    };
    let patch = SpaceSettingsPatch {
        expiry_s: Some(settings.expiry_s),
        device_queue: whole(settings.device_queue),
        backend_queue: whole(settings.backend_queue),
        mailbox_s: Some(settings.mailbox_s).filter(|seconds| *seconds > 0),
        support_commands: Some(settings.support_commands.clone()).filter(|it| !it.is_empty()),
        reject_expired_certificates: settings.reject_expired_certificates.then_some(true),
        disconnect_expired_certificates: settings.disconnect_expired_certificates.then_some(true),
        private_monitoring: settings.topics.private_monitoring.then_some(true),
        strict_topics: settings.topics.strict_topics.then_some(true),
        silent_after: (!settings.silent_after.is_off()).then(|| settings.silent_after.clone()),
        sessions_per_device: Some(settings.sessions_per_device).filter(|max| *max > 0),
        recent_messages: Some(settings.recent_messages.kept).filter(|kept| *kept != KeptMessages::None),
    };
    let stored = settings_patch_to_wire(&patch).filter(|_| *settings != SpaceSettings::default())?;
    Some(pb::SessionSettings { recent_messages_since: settings.recent_messages.since.nanoseconds, ..stored })
}

pub(super) fn settings_from_wire(settings: Option<pb::SessionSettings>) -> Result<SpaceSettings, WireError> {
    let since = settings.as_ref().map_or(0, |stored| stored.recent_messages_since);
    let mut settings = SpaceSettings::default().patched(&settings_patch_from_wire(settings)?);
    settings.recent_messages.since = Timestamp::from_nanoseconds(since);
    Ok(settings)
}

/// `auto` is stored as its guaranteed values, which were the defaults up to format 10.
fn queue_to_wire(patch: QueueLimitsPatch, guaranteed: QueueLimits) -> pb::session_settings::Queue {
    let messages_max = patch.messages_max.map(|it| it.exact().unwrap_or(guaranteed.messages_max));
    pb::session_settings::Queue {
        messages_max: messages_max.flatten(),
        has_any_number: messages_max == Some(None),
        bytes_max: patch.bytes_max.map(|it| it.exact().unwrap_or(guaranteed.bytes_max)),
        age_max_s: patch.age_max_s.map(|it| it.exact().unwrap_or(guaranteed.age_max_s)),
        has_exact_messages: patch.messages_max == Some(LimitSetting::Exact(guaranteed.messages_max)),
        has_exact_bytes: patch.bytes_max == Some(LimitSetting::Exact(guaranteed.bytes_max)),
        has_exact_age: patch.age_max_s == Some(LimitSetting::Exact(guaranteed.age_max_s)),
    }
}

fn queue_from_wire(queue: Option<pb::session_settings::Queue>, guaranteed: QueueLimits) -> QueueLimitsPatch {
    fn setting<T: PartialEq + Copy>(value: T, guaranteed: T, is_exact: bool) -> LimitSetting<T> {
        if is_exact || value != guaranteed { LimitSetting::Exact(value) } else { LimitSetting::Auto }
    }
    let queue = queue.unwrap_or_default();
    let messages_max = if queue.has_any_number { Some(None) } else { queue.messages_max.map(Some) };
    QueueLimitsPatch {
        messages_max: messages_max.map(|it| setting(it, guaranteed.messages_max, queue.has_exact_messages)),
        bytes_max: queue.bytes_max.map(|it| setting(it, guaranteed.bytes_max, queue.has_exact_bytes)),
        age_max_s: queue.age_max_s.map(|it| setting(it, guaranteed.age_max_s, queue.has_exact_age)),
    }
}

pub(super) fn settings_patch_to_wire(patch: &SpaceSettingsPatch) -> Option<pb::SessionSettings> {
    (*patch != SpaceSettingsPatch::default()).then(|| pb::SessionSettings {
        expiry_s: patch.expiry_s,
        device_queue: Some(queue_to_wire(patch.device_queue, QueueLimits::DEVICE)),
        backend_queue: Some(queue_to_wire(patch.backend_queue, QueueLimits::BACKEND)),
        mailbox_s: patch.mailbox_s,
        support_commands: patch
            .support_commands
            .as_ref()
            .map(|it| pb::SupportCommands { filters: it.to_vec() }),
        reject_expired_certificates: patch.reject_expired_certificates,
        disconnect_expired_certificates: patch.disconnect_expired_certificates,
        private_monitoring: patch.private_monitoring,
        strict_topics: patch.strict_topics,
        silent_after: patch.silent_after.as_ref().map(ToString::to_string),
        recent_messages: patch.recent_messages.map(|kept| kept.as_str().to_owned()),
        recent_messages_since: 0,
        sessions_per_device: patch.sessions_per_device,
    })
}

pub(super) fn settings_patch_from_wire(
    patch: Option<pb::SessionSettings>,
) -> Result<SpaceSettingsPatch, WireError> {
    let patch = patch.unwrap_or_default();
    let support_commands = patch.support_commands.map(|it| SupportCommands::new(&it.filters)).transpose();
    let silent_after = patch.silent_after.as_deref().map(str::parse::<SilentAfter>).transpose();
    let recent_messages = patch.recent_messages.as_deref().map(str::parse::<KeptMessages>).transpose();
    Ok(SpaceSettingsPatch {
        expiry_s: patch.expiry_s,
        device_queue: queue_from_wire(patch.device_queue, QueueLimits::DEVICE),
        backend_queue: queue_from_wire(patch.backend_queue, QueueLimits::BACKEND),
        mailbox_s: patch.mailbox_s,
        support_commands: support_commands.map_err(|_| WireError::Malformed { field: "support_commands" })?,
        reject_expired_certificates: patch.reject_expired_certificates,
        disconnect_expired_certificates: patch.disconnect_expired_certificates,
        private_monitoring: patch.private_monitoring,
        strict_topics: patch.strict_topics,
        silent_after: silent_after.map_err(|_| WireError::Malformed { field: "silent_after" })?,
        recent_messages: recent_messages.map_err(|_| WireError::Malformed { field: "recent_messages" })?,
        sessions_per_device: patch.sessions_per_device,
    })
}

pub(super) fn request_to_wire(request: SessionRequest) -> pb::SessionRequest {
    let SessionRequest { clean_start, expiry_s, queue, partitions, stopped_partitions, displace } = request;
    pb::SessionRequest {
        clean_start,
        expiry_s,
        queue: queue.0,
        partitions: partitions.into(),
        stopped_partitions,
        displace: displace.map(|it| id_to_wire(it.session)),
        displace_offline_since: displace.and_then(|it| it.offline_since).map(|at| at.nanoseconds),
    }
}

pub(super) fn request_from_wire(request: pb::SessionRequest) -> Result<SessionRequest, WireError> {
    let pb::SessionRequest { clean_start, expiry_s, queue, partitions, stopped_partitions, .. } = request;
    let displace = request.displace.map(|id| id_from_wire(Some(id))).transpose()?;
    let offline_since = request.displace_offline_since.map(time);
    Ok(SessionRequest {
        clean_start,
        expiry_s,
        queue: QueueId(queue),
        partitions: partition_from_wire(partitions)?,
        stopped_partitions,
        displace: displace.map(|session| DisplacementCandidate { session, offline_since }),
    })
}

pub(super) fn will_to_wire(will: &Will) -> pb::Will {
    let Will { topic, payload, properties, qos, retain, delay_s } = will.clone();
    pb::Will { topic: topic.to_string(), payload, properties, qos: qos.bits().into(), retain, delay_s }
}

pub(super) fn will_from_wire(will: pb::Will) -> Result<Will, WireError> {
    let pb::Will { topic, payload, properties, qos, retain, delay_s } = will;
    let (payload, properties) = (own(&payload), own(&properties));
    Ok(Will { topic: topic.into(), payload, properties, qos: qos_from_wire(qos)?, retain, delay_s })
}

pub(super) fn persistent_to_wire(
    session: &Session,
    state: &Persistence,
    seen: Option<&Seen>,
) -> pb::PersistentSession {
    pb::PersistentSession {
        session: Some(session_to_wire(session)),
        expiry_s: state.expiry_s,
        connection: state.connection.map(id_to_wire),
        attached: Some(stamp_to_wire(state.attached)),
        left_at: state.left_at.map(|at| at.nanoseconds),
        postponed_from: state.postponed_from.map(|from| from.0),
        subscribed: state
            .subscribed
            .iter(&session.subscriptions)
            .map(|(_, stamp)| stamp_to_wire(stamp))
            .collect(),
        seen: seen.map(seen_to_wire),
    }
}

pub(super) fn persistent_from_wire(stored: pb::PersistentSession) -> Result<Record, WireError> {
    let session = session_from_wire(required(stored.session, "session")?)?;
    let starts: Vec<_> =
        stored.subscribed.into_iter().map(Some).map(stamp_from_wire).collect::<Result<_, _>>()?;
    let state = Persistence {
        expiry_s: stored.expiry_s,
        connection: optional_id(stored.connection)?,
        attached: stamp_from_wire(stored.attached)?,
        left_at: stored.left_at.map(time),
        postponed_from: stored.postponed_from.map(RunningInstant),
        subscribed: SubscriptionStarts::new(&session.subscriptions, &starts)
            .ok_or(WireError::Malformed { field: "subscribed" })?,
    };
    let seen = stored.seen.map(seen_from_wire).transpose()?.map(Arc::new);
    Ok(Record::PersistentSession { session: Arc::new(session), state: Arc::new(state), seen })
}

pub(super) fn backup_to_wire(backup: LastBackup) -> pb::LastBackup {
    pb::LastBackup { at: backup.at.nanoseconds, is_incomplete: backup.is_incomplete }
}

pub(super) fn backup_from_wire(backup: pb::LastBackup) -> LastBackup {
    LastBackup { at: time(backup.at), is_incomplete: backup.is_incomplete }
}

pub(super) fn pause_to_wire(pause: ExpiryPause) -> pb::Pause {
    pb::Pause { from: pause.from.nanoseconds, to: pause.to.nanoseconds }
}

pub(super) fn pause_from_wire(pause: pb::Pause) -> ExpiryPause {
    ExpiryPause { from: time(pause.from), to: time(pause.to) }
}

pub(super) fn shared_subscription_to_wire(group: &SharedSubscription) -> pb::Group {
    pb::Group {
        session: Some(session_to_wire(&group.session)),
        members: group.members.iter().copied().map(id_to_wire).collect(),
        queued_since: group.queued_since.map(stamp_to_wire),
    }
}

pub(super) fn shared_subscription_from_wire(stored: pb::Group) -> Result<SharedSubscription, WireError> {
    Ok(SharedSubscription {
        session: Arc::new(session_from_wire(required(stored.session, "session")?)?),
        members: stored.members.into_iter().map(Some).map(id_from_wire).collect::<Result<_, _>>()?,
        queued_since: stored.queued_since.map(Some).map(stamp_from_wire).transpose()?,
    })
}

pub(super) fn pending_will_to_wire(pending: &PendingWill) -> pb::PendingWill {
    let connection = Session {
        id: pending.key.0,
        epoch: pending.key.1,
        principal: pending.principal.clone(),
        client_id: pending.client_id.clone(),
        credential: pending.credential.clone(),
        peer: None,
        opened_at: Timestamp::default(),
        version: Version::V3_1_1,
        device_type: DeviceType::default(),
        subscriptions: Subscriptions::default(),
    };
    pb::PendingWill {
        connection: Some(session_to_wire(&connection)),
        session: pending.session.map(id_to_wire),
        will: Some(will_to_wire(&pending.will)),
        is_ended: pending.stage != WillStage::Connected,
        delayed_until: match pending.stage {
            WillStage::Delayed(until) => Some(until.nanoseconds),
            WillStage::Connected | WillStage::Ended => None,
        },
    }
}

pub(super) fn pending_will_from_wire(stored: pb::PendingWill) -> Result<PendingWill, WireError> {
    let Session { id, epoch, principal, client_id, credential, .. } =
        session_from_wire(required(stored.connection, "connection")?)?;
    let stage = match stored.delayed_until {
        Some(until) => WillStage::Delayed(time(until)),
        None if stored.is_ended => WillStage::Ended,
        None => WillStage::Connected,
    };
    let (session, will) = (optional_id(stored.session)?, will_from_wire(required(stored.will, "will")?)?);
    Ok(PendingWill { key: (id, epoch), principal, client_id, credential, session, will, stage })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn silent_after_is_stored_only_while_it_is_on() {
        assert_eq!(settings_to_wire(&SpaceSettings::with_expiry(60)).unwrap().silent_after, None);
        let on =
            SpaceSettings { silent_after: "a=b:never,120m".parse().unwrap(), ..SpaceSettings::default() };
        let stored = settings_to_wire(&on).unwrap();
        assert_eq!(stored.silent_after.as_deref(), Some("2h, a=b:never"));
        assert_eq!(settings_from_wire(Some(stored)).unwrap(), on);
    }

    #[test]
    fn a_patch_that_turns_silent_after_off_differs_from_one_that_omits_it() {
        for silent_after in [None, Some(SilentAfter::OFF)] {
            let patch = SpaceSettingsPatch { silent_after, ..SpaceSettingsPatch::default() };
            assert_eq!(settings_patch_from_wire(settings_patch_to_wire(&patch)).unwrap(), patch);
        }
    }

    #[test]
    fn a_malformed_silent_after_is_not_read_as_off() {
        let stored = pb::SessionSettings { silent_after: Some("soon".to_owned()), ..Default::default() };
        assert_matches!(
            settings_from_wire(Some(stored)),
            Err(WireError::Malformed { field: "silent_after" })
        );
    }

    #[test]
    fn the_defaults_of_format_10_are_auto_unless_they_are_marked_as_exact() {
        let (messages_max, bytes_max, age_max_s) = (Some(65_536), Some(16 << 20), Some(3600));
        let old = pb::session_settings::Queue { messages_max, bytes_max, age_max_s, ..Default::default() };
        let patch = queue_from_wire(Some(old), QueueLimits::DEVICE);
        assert_eq!(
            (patch.messages_max, patch.bytes_max),
            (Some(LimitSetting::Auto), Some(LimitSetting::Auto))
        );
        assert_eq!(patch.age_max_s, Some(LimitSetting::Exact(3600)));
        assert_eq!(queue_to_wire(patch, QueueLimits::DEVICE), old);

        let device_queue = QueueLimitsPatch { bytes_max: Some(LimitSetting::Exact(16 << 20)), ..patch };
        let stated = SpaceSettingsPatch { device_queue, ..SpaceSettingsPatch::default() };
        let settings = SpaceSettings::default().patched(&stated);
        assert_eq!(settings_from_wire(settings_to_wire(&settings)).unwrap(), settings);
    }
}
