//! `create`, `get` and `update` of registries and brokers, with the settings that the published API has no field for.

use prost_reflect::DynamicMessage;
use serde_json::{Value as Json, json};
use tonic::Code;

use super::CommandContext;
use super::change::folder_changes;
use crate::arguments::registry::{CreateResource, RefusedPublishArgument, UpdateResource};
use crate::arguments::target::Reference;
use crate::error::CliError;
use crate::output::print_object;
use crate::output::value::{Spelling, Value};
use crate::resource::{BROKER, ResourceKind, id_in};

const RETAINED: &str = "rookery.fleet.v1.RetainedService";
const SETTINGS: &str = "rookery.fleet.v1.SettingsService";

impl CommandContext {
    /// `create`. The resource is shown before its settings are made: a generated password is shown only once.
    pub(super) async fn create_space(
        &mut self,
        kind: &'static ResourceKind,
        arguments: &CreateResource,
    ) -> Result<(), CliError> {
        let created = self.create_in_folder(kind, arguments).await?;
        match arguments.refused_publish {
            Some(choice @ RefusedPublishArgument::Drop) => {
                self.set_refused_publish(&id_in(&created)?, choice).await
            }
            Some(RefusedPublishArgument::Disconnect) | None => Ok(()),
        }
    }

    /// `get`
    pub(super) async fn get_spaces(
        &mut self,
        kind: &'static ResourceKind,
        references: &[Reference],
    ) -> Result<(), CliError> {
        let mut spaces = Vec::new();
        for reference in references {
            let found = kind.find(&mut self.client, reference).await?;
            spaces.push(self.with_settings(kind, &found).await?);
        }
        match spaces.len() {
            1 => print_object(self.format, &spaces.remove(0)),
            _ => print_object(self.format, &Value::List(spaces)),
        }
    }

    /// `update`. Only brokers have `retained`.
    pub(super) async fn update_space(
        &mut self,
        kind: &'static ResourceKind,
        arguments: &UpdateResource,
        retained: Option<bool>,
    ) -> Result<(), CliError> {
        if retained.is_none() && arguments.refused_publish.is_none() {
            return self.update_in_folder(kind, arguments).await;
        }
        let id = kind.id_of(&mut self.client, &arguments.target.reference()).await?;
        // Before anything is changed: a mistake in another flag must leave all as it was.
        let has_others = !folder_changes(arguments)?.is_empty();
        if let Some(choice) = arguments.refused_publish {
            // An id that is given as such may be that of another kind.
            kind.find(&mut self.client, &Reference::Id(id.clone())).await?;
            self.set_refused_publish(&id, choice).await?;
        }
        if let Some(enabled) = retained {
            self.client.call(RETAINED, "SetRetained", json!({ "broker_id": id, "enabled": enabled })).await?;
        }
        if has_others {
            return self.update_in_folder(kind, arguments).await;
        }
        self.get_spaces(kind, &[Reference::Id(id)]).await
    }

    async fn set_refused_publish(
        &mut self,
        id: &str,
        choice: RefusedPublishArgument,
    ) -> Result<(), CliError> {
        let choice = match choice {
            RefusedPublishArgument::Disconnect => "DISCONNECT",
            RefusedPublishArgument::Drop => "DROP",
        };
        let request = json!({ "space_id": id, "refused_publish": choice });
        self.client.call(SETTINGS, "UpdateSettings", request).await.map(drop)
    }

    /// As in a fleet file, `refused_publish` is there unless it has its default.
    async fn with_settings(
        &mut self,
        kind: &ResourceKind,
        found: &DynamicMessage,
    ) -> Result<Value, CliError> {
        let (id, spelling) = (id_in(found)?, self.format.spelling());
        let mut space = Value::from_message(found, spelling)?;
        if kind.word == BROKER.word
            && let Some(answer) = self.setting(RETAINED, "GetRetained", BROKER.by_id(&id)).await?
        {
            space.push("retained", answer.get("enabled").cloned().unwrap_or(Value::Bool(false)));
        }
        let settings = self.setting(SETTINGS, "GetSettings", json!({ "space_id": id })).await?;
        if settings.is_some_and(|settings| settings.text("refused_publish").eq_ignore_ascii_case("drop")) {
            let name = if matches!(spelling, Spelling::Snake) { "refused_publish" } else { "refusedPublish" };
            space.push_text(name, "drop");
        }
        Ok(space)
    }

    /// `None` from a server of an older release, and for an auditor, who sees the published fields only.
    async fn setting(
        &mut self,
        service: &str,
        method: &str,
        request: Json,
    ) -> Result<Option<Value>, CliError> {
        match self.client.call(service, method, request).await {
            Ok(answer) => Value::facts(&answer, Spelling::Snake).map(Some),
            Err(CliError::Refused { code: Code::Unimplemented | Code::PermissionDenied, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}
