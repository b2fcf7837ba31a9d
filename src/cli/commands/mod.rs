//! Command implementations: each sends API requests and prints the responses.
//!
//! Reading order: [`list`], [`listing`] and [`change`] have the code that most commands share. [`folder_column`] adds
//! folders to tables, and [`protection`] asks before far-reaching changes. Then, by subject:
//! * resources: [`registry`] and [`broker`], which share [`space`]; [`device`], [`credential`], [`rule`], [`export`]
//!   (data streams), [`message`], [`output`], [`authority`], [`revocation`], [`identity`], [`certificates`];
//! * device management: [`twin`], [`device_command`], [`device_call`], [`rollout`] with its [`rollout_texts`],
//!   [`search`], [`alarm`] with [`alarm_preview`];
//! * clients: [`presence`] (connection diagnosis), [`logs`], [`session`] with [`session_lookup`], [`group`],
//!   [`queue`], [`warnings`], [`trace`], [`recent`];
//! * cluster state: [`health`], which [`status`], [`top`], [`wait`] and [`cluster`] use; [`usage`] (with quotas);
//! * cluster changes: [`members`], [`leave`], [`rebalance`], [`partition`];
//! * administration: [`backup`] with [`backup_room`] and [`series`] (rotation), [`admin`] (operations and tokens),
//!   [`login`], [`audit`], [`context`].

pub mod admin;
mod alarm;
mod alarm_preview;
mod audit;
mod authority;
pub mod backup;
mod backup_room;
pub mod broker;
mod certificates;
pub mod change;
pub mod cluster;
pub(crate) mod context;
pub mod credential;
pub mod device;
mod device_call;
mod device_command;
pub mod export;
mod folder_column;
mod group;
mod health;
pub mod identity;
mod leave;
mod list;
mod listing;
pub mod login;
mod logs;
mod members;
pub mod message;
pub mod node_target;
mod output;
mod partition;
mod presence;
mod protection;
mod queue;
mod rebalance;
pub(crate) mod recent;
pub mod registry;
mod revocation;
mod rollout;
mod rollout_texts;
pub mod rule;
mod search;
mod series;
pub mod session;
mod session_lookup;
mod space;
mod status;
mod top;
mod trace;
mod twin;
mod twin_resend;
mod usage;
pub mod wait;
mod warnings;

use rookery_engine::store::Formats;

use super::arguments::{ClientArguments, Format};
use super::client::Client;
use super::effect::CommandEffect;

const NODE: &str = "rookery.admin.v1.NodeService";
const CLUSTER: &str = "rookery.admin.v1.ClusterService";

/// The API client and the options shared by all commands.
pub struct CommandContext {
    pub client: Client,
    /// Kept for reconnecting and for printing follow-up commands.
    pub arguments: ClientArguments,
    /// The output format.
    pub format: Format,
    /// The data formats that this release supports, against which backups are checked.
    pub formats: Formats,
    pub(crate) effect: CommandEffect,
}
