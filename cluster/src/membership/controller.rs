//! Automatic membership maintenance: completes interrupted changes, promotes learners, and announces this node's new
//! name or address.

use std::time::Duration;

use rookery_proto::rookery::cluster::v1::SetAddress;
use rookery_proto::rookery::cluster::v1::change_request::Change;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::rules::check_rename;
use super::service::Router;
use crate::entries::raft::RaftMember;

/// How often the node checks whether there is something to do.
const TICK: Duration = Duration::from_millis(250);
/// The retry delay after a failure.
const RETRY: Duration = Duration::from_secs(1);
/// An error that persists is logged this often.
const REPORT: Duration = Duration::from_secs(10);

/// Runs until it is aborted or the node is removed. `me` holds the configured name and address; with `keeps_name`, the
/// recorded name takes precedence. `wanted` is the target number of voters.
pub(crate) async fn run(router: Router, configured: RaftMember, keeps_name: bool, wanted: usize) {
    let mut problems = LoggedProblems::default();
    let mut is_refusal_logged = false;
    let mut tick = interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        if problems.hold() {
            continue;
        }
        let changer = router.changer();
        if changer.is_removed() {
            return;
        }
        if changer.needs_reconciling(wanted)
            && let Err(error) = changer.reconcile(wanted).await
        {
            problems.note("an automatic membership change failed", &error);
        }
        let members = changer.peers();
        let Some(known) = members.get(&changer.node_id()) else { continue };
        let mut me = configured.clone();
        if keeps_name && !known.name.is_empty() {
            me.name.clone_from(&known.name);
        }
        // The leader checks this too, but a leader of release 0.8.0 hands out the name of a stopped member.
        if let Err(error) = check_rename(&members, changer.node_id(), &me.name) {
            if !std::mem::replace(&mut is_refusal_logged, true) {
                tracing::warn!(%error, name = known.name, "cannot rename this node; set a unique node.name");
            }
            me.name.clone_from(&known.name);
        }
        if *known != me
            && let Err(error) = router.ask_any_member(announcement(changer.node_id(), &me)).await
        {
            problems.note("cannot update this node's name or address in the cluster", &error);
        }
    }
}

pub(super) fn announcement(node_id: u64, me: &RaftMember) -> Change {
    let RaftMember { name, address, never_votes } = me.clone();
    Change::SetAddress(SetAddress { node_id, name, address, never_votes })
}

/// Rate-limits attempts and log lines.
#[derive(Default)]
struct LoggedProblems {
    last: Option<Instant>,
    logged: Option<Instant>,
}

impl LoggedProblems {
    fn hold(&self) -> bool {
        self.last.is_some_and(|last| last.elapsed() < RETRY)
    }

    fn note(&mut self, what: &str, error: &dyn std::fmt::Display) {
        let now = Instant::now();
        self.last = Some(now);
        if self.logged.is_none_or(|logged| now - logged >= REPORT) {
            tracing::warn!(%error, "{what}; retrying");
            self.logged = Some(now);
        }
    }
}
