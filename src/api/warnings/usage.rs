//! Warnings about nearly exhausted shared resources and folder quotas, and about nodes that are low on memory.

use std::cmp::Reverse;

use rookery_engine::domain::amount::rounded_bytes;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::principal::SpaceId;
use rookery_proto::rookery::node::v1::NodeUsage;

use super::kind::WarningKind;
use super::set::{Affected, WarningSet};
use crate::api::convert::entity_type;
use crate::api::usage::{ResourceUsage, largest_memory_part, memory_of};

/// The warning threshold. Except for disk space, the fairness rule rejects nothing below 80%.
const NEARLY_FULL_PERCENT: u64 = 75;
/// How many of the largest users a warning names.
const NAMED_USERS: usize = 3;

/// Adds the warnings. `nodes` has the name and report of each node.
pub fn collect(catalog: &Catalog, nodes: &[(String, NodeUsage)], warnings: &mut WarningSet<'_>) {
    for usage in ResourceUsage::all(catalog, nodes) {
        if let Some(limit) = usage.limit {
            warn_if_nearly_full(catalog, &usage, None, limit, warnings);
            warn_at_fair_share(catalog, &usage, warnings);
        }
        for (folder, quotas) in catalog.folder_quotas() {
            if let Some(quota) = quotas.get(&usage.resource) {
                warn_if_nearly_full(catalog, &usage, Some(folder), *quota, warnings);
            }
        }
    }
    warn_of_resource_counts(catalog, warnings);
    for (name, node) in nodes {
        let memory = memory_of(node);
        if memory.is_low() {
            let used = rounded_bytes(memory.used_bytes);
            let largest =
                largest_memory_part(node).map(|it| format!("; largest part: {it}")).unwrap_or_default();
            let detail = format!("node {name} uses {used} of {}{largest}", rounded_bytes(memory.limit_bytes));
            let weight = percent(memory.used_bytes, memory.limit_bytes);
            warnings.add(&WarningKind::MEMORY_PRESSURE, Affected::Cluster, weight, &detail);
        }
    }
}

/// Checks the optional quotas on the number of registries, devices and brokers.
fn warn_of_resource_counts(catalog: &Catalog, warnings: &mut WarningSet<'_>) {
    let (registries, devices, brokers) = catalog.counts();
    let limits = catalog.limits();
    for (noun, count, limit) in [
        ("registries", registries as u64, limits.registries_max),
        ("devices", devices as u64, limits.devices_max),
        ("brokers", brokers as u64, limits.brokers_max),
    ] {
        if let Some(limit) = limit.filter(|limit| percent(count, *limit) >= NEARLY_FULL_PERCENT) {
            let detail = format!("{noun}: {count} of {limit} (quotas.{noun}_max)");
            warnings.add(&WarningKind::QUOTA_NEARLY_FULL, Affected::Cluster, percent(count, limit), &detail);
        }
    }
}

fn percent(used: u64, limit: u64) -> u64 {
    used.saturating_mul(100) / limit.max(1)
}

/// Checks the limit of a folder, or that of the cluster.
fn warn_if_nearly_full(
    catalog: &Catalog,
    ResourceUsage { resource, ledger, .. }: &ResourceUsage,
    folder: Option<&FolderId>,
    limit: u64,
    warnings: &mut WarningSet<'_>,
) {
    let used = folder.map_or(ledger.total(), |folder| ledger.of_folder(folder));
    if percent(used, limit) < NEARLY_FULL_PERCENT {
        return;
    }
    let mut users: Vec<(String, u64)> = match folder {
        Some(folder) => {
            catalog.spaces_in(folder).map(|it| (name(catalog, &it), ledger.of_space(&it))).collect()
        }
        None if ledger.folders().nth(1).is_some() => {
            ledger.folders().map(|(folder, amount)| (format!("folder {folder}"), amount)).collect()
        }
        None => ledger.spaces().map(|(space, amount)| (name(catalog, space), amount)).collect(),
    };
    users.sort_by_key(|(_, amount)| Reverse(*amount));
    let largest = users.iter().take(NAMED_USERS).filter(|(_, amount)| *amount > 0);
    let largest: Vec<_> =
        largest.map(|(name, amount)| format!("{name} ({})", resource.format(*amount))).collect();
    let detail = format!(
        "{}: {} of {}; largest: {}",
        resource.noun(),
        resource.format(used),
        resource.format(limit),
        largest.join(", ")
    );
    let affected = folder.map_or(Affected::Cluster, Affected::Folder);
    warnings.add(&WarningKind::QUOTA_NEARLY_FULL, affected, percent(used, limit), &detail);
}

/// Warns about each space that is at its fair share, because its owner may lack the role to see cluster-wide warnings.
fn warn_at_fair_share(catalog: &Catalog, usage: &ResourceUsage, warnings: &mut WarningSet<'_>) {
    for (space, amount) in usage.ledger.spaces() {
        if catalog.folder_of_space(space).is_some_and(|folder| usage.is_at_fair_share(catalog, folder, space))
        {
            let detail = format!(
                "{}: at its fair share with {}",
                usage.resource.noun(),
                usage.resource.format(amount)
            );
            warnings.add(&WarningKind::QUOTA_NEARLY_FULL, Affected::Entity(&space.owner()), 0, &detail);
        }
    }
}

fn name(catalog: &Catalog, space: &SpaceId) -> String {
    let kind = entity_type(&space.owner());
    match catalog.name_of(&space.owner()) {
        "" => format!("{kind} {}", space.as_str()),
        name => format!("{kind} {name}"),
    }
}
