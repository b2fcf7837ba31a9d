//! `rookery group`.

use clap::Subcommand;

use super::LimitArgument;

/// Inspect shared subscriptions (`$share/NAME/FILTER`)
#[derive(Subcommand, Clone, Debug)]
pub enum GroupCommand {
    /// List shared subscriptions with their member counts and queue sizes
    List {
        /// Filter by registry (including its devices) or broker namespace
        #[arg(long, value_name = "NAME|ID")]
        space: Option<String>,
        /// Filter by the registry, device or broker that the client authenticated as
        #[arg(long, value_name = "NAME|ID")]
        entity: Option<String>,
        /// Filter by name prefix
        #[arg(long, value_name = "PREFIX")]
        name: Option<String>,
        /// Maximum number of shared subscriptions to list.
        #[command(flatten)]
        limit: LimitArgument,
    },
    /// Show a shared subscription and its members, including slow and offline ones
    Show {
        /// ID from `group list`
        id: String,
    },
}
