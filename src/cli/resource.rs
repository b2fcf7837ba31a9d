//! Looks up registries, devices and brokers by ID or name, and paginates lists.

use prost_reflect::DynamicMessage;
use rookery_proto::rookery::admin::v1::ResourceMatch;
use serde_json::{Value as Json, json};

use super::arguments::FolderStrictness;
use super::arguments::target::Reference;
use super::client::Client;
use super::client::affected::title;
use super::error::CliError;
use super::name_scope::{LookupScope, choose};
use super::output::remark;
use super::output::value::{Spelling, Value};

/// The API's service and field names for one kind of resource.
#[derive(Debug)]
pub struct ResourceKind {
    /// The singular noun for messages, such as `device`.
    pub word: &'static str,
    /// The full gRPC service name.
    pub service: &'static str,
    /// The request field that holds the ID.
    pub id_field: &'static str,
    /// The repeated field in the `List` response.
    pub list_field: &'static str,
    /// Largest page of `List`.
    pub page_size_max: u32,
}

pub static REGISTRY: ResourceKind = ResourceKind {
    word: "registry",
    service: "yandex.cloud.iot.devices.v1.RegistryService",
    id_field: "registry_id",
    list_field: "registries",
    page_size_max: 1000,
};

pub static DEVICE: ResourceKind = ResourceKind {
    word: "device",
    service: "yandex.cloud.iot.devices.v1.DeviceService",
    id_field: "device_id",
    list_field: "devices",
    page_size_max: 1000,
};

pub static BROKER: ResourceKind = ResourceKind {
    word: "broker",
    service: "yandex.cloud.iot.broker.v1.BrokerService",
    id_field: "broker_id",
    list_field: "brokers",
    page_size_max: 1000,
};

impl ResourceKind {
    /// A request with the ID of one resource and nothing else.
    pub fn by_id(&self, id: &str) -> Json {
        json!({ self.id_field: id })
    }

    /// Fetches a resource by ID or name.
    pub async fn find(
        &'static self,
        client: &mut Client,
        reference: &Reference,
    ) -> Result<DynamicMessage, CliError> {
        let id = self.id_of(client, reference).await?;
        self.get(client, &id).await?.ok_or(CliError::NotFound {
            kind: self.word,
            name: id,
            other_folders: Vec::new(),
        })
    }

    async fn get(&self, client: &mut Client, id: &str) -> Result<Option<DynamicMessage>, CliError> {
        match client.call(self.service, "Get", self.by_id(id)).await {
            Err(error) if is_not_found(&error) => Ok(None),
            outcome => outcome.map(Some),
        }
    }

    /// Resolves a reference to an ID. The server is asked about an explicit ID only to check the folder of a change.
    pub async fn id_of(
        &'static self,
        client: &mut Client,
        reference: &Reference,
    ) -> Result<String, CliError> {
        if let Reference::Id(id) = reference {
            client.literal_id = Some((self.word, id.clone()));
            if client.guards_folder() {
                client.check_folder_of(&[self], id).await?;
            }
            return Ok(id.clone());
        }
        Ok(choose(reference, lookup(client, &[self], reference).await?)?.id)
    }

    /// Like [`Self::id_of`], but tries a stale read first, because diagnostic commands must work during an outage.
    pub async fn id_allowing_stale(
        &'static self,
        client: &mut Client,
        reference: &Reference,
    ) -> Result<String, CliError> {
        let stale = client.set_stale(true);
        let known = self.id_of(client, reference).await;
        client.set_stale(stale);
        match known {
            Err(CliError::NotFound { .. }) => self.id_of(client, reference).await,
            known => known,
        }
    }
}

impl Client {
    /// As [`Self::check_folder`], for the resource with this ID. `--strict-folder` also rejects an unknown ID.
    pub(crate) async fn check_folder_of(
        &mut self,
        kinds: &[&ResourceKind],
        id: &str,
    ) -> Result<(), CliError> {
        match self.resolve_id(kinds, id).await? {
            Some(found) => self.check_folder(&title(&found), &found.folder_id).await,
            None if self.guard.strictness == FolderStrictness::Always => Err(CliError::NotFound {
                kind: noun_of(kinds),
                name: id.to_owned(),
                other_folders: Vec::new(),
            }),
            None => Ok(()),
        }
    }

    /// The name, ID and folder of a resource, for a prompt or a result. Calls the server only if a user sees the text.
    pub(crate) async fn describe(&mut self, kinds: &[&ResourceKind], id: &str) -> Result<String, CliError> {
        let found = if self.guard.describes() { self.resolve_id(kinds, id).await? } else { None };
        let Some(found) = found else { return Ok(format!("{} {id:?}", noun_of(kinds))) };
        let text = format!("{} in folder {:?}", title(&found), found.folder_id);
        Ok(match self.selected_instead_of(&found.folder_id).await? {
            Some(selected) => format!("{text}, outside the selected folder {selected:?}"),
            None => text,
        })
    }

    /// The name and folder of the resource with this ID, if the token may read it.
    pub(crate) async fn resolve_id(
        &mut self,
        kinds: &[&ResourceKind],
        id: &str,
    ) -> Result<Option<ResourceMatch>, CliError> {
        if !self.guard.resolved.contains_key(id) {
            // A stale read could miss a resource that the change then finds.
            let stale = self.set_stale(false);
            let found = self.matching_resources(id).await;
            self.set_stale(stale);
            let found = self.best_effort(found)?.into_iter().find(|found| found.id == id);
            self.guard.remember(found.as_slice());
        }
        Ok(self
            .guard
            .resolved
            .get(id)
            .filter(|found| kinds.iter().any(|kind| kind.word == found.kind))
            .cloned())
    }
}

/// Finds the resources of these kinds that a name or ID can refer to. All results are in one folder.
///
/// # Errors
/// As [`LookupScope::narrow`], or if a call fails.
pub async fn lookup(
    client: &mut Client,
    kinds: &[&ResourceKind],
    reference: &Reference,
) -> Result<Vec<ResourceMatch>, CliError> {
    let scope = LookupScope {
        selected: client.folder_spellings().await?,
        is_explicit: client.has_explicit_folder(),
        confines_names: client.guards_folder() || (client.guard.is_change && client.has_explicit_folder()),
        search: client.name_search,
    };
    let mut matches = client.matching_resources(reference.text()).await?;
    matches.retain(|found| kinds.iter().any(|kind| kind.word == found.kind));
    let matches = scope.narrow(noun_of(kinds), reference, &matches)?;
    client.guard.remember(&matches);
    let found = matches.iter().find(|found| found.id == reference.text()).or(matches.first());
    if let Some(found) = found.filter(|found| !scope.selected.contains(&found.folder_id)) {
        client.check_folder(&title(found), &found.folder_id).await?;
        remark(&format!("note: {} is in folder {:?}", reference.text(), found.folder_id));
    }
    Ok(matches)
}

/// The noun for a resource of one of these kinds.
fn noun_of(kinds: &[&ResourceKind]) -> &'static str {
    match kinds {
        [only] => only.word,
        [_, _] => "registry or broker",
        _ => "registry, device or broker",
    }
}

/// Gives the ID if a command failed because a flag such as `--device-id` was given a name. Resolving the name instead
/// would let a script that deletes by ID delete a different resource.
pub async fn explain_name(client: &mut Client, outcome: Result<(), CliError>) -> Result<(), CliError> {
    let Err(error) = outcome else { return Ok(()) };
    client.guard.is_change = false;
    if (is_not_found(&error) || matches!(error, CliError::NotFound { .. }))
        && let Some((word, text)) = client.literal_id.take()
        && let Some(kind) = [&REGISTRY, &DEVICE, &BROKER].into_iter().find(|kind| kind.word == word)
        && let Ok(id) = kind.id_of(client, &Reference::Either(text.clone())).await
        && id != text
    {
        return Err(CliError::NotDone(format!(
            "no {word} has the ID {text:?}: {text} is a name; its ID is {id}"
        )));
    }
    Err(error)
}

/// Converts a dynamic message to its generated type.
pub fn typed<M: prost::Message + Default>(answer: &DynamicMessage) -> Result<M, CliError> {
    answer.transcode_to().map_err(|error| CliError::Answer(error.to_string()))
}

/// The ID of a resource.
pub fn id_in(message: &DynamicMessage) -> Result<String, CliError> {
    text_of(message, "id")
}

/// A text field of a message.
fn text_of(message: &DynamicMessage, field: &str) -> Result<String, CliError> {
    Ok(Value::from_message(message, Spelling::Snake)?.text(field).to_owned())
}

fn is_not_found(error: &CliError) -> bool {
    matches!(error, CliError::Refused { code: tonic::Code::NotFound, .. })
}

/// Reads a list page by page.
pub struct Pages {
    service: &'static str,
    method: &'static str,
    field: &'static str,
    request: Json,
    /// The token for the next page; `None` after the last page.
    token: Option<String>,
    inspect: Inspector,
    inspect_last: Inspector,
    /// The latest response.
    last: Option<DynamicMessage>,
}

/// A callback that reads a page's fields other than its entries.
type Inspector = fn(&DynamicMessage) -> Result<(), CliError>;

impl Pages {
    /// The pages of a method whose responses have their entries in `field`.
    pub fn new(kind: &ResourceKind, method: &'static str, field: &'static str, request: Json) -> Self {
        Self::of_service(kind.service, method, field, request)
    }

    /// Like [`Pages::new`], for any service.
    pub fn of_service(
        service: &'static str,
        method: &'static str,
        field: &'static str,
        request: Json,
    ) -> Self {
        Self {
            service,
            method,
            field,
            request,
            token: Some(String::new()),
            inspect: |_| Ok(()),
            inspect_last: |_| Ok(()),
            last: None,
        }
    }

    /// Calls `inspect` on every page.
    #[must_use]
    pub fn inspecting(self, inspect: Inspector) -> Self {
        Self { inspect, ..self }
    }

    /// Makes [`Pages::finish`] call `inspect_last` on the last page, for fields that cover earlier pages.
    #[must_use]
    pub fn inspecting_last(self, inspect_last: Inspector) -> Self {
        Self { inspect_last, ..self }
    }

    /// The next page of at most `size` entries, or `None` after the last.
    pub async fn next(
        &mut self,
        client: &mut Client,
        size: u32,
    ) -> Result<Option<Vec<DynamicMessage>>, CliError> {
        let Some(token) = self.token.take() else { return Ok(None) };
        let mut request = self.request.clone();
        request["page_size"] = json!(size);
        request["page_token"] = json!(token);
        let answer = client.call(self.service, self.method, request).await?;
        (self.inspect)(&answer)?;
        let next = answer.get_field_by_name("next_page_token");
        self.token = next.and_then(|next| next.as_str().map(str::to_owned)).filter(|next| !next.is_empty());
        Ok(Some(entries(self.last.insert(answer), self.field)))
    }

    /// Whether [`Self::next`] would ask for another page.
    pub fn has_more(&self) -> bool {
        self.token.is_some()
    }

    /// Inspects the last page that was read.
    pub fn finish(&self) -> Result<(), CliError> {
        self.last.iter().try_for_each(self.inspect_last)
    }

    /// Up to `limit` entries, and whether there are more.
    pub async fn take(
        mut self,
        client: &mut Client,
        limit: u32,
        page_size_max: u32,
    ) -> Result<(Vec<DynamicMessage>, bool), CliError> {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let mut taken = Vec::new();
        while taken.len() < limit {
            let missing = u32::try_from(limit - taken.len()).unwrap_or(u32::MAX);
            let Some(page) = self.next(client, missing.min(page_size_max)).await? else {
                break;
            };
            taken.extend(page);
        }
        self.finish()?;
        let more = taken.len() > limit || self.token.is_some();
        taken.truncate(limit);
        Ok((taken, more))
    }
}

/// The messages of a repeated field.
pub fn entries(answer: &DynamicMessage, field: &str) -> Vec<DynamicMessage> {
    let value = answer.get_field_by_name(field);
    let list = value.as_deref().and_then(prost_reflect::Value::as_list).unwrap_or_default();
    list.iter().filter_map(|entry| entry.as_message().cloned()).collect()
}
