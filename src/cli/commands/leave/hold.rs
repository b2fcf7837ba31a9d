//! A node that stops temporarily waits until the other voters have a majority without it.
//!
//! Kubernetes replaces pods even if one is already down: two of three voters would be gone, and no client would be
//! served until one of them was back.

use std::time::Instant;

use serde_json::json;

use super::Leave;
use crate::commands::node_target::EndpointNode;
use crate::commands::{CLUSTER, CommandContext};
use crate::error::CliError;
use crate::output::value::Value;
use crate::resource::entries;

impl CommandContext {
    /// Waits until the voters have a majority without `node`, or until the command's timeout.
    pub(super) async fn wait_for_others(&mut self, node: &EndpointNode, leave: &Leave<'_>, begun: Instant) {
        let mut told = false;
        // A failed call counts as no majority: the unreachable node may be one of the missing voters.
        while !self.others_suffice(node).await.unwrap_or(false) {
            if begun.elapsed() >= leave.limit {
                let text =
                    format!("{node} is stopping although the other voters have no majority without it");
                return self.report_progress(node, leave, &text).await;
            }
            if !std::mem::replace(&mut told, true) {
                let text =
                    format!("{node} is waiting for another voter: the others have no majority without it");
                self.report_progress(node, leave, &text).await;
            }
            self.pause_and_reconnect().await;
        }
    }

    async fn others_suffice(&mut self, node: &EndpointNode) -> Result<bool, CliError> {
        let answer = self.client.call(CLUSTER, "GetStatus", json!({})).await?;
        let nodes = entries(&answer, "nodes");
        let nodes = nodes.iter().map(|it| Value::facts(it, self.format.spelling()));
        Ok(suffice_without(node.id, &nodes.collect::<Result<Vec<_>, _>>()?))
    }
}

/// Whether the voters have a majority without `node`. Also true if there are too few voters for waiting to help.
fn suffice_without(node: u64, nodes: &[Value]) -> bool {
    let voters: Vec<_> = nodes.iter().filter(|it| it.text("role") == "voter").collect();
    let Some(own) = voters.iter().find(|it| it.number("id") == Some(node)) else { return true };
    let stays = |other: &Value| match other.text("state") {
        "leader" | "follower" => true,
        // If two nodes are stopping at once, the one with the lower ID goes first.
        "draining" => other.number("id") > own.number("id"),
        _ => false,
    };
    let majority = voters.len() / 2 + 1;
    let others = voters.iter().filter(|it| it.number("id") != Some(node));
    voters.len() <= majority || others.filter(|it| stays(it)).count() >= majority
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(states: &[(&str, &str)]) -> Vec<Value> {
        let text = |text: &str| Value::Text(text.to_owned());
        let facts = states.iter().zip(1_u64..).map(|((role, state), id)| {
            let name = format!("n{id}");
            let facts = [("name", text(&name)), ("role", text(role)), ("state", text(state))];
            let mut facts: Vec<_> =
                facts.into_iter().map(|(field, value)| (field.to_owned(), value)).collect();
            facts.push(("id".to_owned(), Value::Number(id.into())));
            Value::Object(facts)
        });
        facts.collect()
    }

    #[test]
    fn a_voter_is_held_while_another_one_is_down() {
        let (up, down, ends) = (("voter", "follower"), ("voter", "unreachable"), ("voter", "draining"));
        assert!(suffice_without(3, &nodes(&[("voter", "leader"), up, ends])));
        assert!(!suffice_without(3, &nodes(&[down, ("voter", "leader"), ends])));
        assert!(!suffice_without(3, &nodes(&[("voter", "fenced"), up, ends])));
        assert!(suffice_without(5, &nodes(&[down, up, up, up, ends])));
        assert!(!suffice_without(5, &nodes(&[down, down, up, up, ends])));
    }

    #[test]
    fn the_lower_id_stops_first_when_two_voters_drain() {
        let both = nodes(&[("voter", "leader"), ("voter", "draining"), ("voter", "draining")]);
        assert!(suffice_without(2, &both) && !suffice_without(3, &both));
    }

    #[test]
    fn learners_and_small_clusters_do_not_wait() {
        let learner = nodes(&[("voter", "unreachable"), ("voter", "leader"), ("learner", "draining")]);
        assert!(suffice_without(3, &learner));
        assert!(suffice_without(1, &nodes(&[("voter", "draining")])));
        assert!(suffice_without(1, &nodes(&[("voter", "draining"), ("voter", "leader")])));
    }
}
