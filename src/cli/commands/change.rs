//! Commands that change a resource: the parts that registries, devices and brokers have in common.

use std::collections::BTreeMap;

use prost_reflect::DynamicMessage;
use serde_json::{Map, Value as Json, json};

use super::CommandContext;
use crate::arguments::Format;
use crate::arguments::credential::CredentialArguments;
use crate::arguments::registry::{
    ChangeLabels, CreateResource, DeleteResources, LogArguments, TargetsAndWait, UpdateResource,
};
use crate::arguments::target::Reference;
use crate::error::CliError;
use crate::generated_certificate::GeneratedCertificate;
use crate::output::value::{Spelling, Value};
use crate::output::{print_message, print_object, remark};
use crate::resource::{DEVICE, ResourceKind, id_in};
use crate::secret::{self, RequestPassword};
use crate::{certificate, next, pairs};

/// The changes in an update request: whole fields to replace, and single entries within fields.
#[derive(Default)]
pub(super) struct Changes {
    fields: Map<String, Json>,
    /// Entries of a map or of log options, so that concurrent changes to other entries are kept.
    entries: Vec<Entries>,
}

/// Changes to individual entries of a map field or of the log options.
#[derive(Debug, Clone)]
pub(super) struct Entries {
    field: &'static str,
    /// The keys of all entries to set or remove.
    keys: Vec<String>,
    /// The new values. Keys without a value here are removed.
    set: Map<String, Json>,
}

impl Entries {
    fn set(field: &'static str, pairs: BTreeMap<String, String>) -> Self {
        let keys = pairs.keys().cloned().collect();
        Self { field, keys, set: pairs.into_iter().map(|(key, value)| (key, json!(value))).collect() }
    }

    fn remove(field: &'static str, keys: &[String]) -> Self {
        Self { field, keys: keys.to_vec(), set: Map::new() }
    }
}

impl Changes {
    /// Sets a field if it is given.
    pub fn set(&mut self, field: &str, value: Option<Json>) {
        if let Some(value) = value {
            self.fields.insert(field.to_owned(), value);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.fields.is_empty() && self.entries.is_empty()
    }

    fn request(&self, kind: &ResourceKind, id: &str) -> Json {
        let mut mask: Vec<String> = self.fields.keys().cloned().collect();
        let mut request = self.fields.clone();
        for Entries { field, keys, set } in &self.entries {
            // Keys may have any character: inside backticks only the backtick needs escaping.
            mask.extend(keys.iter().map(|key| format!("{field}.`{}`", key.replace('`', "``"))));
            request.insert((*field).to_owned(), Json::Object(set.clone()));
        }
        request.insert(kind.id_field.to_owned(), json!(id));
        request.insert("update_mask".to_owned(), json!(mask));
        Json::Object(request)
    }
}

/// Collects the changes that the `update` flags request for a registry or broker.
pub(super) fn folder_changes(arguments: &UpdateResource) -> Result<Changes, CliError> {
    let mut changes = Changes::default();
    changes.set("name", arguments.new_name.as_ref().map(|name| json!(name)));
    changes.set("description", arguments.description.as_ref().map(|text| json!(text)));
    let labels = arguments.labels.as_ref().map(|labels| pairs::parse("--labels", labels));
    changes.set("labels", labels.transpose()?.map(|labels| json!(labels)));
    changes.entries.extend(log_options(&arguments.log).map(changed_log_options));
    Ok(changes)
}

impl CommandContext {
    /// `delete`: at a terminal, asks for confirmation first.
    pub(super) async fn delete_each(
        &mut self,
        kind: &'static ResourceKind,
        arguments: &DeleteResources,
    ) -> Result<(), CliError> {
        let references = arguments.resources.targets.references();
        let ids = self.ids_of(kind, &references).await?;
        match kind.word == DEVICE.word {
            true => self.approve_for_devices("permanently delete", &ids).await?,
            false => self.approve_for_spaces("permanently delete", &ids).await?,
        }
        let mut targets = Vec::new();
        for id in &ids {
            targets.push(self.client.describe(&[kind], id).await?);
        }
        self.confirm(arguments.confirmed, &format!("Permanently delete {}?", targets.join("; "))).await?;
        self.change_ids(kind, "Delete", ids, arguments.resources.wait.no_wait).await?;
        targets.iter().for_each(|target| remark(&format!("deleted {target}")));
        Ok(())
    }

    /// `enable`, `disable`
    pub(super) async fn change_each(
        &mut self,
        kind: &'static ResourceKind,
        method: &str,
        arguments: &TargetsAndWait,
    ) -> Result<(), CliError> {
        let ids = self.ids_of(kind, &arguments.targets.references()).await?;
        if method == "Disable" {
            self.approve_for_spaces("disconnect all clients and disable", &ids).await?;
        }
        self.change_ids(kind, method, ids, arguments.wait.no_wait).await
    }

    /// Resolves all references up front, so that a misspelled name fails before anything is changed.
    pub(super) async fn ids_of(
        &mut self,
        kind: &'static ResourceKind,
        references: &[Reference],
    ) -> Result<Vec<String>, CliError> {
        let mut ids = Vec::new();
        for reference in references {
            ids.push(kind.id_of(&mut self.client, reference).await?);
        }
        Ok(ids)
    }

    /// Calls `method` once for each ID and prints the results.
    async fn change_ids(
        &mut self,
        kind: &'static ResourceKind,
        method: &str,
        ids: Vec<String>,
        no_wait: bool,
    ) -> Result<(), CliError> {
        let mut results = Vec::new();
        for id in ids {
            results.push(self.client.change(kind.service, method, kind.by_id(&id), no_wait).await?);
        }
        if let [result] = results.as_slice() {
            return print_message(self.format, result);
        }
        let values = results.iter().map(|result| Value::from_message(result, self.format.spelling()));
        let mut values = values.collect::<Result<Vec<_>, _>>()?;
        values.retain(|value| !value.is_empty_object());
        match values.is_empty() {
            true => print_object(self.format, &Value::Object(Vec::new())),
            false => print_object(self.format, &Value::List(values)),
        }
    }

    /// `create` of a registry or broker.
    pub(super) async fn create_in_folder(
        &mut self,
        kind: &'static ResourceKind,
        arguments: &CreateResource,
    ) -> Result<DynamicMessage, CliError> {
        let mut request = Map::new();
        request.insert("folder_id".to_owned(), json!(self.client.folder_id().await?));
        let name = arguments.positional_name.as_ref().or(arguments.name.as_ref());
        insert(&mut request, "name", name);
        insert(&mut request, "description", arguments.description.as_ref());
        request.insert("labels".to_owned(), json!(pairs::parse("--labels", &arguments.labels)?));
        if let Some(log_options) = log_options(&arguments.log) {
            request.insert("log_options".to_owned(), Json::Object(log_options));
        }
        self.create(kind, request, &arguments.credentials, arguments.wait.no_wait).await
    }

    /// Adds the credentials to a create request, makes the call and prints the result.
    pub(super) async fn create(
        &mut self,
        kind: &'static ResourceKind,
        mut request: Map<String, Json>,
        credentials: &CredentialArguments,
        no_wait: bool,
    ) -> Result<DynamicMessage, CliError> {
        if let Some(id) = &credentials.id {
            self.client.set_resource_id(id)?;
        }
        let mut certificates = Vec::new();
        for path in &credentials.certificate_files {
            certificates.push(json!({ "certificate_data": certificate::read_client(path)? }));
        }
        if credentials.password.read_password {
            self.name_cluster().await;
        }
        let password = secret::obtain(&credentials.password)?;
        if let Some(password) = &password {
            request.insert("password".to_owned(), json!(password.text.as_str()));
            self.client.sends_generated_passwords = password.generated;
        }
        let name =
            request.get("name").and_then(Json::as_str).or(credentials.id.as_deref()).unwrap_or_default();
        let directory = credentials.generate_certificate.as_ref();
        let generated =
            directory.map(|directory| GeneratedCertificate::create(directory, name)).transpose()?;
        certificates.extend(generated.iter().map(|generated| json!({ "certificate_data": generated.pem })));
        request.insert("certificates".to_owned(), Json::Array(certificates));
        let result = self.client.change(kind.service, "Create", Json::Object(request), no_wait).await;
        if let Some(generated) = generated {
            generated.finish(result.as_ref().err());
        }
        let result = result?;
        self.print_with_password(&result, password.as_ref())?;
        if let Some(id) = credentials.id.as_ref().filter(|_| !no_wait)
            && id_in(&result)? != *id
        {
            let text =
                format!("the server ignored --id {id:?}: the {} was created with a generated ID", kind.word);
            return Err(CliError::NotDone(text));
        }
        if self.format == Format::Text && !no_wait {
            let created = Value::from_message(&result, Spelling::Snake)?;
            next::after_create(&self.arguments, kind, &created, password.as_ref());
        }
        Ok(result)
    }

    /// Prints a result, with a generated password as its last field.
    pub(super) fn print_with_password(
        &self,
        result: &DynamicMessage,
        password: Option<&RequestPassword>,
    ) -> Result<(), CliError> {
        let mut value = Value::from_message(result, self.format.spelling())?;
        if let Some(password) = password.filter(|password| password.generated) {
            value.push_text("password", &password.text);
        }
        print_object(self.format, &value)
    }

    /// `update` of a registry or broker.
    pub(super) async fn update_in_folder(
        &mut self,
        kind: &'static ResourceKind,
        arguments: &UpdateResource,
    ) -> Result<(), CliError> {
        const FLAGS: &str = "--new-name, --description, --labels, --refused-publish, --session-expiry, --device-queue, \
                             --backend-queue, --mailbox, --no-logging, --log-group-id, --log-folder-id, --min-log-level";
        const BROKER_FLAGS: &str = "--new-name, --description, --labels, --retained, --refused-publish, --session-expiry, \
                                    --device-queue, --no-logging, --log-group-id, --log-folder-id, --min-log-level";
        let flags = if kind.id_field == "broker_id" { BROKER_FLAGS } else { FLAGS };
        let changes = folder_changes(arguments)?;
        self.update(kind, &arguments.target.reference(), changes, flags, arguments.wait.no_wait).await
    }

    /// Makes an update and prints the result.
    pub(super) async fn update(
        &mut self,
        kind: &'static ResourceKind,
        reference: &Reference,
        changes: Changes,
        flags: &'static str,
        no_wait: bool,
    ) -> Result<(), CliError> {
        if changes.is_empty() {
            return Err(CliError::NothingToChange(flags));
        }
        let id = kind.id_of(&mut self.client, reference).await?;
        let result = self.client.change(kind.service, "Update", changes.request(kind, &id), no_wait).await?;
        print_message(self.format, &result)
    }

    /// `add-labels`, `add-topic-aliases`
    pub(super) async fn add_entries(
        &mut self,
        kind: &'static ResourceKind,
        reference: &Reference,
        field: &'static str,
        added: BTreeMap<String, String>,
        no_wait: bool,
    ) -> Result<(), CliError> {
        if added.is_empty() {
            return print_message(self.format, &kind.find(&mut self.client, reference).await?);
        }
        let changes = Changes { entries: vec![Entries::set(field, added)], ..Changes::default() };
        self.update(kind, reference, changes, field, no_wait).await
    }

    /// `remove-labels`, `remove-topic-aliases`: a key that is not there is an error.
    pub(super) async fn remove_entries(
        &mut self,
        kind: &'static ResourceKind,
        reference: &Reference,
        (field, flag): (&'static str, &'static str),
        keys: &[String],
        no_wait: bool,
    ) -> Result<(), CliError> {
        let resource = kind.find(&mut self.client, reference).await?;
        let present = json!(Value::from_message(&resource, Spelling::Snake)?);
        if let Some(missing) = keys.iter().find(|key| present[field].get(key.as_str()).is_none()) {
            let rule = "must name existing keys".to_owned();
            return Err(CliError::Argument { flag, rule, value: missing.clone() });
        }
        let changes = Changes { entries: vec![Entries::remove(field, keys)], ..Changes::default() };
        self.update(kind, &Reference::Id(id_in(&resource)?), changes, field, no_wait).await
    }

    /// `add-labels`
    pub(super) async fn add_labels(
        &mut self,
        kind: &'static ResourceKind,
        arguments: &ChangeLabels,
    ) -> Result<(), CliError> {
        let added = pairs::parse("--labels", &arguments.labels)?;
        let reference = arguments.target.reference();
        self.add_entries(kind, &reference, "labels", added, arguments.wait.no_wait).await
    }

    /// `remove-labels`
    pub(super) async fn remove_labels(
        &mut self,
        kind: &'static ResourceKind,
        arguments: &ChangeLabels,
    ) -> Result<(), CliError> {
        let (reference, field) = (arguments.target.reference(), ("labels", "--labels"));
        self.remove_entries(kind, &reference, field, &arguments.labels, arguments.wait.no_wait).await
    }
}

/// Sets a text field if it is given.
pub(super) fn insert(request: &mut Map<String, Json>, field: &str, value: Option<&String>) {
    if let Some(value) = value {
        request.insert(field.to_owned(), json!(value));
    }
}

/// Converts the given log options to an update. A new destination replaces the old one and re-enables logging.
fn changed_log_options(given: Map<String, Json>) -> Entries {
    const DESTINATIONS: [&str; 2] = ["log_group_id", "folder_id"];
    let mut keys: Vec<String> = given.keys().cloned().collect();
    if DESTINATIONS.iter().any(|field| given.contains_key(*field)) {
        keys.extend(DESTINATIONS.into_iter().chain(["disabled"]).map(str::to_owned));
        keys.sort_unstable();
        keys.dedup();
    }
    Entries { field: "log_options", keys, set: given }
}

/// The log options set by flags, or `None` if there are none.
fn log_options(arguments: &LogArguments) -> Option<Map<String, Json>> {
    let mut options = Map::new();
    if arguments.no_logging {
        options.insert("disabled".to_owned(), json!(true));
    }
    insert(&mut options, "log_group_id", arguments.log_group_id.as_ref());
    insert(&mut options, "folder_id", arguments.log_folder_id.as_ref());
    if let Some(level) = arguments.min_log_level {
        options.insert("min_level".to_owned(), json!(format!("{level:?}").to_uppercase()));
    }
    (!options.is_empty()).then_some(options)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_options_that_are_not_given_stay() {
        // Regression: `registry update r --min-log-level warn` erased the log group.
        let keys = |given: Json| changed_log_options(given.as_object().cloned().unwrap_or_default()).keys;
        assert_eq!(keys(json!({ "min_level": "DEBUG" })), ["min_level"]);
        assert_eq!(keys(json!({ "disabled": true })), ["disabled"]);
        let of_destination = ["disabled", "folder_id", "log_group_id"];
        assert_eq!(keys(json!({ "folder_id": "b1g" })), of_destination, "one destination, and on again");
    }

    #[test]
    fn a_request_names_the_entries_that_it_changes_whatever_their_keys_are() {
        let set = Entries::set("topic_aliases", [("a.b/`c".to_owned(), "$devices/{id}".to_owned())].into());
        let changes =
            Changes { entries: vec![set, Entries::remove("labels", &["x".into()])], ..Changes::default() };
        let request = changes.request(&DEVICE, "are1");
        assert_eq!(request["update_mask"], json!(["topic_aliases.`a.b/``c`", "labels.`x`"]));
        assert_eq!(request["topic_aliases"], json!({ "a.b/`c": "$devices/{id}" }));
    }
}
