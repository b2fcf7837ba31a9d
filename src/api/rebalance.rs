//! Plans how many clients each node must disconnect, so that a load balancer can spread them evenly.

use std::collections::HashMap;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::session::Session;
use rookery_proto::rookery::admin::v1 as pb;

/// Whether rebalancing may end a session. Live views and registry backends stay: there are few of them, and a backend
/// would miss messages from the whole fleet.
pub fn is_movable(session: &Session) -> bool {
    !session.is_view() && !matches!(session.principal, Principal::Registry(_))
}

/// The plan for the serving nodes. Visits all sessions, so call this on a blocking thread.
pub fn plan(nodes: &[pb::NodeStatus], tolerance_percent: u64, catalog: &Catalog) -> pb::RebalancePlan {
    let mut movable = HashMap::<u64, u64>::new();
    for session in catalog.all_sessions().filter(|it| is_movable(it) && !catalog.is_ending(it)) {
        *movable.entry(session.id.node.into()).or_default() += 1;
    }
    pb::RebalancePlan { nodes: shares(nodes, tolerance_percent, &movable) }
}

fn shares(
    nodes: &[pb::NodeStatus],
    tolerance_percent: u64,
    movable: &HashMap<u64, u64>,
) -> Vec<pb::NodeShare> {
    let serving =
        || nodes.iter().filter(|node| matches!(node.state.as_str(), "leader" | "follower" | "learner"));
    let share = serving().map(|node| node.sessions).sum::<u64>().div_ceil(serving().count().max(1) as u64);
    let limit = share + share * tolerance_percent / 100;
    let of_node = |node: &pb::NodeStatus| {
        let excess = if node.sessions > limit { node.sessions - share } else { 0 };
        let to_move = excess.min(movable.get(&node.id).copied().unwrap_or(0));
        pb::NodeShare { name: node.name.clone(), sessions: node.sessions, share, to_move }
    };
    serving().map(of_node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_move(sessions: &[u64], movable_max: u64, tolerance: u64) -> Vec<u64> {
        let node = |(id, &sessions)| pb::NodeStatus {
            id,
            sessions,
            state: "follower".to_owned(),
            ..Default::default()
        };
        let nodes: Vec<_> = (1..).zip(sessions).map(node).collect();
        let movable = nodes.iter().map(|node| (node.id, node.sessions.min(movable_max))).collect();
        shares(&nodes, tolerance, &movable).iter().map(|node| node.to_move).collect()
    }

    #[test]
    fn nodes_shed_sessions_above_their_share() {
        assert_eq!(to_move(&[3000, 3000, 0], 3000, 5), [1000, 1000, 0]);
        assert_eq!(to_move(&[1040, 1000, 960], 3000, 5), [0, 0, 0], "within the tolerance");
        assert_eq!(to_move(&[1040, 1000, 960], 3000, 0), [40, 0, 0]);
        assert_eq!(to_move(&[1, 0, 0], 1, 0), [0, 0, 0], "a single client has nowhere better to go");
        assert_eq!(to_move(&[7], 7, 0), [0]);
        assert_eq!(to_move(&[], 0, 0), Vec::<u64>::new());
    }

    /// The plan promised to move backends, which stay connected.
    #[test]
    fn only_movable_sessions_are_planned() {
        assert_eq!(to_move(&[45, 0, 0], 0, 5), [0, 0, 0]);
        assert_eq!(to_move(&[45, 0, 0], 4, 5), [4, 0, 0]);
    }
}
