//! Detects output settings that an older release cannot run. Any node may run an output, so these need a newer format.

use rookery_engine::domain::address::LIFECYCLE;
use rookery_engine::domain::lifecycle::LifecycleKind;
use rookery_engine::domain::output::Intake;
use rookery_engine::store::Feature;

use super::target::TargetKeys;
use super::{Definition, lifecycle_kinds};

impl TargetKeys {
    pub fn needs_format_5(&self) -> bool {
        match self {
            Self::Http(http) => http.secret_url.is_some(),
            Self::Influx(influx) => influx.proxy.is_some(),
            Self::Kafka(kafka) => kafka.timestamp.is_some(),
            Self::Postgres(_) | Self::Mqtt(_) | Self::Child(_) | Self::Republish(_) => false,
        }
    }
}

impl Definition {
    /// The newest feature of format 7 or later that the output needs.
    pub fn newest_feature(&self) -> Option<Feature> {
        let selects_only_silence = |filter: &str| {
            filter.starts_with(LIFECYCLE) && lifecycle_kinds(filter).all(LifecycleKind::is_about_silence)
        };
        match &self.intake {
            _ if self.needs_format_9() => Some(Feature::OUTPUT_SETTINGS_0_9),
            _ if matches!(self.target, TargetKeys::Child(_)) => Some(Feature::CHILD_OUTPUTS),
            _ if self.receives_what_it_sends() => Some(Feature::TWO_WAY_BRIDGES),
            Intake::Topics(filters) if filters.iter().any(|it| selects_only_silence(it)) => {
                Some(Feature::SILENCE_OUTPUTS)
            }
            _ => None,
        }
    }

    fn needs_format_9(&self) -> bool {
        let has_new_target_key = match &self.target {
            TargetKeys::Child(child) => child.merge || child.source_properties || child.payload.is_some(),
            target => matches!(target, TargetKeys::Republish(_)),
        };
        has_new_target_key || self.expressions().any(|(_, expression)| expression.format >= 9)
    }

    pub fn needs_format_5(&self) -> bool {
        self.target.needs_format_5() || self.expressions().any(|(_, expression)| expression.format >= 5)
    }

    pub fn needs_format_4(&self) -> bool {
        let has_new_target_key = match &self.target {
            TargetKeys::Http(http) => http.method.is_some() || http.oauth.is_some() || http.proxy.is_some(),
            TargetKeys::Postgres(postgres) => !postgres.upsert.is_empty() || postgres.url.has_query(),
            TargetKeys::Influx(influx) => !influx.integers.is_empty(),
            TargetKeys::Kafka(kafka) => kafka.key.is_some() || kafka.compression.is_some(),
            TargetKeys::Mqtt(_) | TargetKeys::Child(_) | TargetKeys::Republish(_) => false,
        };
        has_new_target_key
            || self.key_with_new_payload_feature().is_some()
            || self.target.tls().is_some_and(|tls| tls.server_name.is_some())
    }
}
