//! The settings of a registry or broker, one at a time.

use crate::domain::catalog::entity::SpaceAttributes;
use crate::domain::catalog::resources::put_command::{Put, PutEntity};
use crate::domain::catalog::resources::setting_table::SpaceSetting;
use crate::domain::catalog::resources::space_settings::{SpaceSettings, SpaceSettingsPatch};
use crate::domain::log_options::{LogDestination, LogLevel, LogOptions};
use crate::domain::refused_publish::RefusedPublish;

/// A key of a registry or broker that always has a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FleetSetting {
    Space(SpaceSetting),
    RefusedPublish,
    Log,
    Retained,
}

impl FleetSetting {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let of_space = SpaceSettings::default().rows().into_iter().map(|(setting, _)| Self::Space(setting));
        of_space.chain([Self::RefusedPublish, Self::Log, Self::Retained])
    }

    /// The key in a fleet file, which is also the stored name of the part.
    pub(super) const fn key(self) -> &'static str {
        match self {
            Self::Space(setting) => setting.key(),
            Self::RefusedPublish => "refused_publish",
            Self::Log => "log",
            Self::Retained => "retained",
        }
    }

    /// Whether a lower value can delete queued messages. Brokers share exactly these settings.
    pub(super) const fn is_limit(self) -> bool {
        matches!(self, Self::Space(setting) if setting.applies_to_brokers())
    }
}

/// Values for some of the settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StatedSettings {
    pub sessions: SpaceSettingsPatch,
    pub refused_publish: Option<RefusedPublish>,
    pub log_options: Option<LogOptions>,
    pub retained: Option<bool>,
}

impl StatedSettings {
    /// All settings of a registry, or with `retained` of a broker.
    pub(super) fn of(attributes: &SpaceAttributes, retained: Option<bool>) -> Self {
        Self {
            sessions: attributes.sessions.as_patch(),
            refused_publish: Some(attributes.refused_publish),
            log_options: Some(attributes.log_options.clone()),
            retained,
        }
    }

    pub(super) fn of_put(put: &Put) -> Self {
        let (log_options, retained) = match &put.entity {
            PutEntity::Registry { log_options, .. } => (log_options.clone(), None),
            PutEntity::Broker { log_options, retained, .. } => (log_options.clone(), *retained),
            PutEntity::Device { .. } => (None, None),
        };
        let (sessions, refused_publish) = (put.attributes.sessions.clone(), put.attributes.refused_publish);
        Self { sessions, refused_publish, log_options, retained }
    }

    pub(super) fn store_in(self, put: &mut Put) {
        (put.attributes.sessions, put.attributes.refused_publish) = (self.sessions, self.refused_publish);
        match &mut put.entity {
            PutEntity::Registry { log_options, .. } => *log_options = self.log_options,
            PutEntity::Broker { log_options, retained, .. } => {
                (*log_options, *retained) = (self.log_options, self.retained);
            }
            PutEntity::Device { .. } => {}
        }
    }

    /// Takes over one setting, whether `other` has a value for it or not.
    pub(super) fn copy(&mut self, setting: FleetSetting, other: &Self) {
        match setting {
            FleetSetting::Space(setting) => self.sessions.copy(setting, &other.sessions),
            FleetSetting::RefusedPublish => self.refused_publish = other.refused_publish,
            FleetSetting::Log => self.log_options.clone_from(&other.log_options),
            FleetSetting::Retained => self.retained = other.retained,
        }
    }

    /// A setting's value. Different values have different texts.
    pub(super) fn text(&self, setting: FleetSetting) -> Option<String> {
        match setting {
            FleetSetting::Space(setting) => self.sessions.text(setting),
            FleetSetting::RefusedPublish => self.refused_publish.map(|it| it.as_str().to_owned()),
            FleetSetting::Log => self.log_options.as_ref().map(log_text),
            FleetSetting::Retained => self.retained.map(|it| it.to_string()),
        }
    }
}

pub(in crate::domain::catalog) fn log_text(options: &LogOptions) -> String {
    let level = match options.min_level {
        LogLevel::Unspecified => String::new(),
        level => format!("{level:?} ").to_lowercase(),
    };
    let destination = match &options.destination {
        None => String::new(),
        Some(LogDestination::LogGroup(id)) => format!("group {id}"),
        Some(LogDestination::Folder(id)) => format!("folder {id}"),
    };
    format!("{level}{}{destination}", if options.disabled { "off " } else { "" }).trim_end().to_owned()
}
