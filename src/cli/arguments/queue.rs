//! `rookery queue` and `rookery partition`.

use clap::Subcommand;

use super::cluster::Confirmed;

/// Inspect and purge the queues of sessions and shared subscriptions
#[derive(Subcommand, Clone, Debug)]
pub enum QueuesCommand {
    /// List non-empty queues and their owners, largest first
    List {
        /// Filter by registry (including its devices) or broker namespace
        #[arg(long, value_name = "NAME|ID")]
        space: Option<String>,
        /// Filter by the registry, device or broker that the client authenticated as
        #[arg(long, value_name = "NAME|ID")]
        entity: Option<String>,
        /// Maximum number of queues to list
        #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
        limit: u32,
    },
    /// Show the oldest messages in a queue without removing them
    Peek {
        /// Session or shared subscription ID from `queue list`, `session list` or `group list`
        id: String,
        /// Maximum number of messages to show, up to 1 MiB in total
        #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
        limit: u32,
    },
    /// Delete one message from a queue, such as a message that crashes its consumer
    #[command(after_help = "\
A connected client may already hold the message. To free its in-flight slot, run `rookery session kick`.")]
    Remove {
        /// Session or shared subscription ID from `queue list`, `session list` or `group list`
        id: String,
        /// Message ID from `queue peek`
        message_id: String,
        #[command(flatten)]
        confirmed: Confirmed,
    },
    /// Delete all messages in a queue. The session and its subscriptions are kept
    Purge {
        /// Session or shared subscription ID from `queue list`, `session list` or `group list`
        id: String,
        #[command(flatten)]
        confirmed: Confirmed,
    },
}

/// Inspect and recover the replicated partitions that store queues
#[derive(Subcommand, Clone, Debug)]
pub enum PartitionCommand {
    /// List the partitions with their leaders and replicas; they start with the first persistent session or output
    List {
        /// List nodes instead, with their zones and their replica and leader counts
        #[arg(long)]
        by_node: bool,
    },
    /// Clear the data losses that `cluster status` reports; restores nothing
    AcknowledgeLoss,
    /// Compare the replicas of each partition, and rebuild any replica that differs from the majority
    #[command(after_help = "\
Each node reads all its queued messages, at about 10 MiB/s. The command fails if replicas differ or cannot be compared.")]
    Verify {
        /// Seconds to wait for the results; the comparison continues after that
        #[arg(long, value_name = "SECONDS", default_value_t = 3600)]
        timeout: u64,
    },
    /// Recover partitions that have permanently lost their majority, and report the data loss
    #[command(after_help = "\
If you can restart the failed nodes, do that instead. Each partition continues from the longest
replica on a serving node. Data that only the failed nodes had is lost, and their replicas are
deleted if they return. If a partition has no replica left, its sessions are deleted.")]
    Recover {
        /// Confirm that acknowledged messages may be lost
        #[arg(long, required_unless_present = "dry_run")]
        accept_data_loss: bool,
        /// Show the plan without changing anything
        #[arg(long)]
        dry_run: bool,
    },
}
