//! What each command does: requests to the API, and its answers printed.
//!
//! Reading order: [`list`] and [`change`] are the two shapes of most commands. Then, by subject:
//! * the fleet: [`registry`] and [`broker`], which share [`space`], [`device`], their [`credential`]s, [`rule`],
//!   [`export`] (data streams), [`message`], [`output`], [`authority`], [`identity`], lists of [`certificates`];
//! * running it: [`twin`], [`device_command`], [`search`];
//! * its clients: [`presence`] (who is online, and why not), [`logs`], [`session`], [`group`], [`queue`], [`warnings`];
//! * the cluster: [`health`] judges it for [`status`], [`top`], [`wait`] and [`cluster`]; [`members`], [`leave`] and
//!   [`rebalance`] change it; [`usage`] shows and limits what each folder takes of it;
//! * administration: [`backup`] with its [`series`] of files, [`admin`] (operations and tokens), [`login`], [`audit`].

pub mod admin;
mod audit;
mod authority;
pub mod backup;
pub mod broker;
mod certificates;
pub mod change;
pub mod cluster;
pub mod credential;
pub mod device;
mod device_command;
pub mod export;
mod group;
mod health;
mod identity;
mod leave;
mod list;
pub mod login;
mod logs;
mod members;
pub mod message;
mod output;
mod partition;
mod presence;
mod queue;
mod rebalance;
pub mod registry;
pub mod rule;
mod search;
mod series;
pub mod session;
mod space;
mod status;
mod top;
mod twin;
mod usage;
mod wait;
mod warnings;

use rookery_engine::store::Formats;

use super::arguments::{ClientArguments, Format};
use super::client::Client;

const CLUSTER: &str = "rookery.admin.v1.ClusterService";

/// What every command works with.
pub struct CommandContext {
    /// The connection.
    pub client: Client,
    /// The arguments that the connection was made from.
    pub arguments: ClientArguments,
    /// How to print.
    pub format: Format,
    /// Formats of this release, which backups must have.
    pub formats: Formats,
}
