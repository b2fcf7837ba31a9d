//! `rookery registry`.

use rookery_engine::domain::support_commands::SupportCommands;

use super::CommandContext;
use crate::arguments::registry::RegistryCommand;
use crate::error::CliError;
use crate::output::note;
use crate::output::table::{Column, ID, NAME};
use crate::registry_settings::RegistrySettings;
use crate::resource::{Pages, REGISTRY};

const STATUS: Column = Column::new("STATUS", "status");

const ALIAS_COLUMNS: &[Column] = &[
    Column::new("ALIAS", "alias"),
    Column::new("TOPIC PREFIX", "topic_prefix"),
    Column::new("DEVICE ID", "device_id").whole().place(1),
];

impl CommandContext {
    pub async fn registry(&mut self, command: &RegistryCommand) -> Result<(), CliError> {
        match command {
            RegistryCommand::Create(arguments) => {
                let settings = RegistrySettings {
                    mailbox_s: arguments.mailbox,
                    support_commands: arguments.support_commands.as_ref().map(SupportCommands::to_vec),
                    reject_expired_certificates: arguments.reject_expired_certificates,
                    disconnect_expired_certificates: arguments.disconnect_expired_certificates,
                    private_monitoring: arguments.topics.private_monitoring,
                    strict_topics: arguments.topics.strict_topics,
                    silent_after: arguments.silent_after.as_ref().map(ToString::to_string),
                    sessions_per_device: arguments.sessions_per_device,
                    recent_messages: arguments.recent_messages.clone(),
                };
                self.create_space(&REGISTRY, &arguments.resource, &settings).await
            }
            RegistryCommand::Update(arguments) => {
                let settings = RegistrySettings {
                    mailbox_s: arguments.mailbox,
                    support_commands: arguments.support_commands.as_ref().map(SupportCommands::to_vec),
                    reject_expired_certificates: arguments.reject_expired_certificates,
                    disconnect_expired_certificates: arguments.disconnect_expired_certificates,
                    private_monitoring: arguments.topics.private_monitoring,
                    strict_topics: arguments.topics.strict_topics,
                    silent_after: arguments.silent_after.as_ref().map(ToString::to_string),
                    sessions_per_device: arguments.sessions_per_device,
                    recent_messages: arguments.recent_messages.clone(),
                };
                self.update_space(&REGISTRY, &arguments.resource, None, &settings).await?;
                if settings.disconnect_expired_certificates == Some(true) {
                    note(
                        "--disconnect-expired-certificates applies only to clients that connect from now on",
                    );
                }
                Ok(())
            }
            RegistryCommand::Get(arguments) => self.get_spaces(&REGISTRY, arguments).await,
            RegistryCommand::List(list) => self.list_resources(&REGISTRY, *list, &[ID, NAME, STATUS]).await,
            RegistryCommand::Why(target) => self.why_backend(&REGISTRY, target).await,
            RegistryCommand::Logs(arguments) => self.logs(&REGISTRY, arguments).await,
            RegistryCommand::Delete(arguments) => self.delete_each(&REGISTRY, arguments).await,
            RegistryCommand::Enable(arguments) => self.change_each(&REGISTRY, "Enable", arguments).await,
            RegistryCommand::Disable(arguments) => self.change_each(&REGISTRY, "Disable", arguments).await,
            RegistryCommand::AddLabels(arguments) => self.add_labels(&REGISTRY, arguments).await,
            RegistryCommand::RemoveLabels(arguments) => self.remove_labels(&REGISTRY, arguments).await,
            RegistryCommand::ListDeviceTopicAliases { target, limit } => {
                let id = REGISTRY.id_of(&mut self.client, &target.reference()).await?;
                let pages = Pages::new(&REGISTRY, "ListDeviceTopicAliases", "aliases", REGISTRY.by_id(&id));
                self.list_pages(pages, limit.limit, ALIAS_COLUMNS).await
            }
            RegistryCommand::Certificate(command) => self.certificate(&REGISTRY, command).await,
            RegistryCommand::Password(command) => self.password(&REGISTRY, command).await,
            RegistryCommand::Rule(command) => self.rule(command).await,
            RegistryCommand::Authority(command) => self.authority(command).await,
            RegistryCommand::Unblock { name, owner } => self.unblock(owner, name).await,
            RegistryCommand::YdsExport(command) => self.export(command).await,
        }
    }
}
