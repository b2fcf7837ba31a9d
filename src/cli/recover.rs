//! `rookery cluster recover` and `rookery node rejoin`: work on a data directory, not on a running server.

use std::path::Path;

use rookery_engine::store::{self, rejoin};

use super::arguments::cluster::{Confirmed, RecoverArguments};
use super::error::CliError;
use super::output::note;

/// Makes a new cluster out of one node's data directory.
///
/// # Errors
/// [`CliError`]; either the directory is unchanged, or a retry completes the recovery.
pub fn run(arguments: &RecoverArguments) -> Result<(), CliError> {
    let recovered = store::recover(&arguments.from).map_err(|error| CliError::NotDone(error.to_string()))?;
    note(&format!(
        "the directory now holds a single-node cluster: cluster {}, node {}, log index {}",
        recovered.cluster_id, recovered.node_id, recovered.last_log_index
    ));
    note(
        "queues continue from this node's replicas; sessions in other partitions are deleted, and the log \
         reports how many",
    );
    note("start this node, then start the other nodes with empty data directories and --join");
    Ok(())
}

/// Marks a data directory so that the node joins the cluster as a new node on its next start.
///
/// # Errors
/// [`CliError`]; nothing is changed.
pub fn rejoin(data_dir: Option<&Path>, confirmed: Confirmed) -> Result<(), CliError> {
    let data_dir = data_dir.ok_or_else(|| {
        CliError::NotDone(
            "--data-dir must name the data directory of the node, on its own machine".to_owned(),
        )
    })?;
    let place = data_dir.display();
    confirmed.ask(&format!("The node in {place} will replace its state with the cluster's. Continue?"))?;
    rejoin::mark(data_dir).map_err(|error| CliError::File {
        action: "mark",
        path: data_dir.to_owned(),
        error,
    })?;
    note("restart the node with --join: it will set its data aside and join the cluster as a new node");
    Ok(())
}
