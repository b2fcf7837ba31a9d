//! `rookery queue` and `rookery partition`.

use clap::Subcommand;

use super::cluster::Confirmed;

/// Messages that wait for persistent sessions and groups
#[derive(Subcommand, Clone, Debug)]
pub enum QueuesCommand {
    /// List the queues that are not empty with their owners, the largest first
    List {
        /// Only those of a registry with its devices, or of a broker
        #[arg(long, value_name = "NAME|ID")]
        space: Option<String>,
        /// Only those of a registry, device or broker itself
        #[arg(long, value_name = "NAME|ID")]
        entity: Option<String>,
        /// Most queues to list
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
        limit: u32,
    },
    /// Show the oldest messages of a queue; they stay in it
    Peek {
        /// Id of its session or group, as `queue list`, `session list` or `group list` shows it
        id: String,
        /// Most messages to show; fewer are shown if they exceed 1 MiB
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
        limit: u32,
    },
    /// Drop all messages of a queue; the session or group and its subscriptions stay
    Purge {
        /// Id of its session or group, as `queue list`, `session list` or `group list` shows it
        id: String,
        #[command(flatten)]
        confirmed: Confirmed,
    },
}

/// The replicated parts in which queues are kept
#[derive(Subcommand, Clone, Debug)]
pub enum PartitionCommand {
    /// List the partitions with their leaders and replicas; they start with the first persistent session or output
    List {
        /// List the nodes instead, with their zones and how many replicas and leaders they have
        #[arg(long)]
        by_node: bool,
    },
    /// Let partitions go on whose majority is lost for good; says what is lost
    #[command(after_help = "\
Each continues from the longest replica that a serving node has. What only the other nodes had is gone, and their replicas
are deleted if they come back. Where no replica is left, the partition's sessions end. If the nodes can be started, do that.")]
    Recover {
        /// Confirms that acknowledged messages may be lost
        #[arg(long, required_unless_present = "dry_run")]
        accept_data_loss: bool,
        /// Only show what would be done
        #[arg(long)]
        dry_run: bool,
    },
}
