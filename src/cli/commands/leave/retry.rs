//! Retries and progress reporting for `node leave`.
//!
//! As a Kubernetes preStop hook, the command runs only once and its output is not visible, so it also writes to the
//! node's log. The token and certificate may be rotated at any time, so each retry rereads them.

use std::time::{Duration, Instant};

use rookery_engine::clock;
use serde_json::json;
use tonic::Code;

use super::{Leave, NODE, RETRY_DELAY};
use crate::client::Client;
use crate::commands::CommandContext;
use crate::commands::node_target::EndpointNode;
use crate::error::CliError;
use crate::output::note;

/// Maximum length of the `note` in a drain request, in characters.
const NOTE_MAX: usize = 1000;

impl CommandContext {
    /// Writes a message to standard error and, if reachable, to the node's log. Also starts draining the node.
    pub(super) async fn report_progress(&mut self, node: &EndpointNode, leave: &Leave<'_>, text: &str) {
        note(text);
        let text: String = text.chars().take(NOTE_MAX).collect();
        let request = node.selector().request(json!({ "sessions_per_second": leave.rate, "note": text }));
        // Best effort: the node may be unreachable.
        let _ = self.client.call(NODE, "Drain", request).await;
    }

    /// Waits for the retry delay, then rereads the token and CA files and reconnects.
    pub(in crate::commands) async fn pause_and_reconnect(&mut self) {
        tokio::time::sleep(RETRY_DELAY).await;
        // If the files are being replaced, keep the old client until the next retry.
        if let Ok(client) = Client::new(&self.arguments) {
            self.client = client;
        }
    }

    /// Returns the node at the endpoint. Retries transient errors for up to `patience`.
    pub(super) async fn own_node(&mut self, patience: Duration) -> Result<EndpointNode, CliError> {
        let begun = clock::monotonic();
        loop {
            match self.endpoint_node().await {
                Err(error) if is_retryable(&error) && begun.elapsed() < patience => {
                    note(&format!("{error}; trying again"));
                    self.pause_and_reconnect().await;
                }
                answer => return answer,
            }
        }
    }

    /// Drains the node, retrying until the command's timeout.
    pub(super) async fn drain_with_retries(
        &mut self,
        node: &EndpointNode,
        leave: &Leave<'_>,
        begun: Instant,
    ) -> Result<(), CliError> {
        loop {
            match self
                .drain(node.selector(), leave.rate, Some(leave.limit.saturating_sub(begun.elapsed())))
                .await
            {
                Err(error) if is_retryable(&error) && begun.elapsed() < leave.limit => {
                    note(&format!("{error}; trying again"));
                    self.pause_and_reconnect().await;
                }
                drained => return drained.map(drop),
            }
        }
    }
}

/// Whether a later attempt may succeed: leadership may still be moving, or the node has yet to read a renewed file.
pub(super) fn is_retryable(error: &CliError) -> bool {
    match error {
        // A node without a cluster has nothing to leave, so do not delay its pod's termination.
        CliError::Refused { reason, .. } if reason == "NO_CLUSTER" => false,
        CliError::Refused { code, .. } => {
            matches!(code, Code::FailedPrecondition | Code::Unavailable | Code::Unauthenticated)
        }
        CliError::Unreachable { .. } => true,
        _ => false,
    }
}
