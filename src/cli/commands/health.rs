//! Derives cluster health from the response of `ClusterService.GetStatus`.

use std::collections::BTreeMap;

use crate::error::CliError;
use crate::output::counted;
use crate::output::value::Value;

pub(super) fn nodes(status: &Value) -> &[Value] {
    list(status, "nodes")
}

fn list<'a>(object: &'a Value, field: &str) -> &'a [Value] {
    match object.get(field) {
        Some(Value::List(entries)) => entries,
        _ => &[],
    }
}

fn is_set(object: &Value, field: &str) -> bool {
    object.get(field) == Some(&Value::Bool(true))
}

/// One line for each problem of each node, and for data losses.
pub(super) fn findings(status: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    for node in nodes(status) {
        for problem in list(node, "problems") {
            let severity = if is_set(problem, "critical") { "problem" } else { "warning" };
            lines.push(format!(
                "{severity}: {}: {} ({})",
                node.text("name"),
                problem.text("message"),
                problem.text("kind")
            ));
        }
    }
    lines.extend(total_loss(status).map(|loss| format!("problem: {loss}")));
    let partial =
        describe_losses(status, false, "continued from one replica or a backup and may lack recent messages");
    lines.extend(partial.map(|loss| format!("warning: {loss}")));
    lines
}

/// One message for each node that has a problem of this kind.
pub(super) fn problems_of_kind<'a>(status: &'a Value, kind: &'a str) -> impl Iterator<Item = String> {
    nodes(status).iter().filter_map(move |node| {
        let problem = list(node, "problems").iter().find(|problem| problem.text("kind") == kind)?;
        Some(format!("{}: {}", node.text("name"), problem.text("message")))
    })
}

/// Describes the partitions that have lost all their data, unless that is acknowledged.
pub(super) fn total_loss(status: &Value) -> Option<String> {
    describe_losses(status, true, "lost all replicas, with all sessions and queued messages")
}

fn describe_losses(status: &Value, is_total: bool, what: &str) -> Option<String> {
    let all = list(status.get("queues")?, "losses");
    let losses: Vec<&Value> = all.iter().filter(|loss| is_set(loss, "total") == is_total).collect();
    let at = losses.iter().map(|loss| loss.text("at")).max()?;
    let sessions = counted(losses.iter().filter_map(|loss| loss.number("sessions")).sum(), "session");
    let partitions = counted(losses.len() as u64, "partition");
    Some(format!(
        "{partitions} {what} ({sessions}, at {at}); clear this with `rookery partition acknowledge-loss`"
    ))
}

/// Removes the counters from an unreachable node's row, because they are unknown rather than zero.
pub(super) fn without_unknown_counters(mut node: Value) -> Value {
    if node.text("state") == "unreachable"
        && let Value::Object(fields) = &mut node
    {
        fields.retain(|(name, value)| name == "id" || !matches!(value, Value::Number(_)));
    }
    node
}

/// Describes a node's problem; `None` if the node is healthy.
pub(super) fn complaint(node: &Value) -> Option<String> {
    let (name, state, reason) = (node.text("name"), node.text("state"), node.text("reason"));
    match state {
        "leader" | "follower" | "learner" | "draining" if reason.is_empty() => None,
        "leader" | "follower" | "learner" | "draining" => Some(format!("{name}: {reason}")),
        _ => Some(format!("{name} is {state}")),
    }
}

/// Whether the node accepts clients.
pub(super) fn is_serving(node: &Value) -> bool {
    matches!(node.text("state"), "leader" | "follower" | "learner")
}

/// A drained node is healthy only while another node serves.
fn drained_outage(nodes: &[Value]) -> Option<String> {
    let drained = sorted_names(nodes.iter().filter(|node| node.text("state") == "draining"));
    (!drained.is_empty() && !nodes.iter().any(is_serving))
        .then(|| format!("no node serves clients: run `rookery node undrain` for {}", drained.join(" or ")))
}

/// All problems that make the cluster unhealthy.
pub(super) fn complaints(status: &Value) -> Vec<String> {
    let mut complaints = Vec::from_iter(drained_outage(nodes(status)));
    complaints.extend(nodes(status).iter().filter_map(complaint));
    complaints.extend(contradictions(nodes(status)));
    complaints.extend(total_loss(status));
    if status.text("leader").is_empty() {
        complaints.push("there is no leader".to_owned());
    }
    if let Some(queues) = status.get("queues") {
        let of_all = |count: u64| {
            format!("{count} of {}", counted(queues.number("partitions").unwrap_or(0), "partition"))
        };
        if let Some(count @ 1..) = queues.number("leaderless") {
            complaints.push(format!("no leader for {} (see `rookery partition list`)", of_all(count)));
        }
        if let Some(count @ 1..) = queues.number("full") {
            complaints.push(format!("no disk space for new messages in {}", of_all(count)));
        }
    }
    complaints
}

/// Summarizes queue health in one line; `None` if there are no partitions. Expects snake_case field names.
pub(super) fn queues(status: &Value) -> Option<String> {
    let queues = status.get("queues")?;
    let count = |field| queues.number(field).unwrap_or(0);
    let mut parts = vec![counted(queues.number("partitions")?, "partition")];
    let states = [
        ("starting", "starting"),
        ("leaderless", "without a leader"),
        ("under_replicated", "under-replicated"),
        ("moving", "moving"),
    ];
    let states = states.into_iter().filter(|(field, _)| count(field) > 0);
    parts.extend(states.map(|(field, words)| format!("{} {words}", count(field))));
    let survives = match count("survives_node_losses") {
        0 => "they cannot survive the loss of a node".to_owned(),
        nodes => format!("they survive the loss of {}", counted(nodes, "node")),
    };
    let survives = match queues.number("survives_zone_losses").filter(|_| count("survives_node_losses") > 0) {
        None => survives,
        Some(0) => format!("{survives}, but not of a zone"),
        Some(zones) => format!("{survives} or {}", counted(zones, "zone")),
    };
    Some(format!(
        "{}; {survives}; {}",
        parts.join(", "),
        counted(count("offline_sessions"), "offline session")
    ))
}

/// Advice for the operator if any nodes are unreachable.
pub(super) fn next_step(status: &Value) -> Option<String> {
    let is_silent = |node: &&Value| node.text("state") == "unreachable";
    let voters: Vec<&Value> = nodes(status).iter().filter(|node| node.text("role") == "voter").collect();
    let silent = sorted_names(voters.iter().copied().filter(is_silent));
    let missing = (voters.len() / 2 + 1).saturating_sub(voters.len() - silent.len());
    if missing == 0 || silent.is_empty() {
        let silent = sorted_names(nodes(status).iter().filter(is_silent));
        return (!silent.is_empty())
            .then(|| format!("start {}, or repair the network", silent.join(" and ")));
    }
    let nodes = match missing {
        1 => silent.join(" or "),
        _ => format!("{missing} of {}", silent.join(", ")),
    };
    Some(format!(
        "no majority: start {nodes}, or repair the network; if they are permanently lost, see rookery cluster recover --help"
    ))
}

fn sorted_names<'a>(nodes: impl Iterator<Item = &'a Value>) -> Vec<&'a str> {
    let mut names: Vec<&str> = nodes.map(|node| node.text("name")).collect();
    names.sort_unstable();
    names
}

/// Fails if anything is wrong, so that scripts need not read the table.
pub(super) fn verdict(status: &Value) -> Result<(), CliError> {
    match complaints(status) {
        none if none.is_empty() => Ok(()),
        some => Err(CliError::NotDone(format!("the cluster is not healthy: {}", some.join(", ")))),
    }
}

/// Nodes that have the same applied index but different states.
fn contradictions(nodes: &[Value]) -> Vec<String> {
    let mut seen: BTreeMap<u64, (&str, &str)> = BTreeMap::new();
    let mut found = Vec::new();
    for node in nodes {
        let state = node.get("state_hash").or_else(|| node.get("stateHash"));
        let Some((index, hash)) = state.and_then(|state| Some((state.number("index")?, state.text("hash"))))
        else {
            continue;
        };
        let name = node.text("name");
        match seen.get(&index) {
            _ if hash.is_empty() => {}
            Some((other, known)) if *known != hash => found.push(format!(
                "{other} and {name} hold different states at index {index} (see `rookery node rejoin --help`)"
            )),
            Some(_) => {}
            None => drop(seen.insert(index, (name, hash))),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, index: u64, hash: &str) -> Value {
        let text = |text: &str| Value::Text(text.to_owned());
        let state = vec![("index".to_owned(), Value::Number(index.into())), ("hash".to_owned(), text(hash))];
        Value::Object(vec![("name".to_owned(), text(name)), ("state_hash".to_owned(), Value::Object(state))])
    }

    /// Regression: `cluster status` exited with 0 although the nodes' catalogs had diverged.
    #[test]
    fn different_states_at_one_index_are_noticed() {
        assert!(contradictions(&[node("n1", 7, "aa"), node("n2", 7, "aa"), node("n3", 8, "bb")]).is_empty());
        assert!(contradictions(&[node("n1", 0, ""), node("n2", 0, "aa")]).is_empty(), "not computed yet");
        let found = contradictions(&[node("n1", 7, "aa"), node("n2", 8, "cc"), node("n3", 7, "bb")]);
        assert_eq!(found.len(), 1);
        assert!(found[0].contains("n1 and n3 hold different states at index 7"), "{}", found[0]);
    }

    #[test]
    fn leaderless_partitions_are_unhealthy_but_starting_ones_are_not() {
        let status = |counts: &str| -> Value {
            serde_json::from_str(&format!(r#"{{"leader":"n1","queues":{{"partitions":24,{counts}}}}}"#))
                .unwrap()
        };
        let well = status(r#""starting":2,"survives_node_losses":1,"offline_sessions":7"#);
        assert!(verdict(&well).is_ok());
        let said = "24 partitions, 2 starting; they survive the loss of 1 node; 7 offline sessions";
        assert_eq!(queues(&well).as_deref(), Some(said));
        assert!(complaints(&status(r#""leaderless":3"#))[0].starts_with("no leader for 3 of 24 partitions"));
        assert!(verdict(&status(r#""full":1"#)).is_err());
    }

    /// Regression: `status` said "healthy" while every node was drained.
    #[test]
    fn a_drained_node_is_healthy_only_while_another_serves() {
        let status = |state: &str| -> Value {
            let nodes = format!(r#"[{{"name":"n1","state":"draining"}},{{"name":"n2","state":"{state}"}}]"#);
            serde_json::from_str(&format!(r#"{{"leader":"n1","nodes":{nodes}}}"#)).unwrap()
        };
        assert!(verdict(&status("learner")).is_ok());
        assert_eq!(
            complaints(&status("draining")),
            ["no node serves clients: run `rookery node undrain` for n1 or n2"]
        );
    }

    /// Regression: `cluster status` exited with 0 although a node with a full disk rejected all changes.
    #[test]
    fn a_serving_node_with_a_problem_is_unhealthy() {
        let status = |state: &str, reason: &str| -> Value {
            let node = format!(r#"{{"name":"n1","state":"{state}","reason":"{reason}"}}"#);
            serde_json::from_str(&format!(r#"{{"leader":"n1","nodes":[{node}]}}"#)).unwrap()
        };
        assert!(verdict(&status("leader", "")).is_ok());
        assert_eq!(complaints(&status("leader", "the disk is full")), ["n1: the disk is full"]);
        assert_eq!(complaints(&status("unreachable", "no answer")), ["n1 is unreachable"]);
    }
}
