//! The warnings that only this node knows about.

use rookery_engine::actors::environment::Environment;
use rookery_engine::store::{Feature, Store};
use rookery_identity::Identities;
use rookery_identity::settings::resource::IdentityKind;
use rookery_proto::rookery::node::v1::{AskWarnings, Backlog, NodeWarnings};

use super::NodeConditions;
use crate::api::warnings::kind::WarningKind;
use crate::api::warnings::set::{Affected, WarningSet};
use crate::api::warnings::{calls, clients, dropped, memory, spool};
use crate::diagnosis::language::Language;

/// Collects this node's warnings. Runs on a blocking thread, and must not wait for the disk or the network.
pub fn collect(
    environment: &Environment,
    store: &Store,
    NodeConditions { identities, drain, monitor, .. }: &NodeConditions,
    query: &AskWarnings,
    backlogs: &[Backlog],
) -> NodeWarnings {
    let catalog = environment.catalog.view();
    let mut warnings = WarningSet::new(&catalog, query);
    clients::add_backlogs(&mut warnings, &catalog, backlogs);
    clients::add_incidents(&mut warnings, &catalog, &environment.event_log.incidents);
    clients::add_refused(&mut warnings, &catalog);
    failing_identity_sources(identities, &mut warnings);
    let mut notices = WarningSet::new(&catalog, query);
    dropped::add_publishes(&mut notices, &catalog, &environment.event_log.dropped_publishes);
    dropped::add_deliveries(&mut notices, &catalog, &environment.event_log.dropped_deliveries);
    dropped::add_unstored(&mut notices, &catalog, &environment.spaces);
    if catalog.epochs().next().map(|(node, _)| node) == environment.own_node.get() {
        spool::add_lag(&mut notices, &catalog, &environment.spaces.store_pacing);
    }
    memory::add_node(&mut notices, &catalog, &environment.spaces, backlogs);
    monitor.load.add_notices(&mut notices);
    if !environment.catalog.supports(Feature::SAFE_CALLS) {
        calls::add_missing_keys(&mut notices, &catalog, &environment.event_log.calls);
    }
    name_conflicts(store, &mut warnings, &mut notices);
    if let Some(detail) = drain.rate_shortfall() {
        notices.add(&WarningKind::DRAIN_RATE_TOO_LOW, Affected::Cluster, 0, &detail);
    }
    if *store.limits_tried().borrow() {
        for (key, own, cluster) in store.configured_limits().differences(catalog.limits()) {
            let detail = format!("quotas.{key} is {own} on this node and {cluster} in the cluster");
            notices.add(&WarningKind::QUOTAS_DIFFER, Affected::Cluster, 0, &detail);
        }
    }
    NodeWarnings {
        warnings: warnings.finish(Language::English),
        notices: notices.finish(Language::English),
        ..NodeWarnings::default()
    }
}

fn name_conflicts(store: &Store, warnings: &mut WarningSet<'_>, notices: &mut WarningSet<'_>) {
    let own_id = store.status().borrow().node_id;
    let members = store.members().borrow().clone();
    let Some(own) = members.iter().find(|member| member.node_id == own_id) else { return };
    for other in members.iter().filter(|member| member.node_id != own_id) {
        let holder = format!("ID {} at {}", other.node_id, other.address);
        if other.name == own.name {
            let detail = format!("ID {own_id} at {} has the same name as {holder}", own.address);
            notices.add(&WarningKind::DUPLICATE_NODE_NAME, Affected::Cluster, 0, &detail);
        } else if store.configured_name() == Some(other.name.as_str()) {
            let detail = format!("the configured name {} belongs to {holder}", other.name);
            warnings.add(&WarningKind::RENAME_REFUSED, Affected::Cluster, 0, &detail);
        }
    }
}

fn failing_identity_sources(identities: &Identities, warnings: &mut WarningSet<'_>) {
    for source in identities.statistics() {
        let Some(error) = source.failure() else { continue };
        let kind = match source.kind {
            IdentityKind::Issuer => &WarningKind::ISSUER_UNREACHABLE,
            IdentityKind::Authenticator => &WarningKind::AUTHENTICATOR_UNREACHABLE,
        };
        warnings.add(kind, Affected::IdentitySource(&source.name), 0, &format!("{}: {error}", source.name));
    }
}
