//! The notice about devices whose forbidden messages are dropped without an error, as with `refused_publish: drop`.

use std::collections::HashSet;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::permission::granted_rights;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::resolve;
use rookery_engine::domain::rule::Action;
use rookery_engine::observe::incidents::{Incident, IncidentTable};

use super::clients::{RECENT_S, age_s, duration};
use super::kind::WarningKind;
use super::set::{Affected, WarningSet};

/// Adds each device that has recently lost a message on this node, unless the topic has been allowed since.
pub fn add_publishes(notices: &mut WarningSet<'_>, catalog: &Catalog, dropped: &IncidentTable) {
    let mut incidents = dropped.all();
    incidents.retain(|incident| age_s(incident.at) <= RECENT_S);
    incidents.sort_unstable_by_key(|incident| incident.at);
    let mut named = HashSet::new();
    for incident in incidents.iter().rev() {
        let Incident { principal, folder, topic, at, .. } = &**incident;
        let Principal::Device { device, registry } = principal else { continue };
        // The device may have been deleted, and its ID reused in another folder.
        let is_same = catalog.folder_of(principal).is_some_and(|current| current.as_str() == folder.as_str());
        if !is_same || named.contains(device) || resolve::publish(principal, topic, catalog).is_ok() {
            continue;
        }
        named.insert(device);
        // A device without any rule is listed first, because that is rarely intended.
        let has_rule = granted_rights(registry, device, catalog)
            .is_some_and(|rights| rights.list(Action::Publish).next().is_some());
        let detail = format!("no rule allows {topic:?}, last seen {} ago", duration(age_s(*at)));
        notices.add(
            &WarningKind::PUBLISHES_DROPPED,
            Affected::Entity(principal),
            u64::from(!has_rule),
            &detail,
        );
    }
}
