//! What a registry or broker keeps for clients that are away: persistent sessions, and commands.

use super::event::Event;
use super::state::Catalog;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::queue::QueueLimits;
use crate::domain::session::SessionId;

/// The settings of one registry or broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SessionSettings {
    /// How long a session may outlive its connection, in seconds; 0 allows no persistent sessions.
    pub expiry_s: u32,
    /// The queue of a device, or of a client of a broker.
    pub device_queue: QueueLimits,
    /// The queue of a client that logs in as the registry, and those of a group of the registry or broker.
    pub backend_queue: QueueLimits,
    /// Of a registry: for how many seconds a publish with QoS 1 to `commands` waits for its device; 0 for not at all.
    pub mailbox_s: u32,
}

impl Default for SessionSettings {
    /// What releases without persistent sessions have stored.
    fn default() -> Self {
        Self::with_expiry(0)
    }
}

/// Changes of [`SessionSettings`]. `None` leaves a value as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SessionSettingsPatch {
    /// The new expiry. A lower one also caps the sessions that exist.
    pub expiry_s: Option<u32>,
    /// Of the queues of devices.
    pub device_queue: QueueLimitsPatch,
    /// Of the queues of back ends.
    pub backend_queue: QueueLimitsPatch,
    /// Of a registry. Commands that wait keep their deadlines.
    pub mailbox_s: Option<u32>,
}

/// Changes of [`QueueLimits`]. `None` leaves a value as it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueueLimitsPatch {
    /// `Some(None)` lifts the limit.
    pub messages_max: Option<Option<u64>>,
    /// In bytes.
    pub bytes_max: Option<u64>,
    /// In seconds.
    pub age_max_s: Option<u32>,
}

impl SessionSettings {
    /// With the default limits of queues.
    pub const fn with_expiry(expiry_s: u32) -> Self {
        Self {
            expiry_s,
            device_queue: QueueLimits::DEVICE,
            backend_queue: QueueLimits::BACKEND,
            mailbox_s: 0,
        }
    }

    /// The settings after a change.
    #[must_use]
    pub fn patched(self, patch: &SessionSettingsPatch) -> Self {
        let limits = |present: QueueLimits, patch: &QueueLimitsPatch| QueueLimits {
            messages_max: patch.messages_max.unwrap_or(present.messages_max),
            bytes_max: patch.bytes_max.unwrap_or(present.bytes_max),
            age_max_s: patch.age_max_s.unwrap_or(present.age_max_s),
        };
        Self {
            expiry_s: patch.expiry_s.unwrap_or(self.expiry_s),
            device_queue: limits(self.device_queue, &patch.device_queue),
            backend_queue: limits(self.backend_queue, &patch.backend_queue),
            mailbox_s: patch.mailbox_s.unwrap_or(self.mailbox_s),
        }
    }
}

impl Catalog {
    /// The settings of a registry or broker; `None` if it does not exist.
    pub fn session_settings(&self, space: &SpaceId) -> Option<SessionSettings> {
        match space {
            SpaceId::Registry(id) => self.registries.get(id).map(|it| it.attributes.sessions),
            SpaceId::Broker(id) => self.brokers.get(id).map(|it| it.attributes.sessions),
        }
    }

    /// What the queue of a persistent session may hold, or those of a group together; `None` if it has ended.
    pub fn queue_limits(&self, session: SessionId) -> Option<QueueLimits> {
        let principal = &self.session(session).filter(|_| session.node == 0)?.principal;
        let settings = self.session_settings(&principal.space())?;
        Some(match principal {
            Principal::Registry(_) => settings.backend_queue,
            Principal::Broker(_) if session.is_group() => settings.backend_queue,
            Principal::Device { .. } | Principal::Broker(_) => settings.device_queue,
        })
    }

    /// The expiry that a client in this space gets if it asks for `asked_s`.
    pub fn granted_expiry_s(&self, space: &SpaceId, asked_s: u32) -> u32 {
        self.session_settings(space).map_or(0, |settings| settings.expiry_s.min(asked_s))
    }

    /// Acts upon settings that may differ from what they were `before`.
    pub(super) fn settings_changed(
        &mut self,
        space: SpaceId,
        before: SessionSettings,
        events: &mut Vec<Event>,
    ) {
        let Some(after) = self.session_settings(&space).filter(|after| *after != before) else { return };
        if after.expiry_s < before.expiry_s {
            for id in self.persistent.sessions.of_space(&space) {
                self.persistent.change(id, |it| it.expiry_s = it.expiry_s.min(after.expiry_s));
            }
        }
        events.push(Event::SessionSettingsChanged { space });
    }
}
