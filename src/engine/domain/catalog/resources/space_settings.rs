//! The settings of a registry or broker: session expiry, queue limits, the mailbox, certificate expiry checks, topic
//! settings and silence thresholds.

use crate::domain::queue::QueueLimits;
use crate::domain::queue::policy::{LimitSetting, QueuePolicy, QueueSettings};
use crate::domain::recent_messages::{KeptMessages, RecentPolicy};
use crate::domain::silent_after::SilentAfter;
use crate::domain::support_commands::SupportCommands;
use crate::domain::topic_settings::TopicSettings;

/// The settings of one registry or broker.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SpaceSettings {
    /// How long a session may outlive its connection, in seconds; 0 allows no persistent sessions.
    pub expiry_s: u32,
    /// The queue limits for a device or a broker client.
    pub device_queue: QueueSettings,
    /// The queue limits for a registry's backend, and for shared subscriptions of a backend or broker.
    pub backend_queue: QueueSettings,
    /// Registries only: how many seconds a QoS 1 publish to `commands` is stored for its device. 0 disables the
    /// mailbox.
    pub mailbox_s: u32,
    /// Registries only: whether a CONNECT with an expired certificate is rejected.
    pub reject_expired_certificates: bool,
    /// Registries only: whether a connection closes when its certificate expires. From format 10 on.
    pub disconnect_expired_certificates: bool,
    /// Registries only. From format 12 on.
    pub support_commands: SupportCommands,
    /// Registries only. From format 6 on.
    pub topics: TopicSettings,
    /// Registries only. From format 7 on.
    pub silent_after: SilentAfter,
    /// Registries only: the persistent sessions of one device. 0 means the cluster's quota. From format 11 on.
    pub sessions_per_device: u32,
    /// Registries only. From format 12 on.
    pub recent_messages: RecentPolicy,
}

impl Default for SpaceSettings {
    /// The settings for data written by releases without persistent sessions.
    fn default() -> Self {
        Self::with_expiry(0)
    }
}

/// Changes to [`SpaceSettings`]. `None` leaves a value unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SpaceSettingsPatch {
    /// The new expiry. A lower one also caps the sessions that exist.
    pub expiry_s: Option<u32>,
    pub device_queue: QueueLimitsPatch,
    pub backend_queue: QueueLimitsPatch,
    /// Registries only. Pending commands keep their deadlines.
    pub mailbox_s: Option<u32>,
    /// Registries only. Replaces all filters.
    pub support_commands: Option<SupportCommands>,
    /// Registries only. Open connections are not closed.
    pub reject_expired_certificates: Option<bool>,
    /// Registries only. Turning it on does not affect open connections.
    pub disconnect_expired_certificates: Option<bool>,
    /// Registries only. Also applies to open subscriptions.
    pub private_monitoring: Option<bool>,
    /// Registries only. Also applies to open subscriptions.
    pub strict_topics: Option<bool>,
    /// Registries only. Replaces all entries.
    pub silent_after: Option<SilentAfter>,
    /// Registries only. Lowering it deletes no session.
    pub sessions_per_device: Option<u32>,
    /// Registries only. Lowering it erases the lists of the registry's devices.
    pub recent_messages: Option<KeptMessages>,
}

impl SpaceSettingsPatch {
    /// Turns off `disconnect_expired_certificates` together with the setting that it needs, unless the patch states it.
    #[must_use]
    pub fn with_dependent_settings(mut self) -> Self {
        if self.reject_expired_certificates == Some(false) {
            self.disconnect_expired_certificates.get_or_insert(false);
        }
        self
    }

    /// Adds the defaults of a new registry. They travel in the command that creates the registry, because
    /// [`SpaceSettings::default`] decodes stored data and must never change. `has_recent_messages` says whether the
    /// data format has that setting.
    #[must_use]
    pub fn for_new_registry(self, has_recent_messages: bool) -> Self {
        let rejects_expired = self.reject_expired_certificates.unwrap_or(true);
        Self {
            reject_expired_certificates: Some(rejects_expired),
            disconnect_expired_certificates: self.disconnect_expired_certificates.or(Some(rejects_expired)),
            private_monitoring: self.private_monitoring.or(Some(true)),
            strict_topics: self.strict_topics.or(Some(true)),
            recent_messages: self.recent_messages.or(has_recent_messages.then_some(KeptMessages::Reports)),
            ..self
        }
    }
}

/// Changes to [`QueueSettings`]. `None` leaves a value unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct QueueLimitsPatch {
    pub messages_max: Option<LimitSetting<Option<u64>>>,
    pub bytes_max: Option<LimitSetting<u64>>,
    pub age_max_s: Option<LimitSetting<u32>>,
}

/// Which of a space's two queue settings applies to a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum QueueClass {
    Device,
    Backend,
}

impl SpaceSettings {
    /// The default settings with this session expiry.
    pub const fn with_expiry(expiry_s: u32) -> Self {
        Self {
            expiry_s,
            device_queue: QueueSettings::AUTO,
            backend_queue: QueueSettings::AUTO,
            mailbox_s: 0,
            support_commands: SupportCommands::NONE,
            reject_expired_certificates: false,
            disconnect_expired_certificates: false,
            topics: TopicSettings { private_monitoring: false, strict_topics: false },
            silent_after: SilentAfter::OFF,
            sessions_per_device: 0,
            recent_messages: RecentPolicy::OFF,
        }
    }

    /// Whether `disconnect_expired_certificates` is on without the setting that it needs.
    pub const fn disconnects_without_rejecting(&self) -> bool {
        self.disconnect_expired_certificates && !self.reject_expired_certificates
    }

    /// The policy of a session's queue. Without `has_auto`, as before format 11, `auto` means its guaranteed values.
    pub fn queue_policy(&self, class: QueueClass, has_auto: bool) -> QueuePolicy {
        let (settings, guaranteed) = match class {
            QueueClass::Device => (self.device_queue, QueueLimits::DEVICE),
            QueueClass::Backend => (self.backend_queue, QueueLimits::BACKEND),
        };
        if has_auto {
            settings.policy(guaranteed, self.expiry_s)
        } else {
            QueuePolicy::exactly(settings.or(guaranteed))
        }
    }

    /// The settings after a change.
    #[must_use]
    pub fn patched(&self, patch: &SpaceSettingsPatch) -> Self {
        let limits = |present: QueueSettings, patch: &QueueLimitsPatch| QueueSettings {
            messages_max: patch.messages_max.unwrap_or(present.messages_max),
            bytes_max: patch.bytes_max.unwrap_or(present.bytes_max),
            age_max_s: patch.age_max_s.unwrap_or(present.age_max_s),
        };
        Self {
            expiry_s: patch.expiry_s.unwrap_or(self.expiry_s),
            device_queue: limits(self.device_queue, &patch.device_queue),
            backend_queue: limits(self.backend_queue, &patch.backend_queue),
            mailbox_s: patch.mailbox_s.unwrap_or(self.mailbox_s),
            support_commands: patch.support_commands.as_ref().unwrap_or(&self.support_commands).clone(),
            reject_expired_certificates: patch
                .reject_expired_certificates
                .unwrap_or(self.reject_expired_certificates),
            disconnect_expired_certificates: patch
                .disconnect_expired_certificates
                .unwrap_or(self.disconnect_expired_certificates),
            topics: TopicSettings {
                private_monitoring: patch.private_monitoring.unwrap_or(self.topics.private_monitoring),
                strict_topics: patch.strict_topics.unwrap_or(self.topics.strict_topics),
            },
            silent_after: patch.silent_after.as_ref().unwrap_or(&self.silent_after).clone(),
            sessions_per_device: patch.sessions_per_device.unwrap_or(self.sessions_per_device),
            recent_messages: RecentPolicy {
                kept: patch.recent_messages.unwrap_or(self.recent_messages.kept),
                ..self.recent_messages
            },
        }
    }
}
