//! `rookery group`.

use clap::Subcommand;

use super::LimitArgument;

/// Shared subscriptions (`$share/NAME/FILTER`), whose members divide the messages among themselves
#[derive(Subcommand, Clone, Debug)]
pub enum GroupCommand {
    /// List groups with how many members they have, and what waits for them
    List {
        /// Only those of a registry with its devices, or of a broker
        #[arg(long, value_name = "NAME|ID")]
        space: Option<String>,
        /// Only those of a registry, device or broker itself
        #[arg(long, value_name = "NAME|ID")]
        entity: Option<String>,
        /// Only those whose name begins with this
        #[arg(long, value_name = "PREFIX")]
        name: Option<String>,
        /// How many.
        #[command(flatten)]
        limit: LimitArgument,
    },
    /// Show a group with its members, and which of them are slow or offline
    Show {
        /// Id as `group list` shows it
        id: String,
    },
}
