//! The table of registry and broker settings, from which the diff of `apply` and the format gate are derived.
//!
//! Every struct and enum is matched exhaustively here, so a new setting does not compile until it has a row.

use crate::domain::amount::{self, AUTO, BYTE_UNITS, UNLIMITED, time_text};
use crate::domain::catalog::resources::space_settings::{
    QueueLimitsPatch, SpaceSettings, SpaceSettingsPatch,
};
use crate::domain::queue::policy::QueueSettings;
use crate::domain::topic_settings::TopicSettings;

/// Identifies one value of [`SpaceSettings`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpaceSetting {
    SessionExpiry,
    Mailbox,
    SupportCommands,
    RejectExpiredCertificates,
    DisconnectExpiredCertificates,
    PrivateMonitoring,
    StrictTopics,
    SilentAfter,
    SessionsPerDevice,
    RecentMessages,
    DeviceQueueMessages,
    DeviceQueueBytes,
    DeviceQueueAge,
    BackendQueueMessages,
    BackendQueueBytes,
    BackendQueueAge,
}

impl SpaceSetting {
    /// The setting's key in a fleet file.
    pub const fn key(self) -> &'static str {
        match self {
            Self::SessionExpiry => "session_expiry",
            Self::Mailbox => "mailbox",
            Self::SupportCommands => "support_commands",
            Self::RejectExpiredCertificates => "reject_expired_certificates",
            Self::DisconnectExpiredCertificates => "disconnect_expired_certificates",
            Self::PrivateMonitoring => "private_monitoring",
            Self::StrictTopics => "strict_topics",
            Self::SilentAfter => "silent_after",
            Self::SessionsPerDevice => "sessions_per_device",
            Self::RecentMessages => "recent_messages",
            Self::DeviceQueueMessages => "device_queue.messages",
            Self::DeviceQueueBytes => "device_queue.bytes",
            Self::DeviceQueueAge => "device_queue.age",
            Self::BackendQueueMessages => "backend_queue.messages",
            Self::BackendQueueBytes => "backend_queue.bytes",
            Self::BackendQueueAge => "backend_queue.age",
        }
    }

    /// Whether brokers have the setting too. Registries have all settings.
    pub const fn applies_to_brokers(self) -> bool {
        matches!(
            self,
            Self::SessionExpiry
                | Self::DeviceQueueMessages
                | Self::DeviceQueueBytes
                | Self::DeviceQueueAge
                | Self::BackendQueueMessages
                | Self::BackendQueueBytes
                | Self::BackendQueueAge
        )
    }
}

impl SpaceSettings {
    /// Every setting with its value in fleet file syntax. Different values must have different texts.
    pub(in crate::domain::catalog) fn rows(&self) -> Vec<(SpaceSetting, String)> {
        let Self {
            expiry_s,
            device_queue,
            backend_queue,
            mailbox_s,
            support_commands,
            reject_expired_certificates,
            disconnect_expired_certificates,
            topics,
            silent_after,
            sessions_per_device,
            recent_messages,
        } = self;
        let TopicSettings { private_monitoring, strict_topics } = topics;
        let [device_messages, device_bytes, device_age] = limit_texts(*device_queue);
        let [backend_messages, backend_bytes, backend_age] = limit_texts(*backend_queue);
        vec![
            (SpaceSetting::SessionExpiry, time_text(*expiry_s)),
            (SpaceSetting::Mailbox, time_text(*mailbox_s)),
            (SpaceSetting::SupportCommands, support_commands.to_string()),
            (SpaceSetting::RejectExpiredCertificates, reject_expired_certificates.to_string()),
            (SpaceSetting::DisconnectExpiredCertificates, disconnect_expired_certificates.to_string()),
            (SpaceSetting::PrivateMonitoring, private_monitoring.to_string()),
            (SpaceSetting::StrictTopics, strict_topics.to_string()),
            (SpaceSetting::SilentAfter, silent_after.to_string()),
            (SpaceSetting::SessionsPerDevice, sessions_per_device.to_string()),
            (SpaceSetting::RecentMessages, recent_messages.kept.as_str().to_owned()),
            (SpaceSetting::DeviceQueueMessages, device_messages),
            (SpaceSetting::DeviceQueueBytes, device_bytes),
            (SpaceSetting::DeviceQueueAge, device_age),
            (SpaceSetting::BackendQueueMessages, backend_messages),
            (SpaceSetting::BackendQueueBytes, backend_bytes),
            (SpaceSetting::BackendQueueAge, backend_age),
        ]
    }

    /// The patch that states every setting.
    pub(in crate::domain::catalog) fn as_patch(&self) -> SpaceSettingsPatch {
        let limits = |it: QueueSettings| QueueLimitsPatch {
            messages_max: Some(it.messages_max),
            bytes_max: Some(it.bytes_max),
            age_max_s: Some(it.age_max_s),
        };
        SpaceSettingsPatch {
            expiry_s: Some(self.expiry_s),
            device_queue: limits(self.device_queue),
            backend_queue: limits(self.backend_queue),
            mailbox_s: Some(self.mailbox_s),
            support_commands: Some(self.support_commands.clone()),
            reject_expired_certificates: Some(self.reject_expired_certificates),
            disconnect_expired_certificates: Some(self.disconnect_expired_certificates),
            private_monitoring: Some(self.topics.private_monitoring),
            strict_topics: Some(self.topics.strict_topics),
            silent_after: Some(self.silent_after.clone()),
            sessions_per_device: Some(self.sessions_per_device),
            recent_messages: Some(self.recent_messages.kept),
        }
    }

    /// The settings that `patch` changes, each with its old and its new value.
    pub(super) fn changes(&self, patch: &SpaceSettingsPatch) -> Vec<(SpaceSetting, String, String)> {
        // The patch of a device is always empty, and a fleet file can have a million devices.
        if *patch == SpaceSettingsPatch::default() {
            return Vec::new();
        }
        let rows = self.rows().into_iter().zip(self.patched(patch).rows());
        rows.filter(|(before, after)| before != after)
            .map(|((setting, before), (_, after))| (setting, before, after))
            .collect()
    }
}

impl SpaceSettingsPatch {
    /// Takes over one setting from another patch, whether that states it or not.
    pub(in crate::domain::catalog) fn copy(&mut self, setting: SpaceSetting, other: &Self) {
        match setting {
            SpaceSetting::SessionExpiry => self.expiry_s = other.expiry_s,
            SpaceSetting::Mailbox => self.mailbox_s = other.mailbox_s,
            SpaceSetting::SupportCommands => self.support_commands.clone_from(&other.support_commands),
            SpaceSetting::RejectExpiredCertificates => {
                self.reject_expired_certificates = other.reject_expired_certificates
            }
            SpaceSetting::DisconnectExpiredCertificates => {
                self.disconnect_expired_certificates = other.disconnect_expired_certificates
            }
            SpaceSetting::PrivateMonitoring => self.private_monitoring = other.private_monitoring,
            SpaceSetting::StrictTopics => self.strict_topics = other.strict_topics,
            SpaceSetting::SessionsPerDevice => self.sessions_per_device = other.sessions_per_device,
            SpaceSetting::RecentMessages => self.recent_messages = other.recent_messages,
            SpaceSetting::DeviceQueueMessages => {
                self.device_queue.messages_max = other.device_queue.messages_max
            }
            SpaceSetting::DeviceQueueBytes => self.device_queue.bytes_max = other.device_queue.bytes_max,
            SpaceSetting::DeviceQueueAge => self.device_queue.age_max_s = other.device_queue.age_max_s,
            SpaceSetting::BackendQueueMessages => {
                self.backend_queue.messages_max = other.backend_queue.messages_max
            }
            SpaceSetting::BackendQueueBytes => self.backend_queue.bytes_max = other.backend_queue.bytes_max,
            SpaceSetting::BackendQueueAge => self.backend_queue.age_max_s = other.backend_queue.age_max_s,
            SpaceSetting::SilentAfter => self.silent_after.clone_from(&other.silent_after),
        }
    }

    /// The value that the patch states for a setting, in fleet file syntax.
    pub(in crate::domain::catalog) fn text(&self, setting: SpaceSetting) -> Option<String> {
        let mut only = Self::default();
        only.copy(setting, self);
        let rows = (only != Self::default()).then(|| SpaceSettings::default().patched(&only).rows())?;
        rows.into_iter().find(|(known, _)| *known == setting).map(|(_, text)| text)
    }

    /// The settings to which this patch gives a value other than that of [`SpaceSettings::default`]. A release without
    /// a setting behaves as if the setting had that value.
    pub fn non_default_settings(&self) -> Vec<SpaceSetting> {
        SpaceSettings::default().changes(self).into_iter().map(|(setting, _, _)| setting).collect()
    }
}

fn limit_texts(QueueSettings { messages_max, bytes_max, age_max_s }: QueueSettings) -> [String; 3] {
    let messages =
        messages_max.exact().map(|max| max.map_or_else(|| UNLIMITED.to_owned(), |it| it.to_string()));
    let bytes = bytes_max.exact().map(|max| amount::text(max, &BYTE_UNITS));
    [messages, bytes, age_max_s.exact().map(time_text)].map(|text| text.unwrap_or_else(|| AUTO.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::queue::policy::LimitSetting::Exact;

    #[test]
    fn every_setting_is_reported_under_its_own_key() {
        let limits = |messages_max, bytes_max, age_max_s| QueueLimitsPatch {
            messages_max: Some(Exact(messages_max)),
            bytes_max: Some(Exact(bytes_max)),
            age_max_s: Some(Exact(age_max_s)),
        };
        let patch = SpaceSettingsPatch {
            expiry_s: Some(60),
            device_queue: limits(None, 1024, 1),
            backend_queue: limits(Some(5), 2048, 2),
            mailbox_s: Some(3600),
            support_commands: Some("diag/#".parse().unwrap()),
            reject_expired_certificates: Some(true),
            disconnect_expired_certificates: Some(true),
            private_monitoring: Some(true),
            strict_topics: Some(true),
            silent_after: Some("120m".parse().unwrap()),
            sessions_per_device: Some(50),
            recent_messages: Some("all".parse().unwrap()),
        };
        let changes = SpaceSettings::default().changes(&patch);
        let lines: Vec<_> = changes.iter().map(|(it, _, after)| format!("{}: {after}", it.key())).collect();
        let expected = [
            "session_expiry: 1m",
            "mailbox: 1h",
            r#"support_commands: ["diag/#"]"#,
            "reject_expired_certificates: true",
            "disconnect_expired_certificates: true",
            "private_monitoring: true",
            "strict_topics: true",
            "silent_after: 2h",
            "sessions_per_device: 50",
            "recent_messages: all",
            "device_queue.messages: unlimited",
            "device_queue.bytes: 1KiB",
            "device_queue.age: 1s",
            "backend_queue.messages: 5",
            "backend_queue.bytes: 2KiB",
            "backend_queue.age: 2s",
        ];
        assert_eq!(lines, expected);
        assert!(SpaceSettings::default().patched(&patch).changes(&patch).is_empty());
    }

    #[test]
    fn restating_a_default_does_not_use_the_setting() {
        let patch = SpaceSettingsPatch {
            expiry_s: Some(0),
            mailbox_s: Some(0),
            private_monitoring: Some(false),
            strict_topics: Some(true),
            silent_after: Some("never".parse().unwrap()),
            ..SpaceSettingsPatch::default()
        };
        assert_eq!(patch.non_default_settings(), [SpaceSetting::StrictTopics]);
    }
}
