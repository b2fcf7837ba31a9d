//! `rookery broker`.

use super::CommandContext;
use crate::arguments::broker::BrokerCommand;
use crate::error::CliError;
use crate::output::table::ID_AND_NAME;
use crate::registry_settings::RegistrySettings;
use crate::resource::BROKER;

impl CommandContext {
    pub async fn broker(&mut self, command: &BrokerCommand) -> Result<(), CliError> {
        match command {
            BrokerCommand::Create(arguments) => {
                self.create_space(&BROKER, arguments, &RegistrySettings::default()).await
            }
            BrokerCommand::Update(arguments) => {
                self.update_space(
                    &BROKER,
                    &arguments.resource,
                    arguments.retained,
                    &RegistrySettings::default(),
                )
                .await
            }
            BrokerCommand::Get(arguments) => self.get_spaces(&BROKER, arguments).await,
            BrokerCommand::List(list) => self.list_resources(&BROKER, *list, ID_AND_NAME).await,
            BrokerCommand::Why(target) => self.why_backend(&BROKER, target).await,
            BrokerCommand::Logs(arguments) => self.logs(&BROKER, arguments).await,
            BrokerCommand::Delete(arguments) => self.delete_each(&BROKER, arguments).await,
            BrokerCommand::AddLabels(arguments) => self.add_labels(&BROKER, arguments).await,
            BrokerCommand::RemoveLabels(arguments) => self.remove_labels(&BROKER, arguments).await,
            BrokerCommand::Certificate(command) => self.certificate(&BROKER, command).await,
            BrokerCommand::Password(command) => self.password(&BROKER, command).await,
        }
    }
}
