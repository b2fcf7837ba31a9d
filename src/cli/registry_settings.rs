//! The settings that only registries have, as flags, fleet files and the API give them.

use rookery_engine::domain::amount::time_text;
use rookery_engine::domain::catalog::SpaceSetting;
use rookery_engine::domain::silent_after::NEVER;
use rookery_proto::rookery::fleet::v1 as pb;

/// `None` leaves a setting unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RegistrySettings {
    pub mailbox_s: Option<u32>,
    pub support_commands: Option<Vec<String>>,
    pub reject_expired_certificates: Option<bool>,
    pub disconnect_expired_certificates: Option<bool>,
    pub private_monitoring: Option<bool>,
    pub strict_topics: Option<bool>,
    /// In its canonical text.
    pub silent_after: Option<String>,
    pub sessions_per_device: Option<u32>,
    pub recent_messages: Option<String>,
}

/// The value of a setting in the output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShownValue {
    Flag(bool),
    Number(u32),
    List(Vec<String>),
    /// In fleet file syntax.
    Text(String),
}

impl RegistrySettings {
    /// The settings to print, in order. Flags are included even if they are off, because a new registry has them on.
    pub fn shown(&self) -> Vec<(SpaceSetting, ShownValue)> {
        let Self {
            mailbox_s,
            support_commands,
            reject_expired_certificates,
            disconnect_expired_certificates,
            private_monitoring,
            strict_topics,
            silent_after,
            sessions_per_device,
            recent_messages,
        } = self;
        let flag = |value: Option<bool>| value.map(ShownValue::Flag);
        let mailbox = mailbox_s.filter(|seconds| *seconds > 0).map(time_text);
        let rows = [
            (SpaceSetting::Mailbox, mailbox.map(ShownValue::Text)),
            (
                SpaceSetting::SupportCommands,
                support_commands.clone().filter(|it| !it.is_empty()).map(ShownValue::List),
            ),
            (SpaceSetting::RejectExpiredCertificates, flag(*reject_expired_certificates)),
            (SpaceSetting::DisconnectExpiredCertificates, flag(*disconnect_expired_certificates)),
            (SpaceSetting::PrivateMonitoring, flag(*private_monitoring)),
            (SpaceSetting::StrictTopics, flag(*strict_topics)),
            (
                SpaceSetting::SilentAfter,
                silent_after.clone().filter(|text| text != NEVER).map(ShownValue::Text),
            ),
            (
                SpaceSetting::SessionsPerDevice,
                sessions_per_device.filter(|max| *max > 0).map(ShownValue::Number),
            ),
            (SpaceSetting::RecentMessages, recent_messages.clone().map(ShownValue::Text)),
        ];
        rows.into_iter().filter_map(|(setting, value)| Some((setting, value?))).collect()
    }
}

impl From<&pb::Settings> for RegistrySettings {
    fn from(settings: &pb::Settings) -> Self {
        Self {
            mailbox_s: settings.mailbox_s,
            support_commands: settings.support_commands.clone().map(|it| it.filters),
            reject_expired_certificates: settings.reject_expired_certificates,
            disconnect_expired_certificates: settings.disconnect_expired_certificates,
            private_monitoring: settings.private_monitoring,
            strict_topics: settings.strict_topics,
            silent_after: settings.silent_after.clone(),
            sessions_per_device: settings.sessions_per_device,
            recent_messages: settings.recent_messages.clone(),
        }
    }
}

impl From<&pb::Registry> for RegistrySettings {
    fn from(registry: &pb::Registry) -> Self {
        Self {
            mailbox_s: registry.mailbox_s,
            support_commands: registry.support_commands.clone().map(|it| it.filters),
            reject_expired_certificates: registry.reject_expired_certificates,
            disconnect_expired_certificates: registry.disconnect_expired_certificates,
            private_monitoring: registry.private_monitoring,
            strict_topics: registry.strict_topics,
            silent_after: registry.silent_after.clone(),
            sessions_per_device: registry.sessions_per_device,
            recent_messages: registry.recent_messages.clone(),
        }
    }
}
