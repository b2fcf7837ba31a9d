//! Resolves a device or a client ID to session IDs, for `session show` and `session kick`, and finds the owners of
//! sessions and queues.
//!
//! A session ID is tried first, then a device, then a client ID. Clients choose their own IDs, so a client ID must not
//! be able to hide a device. Text that matches nothing is passed on as a session ID, for the server to reject.

use rookery_engine::domain::session::SessionId;
use rookery_proto::rookery::admin::v1 as pb;
use serde_json::json;
use tonic::Code;

use super::CommandContext;
use super::group::GROUPS;
use super::session::{PAGE_MAX, SESSIONS};
use crate::entity::{self, ENTITIES};
use crate::error::CliError;
use crate::resource::{DEVICE, typed};

impl CommandContext {
    /// The one session that `text` refers to. A connection takes precedence over offline sessions.
    pub(super) async fn session_to_show(&mut self, text: &str) -> Result<String, CliError> {
        if text.is_empty() || SessionId::parse(text).is_some() {
            return Ok(text.to_owned());
        }
        let device = self.device_id_if_known(text).await?;
        for offline in [false, true] {
            let found = self.sessions_named(text, device.as_deref(), json!({ "offline": offline })).await?;
            if !found.is_empty() {
                return only_session(text, &found);
            }
        }
        match device {
            Some(_) => Err(not_connected(text)),
            None => Ok(text.to_owned()),
        }
    }

    /// All connections of each device, and the one connection with each client ID in the selected folder.
    pub(super) async fn sessions_to_kick(&mut self, texts: &[String]) -> Result<Vec<String>, CliError> {
        let mut ids = Vec::new();
        for text in texts {
            let found = if text.is_empty() || SessionId::parse(text).is_some() {
                if self.client.guards_folder() {
                    self.affected_session(text).await?;
                }
                vec![text.clone()]
            } else if let Some(device) = self.device_id_if_known(text).await? {
                let sessions = self.sessions_named(text, Some(&device), json!({})).await?;
                if sessions.is_empty() {
                    return Err(not_connected(text));
                }
                sessions.into_iter().map(|session| session.id).collect()
            } else {
                vec![self.client_in_folder(text).await?]
            };
            for id in found {
                if !ids.contains(&id) {
                    ids.push(id);
                }
            }
        }
        Ok(ids)
    }

    /// Checks the folder of the session or shared subscription with this ID, and returns a description for a prompt.
    pub(super) async fn affected_session(&mut self, id: &str) -> Result<String, CliError> {
        let is_guarded = self.client.guards_folder();
        let found = if is_guarded || self.client.guard.describes() {
            self.session_and_owner(id).await.map(Some)
        } else {
            Ok(None)
        };
        let Some((title, owner)) = self.client.best_effort(found)? else {
            return Ok(format!("session {id:?}"));
        };
        if is_guarded {
            self.client.check_folder_of(ENTITIES, &owner).await?;
        }
        Ok(format!("{title} of {}", self.client.describe(ENTITIES, &owner).await?))
    }

    /// The title of a session or shared subscription, and the ID of the resource that its clients authenticate as.
    async fn session_and_owner(&mut self, id: &str) -> Result<(String, String), CliError> {
        match self.client.call(SESSIONS, "Get", json!({ "session_id": id })).await {
            Ok(answer) => {
                let session = typed::<pb::SessionDetails>(&answer)?.session.unwrap_or_default();
                Ok((format!("session {id} (client ID {:?})", session.client_id), session.entity_id))
            }
            Err(error @ CliError::Refused { code: Code::NotFound | Code::InvalidArgument, .. }) => {
                let answer =
                    self.client.call(GROUPS, "Get", json!({ "group_id": id })).await.or(Err(error))?;
                let group = typed::<pb::GroupDetails>(&answer)?.group.unwrap_or_default();
                Ok((format!("shared subscription {:?} (ID {id})", group.name), group.entity_id))
            }
            Err(error) => Err(error),
        }
    }

    async fn client_in_folder(&mut self, client_id: &str) -> Result<String, CliError> {
        let anywhere = self.sessions_named(client_id, None, json!({})).await?;
        if anywhere.is_empty() {
            return Ok(client_id.to_owned());
        }
        let folder = self.client.folder_id().await?;
        let found = self.sessions_named(client_id, None, json!({ "folder_id": folder })).await?;
        if found.is_empty() {
            let sessions = described(&anywhere).join(", ");
            return Err(CliError::NotDone(format!(
                "the client {client_id:?} is connected outside folder {folder}; use --folder-id or its \
                 session ID: {sessions}"
            )));
        }
        only_session(client_id, &found)
    }

    async fn device_id_if_known(&mut self, text: &str) -> Result<Option<String>, CliError> {
        match entity::id_of(&mut self.client, &[&DEVICE], text).await {
            Ok(id) => Ok(Some(id)),
            Err(error) if matches!(&error, CliError::NotFound { other_folders, .. } if !other_folders.is_empty()) => {
                Err(error)
            }
            // A client ID need not be a valid device name.
            Err(CliError::NotFound { .. } | CliError::Refused { code: Code::InvalidArgument, .. }) => {
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// The sessions of `device`, or else those with the client ID `text`. `request` has further conditions.
    async fn sessions_named(
        &mut self,
        text: &str,
        device: Option<&str>,
        mut request: serde_json::Value,
    ) -> Result<Vec<pb::Session>, CliError> {
        request["page_size"] = PAGE_MAX.into();
        match device {
            Some(id) => request["entity_id"] = id.into(),
            None => request["client_id"] = text.into(),
        }
        let found: pb::ListSessionsResponse = typed(&self.client.call(SESSIONS, "List", request).await?)?;
        Ok(found.sessions)
    }
}

fn not_connected(device: &str) -> CliError {
    CliError::NotDone(format!("the device {device:?} is not connected; `rookery device why` explains why"))
}

fn described(sessions: &[pb::Session]) -> Vec<String> {
    sessions
        .iter()
        .map(|it| format!("{} ({}, client ID {:?})", it.id, it.entity_name, it.client_id))
        .collect()
}

fn only_session(text: &str, sessions: &[pb::Session]) -> Result<String, CliError> {
    match sessions {
        [session] => Ok(session.id.clone()),
        _ => Err(CliError::Ambiguous { kind: "session", name: text.to_owned(), ids: described(sessions) }),
    }
}
