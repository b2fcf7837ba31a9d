//! The notices about one node's memory budget: whose work waits, and which clients hold the memory.

use rookery_engine::actors::space::table::Spaces;
use rookery_engine::actors::space::traffic::TenantKey;
use rookery_engine::domain::amount::rounded_bytes;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::session::SessionId;
use rookery_engine::domain::shedding::SMALL_BACKLOG_BYTES;
use rookery_engine::observe::memory;
use rookery_proto::rookery::node::v1::Backlog;

use super::clients::duration;
use super::kind::WarningKind;
use super::set::{Affected, WarningSet};

/// How many of a node's largest backlogs are named.
const NAMED_BACKLOGS: usize = 10;

/// Adds this node's notices. `backlogs` begins with the largest.
pub fn add_node(notices: &mut WarningSet<'_>, catalog: &Catalog, spaces: &Spaces, backlogs: &[Backlog]) {
    if !memory::is_measurable() {
        notices.add(&WarningKind::MEMORY_UNMEASURED, Affected::Cluster, 0, memory::UNMEASURABLE);
    }
    let mut is_anyone_waiting = false;
    for space in spaces.all() {
        let Some((waiters, waited)) = spaces.memory_waits.of(TenantKey::of(&space.traffic)) else { continue };
        let (seconds, owner) = (waited.as_secs(), space.id.owner());
        let detail = format!("for {}; waiting publishes and deliveries: {waiters}", duration(seconds));
        notices.add(&WarningKind::WAITING_FOR_MEMORY, Affected::Entity(&owner), seconds, &detail);
        is_anyone_waiting = true;
    }
    for backlog in backlogs.iter().take(if is_anyone_waiting { NAMED_BACKLOGS } else { 0 }) {
        let bytes = backlog.queues.map_or(0, |queues| queues.bytes);
        if bytes > SMALL_BACKLOG_BYTES
            && let Some(session) =
                SessionId::parse(&backlog.session_id).and_then(|id| catalog.subscriber_of(id))
        {
            let detail = format!("{} unread or unacknowledged", rounded_bytes(bytes));
            notices.add(&WarningKind::LARGE_BACKLOG, Affected::Session(session.id), bytes, &detail);
        }
    }
}
