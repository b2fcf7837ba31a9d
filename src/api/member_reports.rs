//! Fetches the in-memory backlogs of shared subscription members from their nodes.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::future::join_all;
use rookery_engine::domain::session::SessionId;
use rookery_proto::rookery::admin::v1::SessionQueues;
use rookery_proto::rookery::node::v1::{AskSessions, Backlog, answer, question};
use rookery_thresholds::Threshold;

use super::operators::{Operators, ask, member_name};

/// Connections per request, which is the most that a node reports on.
const CONNECTIONS_AT_ONCE: Threshold = Threshold::new(1000, 2);

/// The backlogs from the nodes that responded.
#[derive(Debug, Default)]
pub struct MemberReports {
    /// Backlogs by connection ID.
    pub found: HashMap<SessionId, SessionQueues>,
    /// The names of the nodes that did not respond.
    pub silent_nodes: Vec<String>,
}

impl MemberReports {
    /// Fetches the backlogs. Takes a set, so that a member of several shared subscriptions is queried once.
    pub async fn of(operators: &dyn Operators, connections: &BTreeSet<SessionId>) -> Self {
        let mut nodes = BTreeMap::<u32, Vec<String>>::new();
        for connection in connections {
            nodes.entry(connection.node).or_default().push(connection.to_string());
        }
        let asked = nodes
            .into_iter()
            .map(|(node, ids)| async move { (node, inspect(operators, node.into(), &ids).await) });
        let (answers, overview) = (join_all(asked).await, operators.overview());
        let mut all = Self::default();
        for (node, answer) in answers {
            let entry = |it: Backlog| Some((SessionId::parse(&it.session_id)?, it.queues?));
            match answer {
                Some(backlogs) => all.found.extend(backlogs.into_iter().filter_map(entry)),
                None => all.silent_nodes.push(member_name(&overview, node.into())),
            }
        }
        all.silent_nodes.sort_unstable();
        all
    }
}

async fn inspect(operators: &dyn Operators, node: u64, ids: &[String]) -> Option<Vec<Backlog>> {
    let mut backlogs = Vec::with_capacity(ids.len());
    for some in ids.chunks(CONNECTIONS_AT_ONCE.get()) {
        let question = question::Question::Sessions(AskSessions { ids: some.to_vec() });
        let Ok(answer::Answer::Backlogs(found)) = ask(operators, node, question).await else { return None };
        backlogs.extend(found.sessions);
    }
    Some(backlogs)
}
