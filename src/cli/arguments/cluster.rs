//! `rookery cluster`, `rookery node`, `rookery session` and `rookery space`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::LimitArgument;

/// Check cluster health and manage membership
#[derive(Subcommand, Clone, Debug)]
pub enum ClusterCommand {
    /// Show the condition of every node, and of the queues; fails if something is wrong
    Status,
    /// Wait until the cluster can lose another node; run it before you stop or replace the next one
    #[command(after_help = "\
Only voters and replicas that run and have caught up count, and no replica may be moving. The
command retries while the server is unreachable, and waits up to 30 s for a starting node to write
its CA and token. It fails at once if a partition has lost all its data and that has not been
acknowledged.")]
    Wait {
        /// Fail after this many seconds
        #[arg(long, default_value_t = 3600, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
        timeout: u32,
        /// Wait only until all nodes are healthy and all replicas have caught up; for clusters of one or two nodes
        #[arg(long)]
        allow_no_redundancy: bool,
    },
    /// List the cluster members recorded in the Raft log
    Members,
    /// Remove a node permanently. Fails if the cluster would lose its quorum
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
    /// Promote a learner to voter
    Promote(NodeName),
    /// Transfer leadership to another voter
    TransferLeader {
        /// Name or ID of the new leader [default: another voter that serves]
        node: Option<String>,
    },
    /// Set how long any node may keep serving without contact with a majority
    #[command(after_help = "\
The cluster takes over from a failed node after 1.1 times the lease plus half a second: under three seconds with the \
default of 2000. Use a short lease only if your nodes never stall for that long.")]
    SetLease {
        /// Milliseconds, from 1500 to 60000
        #[arg(value_name = "MILLISECONDS", value_parser = clap::value_parser!(u32).range(1500..=60_000))]
        lease_ms: u32,
    },
    /// Spread clients evenly by gradually disconnecting some from the busiest nodes
    #[command(after_help = "\
The load balancer may send some clients back to the same node, so check the status and repeat if needed. Nodes that \
are draining or not serving are skipped. Devices move first, then broker clients, and clients with wildcards or shared \
subscriptions last. Registry backends are not moved.")]
    Rebalance {
        /// Clients to disconnect per second on each node
        #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        rate: u32,
        /// How far a node may exceed its even share, in percent
        #[arg(long, default_value_t = 5, value_name = "PERCENT", value_parser = clap::value_parser!(u32).range(0..=100))]
        tolerance: u32,
        /// Show the plan without changing anything
        #[arg(long)]
        dry_run: bool,
    },
    /// Stream cluster events until interrupted
    Events,
    /// Create a new cluster from one node's data directory after a permanent loss of quorum
    #[command(after_help = "\
Stop the node first. Its data is kept; data that only the other nodes had is lost.
The cluster gets a new ID, so the old nodes can join only with empty data directories.")]
    Recover(RecoverArguments),
}

/// Which directory to recover, and the confirmation.
#[derive(Args, Clone, Debug)]
pub struct RecoverArguments {
    /// Confirm that the old cluster is gone, and accept losing data that only its other nodes had
    #[arg(long, required = true)]
    pub unsafe_new_cluster: bool,
    /// If the catalog is damaged, keep it up to the damage and lose all later changes
    #[arg(long)]
    pub accept_data_loss: bool,
    /// Data directory of the surviving node
    #[arg(long, value_name = "DIR")]
    pub from: PathBuf,
}

/// Names a node.
#[derive(Args, Clone, Debug)]
pub struct NodeName {
    /// Node name or ID
    pub node: String,
}

/// Confirmation of an action that cannot be undone.
#[derive(Args, Clone, Copy, Debug)]
pub struct Confirmed {
    /// Skip the confirmation prompt, which appears only in a terminal
    #[arg(long, short = 'y')]
    pub yes: bool,
}

/// A node, which defaults to the one at `--endpoint`.
#[derive(Args, Clone, Debug)]
pub struct OptionalNode {
    /// Node name or ID [default: the one that --endpoint reaches]
    pub node: Option<String>,
}

/// Which node to evacuate, and how.
#[derive(Args, Clone, Debug)]
pub struct EvacuateArguments {
    /// Node names or IDs [default: the one that --endpoint reaches]
    pub nodes: Vec<String>,
    /// Cancel the evacuation, so that the node receives replicas again
    #[arg(long, conflicts_with_all = ["duration", "no_wait", "timeout"])]
    pub cancel: bool,
    /// Cancel the evacuation automatically after this many seconds [default: it lasts, also across restarts]
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    pub duration: Option<u32>,
    /// Do not wait for the replicas to move
    #[arg(long)]
    pub no_wait: bool,
    /// Stop waiting after this many seconds; the evacuation continues
    #[arg(long, default_value_t = 3600, value_name = "SECONDS")]
    pub timeout: u64,
}

/// Inspect, drain or evacuate a node
#[derive(Subcommand, Clone, Debug)]
pub enum NodeCommand {
    /// Show a node's status
    Status(OptionalNode),
    /// Take a node out of service, gradually disconnecting its clients so that they reconnect to other nodes
    Drain {
        /// Which node
        #[command(flatten)]
        node: OptionalNode,
        /// Clients to disconnect per second
        #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        rate: u32,
        /// Do not wait for all clients to disconnect
        #[arg(long)]
        no_wait: bool,
        /// Stop waiting after this many seconds; draining continues
        #[arg(long, default_value_t = 120, value_name = "SECONDS")]
        timeout: u64,
    },
    /// Move a node's queue replicas to other nodes and assign it no new ones. The node keeps serving clients
    Evacuate(EvacuateArguments),
    /// Drain, evacuate and permanently remove this node. If restarted, it joins as a new node
    #[command(
        after_help = "Run this on the node's machine, with its --data-dir. The process keeps running but stops \
        serving. Kubernetes calls this with --if-scaled-down before terminating a pod."
    )]
    Leave {
        /// Clients to disconnect per second
        #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        rate: u32,
        /// Give up after this many seconds
        #[arg(long, default_value_t = 120, value_name = "SECONDS")]
        timeout: u64,
        /// Leave only if this pod's StatefulSet is scaling down. Otherwise drain, and wait until the other voters form
        /// a majority
        #[arg(long)]
        if_scaled_down: bool,
        #[command(flatten)]
        confirmed: Confirmed,
    },
    /// Set this node's state aside, so that it joins the cluster as a new node on its next start
    #[command(
        after_help = "Use this for a node that is fenced because its state has diverged. Run it on the node's \
        machine, with its --data-dir, then restart the node. The old data is kept in raft.aside-1."
    )]
    Rejoin(Confirmed),
    /// Put a drained node back into service
    Undrain(OptionalNode),
    /// Write a snapshot of the replicated state to the node's disk
    Snapshot(OptionalNode),
    /// Change a node's log level until its next restart
    LogLevel {
        /// `info`, `debug`, or a filter such as `info,rookery::api=debug`
        filter: String,
        /// Node name or ID [default: the one that --endpoint reaches]
        #[arg(long)]
        node: Option<String>,
    },
}

/// List, inspect and disconnect MQTT clients
#[derive(Subcommand, Clone, Debug)]
pub enum SessionCommand {
    /// List sessions on all nodes
    List {
        /// Filter by registry (including its devices) or broker namespace
        #[arg(long, value_name = "NAME|ID")]
        space: Option<String>,
        /// Filter by the registry, device or broker that the client authenticated as
        #[arg(long, value_name = "NAME|ID")]
        entity: Option<String>,
        /// Filter by client ID prefix
        #[arg(long, value_name = "PREFIX")]
        client_id: Option<String>,
        /// Filter by node
        #[arg(long, value_name = "NAME|ID")]
        node: Option<String>,
        /// List the sessions with the largest backlogs in bytes, up to 1000
        #[arg(long, conflicts_with_all = ["space", "entity", "client_id", "node"])]
        by_backlog: bool,
        /// List the busiest connections by their current rate, up to 1000
        #[arg(long, value_enum, value_name = "MEASURE", num_args = 0..=1, default_missing_value = "messages-in")]
        #[arg(conflicts_with_all = ["by_backlog", "offline"])]
        by_traffic: Option<TrafficMeasure>,
        /// List offline persistent sessions and their queue sizes
        #[arg(long, conflicts_with_all = ["node", "by_backlog"])]
        offline: bool,
        /// Maximum number of sessions to list.
        #[command(flatten)]
        limit: LimitArgument,
    },
    /// Show a session with its subscriptions, queues, traffic, keep-alive and last will
    Show {
        /// Session ID, device name or ID, or client ID
        id: String,
    },
    /// Disconnect clients. They can reconnect, and their persistent sessions are kept
    Kick {
        /// Session IDs, device names or IDs, or client IDs. A device loses all its connections
        #[arg(required = true)]
        ids: Vec<String>,
    },
    /// Permanently delete persistent sessions, including their subscriptions and queued messages
    Delete {
        /// Session IDs from `session list` or `queue list`
        #[arg(required = true)]
        ids: Vec<String>,
        /// Also delete the queued messages of shared subscriptions that lose their last member
        #[arg(long)]
        discard: bool,
        #[command(flatten)]
        confirmed: Confirmed,
    },
}

/// What `session list --by-traffic` sorts by.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
pub enum TrafficMeasure {
    /// Messages from the client
    MessagesIn,
    /// Messages to the client
    MessagesOut,
    /// Bytes from the client
    BytesIn,
    /// Bytes to the client
    BytesOut,
}

/// Show active registries and brokers, and trace message routes
#[derive(Subcommand, Clone, Debug)]
pub enum SpaceCommand {
    /// List registries and brokers with sessions, and their live counts
    List(LimitArgument),
    /// Show which clients would receive a message, without publishing it
    Routes {
        /// Topic as the client would write it
        topic: String,
        /// The registry, device or broker that would publish
        #[arg(long = "as", value_name = "NAME|ID")]
        publisher: String,
    },
}

/// Show live activity of the nodes and the busiest registries and brokers
#[derive(Args, Clone, Debug)]
pub struct TopArguments {
    /// Seconds between updates
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = clap::value_parser!(u16).range(1..=3600))]
    pub interval: u16,
    /// Exit after this many updates [default: go on until interrupted]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub count: Option<u32>,
}
