//! The kinds of node problems, and the problems that only show when the reports of all nodes are compared.

use rookery_proto::rookery::admin::v1 as pb;

/// A voter that lacks more catalog entries than this has not caught up. Learners are promoted at the same distance.
const LAG_ENTRIES_MAX: u64 = 500;

/// The kind of problem that a node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProblemKind {
    /// The node does not answer.
    Unreachable,
    /// The cluster has evicted the node.
    Evicted,
    /// The node has no lease.
    Fenced,
    /// The node's catalog log is far behind.
    Lagging,
    /// The node cannot reach another member.
    PeerUnreachable,
    /// Recent fsync calls were slow.
    DiskSlow,
    /// A write does not complete.
    DiskStalled,
    /// Access to a certificate, a secret or a log hangs.
    FileStalled,
    /// Free space is below the reserve of the catalog, or of the queues.
    DiskFull,
    /// A read or write failed.
    StorageFailed,
    /// A file failed verification.
    StorageDamaged,
    /// A replica's content differs from that of the others.
    ReplicaDiverged,
    /// The system clock differs from the cluster time.
    ClockOffset,
    /// Password checks arrive faster than the node computes their hashes.
    PasswordOverload,
    /// The node belongs to another cluster than the nodes of `--join`.
    ForeignCluster,
    /// A node of an older release reports a problem without a kind.
    Other,
}

impl ProblemKind {
    /// The name in the API and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::Evicted => "evicted",
            Self::Fenced => "fenced",
            Self::Lagging => "lagging",
            Self::PeerUnreachable => "peer_unreachable",
            Self::DiskSlow => "disk_slow",
            Self::DiskStalled => "disk_stalled",
            Self::FileStalled => "file_stalled",
            Self::DiskFull => "disk_full",
            Self::StorageFailed => "storage_failed",
            Self::StorageDamaged => "storage_damaged",
            Self::ReplicaDiverged => "replica_diverged",
            Self::ClockOffset => "clock_offset",
            Self::PasswordOverload => "password_overload",
            Self::ForeignCluster => "foreign_cluster",
            Self::Other => "other",
        }
    }

    /// A problem of this kind.
    pub fn problem(self, message: impl Into<String>) -> pb::NodeProblem {
        let is_warning = matches!(
            self,
            Self::Lagging
                | Self::PeerUnreachable
                | Self::DiskSlow
                | Self::FileStalled
                | Self::ClockOffset
                | Self::PasswordOverload
        );
        pb::NodeProblem { kind: self.as_str().to_owned(), message: message.into(), critical: !is_warning }
    }
}

/// Adds the problems that nodes cannot report themselves. `committed` was read before the nodes were asked.
pub fn complete(nodes: &mut [pb::NodeStatus], committed: u64) {
    let hashes: Vec<_> =
        nodes.iter().filter_map(|node| node.state_hash.clone()).filter(|it| !it.hash.is_empty()).collect();
    for node in nodes {
        if node.problems.is_empty() && !node.reason.is_empty() {
            let kind = if node.state == "fenced" { ProblemKind::Fenced } else { ProblemKind::Other };
            node.problems.push(kind.problem(&node.reason));
        }
        let lag = committed.saturating_sub(node.log_index);
        if lag > LAG_ENTRIES_MAX && node.state != "unreachable" {
            node.problems
                .push(ProblemKind::Lagging.problem(format!("the catalog log is {lag} entries behind")));
        }
        if let Some(own) = node.state_hash.as_ref().filter(|it| !it.hash.is_empty()) {
            let comparable = hashes.iter().filter(|other| other.index == own.index).count();
            let equal = hashes.iter().filter(|other| *other == own).count();
            if 2 * equal <= comparable {
                let message = format!("the catalog differs from that of other nodes at index {}", own.index);
                node.problems.push(ProblemKind::ReplicaDiverged.problem(message));
            }
        }
    }
}

/// Whether a node has a problem that keeps it from counting towards redundancy.
pub fn is_unfit(node: &pb::NodeStatus) -> bool {
    node.problems.iter().any(|problem| problem.critical || problem.kind == ProblemKind::Lagging.as_str())
}

/// How many more voters the catalog may lose.
pub fn spare_voters(nodes: &[pb::NodeStatus]) -> u32 {
    let voters = || nodes.iter().filter(|node| node.role == "voter");
    let majority = voters().count() / 2 + 1;
    // A broken link between healthy nodes leads to the eviction of one, so count that node as lost already.
    let is_cut = |problem: &pb::NodeProblem| problem.kind == ProblemKind::PeerUnreachable.as_str();
    let has_broken_link = !nodes.iter().any(is_unfit) && voters().flat_map(|node| &node.problems).any(is_cut);
    let healthy = voters().filter(|node| !is_unfit(node)).count() - usize::from(has_broken_link);
    healthy.saturating_sub(majority) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter() -> pb::NodeStatus {
        pb::NodeStatus {
            role: "voter".to_owned(),
            log_index: 1000,
            state_hash: Some(hash("aa", 7)),
            ..Default::default()
        }
    }

    fn hash(hash: &str, index: u64) -> pb::StateHash {
        pb::StateHash { hash: hash.to_owned(), index }
    }

    #[test]
    fn only_healthy_voters_that_have_caught_up_count() {
        let with = |kind: ProblemKind| pb::NodeStatus { problems: vec![kind.problem("")], ..voter() };
        let cases = [
            (voter(), None, 1),
            (with(ProblemKind::ClockOffset), Some("clock_offset"), 1),
            (with(ProblemKind::PasswordOverload), Some("password_overload"), 1),
            (with(ProblemKind::PeerUnreachable), Some("peer_unreachable"), 0),
            (with(ProblemKind::DiskStalled), Some("disk_stalled"), 0),
            (pb::NodeStatus { role: "learner".to_owned(), ..voter() }, None, 0),
            (pb::NodeStatus { log_index: 3, ..voter() }, Some("lagging"), 0),
            (pb::NodeStatus { reason: "from an older release".to_owned(), ..voter() }, Some("other"), 0),
            (pb::NodeStatus { state_hash: Some(hash("bb", 8)), ..voter() }, None, 1),
            (pb::NodeStatus { state_hash: Some(hash("bb", 7)), ..voter() }, Some("replica_diverged"), 0),
        ];
        for (third, kind, spare) in cases {
            let mut nodes = [voter(), voter(), third];
            complete(&mut nodes, 1000);
            assert_eq!(nodes[0].problems, []);
            assert_eq!(nodes[2].problems.first().map(|it| it.kind.as_str()), kind);
            assert_eq!(spare_voters(&nodes), spare, "{:?}", nodes[2]);
        }
    }
}
