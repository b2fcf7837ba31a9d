//! Finds the resources that a request refers to, and their folders. Fields are recognized by name, which is consistent
//! across all services.

use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, ReflectMessage as _, Value};
use rookery_engine::domain::catalog::{Catalog, Operation};
use rookery_engine::domain::id::{FolderId, OperationId, TokenId};
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::session::SessionId;
use rookery_engine::store::node_name;

/// Longest ID that is looked up or logged, in characters.
const ID_CHARACTERS_MAX: usize = 100;

/// The message type for log destinations. Its `folder_id` is ignored, because Rookery keeps all logs itself.
const LOG_OPTIONS: &str = "LogOptions";

/// The type of resource that a field refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Named {
    /// A folder itself.
    Folder,
    /// A registry.
    Registry,
    /// A device.
    Device,
    /// A broker.
    Broker,
    /// A registry, device or broker.
    Entity,
    /// A registry or broker.
    Space,
    /// A session or a shared subscription. The catalog looks up both in the same way.
    Session,
    /// An operation.
    Operation,
}

const FIELDS: [(&str, Named); 9] = [
    ("folder_id", Named::Folder),
    ("registry_id", Named::Registry),
    ("device_id", Named::Device),
    ("broker_id", Named::Broker),
    ("entity_id", Named::Entity),
    ("space_id", Named::Space),
    ("session_id", Named::Session),
    ("group_id", Named::Session),
    ("operation_id", Named::Operation),
];

fn named(field: &str) -> Option<Named> {
    FIELDS.iter().find(|(name, _)| *name == field).map(|(_, named)| *named)
}

/// Whether this request type can identify a folder. Only top-level fields count, because a nested field may be part of
/// the new value.
pub fn identifies_folder(request: &MessageDescriptor) -> bool {
    request.fields().any(|field| field.kind() == Kind::String && named(field.name()).is_some())
}

/// A resource reference in a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Name {
    /// The field name.
    pub field: String,
    /// The resource type.
    pub named: Named,
    /// The resource ID.
    pub id: String,
    /// Whether this is a top-level field of the request.
    pub is_top_level: bool,
}

/// Collects all resource references in a request, including nested ones.
pub fn names_of(request: &DynamicMessage) -> Vec<Name> {
    let mut names = Vec::new();
    gather(request, true, &mut names);
    names
}

fn gather(message: &DynamicMessage, is_top_level: bool, names: &mut Vec<Name>) {
    if message.descriptor().name() == LOG_OPTIONS {
        return;
    }
    for (field, value) in message.fields() {
        match (value, named(field.name())) {
            (Value::String(id), Some(named)) if !id.is_empty() => {
                names.push(Name { field: field.name().to_owned(), named, id: id.clone(), is_top_level });
            }
            (Value::Message(inner), _) => gather(inner, false, names),
            (Value::List(values), _) => {
                values.iter().filter_map(Value::as_message).for_each(|inner| gather(inner, false, names));
            }
            (Value::Map(entries), _) => {
                entries.values().filter_map(Value::as_message).for_each(|inner| gather(inner, false, names));
            }
            _ => {}
        }
    }
}

impl Name {
    /// Returns the resource's folder; `None` if the resource does not exist.
    pub fn folder(&self, catalog: &Catalog) -> Option<FolderId> {
        let id = self.id.as_str();
        let principal = match self.named {
            Named::Folder => return Some(FolderId::new(id)),
            Named::Operation => return folder_of_operation(self.operation(catalog)?, catalog),
            Named::Session => catalog.session(SessionId::parse(id)?)?.principal.clone(),
            Named::Registry | Named::Device | Named::Broker | Named::Entity | Named::Space => {
                catalog.principal(id)?
            }
        };
        let is_selected = match (self.named, &principal) {
            (Named::Registry, principal) => matches!(principal, Principal::Registry(_)),
            (Named::Device, principal) => matches!(principal, Principal::Device { .. }),
            (Named::Broker, principal) => matches!(principal, Principal::Broker(_)),
            (Named::Space, principal) => !matches!(principal, Principal::Device { .. }),
            _ => true,
        };
        catalog.folder_of(&principal).filter(|_| is_selected).cloned()
    }

    /// Whether this is an operation that `token` created. Its creator may read it even after the resource is deleted.
    pub fn is_operation_of(&self, token: &TokenId, catalog: &Catalog) -> bool {
        self.operation(catalog).is_some_and(|operation| operation.created_by == token.as_str())
    }

    fn operation<'a>(&self, catalog: &'a Catalog) -> Option<&'a Operation> {
        let is_operation = self.named == Named::Operation;
        catalog.operation(&OperationId::new(&self.id)).filter(|_| is_operation).map(|found| &**found)
    }
}

fn folder_of_operation(operation: &Operation, catalog: &Catalog) -> Option<FolderId> {
    let owner = operation.metadata.listed_under();
    let is_of_present_owner = Some(operation.created_at) > catalog.last_deleted_at(owner.id());
    catalog.folder_of_id(owner.id()).filter(|_| is_of_present_owner).cloned()
}

/// Returns the request's resource for the audit log: the first non-empty ID or node field, other than the folder.
pub fn resource_of(request: &DynamicMessage) -> String {
    // A node's ID overrides the `node` field.
    if let Some(name) = request.get_field_by_name("node_id").and_then(|id| node_name(id.as_u64()?)) {
        return shortened(&name);
    }
    // A change of one device's alarm is about that device, not about its registry.
    if let Some([Value::String(id)]) =
        request.get_field_by_name("device_ids").as_deref().and_then(Value::as_list)
    {
        return shortened(id);
    }
    let names_resource = |name: &str| match name {
        "folder_id" => false,
        "id" | "node" | "ip_address" => true,
        name => name.ends_with("_id"),
    };
    // Search the fields in descriptor order.
    let definition = request.descriptor();
    let mut fields = definition.fields().filter(|field| names_resource(field.name()));
    let text = fields.find_map(|field| {
        let value = request.get_field(&field);
        value.as_str().filter(|text| !text.is_empty()).map(shortened)
    });
    text.unwrap_or_default()
}

/// The name of the output, alarm, CA, rollout or blocked device that a request refers to within its registry or broker.
pub fn member_of(request: &DynamicMessage) -> Option<String> {
    let has_members =
        matches!(request.descriptor().package_name(), "rookery.outputs.v1" | "rookery.devices.v1");
    let name = request.get_field_by_name("name").filter(|_| has_members)?;
    name.as_str().filter(|name| !name.is_empty()).map(shortened)
}

/// The issuer or authenticator that a request is about. Its name is also its ID.
pub fn identity_source_of(request: &DynamicMessage) -> Option<String> {
    let name = request
        .get_field_by_name("name")
        .filter(|_| request.descriptor().package_name() == "rookery.identity.v1")?;
    name.as_str().map(shortened)
}

/// The fields of a request that say more exactly what it is about. None holds a payload or an expression.
const DETAILS: [&str; 8] = [
    "dry_run",
    "without_passwords",
    "command_id",
    "device_id",
    "publisher_id",
    "client_id",
    "subtopic",
    "filter",
];

/// The `detail` of a request's audit record.
pub fn detail_of(request: &DynamicMessage, resource_id: &str) -> String {
    let pair = |name: &str| match &*request.get_field_by_name(name)? {
        Value::String(text) if !text.is_empty() && text != resource_id => {
            Some(format!("{name}={}", shortened(text)))
        }
        Value::Bool(true) => Some(format!("{name}=true")),
        _ => None,
    };
    DETAILS.into_iter().filter_map(pair).collect::<Vec<_>>().join(" ")
}

fn shortened(text: &str) -> String {
    text.chars().take(ID_CHARACTERS_MAX).collect()
}
