//! The limits that the catalog enforces. They are replicated, so that all nodes apply commands identically even while
//! their configurations differ.

use std::collections::BTreeSet;

/// Keys of the `[quotas]` section.
pub type QuotaKeys = BTreeSet<String>;

/// Limits of the catalog. `None` means unlimited. A change that exceeds a limit is rejected, unless noted otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct CatalogLimits {
    /// Registries of the whole server (`iot.registries.count`); unlimited by default (U-D7).
    pub registries_max: Option<u64>,
    /// Devices of the whole server (`iot.devices.count`); unlimited by default (U-D7).
    pub devices_max: Option<u64>,
    /// Brokers of the whole server (`iot.brokers.count`); unlimited by default (U-D7).
    pub brokers_max: Option<u64>,
    /// Sessions of one broker on all nodes (`iot.brokerConnections.count`); unlimited by default (U-D7). Further
    /// CONNECTs are rejected.
    pub clients_per_broker_max: Option<u64>,
    /// Persistent sessions per device; 10 by default. At the limit, an offline session is evicted. If no session can be
    /// evicted, the CONNECT is rejected.
    pub sessions_per_device_max: u64,
    /// Like `sessions_per_device_max`, but per registry or broker identity; 100,000 by default.
    pub sessions_per_login_max: u64,
    /// Outputs of one registry or broker. `None` means the default, which depends on the data format.
    pub outputs_per_space_max: Option<u64>,
    /// Outputs in total; 1,000 by default.
    pub outputs_max: u64,
    /// The largest size limit that an output may state; 16 GiB by default.
    pub output_queue_bytes_max: u64,
    /// Pending commands per device; 100 by default.
    pub commands_per_device_max: u64,
    /// Bytes of all commands; 256 MiB by default. At the limit, finished commands are evicted first.
    pub command_bytes_max: u64,
    /// Device records of all rollouts; 3,000,000 by default. At the limit, finished rollouts are forgotten first, and
    /// then rollouts pause.
    pub rollout_records_max: u64,
    /// Certificates of one registry, device or broker; 5 by default (U-D8).
    pub certificates_per_entity_max: u64,
    /// Passwords of one registry, device or broker; 5 by default (U-D8).
    pub passwords_per_entity_max: u64,
    /// Stored permanent topics of one device, or of the registry's own topics; 1,000 by default.
    pub permanent_topics_per_entity_max: u64,
    /// Retained messages that one device has published to custom topics. `None` means the default, which depends on
    /// the data format.
    pub retained_topics_per_device_max: Option<u64>,
    /// Bytes of all stored messages, topics and bookkeeping included; 1 GiB by default.
    pub permanent_bytes_max: u64,
    /// API tokens; 1,000 by default.
    pub tokens_max: u64,
    /// Operations kept per resource; 1,000 by default. At the limit, the oldest is evicted.
    pub operations_per_resource_max: u64,
    /// Operations kept in total; 1,000,000 by default. At the limit, the oldest is evicted.
    pub operations_max: u64,
    /// How long an operation is kept, in seconds; 30 days by default (U-D6).
    pub operation_retention_s: u64,
    /// Stored idempotency keys; 100,000 by default. At the limit, the oldest is evicted.
    pub idempotency_keys_max: u64,
    /// How long an idempotency key is honoured, in seconds; 24 hours by default (U-P9).
    pub idempotency_retention_s: u64,
}

/// The default quota of a device's retained topics. One device can be a whole site.
pub const RETAINED_TOPICS_DEFAULT: u64 = 100_000;
/// The default before format 11, which stores this value as if no quota were set.
const RETAINED_TOPICS_OLD_DEFAULT: u64 = 10_000;
/// The default quota of a space's outputs, each alarm rule being one, and the default before format 11.
const OUTPUTS_DEFAULT: u64 = 64;
const OUTPUTS_OLD_DEFAULT: u64 = 16;

impl Default for CatalogLimits {
    fn default() -> Self {
        Self {
            registries_max: None,
            devices_max: None,
            brokers_max: None,
            clients_per_broker_max: None,
            sessions_per_device_max: 10,
            sessions_per_login_max: 100_000,
            outputs_per_space_max: None,
            outputs_max: 1_000,
            output_queue_bytes_max: 16 << 30,
            commands_per_device_max: 100,
            command_bytes_max: 256 << 20,
            rollout_records_max: 3_000_000,
            certificates_per_entity_max: 5,
            passwords_per_entity_max: 5,
            permanent_topics_per_entity_max: 1_000,
            retained_topics_per_device_max: None,
            permanent_bytes_max: 1 << 30,
            tokens_max: 1_000,
            operations_per_resource_max: 1_000,
            operations_max: 1_000_000,
            operation_retention_s: 30 * 24 * 60 * 60,
            idempotency_keys_max: 100_000,
            idempotency_retention_s: 24 * 60 * 60,
        }
    }
}

/// A limit that operators can configure.
struct QuotaSetting {
    key: &'static str,
    read: fn(&CatalogLimits) -> Option<u64>,
    /// Copies the value from the second argument to the first.
    copy: fn(&mut CatalogLimits, &CatalogLimits),
}

macro_rules! quota_settings {
    ($($field:ident,)*) => {
        &[$(QuotaSetting {
            key: stringify!($field),
            read: |limits| limits.$field.into(),
            copy: |to, from| to.$field = from.$field,
        },)*]
    };
}

const SETTINGS: &[QuotaSetting] = quota_settings![
    registries_max,
    devices_max,
    brokers_max,
    clients_per_broker_max,
    certificates_per_entity_max,
    passwords_per_entity_max,
    permanent_topics_per_entity_max,
    sessions_per_device_max,
    sessions_per_login_max,
    outputs_per_space_max,
    outputs_max,
    output_queue_bytes_max,
    commands_per_device_max,
    command_bytes_max,
    rollout_records_max,
    retained_topics_per_device_max,
    permanent_bytes_max,
    tokens_max,
    operations_per_resource_max,
    operations_max,
];

impl CatalogLimits {
    /// The keys of all configurable limits.
    pub fn all_keys() -> QuotaKeys {
        SETTINGS.iter().map(|setting| setting.key.to_owned()).collect()
    }

    /// The quota of one device's retained topics. `is_raised` is `Gate::MORE_RETAINED_TOPICS`.
    pub(super) fn retained_topics_max(&self, is_raised: bool) -> u64 {
        let default = if is_raised { RETAINED_TOPICS_DEFAULT } else { RETAINED_TOPICS_OLD_DEFAULT };
        self.retained_topics_per_device_max.unwrap_or(default)
    }

    /// The quota of one space's outputs. `is_raised` is `Gate::MORE_OUTPUTS`.
    pub(super) fn outputs_of_space_max(&self, is_raised: bool) -> u64 {
        self.outputs_per_space_max.unwrap_or(if is_raised { OUTPUTS_DEFAULT } else { OUTPUTS_OLD_DEFAULT })
    }

    /// These limits as the catalog stores them. Before the defaults are raised, it stores them as release 0.10.0 does.
    pub(super) fn in_format(mut self, is_raised: bool) -> Self {
        self.retained_topics_per_device_max.take_if(|max| !is_raised && *max == RETAINED_TOPICS_OLD_DEFAULT);
        self.outputs_per_space_max.take_if(|max| !is_raised && *max == OUTPUTS_OLD_DEFAULT);
        self
    }

    /// Returns `wanted`, but with the current value of each configurable limit that `keys` does not name.
    #[must_use]
    pub fn merged(&self, mut wanted: Self, keys: &QuotaKeys) -> Self {
        for setting in SETTINGS.iter().filter(|setting| !keys.contains(setting.key)) {
            (setting.copy)(&mut wanted, self);
        }
        wanted
    }

    /// The configurable limits that differ, for messages: the key, the value here, and the value in `other`.
    pub fn differences(&self, other: &Self) -> Vec<(&'static str, String, String)> {
        let text = |setting: &QuotaSetting, limits| {
            let default = match setting.key {
                "retained_topics_per_device_max" => Some(RETAINED_TOPICS_DEFAULT),
                "outputs_per_space_max" => Some(OUTPUTS_DEFAULT),
                _ => None,
            };
            (setting.read)(limits).or(default).map_or_else(|| "unlimited".to_owned(), |it| it.to_string())
        };
        let values = SETTINGS.iter().map(|it| (it.key, text(it, self), text(it, other)));
        values.filter(|(_, own, other)| own != other).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A site behind one bridge could retain only 10,000 topics.
    #[test]
    fn only_an_unset_quota_of_retained_topics_is_raised() {
        let quota = |stated, is_raised| {
            let limits = CatalogLimits { retained_topics_per_device_max: stated, ..CatalogLimits::default() };
            let stored = limits.in_format(is_raised);
            (stored.retained_topics_per_device_max, stored.retained_topics_max(is_raised))
        };
        assert_eq!([quota(None, false), quota(Some(10_000), false)], [(None, 10_000); 2]);
        assert_eq!([quota(None, true), quota(Some(10_000), true)], [(None, 100_000), (Some(10_000), 10_000)]);
        assert_eq!(quota(Some(100_000), false), (Some(100_000), 100_000));
    }

    #[test]
    fn only_an_unset_quota_of_outputs_is_raised() {
        let stating = |max| CatalogLimits { outputs_per_space_max: max, ..CatalogLimits::default() };
        let quota = |max, is_raised| stating(max).in_format(is_raised).outputs_of_space_max(is_raised);
        assert_eq!([quota(None, false), quota(None, true), quota(Some(16), true)], [16, 64, 16]);
        assert_eq!(stating(Some(16)).in_format(false), stating(None));
    }

    /// Regression: a node reset the quotas that only other nodes had set.
    #[test]
    fn a_merge_changes_only_the_named_quotas() {
        let cluster = CatalogLimits { devices_max: Some(5), tokens_max: 7, ..CatalogLimits::default() };
        let merged = cluster.merged(CatalogLimits::default(), &["devices_max".to_owned()].into());
        assert_eq!(cluster.differences(&merged), [("devices_max", "5".to_owned(), "unlimited".to_owned())]);
    }
}
