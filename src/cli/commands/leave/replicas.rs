//! Protects queue partitions during `node leave`. A node that is being removed waits until its replicas have moved. A
//! node that is restarting waits until the other replicas have caught up. After the timeout the node stops anyway:
//! partitions may then pause, but lose no data.

use std::time::{Duration, Instant};

use rookery_proto::rookery::admin::v1 as pb;

use super::Leave;
use crate::commands::CommandContext;
use crate::commands::node_target::EndpointNode;
use crate::commands::partition::{MOVE_POLL, replicas_on};
use crate::output::counted;

/// How long the evacuation outlasts the command's timeout, in case the removal is still in progress.
const EVACUATION_MARGIN: Duration = Duration::from_secs(90);

impl CommandContext {
    /// Moves the node's replicas to other nodes. Reserves a quarter of the timeout for the removal, which is rejected
    /// if partitions still need the node's replicas.
    pub(super) async fn hand_over_replicas(
        &mut self,
        node: &EndpointNode,
        leave: &Leave<'_>,
        begun: Instant,
    ) {
        let mut is_marked = false;
        while begun.elapsed() < leave.limit.mul_f32(0.75) {
            // Releases without queues lack this method.
            let Ok(list) = self.partitions().await else { return };
            let left = replicas_on(&list, node.id, &node.name);
            if left == 0 {
                return;
            }
            if !std::mem::replace(&mut is_marked, true) {
                let duration = leave.limit + EVACUATION_MARGIN;
                if let Err(error) = self.set_evacuated(node.selector(), Some(duration.as_secs())).await {
                    return self
                        .report_progress(node, leave, &format!("{node} keeps its replicas: {error}"))
                        .await;
                }
                self.report_progress(
                    node,
                    leave,
                    &format!("{node} is waiting until its {} have moved", counted(left, "replica")),
                )
                .await;
            }
            tokio::time::sleep(MOVE_POLL).await;
        }
    }

    /// Waits until no partition would pause without the node, or until the command's timeout.
    pub(super) async fn wait_for_replicas(&mut self, node: &EndpointNode, leave: &Leave<'_>, begun: Instant) {
        let mut is_told = false;
        while let Ok(list) = self.partitions().await {
            let needy =
                list.partitions.iter().filter(|partition| needs(partition, &node.name)).count() as u64;
            if needy == 0 {
                return;
            }
            let needy = counted(needy, "partition");
            if begun.elapsed() >= leave.limit {
                return self
                    .report_progress(
                        node,
                        leave,
                        &format!("{node} is stopping although {needy} will pause without it"),
                    )
                    .await;
            }
            if !std::mem::replace(&mut is_told, true) {
                self.report_progress(
                    node,
                    leave,
                    &format!("{node} is waiting for other replicas of {needy} to catch up"),
                )
                .await;
            }
            tokio::time::sleep(MOVE_POLL).await;
        }
    }
}

/// Whether a working partition would lose its majority without `node`, and waiting could prevent that.
fn needs(partition: &pb::Partition, node: &str) -> bool {
    let pb::Partition { replicas, missing, behind, leader, wanted, .. } = partition;
    let others = || replicas.iter().filter(|other| *other != node);
    let current = others().filter(|other| !missing.contains(other) && !behind.contains(other)).count();
    let majority = replicas.len() / 2 + 1;
    // A partition that is growing to three replicas can soon do without this one.
    let can_be_redundant = replicas.len().max(wanted.len()) >= 3;
    !leader.is_empty() && others().count() < replicas.len() && can_be_redundant && current < majority
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(replicas: &str, missing: &str, behind: &str) -> pb::Partition {
        let [replicas, missing, behind] =
            [replicas, missing, behind].map(|it| it.chars().map(String::from).collect());
        pb::Partition { replicas, missing, behind, leader: "a".to_owned(), ..pb::Partition::default() }
    }

    #[test]
    fn a_node_is_needed_while_another_replica_is_offline_or_behind() {
        assert!(needs(&partition("abc", "b", ""), "a") && needs(&partition("abc", "", "c"), "a"));
        assert!(!needs(&partition("abc", "", "a"), "a") && !needs(&partition("abcde", "b", ""), "a"));
        assert!(!needs(&partition("abc", "b", ""), "d"), "it has no replica of it");
        assert!(!needs(&partition("ab", "", ""), "a"), "waiting cannot help");
        let wanted = partition("abc", "", "").replicas;
        assert!(
            needs(&pb::Partition { wanted, ..partition("ab", "", "") }, "a"),
            "a third replica is being built"
        );
        assert!(!needs(&pb::Partition { leader: String::new(), ..partition("abc", "bc", "") }, "a"));
    }
}
