//! Asks whether the cluster supports a feature. A server of an older release silently ignores unknown fields.
//!
//! New code calls [`Client::require_feature`]. Servers before 0.6 do not report their data format, so the other checks
//! call a method that such a server lacks.

use std::time::Duration;

use rookery_engine::store::Feature;
use rookery_proto::rookery::admin::v1::CallerDetails;
use serde_json::json;
use tonic::Code;

use super::Client;
use super::folder::{ACCESS, is_unknown_method};
use crate::error::CliError;

const LOGIN_SERVICE: &str = "rookery.admin.v1.LoginService";
const AUTHENTICATORS: &str = "rookery.identity.v1.AuthenticatorService";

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

    /// Fails if the server predates search, provisioning and mailboxes, and would ignore the fields of `what`.
    ///
    /// # Errors
    /// [`CliError`], which names `what`.
    pub async fn require_release_0_3(&mut self, what: &str) -> Result<(), CliError> {
        self.require_method(ACCESS, "GetServerAuthority", what).await
    }

    /// Fails if the server is older than 0.4.0, and would ignore the fields of `what`.
    ///
    /// # Errors
    /// [`CliError`], which names `what`.
    pub async fn require_release_0_4(&mut self, what: &str) -> Result<(), CliError> {
        self.require_method(LOGIN_SERVICE, "ListProviders", what).await
    }

    /// The method must need no role and always succeed, so that a newer server logs no failure.
    async fn require_method(&mut self, service: &str, method: &str, what: &str) -> Result<(), CliError> {
        match self.call(service, method, json!({})).await {
            Ok(_) => Ok(()),
            Err(error) if is_unknown_method(&error) => {
                Err(CliError::NotDone(format!("the server runs an older release and would ignore {what}")))
            }
            Err(error) => Err(error),
        }
    }

    /// Fails if the server is older than 0.4.0, and would ignore `--id`. The next call reports any other refusal.
    ///
    /// # Errors
    /// [`CliError`], which names the alternative.
    pub async fn require_chosen_ids(&mut self) -> Result<(), CliError> {
        match self.call(LOGIN_SERVICE, "ListProviders", json!({})).await {
            Err(CliError::Refused { code: Code::Unimplemented, .. }) => Err(CliError::NotDone(
                "the server runs an older release without --id; set `id` in a fleet file instead".to_owned(),
            )),
            Ok(_) | Err(CliError::Refused { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Fails if the server is too old for issuers and authenticators. The next call reports any other problem.
    ///
    /// # Errors
    /// [`CliError::NotDone`].
    pub async fn require_identity_support(&mut self) -> Result<(), CliError> {
        match self.call(AUTHENTICATORS, "List", json!({})).await {
            Err(CliError::Refused { code: Code::Unimplemented, .. }) => Err(CliError::NotDone(
                "the server runs an older release, which has no issuers or authenticators".to_owned(),
            )),
            _ => Ok(()),
        }
    }
}
