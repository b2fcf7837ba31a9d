//! The notices about messages that are lost without an error for any client.

use std::collections::HashSet;

use rookery_engine::actors::space::UnstoredMessage;
use rookery_engine::actors::space::table::Spaces;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::permission::granted_rights;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::resolve;
use rookery_engine::domain::rule::Action;
use rookery_engine::observe::incidents::{Incident, IncidentTable};

use super::clients::{RECENT_S, age_s, duration};
use super::kind::WarningKind;
use super::set::{Affected, WarningSet};

/// Adds each device that has recently lost a forbidden message on this node, as with `refused_publish: drop`, unless
/// the topic has been allowed since.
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
            .is_some_and(|rights| rights.ceilings(Action::Publish).next().is_some());
        let detail = format!("no rule allows {topic:?}, last seen {} ago", duration(age_s(*at)));
        notices.add(
            &WarningKind::PUBLISHES_DROPPED,
            Affected::Entity(principal),
            u64::from(!has_rule),
            &detail,
        );
    }
}

/// Adds the subscribers that have recently missed QoS 0 messages on this node.
pub fn add_deliveries(notices: &mut WarningSet<'_>, catalog: &Catalog, dropped: &IncidentTable) {
    for incident in dropped.all() {
        let Incident { principal, folder, topic: client_id, at, .. } = &*incident;
        let is_same = catalog.folder_of(principal).is_some_and(|current| current.as_str() == folder.as_str());
        if is_same && age_s(*at) <= RECENT_S {
            let detail =
                format!("the send buffer of client {client_id:?} was full {} ago", duration(age_s(*at)));
            notices.add(&WarningKind::DELIVERIES_DROPPED, Affected::Entity(principal), at.seconds(), &detail);
        }
    }
}

/// Adds the registries and brokers in which this node has recently failed to store a QoS 0 message.
pub fn add_unstored(notices: &mut WarningSet<'_>, catalog: &Catalog, spaces: &Spaces) {
    for space in spaces.all() {
        let last = space.last_unstored.lock().clone().filter(|it| age_s(it.at) <= RECENT_S);
        let Some(UnstoredMessage { topic, error, at, folder }) = last else { continue };
        // The ID may have been reused in another folder.
        if let Some(owner) = catalog.principal(space.id.as_str())
            && catalog.folder_of(&owner) == folder.as_ref()
        {
            let detail = format!("{topic:?}, {} ago: {error}", duration(age_s(at)));
            notices.add(&WarningKind::MESSAGES_NOT_STORED, Affected::Entity(&owner), at.seconds(), &detail);
        }
    }
}
