//! Selects the folder of a command: `--folder-id`, then the token's only folder, then `default`.

use rookery_proto::rookery::admin::v1::{self as pb, token::Role};
use serde_json::{Value as Json, json};

use super::Client;
use crate::error::CliError;

/// The service that describes the caller and the resources that the caller may read.
pub const ACCESS: &str = "rookery.admin.v1.AccessService";

/// The folder to use if neither the user nor the token selects one.
pub const DEFAULT_FOLDER: &str = "default";

impl Client {
    /// The selected folder.
    pub async fn folder_id(&mut self) -> Result<String, CliError> {
        match &self.given_folder {
            Some(folder) => Ok(folder.trim().to_owned()),
            None => Ok(self.only_folder().await?.unwrap_or_else(|| DEFAULT_FOLDER.to_owned())),
        }
    }

    /// Whether the user selected the folder, by flag or environment variable.
    pub fn has_explicit_folder(&self) -> bool {
        self.given_folder.is_some()
    }

    /// The IDs under which the selected folder may be stored: earlier releases kept the carriage return that a shell
    /// profile with Windows line endings appends to the ID.
    pub async fn folder_spellings(&mut self) -> Result<Vec<String>, CliError> {
        let mut folders = vec![self.folder_id().await?];
        folders.extend(self.given_folder.clone());
        folders.dedup();
        Ok(folders)
    }

    /// The token's folder, if the token has roles in exactly one folder and no global role.
    pub async fn only_folder(&mut self) -> Result<Option<String>, CliError> {
        let Some(token) = &self.caller().await?.token else { return Ok(None) };
        let first = token.grants.first().filter(|_| token.role() == Role::Unspecified);
        let only = first.filter(|first| token.grants.iter().all(|grant| grant.folder_id == first.folder_id));
        Ok(only.map(|grant| grant.folder_id.clone()))
    }

    /// Whether the token may read the resources of every folder.
    pub async fn reads_all_folders(&mut self) -> Result<bool, CliError> {
        let role = self.caller().await?.token.as_ref().map(pb::Token::role);
        Ok(matches!(
            role,
            Some(
                Role::Auditor
                    | Role::Viewer
                    | Role::Reader
                    | Role::Support
                    | Role::Operator
                    | Role::Editor
                    | Role::Admin
            )
        ))
    }

    /// The non-empty folders that the token may read.
    pub async fn readable_folders(&mut self) -> Result<Vec<pb::FolderSummary>, CliError> {
        Ok(self.call_access::<pb::ListFoldersResponse>("ListFolders", json!({})).await?.folders)
    }

    /// The readable resources with this name or ID.
    pub async fn matching_resources(&mut self, text: &str) -> Result<Vec<pb::ResourceMatch>, CliError> {
        let request = json!({ "name_or_id": text });
        Ok(self.call_access::<pb::ListResourcesResponse>("ListResources", request).await?.resources)
    }

    /// The token's roles, and the server's release and cluster.
    pub(crate) async fn caller(&mut self) -> Result<&pb::CallerDetails, CliError> {
        if self.caller.is_none() {
            self.caller = Some(Box::new(self.call_access("GetCaller", json!({})).await?));
        }
        Ok(self.caller.as_deref().expect("the caller was just fetched"))
    }

    pub(super) async fn call_access<M: prost::Message + Default>(
        &mut self,
        method: &str,
        request: Json,
    ) -> Result<M, CliError> {
        let response = Box::pin(self.call(ACCESS, method, request)).await?;
        response.transcode_to().map_err(|error| CliError::Answer(error.to_string()))
    }
}
