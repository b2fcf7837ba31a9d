//! `rookery broker`.

use serde_json::json;

use super::CommandContext;
use super::change::folder_changes;
use crate::arguments::broker::{BrokerCommand, UpdateBrokerArguments};
use crate::arguments::target::Reference;
use crate::error::CliError;
use crate::output::print_object;
use crate::output::table::ID_AND_NAME;
use crate::output::value::Value;
use crate::resource::{BROKER, id_in};

const RETAINED: &str = "rookery.fleet.v1.RetainedService";

impl CommandContext {
    /// Runs one command.
    pub async fn broker(&mut self, command: &BrokerCommand) -> Result<(), CliError> {
        match command {
            BrokerCommand::Create(arguments) => self.create_in_folder(&BROKER, arguments).await,
            BrokerCommand::Update(arguments) => self.update_broker(arguments).await,
            BrokerCommand::Get(targets) => self.get_brokers(&targets.references()).await,
            BrokerCommand::List(limit) => {
                let request = json!({ "folder_id": self.client.folder_id() });
                self.list_resources(&BROKER, request, limit.limit, ID_AND_NAME).await
            }
            BrokerCommand::Logs(arguments) => self.logs(&BROKER, arguments).await,
            BrokerCommand::Delete(arguments) => self.delete_each(&BROKER, arguments).await,
            BrokerCommand::AddLabels(arguments) => self.add_labels(&BROKER, arguments).await,
            BrokerCommand::RemoveLabels(arguments) => self.remove_labels(&BROKER, arguments).await,
            BrokerCommand::Certificate(command) => self.certificate(&BROKER, command).await,
            BrokerCommand::Password(command) => self.password(&BROKER, command).await,
        }
    }

    /// Shows brokers, also whether they keep retained messages, which the published API has no field for.
    async fn get_brokers(&mut self, references: &[Reference]) -> Result<(), CliError> {
        let mut brokers = Vec::new();
        for reference in references {
            let found = BROKER.find(&mut self.client, reference).await?;
            let mut broker = Value::from_message(&found, self.format.spelling())?;
            match self.client.call(RETAINED, "GetRetained", BROKER.by_id(&id_in(&found)?)).await {
                Ok(answer) => {
                    let enabled = Value::facts(&answer, self.format.spelling())?.get("enabled").cloned();
                    broker.push("retained", enabled.unwrap_or(Value::Bool(false)));
                }
                // A server of an older release, which keeps none.
                Err(CliError::Refused { code: "UNIMPLEMENTED", .. }) => {}
                Err(error) => return Err(error),
            }
            brokers.push(broker);
        }
        match brokers.len() {
            1 => print_object(self.format, &brokers.remove(0)),
            _ => print_object(self.format, &Value::List(brokers)),
        }
    }

    async fn update_broker(&mut self, arguments: &UpdateBrokerArguments) -> Result<(), CliError> {
        let Some(enabled) = arguments.retained else {
            return self.update_in_folder(&BROKER, &arguments.resource).await;
        };
        let id = BROKER.id_of(&mut self.client, &arguments.resource.target.reference()).await?;
        // Before anything is changed: a mistake in another flag must leave all as it was.
        let has_others = !folder_changes(&arguments.resource)?.is_empty();
        self.client.call(RETAINED, "SetRetained", json!({ "broker_id": id, "enabled": enabled })).await?;
        if has_others {
            return self.update_in_folder(&BROKER, &arguments.resource).await;
        }
        self.get_brokers(&[Reference::Id(id)]).await
    }
}
