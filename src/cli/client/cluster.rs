//! Identifies the cluster at the endpoint: for prompts, and to detect a `--data-dir` of another cluster.

use std::path::Path;
use std::time::Duration;

use rookery_engine::domain::plain_text::one_line;
use rookery_engine::input::file;
use rookery_engine::store::{MemberIdentity, STORAGE_DIRECTORY};
use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;

use super::Client;
use super::folder::ACCESS;
use crate::output::note;

/// How long a lookup may delay the command.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

impl Client {
    /// The cluster's display name if it has one, the endpoint, and the context.
    pub(crate) async fn cluster_title(&mut self) -> String {
        let caller = self.look_up_caller().await;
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

    /// Warns if the directory holds a node of another cluster than the server's. Says nothing if either is unknown.
    pub(super) async fn check_data_dir(&mut self, directory: &Path) {
        let Ok(Some(own)) = MemberIdentity::of(&file::expand(directory).join(STORAGE_DIRECTORY)) else {
            return;
        };
        let Some(caller) = self.look_up_caller().await else { return };
        if !caller.cluster_id.is_empty() && caller.cluster_id != own.cluster_id {
            note(&one_line(&format!(
                "warning: the data directory {} belongs to another cluster; this command goes to the {}",
                directory.display(),
                self.title_with(&caller.cluster_name)
            )));
        }
    }

    /// Makes one attempt that also works on a node without a quorum. A failure is left to the command's own calls.
    async fn look_up_caller(&mut self) -> Option<pb::CallerDetails> {
        let settings = (self.attempts, self.stale, self.warns_if_stale);
        (self.attempts, self.stale, self.warns_if_stale) = (1, true, false);
        let answer =
            tokio::time::timeout(LOOKUP_TIMEOUT, Box::pin(self.call(ACCESS, "GetCaller", json!({})))).await;
        (self.attempts, self.stale, self.warns_if_stale) = settings;
        answer.ok()?.ok()?.transcode_to().ok()
    }
}
