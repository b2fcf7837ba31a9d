//! `create`, `get` and `update` of registries and brokers, including the settings that the Yandex API lacks.

use prost_reflect::DynamicMessage;
use rookery_engine::domain::recent_messages::KeptMessages;
use rookery_engine::store::Feature;
use rookery_proto::rookery::fleet::v1 as pb;
use serde_json::{Value as Json, json};
use tonic::Code;

use super::CommandContext;
use super::change::folder_changes;
use crate::arguments::registry::{CreateResource, RefusedPublishArgument, UpdateResource};
use crate::arguments::target::{GetResources, Reference};
use crate::error::CliError;
use crate::output::settings::{registry_fields, session_fields};
use crate::output::value::{Spelling, Value};
use crate::registry_settings::RegistrySettings;
use crate::resource::{BROKER, ResourceKind, id_in, typed};
use crate::session_settings::GivenSessionSettings;

const RETAINED: &str = "rookery.fleet.v1.RetainedService";
pub(super) const SETTINGS: &str = "rookery.fleet.v1.SettingsService";

impl CommandContext {
    /// `create`. Prints the resource before applying its settings, so that a failure cannot lose a generated password.
    pub(super) async fn create_space(
        &mut self,
        kind: &'static ResourceKind,
        arguments: &CreateResource,
        registry: &RegistrySettings,
    ) -> Result<(), CliError> {
        if registry.disconnect_expired_certificates == Some(true)
            && registry.reject_expired_certificates == Some(false)
        {
            // The server would reject the setting only after it has created the registry.
            let text = "--disconnect-expired-certificates needs --reject-expired-certificates";
            return Err(CliError::NotDone(text.to_owned()));
        }
        self.require_features(registry).await?;
        let created = self.create_in_folder(kind, arguments).await?;
        let refused_publish = arguments.refused_publish.filter(|it| *it == RefusedPublishArgument::Drop);
        match settings_request(refused_publish, arguments.sessions, registry) {
            Some(request) => self.update_settings(&id_in(&created)?, request).await,
            None => Ok(()),
        }
    }

    /// `get`
    pub(super) async fn get_spaces(
        &mut self,
        kind: &'static ResourceKind,
        arguments: &GetResources,
    ) -> Result<(), CliError> {
        self.client.name_search = arguments.name_search();
        self.print_spaces(kind, &arguments.targets.references()).await
    }

    async fn print_spaces(
        &mut self,
        kind: &'static ResourceKind,
        references: &[Reference],
    ) -> Result<(), CliError> {
        let mut spaces = Vec::new();
        for reference in references {
            let found = kind.find(&mut self.client, reference).await?;
            spaces.push(self.with_settings(kind, &found).await?);
        }
        self.print_one_or_all(spaces)
    }

    /// `update`. Only brokers have `retained`, only registries a mailbox.
    pub(super) async fn update_space(
        &mut self,
        kind: &'static ResourceKind,
        arguments: &UpdateResource,
        retained: Option<bool>,
        registry: &RegistrySettings,
    ) -> Result<(), CliError> {
        let settings = settings_request(arguments.refused_publish, arguments.sessions, registry);
        if retained.is_none() && settings.is_none() {
            return self.update_in_folder(kind, arguments).await;
        }
        let id = kind.id_of(&mut self.client, &arguments.target.reference()).await?;
        // Validate the other flags first, so that an invalid one changes nothing.
        let has_others = !folder_changes(arguments)?.is_empty();
        self.require_features(registry).await?;
        self.approve_settings(&id, arguments.sessions, registry, retained).await?;
        if let Some(mut request) = settings {
            if arguments.discard {
                request["discard"] = json!(true);
            }
            // A literal `--id` is not checked yet, and could belong to another kind of resource.
            kind.find(&mut self.client, &Reference::Id(id.clone())).await?;
            self.update_settings(&id, request).await?;
        }
        if let Some(enabled) = retained {
            self.client.call(RETAINED, "SetRetained", json!({ "broker_id": id, "enabled": enabled })).await?;
        }
        if has_others {
            return self.update_in_folder(kind, arguments).await;
        }
        self.print_spaces(kind, &[Reference::Id(id)]).await
    }

    /// A server of the previous release would silently ignore the settings that it lacks.
    async fn require_features(&mut self, registry: &RegistrySettings) -> Result<(), CliError> {
        if registry.support_commands.as_ref().is_some_and(|filters| !filters.is_empty()) {
            self.client.require_feature(Feature::SUPPORT_COMMANDS).await?;
        }
        if registry.recent_messages.as_deref().is_some_and(|kept| kept != KeptMessages::None.as_str()) {
            self.client.require_feature(Feature::RECENT_MESSAGES).await?;
        }
        Ok(())
    }

    async fn update_settings(&mut self, id: &str, mut request: Json) -> Result<(), CliError> {
        request["space_id"] = json!(id);
        self.client.call(SETTINGS, "UpdateSettings", request).await.map(drop)
    }

    /// Adds the non-default settings to a registry or broker, in fleet file syntax.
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
            let answer = Value::facts(&answer, Spelling::Snake)?;
            space.push("retained", answer.get("enabled").cloned().unwrap_or(Value::Bool(false)));
        }
        let Some(settings) = self.setting(SETTINGS, "GetSettings", json!({ "space_id": id })).await? else {
            return Ok(space);
        };
        let settings: pb::Settings = typed(&settings)?;
        if settings.refused_publish() == pb::RefusedPublish::Drop {
            let name = if matches!(spelling, Spelling::Snake) { "refused_publish" } else { "refusedPublish" };
            space.push_text(name, "drop");
        }
        let pb::Settings { session_expiry_s: expiry_s, device_queue, backend_queue, .. } = settings;
        let sessions = GivenSessionSettings { expiry_s, device_queue, backend_queue };
        session_fields(sessions.without_defaults(), spelling)
            .chain(registry_fields(&RegistrySettings::from(&settings), spelling))
            .for_each(|(name, value)| space.push(&name, value));
        Ok(space)
    }

    /// Fetches settings. `None` for auditors, who may read only the Yandex API's fields.
    async fn setting(
        &mut self,
        service: &str,
        method: &str,
        request: Json,
    ) -> Result<Option<DynamicMessage>, CliError> {
        match self.client.call(service, method, request).await {
            Ok(answer) => Ok(Some(answer)),
            Err(CliError::Refused { code: Code::PermissionDenied, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// `UpdateSettings` without its `space_id`; `None` if it would change nothing.
fn settings_request(
    refused_publish: Option<RefusedPublishArgument>,
    sessions: GivenSessionSettings,
    registry: &RegistrySettings,
) -> Option<Json> {
    let limits = |limits: Option<pb::QueueLimits>| {
        limits.map(|it| {
            json!({
                "messages": it.messages,
                "bytes": it.bytes,
                "age_s": it.age_s,
                "auto_messages": it.auto_messages,
                "auto_bytes": it.auto_bytes,
                "auto_age": it.auto_age,
            })
        })
    };
    let RegistrySettings {
        mailbox_s,
        support_commands,
        reject_expired_certificates,
        disconnect_expired_certificates,
        private_monitoring,
        strict_topics,
        silent_after,
        sessions_per_device,
        recent_messages,
    } = registry;
    let request = json!({
        "refused_publish": refused_publish.map(|choice| match choice {
            RefusedPublishArgument::Disconnect => "DISCONNECT",
            RefusedPublishArgument::Drop => "DROP",
        }),
        "session_expiry_s": sessions.expiry_s,
        "device_queue": limits(sessions.device_queue),
        "backend_queue": limits(sessions.backend_queue),
        "mailbox_s": mailbox_s,
        "support_commands": support_commands.as_ref().map(|filters| json!({ "filters": filters })),
        "reject_expired_certificates": reject_expired_certificates,
        "disconnect_expired_certificates": disconnect_expired_certificates,
        "private_monitoring": private_monitoring,
        "strict_topics": strict_topics,
        "silent_after": silent_after,
        "sessions_per_device": sessions_per_device,
        "recent_messages": recent_messages,
    });
    (refused_publish.is_some()
        || *registry != RegistrySettings::default()
        || sessions != GivenSessionSettings::default())
    .then_some(request)
}
