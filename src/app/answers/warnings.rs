//! The warnings that only this node knows about.

use rookery_engine::actors::environment::Environment;
use rookery_identity::Identities;
use rookery_identity::settings::resource::IdentityKind;
use rookery_proto::rookery::node::v1::{AskWarnings, Backlog, NodeWarnings};

use crate::api::warnings::kind::WarningKind;
use crate::api::warnings::set::{Affected, WarningSet};
use crate::api::warnings::{clients, dropped};
use crate::diagnosis::language::Language;

/// Collects this node's warnings. Runs on a blocking thread, and must not wait for the disk or the network.
pub fn collect(
    environment: &Environment,
    identities: &Identities,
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
    NodeWarnings { warnings: warnings.finish(Language::English), notices: notices.finish(Language::English) }
}

fn failing_identity_sources(identities: &Identities, warnings: &mut WarningSet<'_>) {
    for source in identities.statistics() {
        let Some(error) = source.failure() else { continue };
        let kind = match source.kind {
            IdentityKind::Issuer => &WarningKind::ISSUER_UNREACHABLE,
            IdentityKind::Authenticator => &WarningKind::AUTHENTICATOR_UNREACHABLE,
        };
        warnings.add(kind, Affected::Cluster, 0, &format!("{}: {error}", source.name));
    }
}
