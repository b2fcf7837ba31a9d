//! `rookery cluster recover` and `rookery node rejoin`: work on a data directory, not on a running server.

use std::env;
use std::path::Path;
use std::time::Duration;

use rookery_engine::store::{self, MemberIdentity, STORAGE_DIRECTORY, directory::rejoin};

use super::arguments::ClientArguments;
use super::arguments::cluster::{Confirmed, RecoverArguments};
use super::commands::CommandContext;
use super::commands::node_target::{DirectoryOwner, is_working_voter};
use super::error::CliError;
use super::output::{counted, note};

/// How long `node rejoin` waits for an endpoint, whose node is often stopped.
const ENDPOINT_WAIT: Duration = Duration::from_secs(8);

/// Makes a new cluster out of one node's data directory.
///
/// # Errors
/// [`CliError`]; either the directory is unchanged, or a retry completes the recovery.
pub fn run(arguments: &RecoverArguments) -> Result<(), CliError> {
    let recovered = store::recover(&arguments.from, arguments.accept_data_loss)
        .map_err(|error| CliError::NotDone(error.to_string()))?;
    if let Some(loss) = &recovered.loss {
        note(&format!(
            "the catalog was damaged, and is kept up to log index {}; dropped {} of its log, with at least {} of the \
             later entries; the damaged files are in {STORAGE_DIRECTORY}/{}",
            recovered.last_log_index,
            counted(loss.bytes, "byte"),
            loss.entries_min,
            loss.aside.display()
        ));
        note(
            "warning: later changes are undone, so deleted devices and revoked credentials may work again; compare \
             with `rookery audit`",
        );
    }
    note(&format!(
        "the directory now holds a single-node cluster: cluster {}, node {}, log index {}",
        recovered.cluster_id, recovered.node_id, recovered.last_log_index
    ));
    note(
        "queues continue from this node's replicas; sessions in other partitions are deleted, and the log \
         reports how many",
    );
    report_replicas(&arguments.from);
    note("start this node, then start the other nodes with empty data directories and --join");
    Ok(())
}

/// A node without replicas can have the newest catalog, so the operator may have picked the wrong survivor.
fn report_replicas(directory: &Path) {
    let storage = directory.join(STORAGE_DIRECTORY);
    match store::stored_replica_count(if storage.is_dir() { &storage } else { directory }) {
        Ok(0) => note(
            "this node holds 0 partitions; if another survivor stores queues, recover that node instead and do not \
             start this one",
        ),
        Ok(count) => note(&format!("this node holds at most {}", counted(count as u64, "partition"))),
        Err(error) => note(&format!("warning: cannot count this node's partitions: {error}")),
    }
}

/// Whether a node is running in the directory, so that its API is worth asking.
fn is_running(data_dir: &Path) -> bool {
    store::check_unlocked(&data_dir.join(STORAGE_DIRECTORY)).is_err()
}

/// Warns if the other voters could not admit the node again. Says nothing if its cluster does not answer.
async fn warn_of_missing_quorum(context: &mut CommandContext, data_dir: &Path) {
    let Ok(Some(own)) = MemberIdentity::of(&data_dir.join(STORAGE_DIRECTORY)) else { return };
    let asked = tokio::time::timeout(ENDPOINT_WAIT, Box::pin(context.typed_cluster_status())).await;
    let Ok(Ok(status)) = asked else { return };
    let voters = status.nodes.iter().filter(|it| it.role == "voter").count();
    let others = status.nodes.iter().filter(|it| it.id != own.node_id && is_working_voter(it)).count();
    if status.cluster_id == own.cluster_id && status.nodes.len() > 1 && 2 * others <= voters {
        note(&format!(
            "warning: the other members have no quorum ({others} of {}), so they can neither serve clients without \
             this node nor admit it again",
            counted(voters as u64, "voter")
        ));
    }
}

/// The checks before `node rejoin`. `connect` is called only if there may be a node to ask.
///
/// # Errors
/// [`CliError::NotDone`] if the directory belongs to another running node than the endpoint.
pub async fn check_rejoin(
    arguments: &ClientArguments,
    connect: impl FnOnce() -> Option<CommandContext>,
) -> Result<(), CliError> {
    let Some(data_dir) = arguments.data_dir.as_deref() else { return Ok(()) };
    let is_implicit = implicit_directory(arguments).is_some();
    let Some(mut context) = (is_implicit || is_running(data_dir)).then(connect).flatten() else {
        return Ok(());
    };
    if is_implicit {
        refuse_other_node(&mut context, data_dir).await?;
    }
    warn_of_missing_quorum(&mut context, data_dir).await;
    Ok(())
}

/// The data directory, if it comes from the environment while the command line names an endpoint. The user then
/// probably means the node at that endpoint.
fn implicit_directory(arguments: &ClientArguments) -> Option<&Path> {
    let has_flag =
        |flag: &str| env::args_os().any(|word| word.to_string_lossy().split('=').next() == Some(flag));
    arguments.data_dir.as_deref().filter(|_| has_flag("--endpoint") && !has_flag("--data-dir"))
}

/// Compares a data directory with the node at the endpoint, if that node answers.
///
/// # Errors
/// [`CliError::NotDone`] if another node is running in the directory.
async fn refuse_other_node(context: &mut CommandContext, data_dir: &Path) -> Result<(), CliError> {
    let comparison = Box::pin(async {
        let node = context.endpoint_node().await.ok()?;
        Some((context.owner_of(data_dir, &node).await.ok()?, node.name))
    });
    let Ok(Some((DirectoryOwner::OtherNode(other), name))) =
        tokio::time::timeout(ENDPOINT_WAIT, comparison).await
    else {
        return Ok(());
    };
    let mismatch = format!(
        "--endpoint reaches {name}, but ROOKERY_DATA_DIR ({}) belongs to another node ({other})",
        data_dir.display()
    );
    // No endpoint can reach a stopped node, so scripts pass another member or a load balancer.
    if !is_running(data_dir) {
        note(&format!(
            "warning: {mismatch}; this command marks that stopped node. To undo, delete the file `rejoin` in its directory"
        ));
        return Ok(());
    }
    Err(CliError::NotDone(format!(
        "{mismatch}; nothing was changed. Name the directory of the node that should rejoin with --data-dir"
    )))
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
    // A damaged identity file is one of the reasons to rejoin.
    let identity = MemberIdentity::of(&data_dir.join(STORAGE_DIRECTORY)).ok().flatten();
    let place =
        format!("{}{}", data_dir.display(), identity.map(|it| format!(" ({it})")).unwrap_or_default());
    confirmed.ask(&format!("The node in {place} will replace its state with the cluster's. Continue?"))?;
    rejoin::mark(data_dir).map_err(|error| CliError::File {
        action: "mark",
        path: data_dir.to_owned(),
        error,
    })?;
    note(&format!("marked the node in {place}"));
    note("restart the node with --join: it will set its data aside and join the cluster as a new node");
    note("the other members need a quorum for that; to undo, delete the file `rejoin` before the restart");
    Ok(())
}
