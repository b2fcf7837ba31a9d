//! The metrics of memory, shared resources and folder quotas.

use std::sync::Arc;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::observe::metrics::{Family, FamilySource, Sample, SampleValue, Source};

use crate::api::usage::{ResourceUsage, known_folders};
use crate::app::parts::ListenerParts;

/// Further folders get no series, so that a scrape stays small.
const FOLDERS_MAX: usize = 1000;

/// The memory of this node.
pub fn memory(parts: &ListenerParts<'_>) -> Source {
    let sharing = Arc::clone(parts.sharing);
    let catalog = parts.environment.catalog.clone();
    Arc::new(move || {
        let report = sharing.report();
        vec![
            Sample::gauge(
                "memory_used_bytes",
                "Memory that counts towards the limit, without the page cache",
                report.memory_used_bytes,
            ),
            Sample::gauge(
                "memory_socket_bytes",
                "The part of the used memory that the kernel holds for sockets",
                sharing.socket_bytes(),
            ),
            Sample::gauge(
                "memory_limit_bytes",
                "The memory limit of this node; 0 if unknown",
                report.memory_limit_bytes.unwrap_or_default(),
            ),
            Sample::counter(
                "memory_refusals",
                "Stored messages, commands, connections and subscriptions refused for lack of memory",
                catalog.memory().refusals(),
            ),
            Sample::counter(
                "tombstones_dropped",
                "Records of old deletions that a full folder dropped, so that `apply` can bring those items back",
                catalog.read(Catalog::dropped_tombstones),
            ),
        ]
    })
}

/// What the memory of this node holds.
pub fn memory_parts(parts: &ListenerParts<'_>) -> FamilySource {
    let sharing = Arc::clone(parts.sharing);
    Arc::new(move || {
        let parts = sharing.report().memory_parts.into_iter();
        vec![Family {
            name: "rookery_memory_part_bytes",
            help: "Estimated size of a `part` of the memory in use",
            values: parts.map(|part| (vec![("part", part.name)], SampleValue::Gauge(part.bytes))).collect(),
        }]
    })
}

/// Cluster-wide resource usage and limits. Every node reports them.
pub fn resources(parts: &ListenerParts<'_>) -> FamilySource {
    let sharing = Arc::clone(parts.sharing);
    let catalog = parts.environment.catalog.clone();
    Arc::new(move || {
        let catalog = catalog.view();
        families(&catalog, &ResourceUsage::all(&catalog, &sharing.reports()))
    })
}

fn families(catalog: &Catalog, all: &[ResourceUsage]) -> Vec<Family> {
    let family = |name, help| Family { name, help, values: Vec::new() };
    let mut used = family("rookery_resource_usage", "Use of a shared `resource` in the whole cluster");
    let mut limits = family("rookery_resource_limit", "The cluster's limit for a shared `resource`");
    let mut by_folder = family("rookery_folder_usage", "Use of a shared `resource` by a `folder`");
    let mut quotas =
        family("rookery_folder_quota", "The quota of a `folder` for a `resource`, if one is set");
    let folders = known_folders(catalog);
    for usage in all {
        let resource = ("resource", usage.resource.as_str().to_owned());
        used.values.push((vec![resource.clone()], SampleValue::Gauge(usage.ledger.total())));
        limits.values.extend(usage.limit.map(|limit| (vec![resource.clone()], SampleValue::Gauge(limit))));
        for folder in folders.iter().take(FOLDERS_MAX) {
            let labels = vec![("folder", folder.to_string()), resource.clone()];
            let quota = catalog.folder_quota(folder, usage.resource);
            quotas.values.extend(quota.map(|quota| (labels.clone(), SampleValue::Gauge(quota))));
            by_folder.values.push((labels, SampleValue::Gauge(usage.ledger.of_folder(folder))));
        }
    }
    vec![used, limits, by_folder, quotas]
}
