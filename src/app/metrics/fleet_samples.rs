//! Fleet metrics: the values that the console's charts show, and device commands.

use std::sync::Arc;

use rookery_engine::actors::environment::Environment;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::observe::metrics::{Family, FamilySource, Sample, SampleValue, Source};

use super::{certificate_samples, name_samples, rollout_samples};
use crate::app::history::{HistoryRecorder, SpaceBacklogs};
use crate::app::monitor::usage;
use crate::app::parts::ListenerParts;

/// Maximum registries and brokers with their own series, to keep scrapes small.
pub const SPACES_MAX: usize = 10_000;

/// Names and help of the metrics of a registry, in the order of [`values`].
const OF_REGISTRIES: [(&str, &str); 6] = [
    ("rookery_registry_messages_received", "Messages that clients of a `registry` have published"),
    ("rookery_registry_refusals", "Refused CONNECTs and publishes of a `registry`"),
    ("rookery_registry_backlog_messages", "Messages of a `registry` in the partitions that this node leads"),
    ("rookery_registry_devices", "Devices of a `registry`"),
    ("rookery_registry_devices_online", "Devices of a `registry` that are connected to any node"),
    ("rookery_registry_devices_silent", "Devices of a `registry` that are marked as silent"),
];

/// The broker equivalents of [`OF_REGISTRIES`].
const OF_BROKERS: [(&str, &str); 3] = [
    ("rookery_broker_messages_received", "Messages that clients of a `broker` have published"),
    ("rookery_broker_refusals", "Refused CONNECTs and publishes of a `broker`"),
    ("rookery_broker_backlog_messages", "Messages of a `broker` in the partitions that this node leads"),
];

/// The totals, and the series of each registry and broker.
pub fn sources(parts: &ListenerParts<'_>) -> (Source, FamilySource) {
    let (environment, history) = (Arc::clone(parts.environment), Arc::clone(parts.history));
    let for_totals = (Arc::clone(&environment), Arc::clone(&history));
    (
        Arc::new(move || totals(&for_totals.0, &for_totals.1)),
        Arc::new(move || families(&environment, &history.backlogs())),
    )
}

fn totals(environment: &Environment, history: &HistoryRecorder) -> Vec<Sample> {
    let catalog = environment.catalog.view();
    let online = catalog.all_registries().map(|registry| catalog.devices_online(&registry.id)).sum();
    let (devices, applications) = catalog.device_and_application_totals();
    let (commands, command_bytes) = catalog.command_totals();
    let mut samples = vec![
        Sample::counter("process_cpu_milliseconds", "CPU time used by this node", usage::cpu_milliseconds()),
        Sample::gauge("process_resident_memory_bytes", "Resident memory of this node", usage::memory_bytes()),
        Sample::gauge("devices", "Devices of the whole cluster", devices),
        Sample::gauge("applications", "Users and services of the whole cluster", applications),
        Sample::gauge(
            "applications_online",
            "Users and services that are connected to any node",
            if_known(environment, catalog.applications_online()),
        ),
        Sample::gauge(
            "devices_online",
            "Devices that are connected to any node",
            if_known(environment, online),
        ),
        Sample::gauge(
            "backlog_messages",
            "Messages for sessions, groups and outputs in the partitions that this node leads",
            history.backlogs().values().sum(),
        ),
        Sample::gauge("commands_waiting", "Commands of the whole cluster that are not done", commands),
        Sample::gauge(
            "command_bytes",
            "Bytes of all commands that are kept; see `quotas.command_bytes_max`",
            command_bytes,
        ),
        Sample::gauge(
            "history_spaces_left_out",
            "Registries and brokers without charts, because 2000 others have them",
            history.spaces_left_out(),
        ),
    ];
    samples.extend(rollout_samples::samples(&environment.catalog));
    samples
}

/// A node without a lease reports 0, so that the maximum across nodes is never stale.
fn if_known(environment: &Environment, count: u64) -> u64 {
    if environment.lease.is_valid() { count } else { 0 }
}

/// Every node exports the series of every topic space, so series do not disappear as clients and partitions move.
fn families(environment: &Environment, backlogs: &SpaceBacklogs) -> Vec<Family> {
    let catalog = environment.catalog.view();
    let empty = |(name, help)| Family { name, help, values: Vec::new() };
    let (mut of_registries, mut of_brokers) = (OF_REGISTRIES.map(empty), OF_BROKERS.map(empty));
    let add = |families: &mut [Family], label, space: SpaceId| {
        for (family, value) in families.iter_mut().zip(values(&space, environment, &catalog, backlogs)) {
            family.values.push((vec![(label, space.as_str().to_owned())], value));
        }
    };
    for registry in catalog.all_registries().take(SPACES_MAX) {
        add(&mut of_registries, "registry", SpaceId::Registry(registry.id.clone()));
    }
    for broker in catalog.all_brokers().take(SPACES_MAX.saturating_sub(catalog.counts().0)) {
        add(&mut of_brokers, "broker", SpaceId::Broker(broker.id.clone()));
    }
    let of_registries = of_registries.into_iter().chain(certificate_samples::families(&catalog, SPACES_MAX));
    of_registries.chain(of_brokers).chain(name_samples::families(&catalog, SPACES_MAX)).collect()
}

fn values(
    space: &SpaceId,
    environment: &Environment,
    catalog: &Catalog,
    backlogs: &SpaceBacklogs,
) -> [SampleValue; 6] {
    let in_use = environment.spaces.find(space);
    let (messages, refusals) = in_use.map_or((0, 0), |it| (it.traffic.messages(), it.traffic.refusals()));
    let (devices, online, silent) = match space {
        SpaceId::Registry(id) => {
            (catalog.device_count(id), catalog.devices_online(id), catalog.silent_devices(id))
        }
        SpaceId::Broker(_) => (0, 0, 0),
    };
    [
        SampleValue::Counter(messages),
        SampleValue::Counter(refusals),
        SampleValue::Gauge(backlogs.get(space).copied().unwrap_or_default()),
        SampleValue::Gauge(devices),
        SampleValue::Gauge(if_known(environment, online)),
        SampleValue::Gauge(if_known(environment, silent as u64)),
    ]
}
