//! Identifies the cluster at the endpoint: for prompts, and to detect a `--data-dir` of another cluster.

use std::time::Duration;

use rookery_engine::domain::plain_text::one_line;
use rookery_engine::input::file;
use rookery_engine::store::{MemberIdentity, STORAGE_DIRECTORY};
use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;

use super::folder::ACCESS;
use super::{Client, is_retryable};
use crate::error::CliError;

/// How long a lookup may delay the command.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

impl Client {
    /// The cluster's display name if it has one, the endpoint, and the context.
    pub(crate) async fn cluster_title(&mut self) -> String {
        let caller = self.call_once::<pb::CallerDetails>(ACCESS, "GetCaller").await;
        self.title_with(&caller.unwrap_or_default().cluster_name)
    }

    fn title_with(&self, name: &str) -> String {
        let name = if name.is_empty() { String::new() } else { format!("{name:?} ") };
        let context = self
            .context
            .as_ref()
            .map(|it| format!(" ({}context {:?})", if it.is_protected { "protected " } else { "" }, it.name));
        format!("cluster {name}at {}{}", self.address, context.unwrap_or_default())
    }

    /// Fails if the data directory holds a node of another cluster than the server's. The directory stays unchecked
    /// after a mismatch, because callers may ignore one failed call, and while the server is unavailable.
    pub(super) async fn check_data_dir(&mut self) -> Result<(), CliError> {
        let Some(directory) = self.unchecked_data_dir.take() else { return Ok(()) };
        let Ok(Some(own)) = MemberIdentity::of(&file::expand(&directory).join(STORAGE_DIRECTORY)) else {
            return Ok(());
        };
        match self.call_once::<pb::CallerDetails>(ACCESS, "GetCaller").await {
            Ok(caller) if !caller.cluster_id.is_empty() && caller.cluster_id != own.cluster_id => {
                self.unchecked_data_dir = Some(directory.clone());
                let cluster = one_line(&self.title_with(&caller.cluster_name)).into_owned();
                return Err(CliError::OtherCluster { directory, cluster });
            }
            Err(error) if is_retryable(&error) => self.unchecked_data_dir = Some(directory),
            // Any other failure is left to the command's own calls.
            _ => {}
        }
        Ok(())
    }

    /// Makes one attempt that also works on a node without a quorum.
    pub(crate) async fn call_once<M: prost::Message + Default>(
        &mut self,
        service: &str,
        method: &str,
    ) -> Result<M, CliError> {
        let settings = (self.attempts, self.stale, self.warns_if_stale);
        (self.attempts, self.stale, self.warns_if_stale) = (1, true, false);
        let answer =
            tokio::time::timeout(LOOKUP_TIMEOUT, Box::pin(self.call(service, method, json!({})))).await;
        (self.attempts, self.stale, self.warns_if_stale) = settings;
        let answer = answer.map_err(|_| CliError::NotDone(format!("{method} timed out")))??;
        answer.transcode_to().map_err(|error| CliError::Answer(error.to_string()))
    }
}
