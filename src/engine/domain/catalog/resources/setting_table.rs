//! The table of registry and broker settings, from which the diff of `apply` and the format gate are derived.
//!
//! Every struct and enum is matched exhaustively here, so a new setting does not compile until it has a row.

use crate::domain::amount::{self, AUTO, BYTE_UNITS, UNLIMITED, time_text};
use crate::domain::catalog::resources::space_settings::{SpaceSettings, SpaceSettingsPatch};
use crate::domain::queue::policy::QueueSettings;
use crate::domain::topic_settings::TopicSettings;

/// Identifies one value of [`SpaceSettings`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SpaceSetting {
    SessionExpiry,
    Mailbox,
    RejectExpiredCertificates,
    DisconnectExpiredCertificates,
    PrivateMonitoring,
    StrictTopics,
    SilentAfter,
    SessionsPerDevice,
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
            Self::RejectExpiredCertificates => "reject_expired_certificates",
            Self::DisconnectExpiredCertificates => "disconnect_expired_certificates",
            Self::PrivateMonitoring => "private_monitoring",
            Self::StrictTopics => "strict_topics",
            Self::SilentAfter => "silent_after",
            Self::SessionsPerDevice => "sessions_per_device",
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
    fn rows(&self) -> Vec<(SpaceSetting, String)> {
        let Self {
            expiry_s,
            device_queue,
            backend_queue,
            mailbox_s,
            reject_expired_certificates,
            disconnect_expired_certificates,
            topics,
            silent_after,
            sessions_per_device,
        } = self;
        let TopicSettings { private_monitoring, strict_topics } = topics;
        let [device_messages, device_bytes, device_age] = limit_texts(*device_queue);
        let [backend_messages, backend_bytes, backend_age] = limit_texts(*backend_queue);
        vec![
            (SpaceSetting::SessionExpiry, time_text(*expiry_s)),
            (SpaceSetting::Mailbox, time_text(*mailbox_s)),
            (SpaceSetting::RejectExpiredCertificates, reject_expired_certificates.to_string()),
            (SpaceSetting::DisconnectExpiredCertificates, disconnect_expired_certificates.to_string()),
            (SpaceSetting::PrivateMonitoring, private_monitoring.to_string()),
            (SpaceSetting::StrictTopics, strict_topics.to_string()),
            (SpaceSetting::SilentAfter, silent_after.to_string()),
            (SpaceSetting::SessionsPerDevice, sessions_per_device.to_string()),
            (SpaceSetting::DeviceQueueMessages, device_messages),
            (SpaceSetting::DeviceQueueBytes, device_bytes),
            (SpaceSetting::DeviceQueueAge, device_age),
            (SpaceSetting::BackendQueueMessages, backend_messages),
            (SpaceSetting::BackendQueueBytes, backend_bytes),
            (SpaceSetting::BackendQueueAge, backend_age),
        ]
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
    use crate::domain::catalog::resources::space_settings::QueueLimitsPatch;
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
            reject_expired_certificates: Some(true),
            disconnect_expired_certificates: Some(true),
            private_monitoring: Some(true),
            strict_topics: Some(true),
            silent_after: Some("120m".parse().unwrap()),
            sessions_per_device: Some(50),
        };
        let changes = SpaceSettings::default().changes(&patch);
        let lines: Vec<_> = changes.iter().map(|(it, _, after)| format!("{}: {after}", it.key())).collect();
        let expected = [
            "session_expiry: 1m",
            "mailbox: 1h",
            "reject_expired_certificates: true",
            "disconnect_expired_certificates: true",
            "private_monitoring: true",
            "strict_topics: true",
            "silent_after: 2h",
            "sessions_per_device: 50",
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
