//! Records the data format of a new cluster, and switches to a newer format once all members can write it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{MissedTickBehavior, interval};

use crate::entries::command::{SetFormat, SetLease, SystemChange, milliseconds};
use crate::interface::formats::{self, FORMAT_OF_LEASES, Formats};
use crate::interface::options::{LEASE_OF_NEW_CLUSTERS, LEASE_UNRECORDED};
use crate::node::shared::SharedNode;

/// How often the leader checks. The switch is not urgent.
const TICK: Duration = Duration::from_secs(1);

/// Records the newest format of a node that has just founded a cluster, so that the cluster never serves in format 1.
/// Does nothing in any other cluster. After a failure, [`run`] tries again. Called before the leases start.
pub(crate) async fn record_first_format(shared: &SharedNode) {
    let is_alone = shared.view.members.borrow().len() == 1;
    if is_alone && shared.machine.nodes().format() == 0 {
        let own = (shared.local_member().node_id, Some(shared.options.release.formats));
        // No other member has ever existed, and earlier processes have exited. This one needs an epoch for a lease.
        let has_granted_leases = shared.machine.applied().own_epoch().is_some();
        switch(shared, BTreeMap::from([own]), has_granted_leases).await;
    }
}

/// Runs alongside a Raft core until it is aborted.
pub(crate) async fn run(shared: Arc<SharedNode>) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        switch(&shared, members(&shared), true).await;
    }
}

/// Commits the newest format that all `members` can write, if it is newer than the cluster's.
async fn switch(shared: &SharedNode, members: BTreeMap<u64, Option<Formats>>, has_granted_leases: bool) {
    let Some(format) = formats::next(shared.machine.nodes().format(), &members) else { return };
    let set = SetFormat { format, lease: first_lease(shared, format, has_granted_leases) };
    let proposed = match &shared.membership {
        Some(membership) => {
            let expected_members = members.into_keys().collect();
            let changed = membership.router().changer().set_format(set, &expected_members).await;
            changed.map_err(|error| error.to_string())
        }
        None => {
            let change = SystemChange::SetFormat(set);
            let proposed = shared.system_proposer().propose_system(change).await;
            proposed.map(drop).map_err(|error| error.to_string())
        }
    };
    if let Err(reason) = proposed {
        tracing::debug!(format, reason, "the cluster does not write the newer format yet");
    }
}

/// The lease length to record with `format`, if the log has none yet. A new cluster gets the configured or default
/// length, and an existing cluster keeps its current length.
fn first_lease(shared: &SharedNode, format: u32, has_granted_leases: bool) -> Option<SetLease> {
    let nodes = shared.machine.nodes();
    let configured = shared.peer_settings.as_ref().and_then(|settings| settings.lease);
    let until_now = configured.unwrap_or(LEASE_UNRECORDED);
    let is_new = nodes.format() == 0;
    let lease = if is_new { configured.unwrap_or(LEASE_OF_NEW_CLUSTERS) } else { until_now };
    let outstanding = if has_granted_leases { until_now } else { lease };
    (format >= FORMAT_OF_LEASES && nodes.lease(until_now).changed_index == 0)
        .then(|| SetLease { lease_ms: milliseconds(lease), outstanding_ms: milliseconds(outstanding) })
}

/// The formats that each member can write, if it has reported them to this leader; empty on other nodes.
fn members(shared: &SharedNode) -> BTreeMap<u64, Option<Formats>> {
    let own_id = shared.local_member().node_id;
    if !shared.view.shows_leader(own_id) {
        return BTreeMap::new();
    }
    let known = shared.liveness.report().nodes;
    let known: BTreeMap<u64, Option<Formats>> =
        known.into_iter().map(|node| (node.node_id, node.formats)).collect();
    let members = Arc::clone(&shared.view.members.borrow());
    members.iter().map(|member| (member.node_id, known.get(&member.node_id).copied().flatten())).collect()
}
