//! `rookery cluster wait`: blocks until it is safe to stop or replace the next node.

use std::time::Duration;

use rookery_engine::clock;
use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;
use tonic::Code;

use super::{CLUSTER, CommandContext, health};
use crate::arguments::ClientArguments;
use crate::client::missing_files;
use crate::error::CliError;
use crate::output::value::Value;
use crate::output::{counted, note, print_object};
use crate::resource::typed;

/// How long a starting node may take to write its CA and admin token.
const FILES_WAIT_MAX: Duration = Duration::from_secs(30);
const FILES_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Repeats `open` while credential files are missing, and names them. A file that stays missing is reported as in any
/// other command. Returns the last context, because a file may be a pipe that cannot be read again, and the time spent.
pub async fn wait_for_files(
    arguments: &ClientArguments,
    limit: Duration,
    open: impl Fn() -> Result<CommandContext, CliError>,
) -> Result<(CommandContext, Duration), CliError> {
    let (begun, limit) = (clock::monotonic(), limit.min(FILES_WAIT_MAX));
    let mut is_announced = false;
    loop {
        // Looked up first, because the node may write a file right after `open` has failed.
        let absent = missing_files(arguments, None);
        let context = open();
        let missing = context.as_ref().map_or(absent, |it| missing_files(arguments, Some(&it.client)));
        if missing.is_empty() || begun.elapsed() >= limit {
            return Ok((context?, begun.elapsed()));
        }
        if !std::mem::replace(&mut is_announced, true) {
            let names: Vec<_> = missing.iter().map(|path| path.display().to_string()).collect();
            note(&format!(
                "waiting up to {} s for the node to write {}",
                limit.as_secs(),
                names.join(" and ")
            ));
        }
        tokio::time::sleep(FILES_POLL_INTERVAL).await;
    }
}

impl CommandContext {
    /// `spent` is the part of `limit` that [`wait_for_files`] has used.
    pub async fn wait_for_cluster(
        &mut self,
        limit: Duration,
        spent: Duration,
        allow_no_redundancy: bool,
    ) -> Result<(), CliError> {
        let mut reason = "the server has not answered".to_owned();
        // Leave time for one response, which says why a node has no token yet.
        let left = limit.saturating_sub(spent).max(Duration::from_secs(1));
        let waited = tokio::time::timeout(left, self.until_safe(allow_no_redundancy, &mut reason)).await;
        let spare = waited.map_err(|_| {
            CliError::NotDone(format!("not safe to continue after {} s: {reason}", limit.as_secs()))
        })??;
        match spare {
            0 => note("the cluster is healthy, but cannot survive the loss of a node"),
            _ => note(&format!("the cluster survives the loss of {}", counted(spare.into(), "node"))),
        }
        print_object(self.format, &Value::Object(Vec::new()))
    }

    /// Polls until the cluster is safe, and returns how many nodes may fail. Keeps the current obstacle in `reason`.
    async fn until_safe(&mut self, allow_no_redundancy: bool, reason: &mut String) -> Result<u32, CliError> {
        // A status rests on heartbeats that can be a second old, so two in a row must agree.
        let mut was_safe = false;
        loop {
            let verdict = match self.client.call(CLUSTER, "GetStatus", json!({})).await {
                Ok(answer) => {
                    if let Some(loss) = health::total_loss(&Value::facts(&answer, self.format.spelling())?) {
                        return Err(CliError::NotDone(loss));
                    }
                    judge(&typed(&answer)?, allow_no_redundancy)
                }
                Err(error) if is_transient(&error) => Err(error.to_string()),
                Err(error) => return Err(error),
            };
            match &verdict {
                Ok(spare) if was_safe => return Ok(*spare),
                Ok(_) => "a second check has yet to confirm the status".clone_into(reason),
                Err(obstacle) if obstacle != reason => {
                    note(&format!("waiting: {obstacle}"));
                    reason.clone_from(obstacle);
                }
                Err(_) => {}
            }
            was_safe = verdict.is_ok();
            self.pause_and_reconnect().await;
        }
    }
}

fn is_transient(error: &CliError) -> bool {
    match error {
        CliError::Refused { code, reason, .. } => {
            reason == "NO_CLUSTER" || matches!(code, Code::Unavailable | Code::DeadlineExceeded)
        }
        CliError::Unreachable { .. } => true,
        _ => false,
    }
}

/// Returns how many nodes may fail, or the reason to keep waiting.
fn judge(status: &pb::ClusterStatus, allow_no_redundancy: bool) -> Result<u32, String> {
    let spare = status.survives_node_losses();
    let queues = status.queues.clone().unwrap_or_default();
    if spare > 0 && queues.starting == 0 && queues.moving == 0 {
        return Ok(spare);
    }
    let mut obstacles = Vec::new();
    if status.leader.is_empty() {
        obstacles.push("there is no leader".to_owned());
    }
    for node in &status.nodes {
        let problem = node
            .problems
            .iter()
            .find(|it| it.critical || matches!(it.kind.as_str(), "lagging" | "peer_unreachable"));
        obstacles.extend(problem.map(|it| format!("{}: {}", node.name, it.kind.replace('_', " "))));
    }
    let counts = [
        (queues.starting, "starting"),
        (queues.leaderless, "without a leader"),
        (queues.under_replicated, "under-replicated"),
        (queues.moving, "moving"),
    ];
    for (count, state) in counts.into_iter().filter(|(count, _)| *count > 0) {
        obstacles.push(format!("{} {state}", counted(count.into(), "partition")));
    }
    if !obstacles.is_empty() {
        return Err(obstacles.join(", "));
    }
    if allow_no_redundancy {
        return Ok(0);
    }
    let shortage = match status.nodes.iter().filter(|node| node.role == "voter").count() {
        voters @ ..3 => format!("the cluster has {} and needs 3", counted(voters as u64, "voter")),
        _ => "partitions have fewer than 3 replicas".to_owned(),
    };
    Err(format!("{shortage} (if that is intended, use --allow-no-redundancy)"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(roles: &[&str], spare: u32) -> pb::ClusterStatus {
        let node = |role: &&str| pb::NodeStatus { role: (*role).to_owned(), ..Default::default() };
        pb::ClusterStatus {
            leader: "n1".to_owned(),
            nodes: roles.iter().map(node).collect(),
            survives_node_losses: Some(spare),
            ..Default::default()
        }
    }

    #[test]
    fn too_few_voters_are_accepted_only_on_request() {
        let growing = status(&["voter", "voter", "learner"], 0);
        assert!(judge(&growing, false).unwrap_err().contains("has 2 voters and needs 3"));
        assert_eq!(judge(&growing, true), Ok(0));
    }

    #[test]
    fn moves_and_missing_replicas_are_always_waited_for() {
        let moving = pb::QueueHealth { moving: 2, ..Default::default() };
        let behind = pb::QueueHealth { under_replicated: 1, ..Default::default() };
        for (queues, spare, reason) in
            [(moving, 1, "2 partitions moving"), (behind, 0, "1 partition under-replicated")]
        {
            let status = pb::ClusterStatus { queues: Some(queues), ..status(&["voter"; 3], spare) };
            assert_eq!(judge(&status, true), Err(reason.to_owned()));
        }
    }

    #[test]
    fn a_broken_link_is_waited_for() {
        // Regression: the command blamed the replica count, and `--allow-no-redundancy` reported a healthy cluster.
        let mut status = status(&["voter"; 3], 0);
        status.nodes[2]
            .problems
            .push(pb::NodeProblem { kind: "peer_unreachable".to_owned(), ..Default::default() });
        for allow_no_redundancy in [false, true] {
            assert!(judge(&status, allow_no_redundancy).unwrap_err().contains("peer unreachable"));
        }
    }

    #[test]
    fn a_dead_learner_does_not_block() {
        let mut status = status(&["voter", "voter", "voter", "learner"], 1);
        status.nodes[3].problems.push(pb::NodeProblem { critical: true, ..Default::default() });
        assert_eq!(judge(&status, false), Ok(1));
    }
}
