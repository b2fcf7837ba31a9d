//! `rookery command`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::period;

/// Commands: messages that wait for their device, and have a status
#[derive(Subcommand, Clone, Debug)]
pub enum MailboxAction {
    /// Send a command. It waits until the device subscribes to its commands, even with a clean session
    #[command(after_help = "Examples:\n  \
        rookery command send pump-1 -m reboot --expires 24h\n  \
        rookery command send pump-1 -m selftest --reply --wait 30s")]
    Send(CommandToSend),
    /// Show a command with its status and reply
    #[command(visible_aliases = ["describe", "show"])]
    Get {
        #[command(flatten)]
        command: NamedCommand,
        #[command(flatten)]
        wait: WaitUntilDone,
    },
    /// List the commands of a device, newest first
    List {
        /// Name or id of the device
        device: String,
    },
    /// Cancel a command that is still waiting
    Cancel(NamedCommand),
}

/// A new command.
#[derive(Args, Clone, Debug)]
pub struct CommandToSend {
    /// Name or id of the device
    pub device: String,
    /// The payload, at most 64 KiB
    #[arg(short, long, value_name = "PAYLOAD", required_unless_present = "file", conflicts_with = "file")]
    pub message: Option<String>,
    /// File with the payload; `-` is standard input
    #[arg(short, long, value_name = "PATH")]
    pub file: Option<PathBuf>,
    /// What follows $devices/ID/commands/ in its topic
    #[arg(long)]
    pub subtopic: Option<String>,
    /// It is not sent later than this, at most 30d
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = period::deadline)]
    pub expires: u32,
    /// Cancel the waiting commands of the device that have this key
    #[arg(long)]
    pub key: Option<String>,
    /// Expect a reply: the id of the command becomes the last level of its topic, and the device answers on
    /// $me/device/events/replies/ID, or on that followed by /failed
    #[arg(long)]
    pub reply: bool,
    #[command(flatten)]
    pub wait: WaitUntilDone,
}

/// A command that was sent.
#[derive(Args, Clone, Debug)]
pub struct NamedCommand {
    /// Name or id of the device
    pub device: String,
    /// Id of the command, as `command send` and `command list` show it
    pub id: String,
}

/// How long to wait for the end of a command.
#[derive(Args, Clone, Copy, Debug)]
pub struct WaitUntilDone {
    /// Wait up to this long, such as 30s, until it is done. The exit code is then 0 only if it is done and sent,
    /// delivered or succeeded
    #[arg(long = "wait", value_name = "TIME", value_parser = period::any)]
    pub wait_s: Option<u32>,
}
