//! Switches the cluster's data format: to the newest that all members can write, or to this release's floor once a
//! quorum of voters can ([`MemberFormats::next_step`]).
//!
//! Below the floor, a node replicates and votes, but registers no epoch and proposes no command. It never exits,
//! because one forgotten node of an older release would then end each of the others in turn.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::entries::command::{SetFormat, SetLease, SystemChange, milliseconds};
use crate::interface::formats::{FORMAT_OF_LEASES, FormatStep, MemberFormats};
use crate::interface::options::{LEASE_OF_NEW_CLUSTERS, LEASE_UNRECORDED};
use crate::interface::peer::MemberRole;
use crate::node::shared::SharedNode;

/// How often the leader checks.
const TICK: Duration = Duration::from_secs(1);
/// How long a leader below the floor waits for all members to report their formats.
const REPORT_WAIT: Duration = Duration::from_secs(10);
/// A node that has caught up and is still below the floor after this time needs the operator.
const WARN_AFTER: Duration = Duration::from_secs(15);

/// Records the newest format on the only member of a cluster that is new or below the floor, so that the node serves
/// when its start returns. After a failure, [`run`] tries again. Called before the leases start.
pub(crate) async fn switch_alone(shared: &SharedNode) {
    let (formats, own_id) = (shared.options.release.formats, shared.local_member().node_id);
    let is_alone = shared.view.members.borrow().len() == 1;
    if is_alone && shared.machine.nodes().format() < formats.oldest() {
        let members = MemberFormats { reported: [(own_id, Some(formats))].into(), voters: [own_id].into() };
        // There is no other member, and earlier processes have exited. This one needs an epoch for a lease.
        let has_granted_leases = shared.machine.applied().own_epoch().is_some();
        switch(shared, formats.newest(), &members, has_granted_leases).await;
    }
}

/// Runs alongside a Raft core until it is aborted.
pub(crate) async fn run(shared: Arc<SharedNode>) {
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut elected_at, mut caught_up_at, mut has_warned) = (None, None, false);
    loop {
        let now = ticks.tick().await;
        if let Err(below_floor) = shared.machine.format().check_floor()
            && shared.local_member().origin().incarnation != 0
            && now >= *caught_up_at.get_or_insert(now) + WARN_AFTER
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!("this node serves no clients: {below_floor}");
        }
        match shared.view.shows_leader(shared.local_member().node_id) {
            true => lead(&shared, *elected_at.get_or_insert(now)).await,
            false => elected_at = None,
        }
    }
}

async fn lead(shared: &SharedNode, elected_at: Instant) {
    let (members, recorded) = (members(shared), shared.machine.nodes().format());
    let floor = shared.options.release.formats.oldest();
    match members.next_step(recorded, floor, elected_at.elapsed() >= REPORT_WAIT) {
        FormatStep::Wait => {}
        FormatStep::Switch(format) => switch(shared, format, &members, true).await,
        FormatStep::StepAside => step_aside(shared, members.serving_voters(recorded).collect()).await,
    }
}

async fn switch(shared: &SharedNode, format: u32, members: &MemberFormats, has_granted_leases: bool) {
    let previous = shared.machine.nodes().format();
    let set = SetFormat { format, lease: first_lease(shared, format, has_granted_leases) };
    let proposed = match &shared.membership {
        Some(membership) => {
            let changed = membership.router().changer().set_format(set, members).await;
            changed.map_err(|error| error.to_string())
        }
        None => {
            let change = SystemChange::SetFormat(set);
            let proposed = shared.system_proposer().propose_system(change).await;
            proposed.map(drop).map_err(|error| error.to_string())
        }
    };
    match proposed {
        Ok(()) if previous == 0 => {}
        Ok(()) => tracing::info!(previous, format, "the cluster has switched to a newer data format"),
        Err(reason) => tracing::debug!(format, reason, "the cluster does not write the newer format yet"),
    }
}

/// Transfers leadership to one of `successors`, because timers and placement need a leader that serves.
async fn step_aside(shared: &SharedNode, successors: Vec<u64>) {
    let Some(membership) = &shared.membership else { return };
    for node_id in successors {
        match membership.router().changer().transfer(node_id).await {
            Ok(()) => return,
            Err(error) => tracing::debug!(%error, node_id, "leadership was not transferred"),
        }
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

/// The formats that the members have reported to this leader.
fn members(shared: &SharedNode) -> MemberFormats {
    let known = shared.liveness.report().nodes;
    let formats = |node_id| known.iter().find(|node| node.node_id == node_id).and_then(|node| node.formats);
    let members = Arc::clone(&shared.view.members.borrow());
    let voters = members.iter().filter(|member| member.role == MemberRole::Voter);
    MemberFormats {
        reported: members.iter().map(|member| (member.node_id, formats(member.node_id))).collect(),
        voters: voters.map(|member| member.node_id).collect(),
    }
}
