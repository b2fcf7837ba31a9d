//! `rookery device`.

use serde_json::{Map, json};

use super::CommandContext;
use super::certificates::CREDENTIALS;
use super::change::{Changes, insert};
use super::search::is_application;
use crate::arguments::FolderListArguments;
use crate::arguments::device::{CreateDeviceArguments, DeviceCommand, UpdateDeviceArguments};
use crate::arguments::target::{GetResources, OptionalRegistry, OwnerArguments as _, Targets};
use crate::error::CliError;
use crate::output::print_object;
use crate::output::table::ID_AND_NAME;
use crate::output::value::Value;
use crate::pairs;
use crate::resource::{DEVICE, Pages, REGISTRY};

const ALIASES: &str = "topic_aliases";
const FLAG: &str = "--topic-aliases";

impl CommandContext {
    pub async fn device(&mut self, command: &DeviceCommand) -> Result<(), CliError> {
        match command {
            DeviceCommand::Create(arguments) => self.create_device(arguments).await,
            DeviceCommand::Update(arguments) => self.update_device(arguments).await,
            DeviceCommand::Get(arguments) => self.get_devices(arguments).await,
            DeviceCommand::Disable(targets) => self.set_access("DisableDevice", targets).await,
            DeviceCommand::Enable(targets) => self.set_access("EnableDevice", targets).await,
            DeviceCommand::List { registry, status: true, list } => {
                self.list_with_status(registry, *list).await
            }
            DeviceCommand::List { registry, status: false, list } => self.list_devices(registry, *list).await,
            DeviceCommand::Why(arguments) => self.why(arguments).await,
            DeviceCommand::Messages(target) => self.recent_messages(target).await,
            DeviceCommand::Find(arguments) => self.find_devices(arguments).await,
            DeviceCommand::Logs(arguments) => self.logs(&DEVICE, arguments).await,
            DeviceCommand::Delete(arguments) => self.delete_each(&DEVICE, arguments).await,
            DeviceCommand::AddLabels(arguments) => self.add_labels(&DEVICE, arguments).await,
            DeviceCommand::RemoveLabels(arguments) => self.remove_labels(&DEVICE, arguments).await,
            DeviceCommand::AddTopicAliases(arguments) => {
                let added = pairs::parse(FLAG, &arguments.topic_aliases)?;
                let reference = arguments.target.reference();
                self.add_entries(&DEVICE, &reference, ALIASES, added, arguments.wait.no_wait).await
            }
            DeviceCommand::RemoveTopicAliases(arguments) => {
                let (reference, keys) = (arguments.target.reference(), &arguments.topic_aliases);
                self.remove_entries(&DEVICE, &reference, (ALIASES, FLAG), keys, arguments.wait.no_wait).await
            }
            DeviceCommand::Rights(arguments) => self.rights(arguments).await,
            DeviceCommand::Certificate(command) => self.certificate(&DEVICE, command).await,
            DeviceCommand::Password(command) => self.password(&DEVICE, command).await,
        }
    }

    /// Prints devices with the Yandex API's fields, plus `type` for applications and `disabled` for disabled devices.
    async fn get_devices(&mut self, arguments: &GetResources) -> Result<(), CliError> {
        self.client.name_search = arguments.name_search();
        let mut devices = Vec::new();
        for reference in arguments.targets.references() {
            let found = DEVICE.find(&mut self.client, &reference).await?;
            let mut device = Value::from_message(&found, self.format.spelling())?;
            let summary = self.summary_of(&found).await.unwrap_or_default();
            if is_application(&summary.r#type) {
                device.push_text("type", &summary.r#type);
            }
            if summary.disabled {
                device.push("disabled", Value::Bool(true));
            }
            devices.push(device);
        }
        self.print_one_or_all(devices)
    }

    async fn set_access(&mut self, method: &str, targets: &Targets) -> Result<(), CliError> {
        let mut answers = Vec::new();
        let ids = self.ids_of(&DEVICE, &targets.references()).await?;
        self.approve_for_devices(if method == "DisableDevice" { "disable" } else { "enable" }, &ids).await?;
        for id in ids {
            let answer = self.client.call(CREDENTIALS, method, DEVICE.by_id(&id)).await?;
            answers.push(Value::facts(&answer, self.format.spelling())?);
        }
        self.print_one_or_all(answers)
    }

    /// Prints a single object by itself, and several as an array.
    pub(super) fn print_one_or_all(&self, mut objects: Vec<Value>) -> Result<(), CliError> {
        match objects.len() {
            1 => print_object(self.format, &objects.remove(0)),
            _ => print_object(self.format, &Value::List(objects)),
        }
    }

    async fn create_device(&mut self, arguments: &CreateDeviceArguments) -> Result<(), CliError> {
        let aliases = pairs::parse(FLAG, &arguments.topic_aliases)?;
        let registry_id = REGISTRY.id_of(&mut self.client, &arguments.registry.reference()).await?;
        self.client.new_device_type = arguments.device_type;
        let mut request = Map::new();
        request.insert("registry_id".to_owned(), json!(registry_id));
        insert(&mut request, "name", arguments.positional_name.as_ref().or(arguments.name.as_ref()));
        insert(&mut request, "description", arguments.description.as_ref());
        request.insert("labels".to_owned(), json!(pairs::parse("--labels", &arguments.labels)?));
        request.insert("topic_aliases".to_owned(), json!(aliases));
        self.create(&DEVICE, request, &arguments.credentials, arguments.wait.no_wait).await.map(drop)
    }

    async fn update_device(&mut self, arguments: &UpdateDeviceArguments) -> Result<(), CliError> {
        let mut changes = Changes::default();
        changes.set("name", arguments.new_name.as_ref().map(|name| json!(name)));
        changes.set("description", arguments.description.as_ref().map(|text| json!(text)));
        let aliases = arguments.topic_aliases.as_ref().map(|aliases| pairs::parse(FLAG, aliases));
        changes.set("topic_aliases", aliases.transpose()?.map(|aliases| json!(aliases)));
        let labels = arguments.labels.as_ref().map(|labels| pairs::parse("--labels", labels));
        changes.set("labels", labels.transpose()?.map(|labels| json!(labels)));
        let flags = "--new-name, --description, --topic-aliases, --labels";
        self.client.renames_child = arguments.discard;
        self.update(&DEVICE, &arguments.target.reference(), changes, flags, arguments.wait.no_wait).await
    }

    async fn list_devices(
        &mut self,
        registry: &OptionalRegistry,
        list: FolderListArguments,
    ) -> Result<(), CliError> {
        let Some(reference) = registry.reference() else {
            return self.list_resources(&DEVICE, list, ID_AND_NAME).await;
        };
        let request = REGISTRY.by_id(&REGISTRY.id_of(&mut self.client, &reference).await?);
        let pages = Pages::new(&DEVICE, "List", DEVICE.list_field, request);
        self.list_pages(pages, list.limit.limit, ID_AND_NAME).await
    }
}
