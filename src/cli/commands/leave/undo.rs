//! Puts a node back as it was after a failed `node leave`.

use serde_json::json;
use tonic::Code;

use crate::commands::node_target::EndpointNode;
use crate::commands::partition::is_evacuated;
use crate::commands::{CommandContext, NODE};
use crate::error::CliError;
use crate::output::note;

/// What this command begins. An earlier drain or evacuation is not part of it.
#[derive(Clone, Copy)]
pub(super) struct LeaveChanges {
    drains: bool,
    evacuates: bool,
}

const NEXT_STEPS: &str = "run `rookery node leave` again to continue, or `rookery node undrain` and \
     `rookery node evacuate --cancel` to undo";

impl CommandContext {
    /// Says in advance what an interruption leaves behind. Unlike a signal handler, this also covers SIGKILL and a lost
    /// terminal, and Ctrl-C still stops a shell loop over several nodes.
    pub(super) async fn announce_changes(
        &mut self,
        node: &EndpointNode,
        is_draining: bool,
    ) -> Result<LeaveChanges, CliError> {
        let list = self.partitions().await?;
        let evacuates = !list.partitions.is_empty() && !is_evacuated(&list, node.id, &node.name);
        note(&format!("if this command is interrupted, {node} stays drained and evacuated: {NEXT_STEPS}"));
        Ok(LeaveChanges { drains: !is_draining, evacuates })
    }

    /// Undoes the changes, unless the removal that failed with `error` may still take effect.
    pub(super) async fn undo_leave(&mut self, node: &EndpointNode, changes: LeaveChanges, error: &CliError) {
        if !is_refusal(error) {
            return note(&format!(
                "the removal is unconfirmed, so {node} stays drained and evacuated: {NEXT_STEPS}"
            ));
        }
        if !changes.drains {
            note(&format!(
                "{node} was drained before this command, and stays so until `rookery node undrain`"
            ));
        } else if let Err(error) = self.client.call(NODE, "Undrain", node.selector().request(json!({}))).await
        {
            note(&format!("warning: {node} may still be drained: {error}; run `rookery node undrain`"));
        } else {
            note(&format!("{node} is no longer draining"));
        }
        if changes.evacuates {
            self.undo_evacuation(node.selector(), &node.name).await;
        }
    }
}

/// Whether the server has rejected a request, as opposed to leaving its outcome open.
pub(super) fn is_refusal(error: &CliError) -> bool {
    matches!(
        error,
        CliError::Refused {
            code: Code::FailedPrecondition
                | Code::InvalidArgument
                | Code::PermissionDenied
                | Code::Unauthenticated,
            ..
        }
    )
}
