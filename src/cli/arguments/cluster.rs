//! `rookery cluster`, `rookery node`, `rookery session` and `rookery space`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::LimitArgument;

/// The cluster: its nodes, their condition, and who belongs to it
#[derive(Subcommand, Clone, Debug)]
pub enum ClusterCommand {
    /// Show the condition of every node, and of the queues; fails if something is wrong
    Status,
    /// List the members, as the log has them
    Members,
    /// Remove a node for good; refused if the quorum would be lost
    #[command(
        after_help = "Drain and evacuate a node that still runs, so that its clients and replicas move first:\n  \
        rookery node drain n4 && rookery node evacuate n4 && rookery cluster remove n4"
    )]
    Remove {
        #[command(flatten)]
        node: NodeName,
        #[command(flatten)]
        confirmed: Confirmed,
    },
    /// Make a learner a voter
    Promote(NodeName),
    /// Make another voter the leader
    TransferLeader {
        /// Name or identifier of the next leader [default: another voter that serves]
        node: Option<String>,
    },
    /// Change how long a node may serve without hearing from a majority, for the whole cluster
    #[command(after_help = "\
A lost node is replaced when its lease is over: after the lease, a tenth of it and half a second. With 2000, the value of new \
clusters, that is within three seconds. A short lease wants nodes that are never held up for as long.")]
    SetLease {
        /// Milliseconds, from 1500 to 60000
        #[arg(value_name = "MILLISECONDS", value_parser = clap::value_parser!(u32).range(1500..=60_000))]
        lease_ms: u32,
    },
    /// Spread clients evenly over the nodes: ends sessions on nodes that have more than their share, at a bounded rate
    #[command(after_help = "\
The clients come back through the load balancer, which may give some of them to the same node again: look at the status, \
and repeat the command if it was too many. A node that is draining or does not serve is left alone. Devices move \
first, then clients of brokers, those with wildcards or shared subscriptions last. Sessions of registries stay.")]
    Rebalance {
        /// Sessions ended per second on each node
        #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        rate: u32,
        /// A node may have this many percent more than its share
        #[arg(long, default_value_t = 5, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(0..=100))]
        tolerance: u32,
        /// Only show what would be done
        #[arg(long)]
        dry_run: bool,
    },
    /// Print what happens in the cluster until interrupted
    Events,
    /// Make a new cluster out of one node's data directory, after the quorum was lost for good
    #[command(after_help = "\
The server must not run. Everything that this node has on disk is kept; what only the lost nodes had is gone.
The new cluster has an identity of its own: no old node is ever let in again. Start them with empty data directories.")]
    Recover(RecoverArguments),
}

/// Which directory to recover, and the confirmation.
#[derive(Args, Clone, Debug)]
pub struct RecoverArguments {
    /// Confirms that the old cluster is gone and what only its other nodes had may be lost
    #[arg(long, required = true)]
    pub unsafe_new_cluster: bool,
    /// Data directory of the node to start from
    #[arg(long, value_name = "DIR")]
    pub from: PathBuf,
}

/// Names a node.
#[derive(Args, Clone, Debug)]
pub struct NodeName {
    /// Name or identifier of the node
    pub node: String,
}

/// Confirmation of an action that cannot be undone.
#[derive(Args, Clone, Copy, Debug)]
pub struct Confirmed {
    /// Do not ask for confirmation; it is only asked for at a terminal
    #[arg(long, short = 'y')]
    pub yes: bool,
}

/// Names a node, or means the one that is asked.
#[derive(Args, Clone, Debug)]
pub struct OptionalNode {
    /// Name or identifier of the node [default: the one that --endpoint reaches]
    pub node: Option<String>,
}

/// Which node to evacuate, and how.
#[derive(Args, Clone, Debug)]
pub struct EvacuateArguments {
    /// Names or identifiers of the nodes [default: the one that --endpoint reaches]
    pub nodes: Vec<String>,
    /// End the evacuation: the node gets its share again
    #[arg(long, conflicts_with_all = ["duration", "no_wait", "timeout"])]
    pub cancel: bool,
    /// Let it end by itself after this many seconds [default: it lasts, also across restarts]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    pub duration: Option<u32>,
    /// Return at once instead of when all replicas have moved
    #[arg(long)]
    pub no_wait: bool,
    /// Stop waiting after this many seconds; the replicas go on moving
    #[arg(long, default_value_t = 3600, value_name = "SECONDS")]
    pub timeout: u64,
}

/// One node
#[derive(Subcommand, Clone, Debug)]
pub enum NodeCommand {
    /// Show the condition of a node
    Status(OptionalNode),
    /// Take a node out of service: its clients are disconnected at a bounded rate and find other nodes
    Drain {
        /// Which node
        #[command(flatten)]
        node: OptionalNode,
        /// Sessions ended per second
        #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        rate: u32,
        /// Return at once instead of when all sessions have ended
        #[arg(long)]
        no_wait: bool,
        /// Stop waiting after this many seconds; the node goes on draining
        #[arg(long, default_value_t = 120, value_name = "SECONDS")]
        timeout: u64,
    },
    /// Move a node's replicas of the queues to other nodes, and give it no new ones; it goes on serving clients
    Evacuate(EvacuateArguments),
    /// Drain and evacuate a node and remove it from its cluster, for good; its data directory is marked, so that its
    /// next start joins anew
    #[command(
        after_help = "On the node's own machine, with its --data-dir; it goes on running and serves nobody. Kubernetes \
        calls this with --if-scaled-down before it ends a pod."
    )]
    Leave {
        /// Sessions ended per second
        #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        rate: u32,
        /// Give up after this many seconds
        #[arg(long, default_value_t = 120, value_name = "SECONDS")]
        timeout: u64,
        /// Leave only if the StatefulSet of this pod is to have fewer replicas; otherwise drain, and wait while the
        /// other voters have no majority without this one
        #[arg(long)]
        if_scaled_down: bool,
        #[command(flatten)]
        confirmed: Confirmed,
    },
    /// Let a node take the cluster's state instead of its own: its next start joins as a new node
    #[command(
        after_help = "On the node's own machine, with its --data-dir; restart the node afterwards. For a node that is fenced \
        because it holds changes that the cluster lacks. What it stored is kept in the data directory, in raft.aside-1."
    )]
    Rejoin(Confirmed),
    /// Put a drained node back into service
    Undrain(OptionalNode),
    /// Make a snapshot of the replicated state on the node's disk
    Snapshot(OptionalNode),
    /// Change what a node logs until it is restarted
    LogLevel {
        /// `info`, `debug`, or a filter such as `info,rookery::api=debug`
        filter: String,
        /// Name or identifier of the node [default: the one that --endpoint reaches]
        #[arg(long)]
        node: Option<String>,
    },
}

/// Sessions of MQTT clients
#[derive(Subcommand, Clone, Debug)]
pub enum SessionCommand {
    /// List sessions of all nodes
    List {
        /// Only those of a registry with its devices, or of a broker
        #[arg(long, value_name = "NAME|ID")]
        space: Option<String>,
        /// Only those of a registry, device or broker itself
        #[arg(long, value_name = "NAME|ID")]
        entity: Option<String>,
        /// Only those whose client identifier begins with this
        #[arg(long, value_name = "PREFIX")]
        client_id: Option<String>,
        /// Only those on a node
        #[arg(long, value_name = "NAME|ID")]
        node: Option<String>,
        /// Those with the most bytes waiting for their clients, largest first; at most 1000
        #[arg(long, conflicts_with_all = ["space", "entity", "client_id", "node"])]
        by_backlog: bool,
        /// Persistent sessions whose clients are away, with what waits for them
        #[arg(long, conflicts_with_all = ["node", "by_backlog"])]
        offline: bool,
        /// How many.
        #[command(flatten)]
        limit: LimitArgument,
    },
    /// Show a session with its subscriptions and queues
    Show {
        /// Id as `session list` shows it
        id: String,
    },
    /// End connections; their clients may connect again, and persistent sessions stay
    Kick {
        /// Ids as `session list` shows them
        #[arg(required = true)]
        ids: Vec<String>,
    },
    /// End persistent sessions for good, with their subscriptions and waiting messages
    Delete {
        /// Ids as `session list` or `queue list` shows them
        #[arg(required = true)]
        ids: Vec<String>,
        #[command(flatten)]
        confirmed: Confirmed,
    },
}

/// Registries and brokers in use, and where messages go
#[derive(Subcommand, Clone, Debug)]
pub enum SpaceCommand {
    /// List registries and brokers with sessions, and their live counts
    List(LimitArgument),
    /// Show who would get a message, on which nodes; publishes nothing
    Routes {
        /// Topic as the client would write it
        topic: String,
        /// The registry, device or broker that would publish
        #[arg(long = "as", value_name = "NAME|ID")]
        publisher: String,
    },
}

/// Show the cluster live: its nodes, and the registries and brokers with most sessions
#[derive(Args, Clone, Debug)]
pub struct TopArguments {
    /// Seconds between two updates
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=3600))]
    pub interval: u16,
    /// End after this many updates [default: go on until interrupted]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub count: Option<u32>,
}
