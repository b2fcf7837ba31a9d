//! The public API between a cluster node and the application that embeds it.
//!
//! The application implements the traits in [`replica`] and [`peer`], and starts a node with [`options`]. It serves
//! clients while it holds the [`lease`], reports completed side effects of log entries through [`effects`], and waits
//! at a [`barrier`] until they are complete on all nodes. The node reports through [`status`], [`events`] and
//! [`error`]. [`formats`] defines data format versions, [`disk_space`] measures free space, [`health`] detects slow
//! disks, and [`group_commit`] batches commands.
//! [`node_names`] lets log lines call nodes by name. The application can lend [`stream_threads`] to the node.

pub mod barrier;
pub mod disk_space;
pub mod effects;
pub mod error;
pub mod events;
pub mod formats;
pub mod group_commit;
pub mod health;
pub mod lease;
pub mod node_names;
pub mod options;
pub mod peer;
pub mod replica;
pub mod status;
pub mod stream_threads;
pub(crate) mod system_clock;
