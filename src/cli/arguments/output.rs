//! `rookery output`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::LimitArgument;
use super::cluster::Confirmed;
use super::mqtt::parse_user_property;
use super::text::TextArguments;

/// Forward messages to webhooks, databases, Kafka, MQTT bridges, other topics, child devices or alarms
#[derive(Subcommand, Clone, Debug)]
pub enum OutputCommand {
    /// Create a webhook output. For other targets and settings, use a fleet file (docs/integrations/outputs.md)
    Create {
        #[command(flatten)]
        output: NamedOutput,
        /// Topic filter; can be repeated [default: all that clients publish]
        #[arg(long, value_name = "FILTER")]
        topics: Vec<String>,
        /// URL to POST each message to
        #[arg(long, value_name = "URL")]
        http: String,
    },
    /// List outputs with their backlogs and errors
    List(OutputOwner),
    /// Show an output's settings and status
    Get(NamedOutput),
    /// Show the records that an output would produce for a message, without contacting the target
    Preview(PreviewArguments),
    /// Test the connection, credentials and table or topic from every node, without sending a message
    Test(NamedOutput),
    /// Pause delivery; messages are still queued, and an alarm rule replays them when it resumes
    Pause(NamedOutput),
    /// Resume delivery
    Resume {
        /// Output name
        #[arg(required_unless_present = "all")]
        name: Option<String>,
        #[command(flatten)]
        owner: OutputOwner,
        /// Resume all outputs that `backup restore` has paused; in a selected folder, only those of that folder
        #[arg(long, conflicts_with = "name")]
        all: bool,
    },
    /// Move the currently failing batches to the dead letters
    Skip(NamedOutput),
    #[command(subcommand)]
    Dead(DeadLetterCommand),
    /// Delete an output whose queue is empty
    Delete {
        #[command(flatten)]
        output: NamedOutput,
        /// Also delete queued messages and dead letters, and clear the alarms of a rule
        #[arg(long)]
        discard: bool,
        #[command(flatten)]
        confirmed: Confirmed,
    },
}

/// Manage dead letters: messages that the target rejected or an expression failed on
#[derive(Subcommand, Clone, Debug)]
pub enum DeadLetterCommand {
    /// List dead letters with their errors
    List {
        #[command(flatten)]
        letters: SomeDeadLetters,
        #[command(flatten)]
        limit: LimitArgument,
    },
    /// Move dead letters back to the end of the queue
    Retry(SomeDeadLetters),
    /// Delete dead letters
    Delete {
        #[command(flatten)]
        letters: SomeDeadLetters,
        #[command(flatten)]
        confirmed: Confirmed,
    },
}

/// The registry or broker that owns an output; optional.
#[derive(Args, Clone, Debug, Default)]
#[group(multiple = false)]
pub struct OutputOwner {
    /// Registry ID
    #[arg(long)]
    pub registry_id: Option<String>,
    /// Registry name
    #[arg(long, visible_alias = "registry")]
    pub registry_name: Option<String>,
    /// Broker ID
    #[arg(long)]
    pub broker_id: Option<String>,
    /// Broker name
    #[arg(long, visible_alias = "broker")]
    pub broker_name: Option<String>,
}

/// An output, with its registry or broker if its name is not enough.
#[derive(Args, Clone, Debug)]
pub struct NamedOutput {
    /// Output name
    pub name: String,
    #[command(flatten)]
    pub owner: OutputOwner,
}

/// Dead letters of one output.
#[derive(Args, Clone, Debug)]
pub struct SomeDeadLetters {
    #[command(flatten)]
    pub output: NamedOutput,
    /// Dead letter ID; can be repeated [default: all]
    #[arg(long = "id", value_name = "ID")]
    pub ids: Vec<String>,
}

/// Arguments of `output preview`.
#[derive(Args, Clone, Debug)]
pub struct PreviewArguments {
    #[command(flatten)]
    pub output: NamedOutput,
    /// Topic; you can use a device's name instead of its ID
    #[arg(short, long)]
    pub topic: String,
    /// Payload
    #[arg(
        short,
        long,
        value_name = "TEXT",
        allow_hyphen_values = true,
        required_unless_present_any = ["message_file", "sequence"]
    )]
    pub message: Option<String>,
    /// File with the payload, which may be binary
    #[arg(long, value_name = "PATH", conflicts_with = "message")]
    pub message_file: Option<PathBuf>,
    /// For an alarm rule: a file with up to 100 lines of `SECONDS PAYLOAD`, or - for standard input. Shows when the
    /// alarm would be raised and cleared; time runs on after the last line
    #[arg(long, value_name = "PATH", conflicts_with_all = ["message", "message_file"])]
    pub sequence: Option<PathBuf>,
    /// Device that publishes the message, for topics that several devices may use
    #[arg(long, value_name = "NAME|ID")]
    pub publisher: Option<String>,
    /// Client ID of the publisher
    #[arg(long, value_name = "ID")]
    pub client_id: Option<String>,
    /// User property; can be repeated
    #[arg(long = "user-property", value_name = "NAME=VALUE", value_parser = parse_user_property)]
    pub user_properties: Vec<(String, String)>,
    /// Read the output from this fleet file, without applying the file
    #[arg(short, long, value_name = "PATH")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub text: TextArguments,
}
