//! Asks whether the cluster supports a feature. A server of an older release silently ignores unknown fields.

use std::time::Duration;

use rookery_engine::store::Feature;
use rookery_proto::rookery::admin::v1::CallerDetails;
use serde_json::json;
use tonic::Code;

use super::Client;
use crate::error::CliError;

const ACCESS: &str = "rookery.admin.v1.AccessService";

/// Together five seconds, which covers several of the leader's format checks.
const FORMAT_POLLS_MAX: usize = 20;
const FORMAT_POLL_INTERVAL: Duration = Duration::from_millis(250);

impl Client {
    /// Whether the cluster has a feature of release 0.6 or later. Waits briefly for a cluster that has just started
    /// or been upgraded, because its leader switches to the newest format only after checking the members.
    ///
    /// # Errors
    /// [`CliError`] if the server cannot be asked.
    pub async fn supports(&mut self, feature: Feature) -> Result<bool, CliError> {
        for _ in 0..FORMAT_POLLS_MAX {
            match self.data_format().await? {
                None => return Ok(false),
                Some(format) if feature.is_in(format) => return Ok(true),
                Some(_) => tokio::time::sleep(FORMAT_POLL_INTERVAL).await,
            }
        }
        Ok(false)
    }

    /// The format that the cluster writes; `None` if the node runs a release before 0.6.
    async fn data_format(&mut self) -> Result<Option<u32>, CliError> {
        let caller: CallerDetails = match self.call(ACCESS, "GetCaller", json!({})).await {
            Ok(answer) => answer.transcode_to().map_err(|error| CliError::Answer(error.to_string()))?,
            Err(CliError::Refused { code: Code::Unimplemented, .. }) => return Ok(None),
            Err(error) => return Err(error),
        };
        Ok(Some(caller.data_format).filter(|format| *format > 0))
    }

    /// Fails unless the cluster writes the format of `feature`, which must be 6 or later. The error assumes that
    /// release 0.N introduced format N.
    ///
    /// # Errors
    /// [`CliError`], which tells the user to upgrade.
    pub async fn require_feature(&mut self, feature: Feature) -> Result<(), CliError> {
        let Feature { name, format } = feature;
        match self.supports(feature).await? {
            true => Ok(()),
            false => Err(CliError::NotDone(format!(
                "{name} need data format {format}: upgrade all nodes to release 0.{format} or later first"
            ))),
        }
    }
}
