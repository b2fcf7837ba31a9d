//! `rookery command`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::rollout::BulkTarget;
use crate::period;

/// Call devices, or send them commands and track their delivery
#[derive(Subcommand, Clone, Debug)]
pub enum MailboxAction {
    /// Call a connected device and print its reply. A call is never queued or resent
    #[command(after_help = "Examples:\n  \
        rookery command call pump-1 --subtopic selftest\n  \
        rookery command call pump-1 -m start --no-reply\n\n\
        Exit codes: 0 success, 4 not sent, 5 unknown whether the device has acted, 6 the device reported a failure or \
        its reply is incomplete. After any other exit code, nothing was sent.")]
    Call(CallToMake),
    /// Send a command. It is queued until the device subscribes to its commands, even with a clean session
    #[command(after_help = "Examples:\n  \
        rookery command send pump-1 -m reboot --max-attempts 1 --expires 24h\n  \
        rookery command send pump-1 -m selftest --reply --wait 30s\n  \
        rookery command send --registry-name plant-7 --where 'state.version == \"2.0\"' -m selftest")]
    Send(CommandToSend),
    /// Show a command with its status and reply
    #[command(visible_aliases = ["describe", "show"])]
    Get {
        #[command(flatten)]
        command: NamedCommand,
        #[command(flatten)]
        wait: WaitUntilDone,
    },
    /// List a device's commands, newest first
    List {
        /// Device name or ID
        device: String,
    },
    /// Cancel a command that the device has not acknowledged
    Cancel(NamedCommand),
}

/// A new call.
#[derive(Args, Clone, Debug)]
pub struct CallToMake {
    /// Device name or ID
    pub device: String,
    /// Payload, up to 64 KiB [default: empty]
    #[arg(short, long, value_name = "PAYLOAD", conflicts_with = "file")]
    pub message: Option<String>,
    /// Read the payload from a file; `-` reads standard input
    #[arg(short, long, value_name = "PATH")]
    pub file: Option<PathBuf>,
    /// Topic levels between $devices/ID/commands/ and the command ID
    #[arg(long)]
    pub subtopic: Option<String>,
    /// How long to wait for the reply, up to 25s. For longer work, use `command send --reply --wait`
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = period::call)]
    pub timeout: u32,
    /// For firmware that never replies: add no ID to the topic, and wait only for the PUBACK
    #[arg(long)]
    pub no_reply: bool,
}

/// A new command.
#[derive(Args, Clone, Debug)]
pub struct CommandToSend {
    /// Device name or ID; omit it with --where
    #[arg(required_unless_present = "where", conflicts_with = "where")]
    pub device: Option<String>,
    /// Payload, up to 64 KiB
    #[arg(short, long, value_name = "PAYLOAD", required_unless_present = "file", conflicts_with = "file")]
    pub message: Option<String>,
    /// Read the payload from a file; `-` reads standard input
    #[arg(short, long, value_name = "PATH")]
    pub file: Option<PathBuf>,
    /// Topic levels to append to $devices/ID/commands/
    #[arg(long)]
    pub subtopic: Option<String>,
    /// Discard the command if it has not been sent within this time, up to 30d
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = period::deadline)]
    pub expires: u32,
    /// Replace the device's unacknowledged commands that have the same key
    #[arg(long)]
    pub key: Option<String>,
    /// Send the command on at most this many connections. Use 1 if it restarts the device. By default, it is resent
    /// until it is acknowledged or expires
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    pub max_attempts: Option<u32>,
    /// Expect a reply. The command ID becomes the last topic level, and the device replies on
    /// $me/device/events/replies/ID, adding /failed to report a failure
    #[arg(long)]
    pub reply: bool,
    #[command(flatten)]
    pub wait: WaitUntilDone,
    #[command(flatten)]
    pub bulk: BulkTarget,
}

/// Identifies an existing device command.
#[derive(Args, Clone, Debug)]
pub struct NamedCommand {
    /// Device name or ID
    pub device: String,
    /// Command ID from `command send` or `command list`
    pub id: String,
}

/// How long to wait for a command to finish.
#[derive(Args, Clone, Copy, Debug)]
pub struct WaitUntilDone {
    /// Wait up to this long, such as 30s, for the command to finish. Exits with 0 only if the final status is sent,
    /// delivered or succeeded
    #[arg(long = "wait", value_name = "TIME", value_parser = period::any)]
    pub wait_s: Option<u32>,
}
