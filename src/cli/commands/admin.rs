//! `rookery operation` and `rookery token`.

use std::path::Path;

use prost_reflect::DynamicMessage;
use rookery_engine::input::{file, pem};
use rookery_engine::store::Feature;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::CommandContext;
use super::listing::Listing;
use crate::arguments::Format;
use crate::arguments::admin::{GrantArgument, OperationCommand, RolesArguments, TokenCommand, TokenRole};
use crate::error::CliError;
use crate::output::table::{CREATED_AT, Column, EXPIRES_AT, ID, LAST_USED_AT, NAME};
use crate::output::value::{Spelling, Value};
use crate::output::{print_message, print_object};
use crate::resource::Pages;

const TOKEN_SERVICE: &str = "rookery.admin.v1.TokenService";

/// Largest page of the token list.
const TOKEN_PAGE_MAX: u32 = 1000;

const TOKEN_COLUMNS: &[Column] = &[
    ID,
    NAME,
    Column::new("ROLE", "role"),
    CREATED_AT,
    Column::new("GRANTS", "grants"),
    EXPIRES_AT.place(0),
    LAST_USED_AT,
    Column::new("PERSON", "person").only_if(|row| row.get("person").is_some()),
];

impl CommandContext {
    pub async fn operation(&mut self, command: &OperationCommand) -> Result<(), CliError> {
        match command {
            OperationCommand::Get { id } => {
                let operation = self.client.operation(id).await?;
                print_message(self.format, &operation)
            }
        }
    }

    pub async fn token(&mut self, command: &TokenCommand) -> Result<(), CliError> {
        match command {
            TokenCommand::Create { name, expires, roles } => {
                self.require_roles(roles).await?;
                let request = with_roles(json!({ "name": name.as_deref().unwrap_or_default() }), roles);
                let answer = self.add_token("Create", request, *expires).await?;
                self.print_token(&Value::from_message(&answer, self.format.spelling())?)
            }
            TokenCommand::AddKey { name, file, expires, roles } => {
                let key = ServiceAccountKey::read(file)?;
                let name = name.as_deref().unwrap_or(&key.service_account_id);
                let request = json!({
                    "id": key.id, "name": name, "public_key": key.public_key,
                    "service_account_id": key.service_account_id,
                });
                self.require_roles(roles).await?;
                let request = with_roles(request, roles);
                let answer = self.add_token("AddKey", request, *expires).await?;
                let answer = Value::from_message(&answer, self.format.spelling())?;
                print_object(self.format, answer.get("token").unwrap_or(&answer))
            }
            TokenCommand::List(limit) => {
                let pages = Pages::of_service(TOKEN_SERVICE, "List", "tokens", json!({}));
                if self.format != Format::Text {
                    return self.list_pages(pages, limit.limit, TOKEN_COLUMNS).await;
                }
                let listing = Listing::new(self.format, TOKEN_COLUMNS, limit.limit);
                listing.print(self, pages, |token| Value::from_message(token, Spelling::Snake).map(row)).await
            }
            TokenCommand::Revoke { ids } => {
                let mut found = Vec::new();
                for name_or_id in ids {
                    found.push(self.token_id(name_or_id).await?);
                }
                for id in found {
                    self.client.call(TOKEN_SERVICE, "Revoke", json!({ "token_id": id })).await?;
                }
                // Like a deletion, prints nothing in text format and an empty object in JSON.
                print_object(self.format, &Value::Object(Vec::new()))
            }
        }
    }

    /// Creates a token or key.
    async fn add_token(
        &mut self,
        method: &str,
        mut request: Json,
        expires_in_s: Option<u32>,
    ) -> Result<DynamicMessage, CliError> {
        if let Some(seconds) = expires_in_s {
            request["expires_in_s"] = json!(seconds);
        }
        self.client.call(TOKEN_SERVICE, method, request).await
    }

    /// Resolves a token name or ID to an ID. Unknown text is returned unchanged, for the server to reject.
    pub(super) async fn token_id(&mut self, text: &str) -> Result<String, CliError> {
        let pages = Pages::of_service(TOKEN_SERVICE, "List", "tokens", json!({}));
        let (tokens, _) = pages.take(&mut self.client, u32::MAX, TOKEN_PAGE_MAX).await?;
        let tokens = tokens.iter().map(|token| Value::from_message(token, Spelling::Snake));
        let tokens = tokens.collect::<Result<Vec<_>, _>>()?;
        if tokens.iter().any(|token| token.text("id") == text) {
            return Ok(text.to_owned());
        }
        let named = tokens.iter().filter(|token| !text.is_empty() && token.text("name") == text);
        let mut ids: Vec<String> = named.map(|token| token.text("id").to_owned()).collect();
        match ids.len() {
            0 => Ok(text.to_owned()),
            1 => Ok(ids.remove(0)),
            _ => Err(CliError::Ambiguous { kind: "token", name: text.to_owned(), ids }),
        }
    }

    /// A server of the previous release would only say that a number is not a role.
    async fn require_roles(&mut self, roles: &RolesArguments) -> Result<(), CliError> {
        let mut all = roles.role.into_iter().chain(roles.grants.iter().map(|grant| grant.role));
        if all.any(|role| matches!(role, TokenRole::Support | TokenRole::AuditReader)) {
            self.client.require_feature(Feature::SUPPORT_ROLES).await?;
        }
        Ok(())
    }

    /// Prints a new token and its secret as one object.
    fn print_token(&self, answer: &Value) -> Result<(), CliError> {
        let mut token = answer.get("token").cloned().unwrap_or(Value::Object(Vec::new()));
        token.push_text("secret", answer.text("secret"));
        print_object(self.format, &token)
    }
}

/// The fields used from a service account key file. The private key is skipped.
#[derive(Deserialize)]
struct ServiceAccountKey {
    id: String,
    #[serde(default)]
    service_account_id: String,
    public_key: String,
}

impl ServiceAccountKey {
    fn read(path: &Path) -> Result<Self, CliError> {
        let text = file::text(path).map_err(CliError::reading(path))?;
        let unusable = |rule: &str| CliError::reading(path)(file::invalid(rule));
        // The error does not quote the content, which includes the private key.
        let key = serde_json::from_str::<Self>(&text)
            .map_err(|_| unusable("must be a service account key in JSON, with `id` and `public_key`"))?;
        let public_key = pem::public_key(&key.public_key)
            .ok_or_else(|| unusable("public_key must be PEM with a section PUBLIC KEY"))?;
        Ok(Self { public_key: pem::encode(pem::PUBLIC_KEY, &public_key), ..key })
    }
}

fn with_roles(mut request: Json, roles: &RolesArguments) -> Json {
    if let Some(role) = roles.role {
        request["role"] = role_name(role).into();
    }
    let grant =
        |grant: &GrantArgument| json!({ "folder_id": grant.folder_id, "role": role_name(grant.role) });
    request["grants"] = roles.grants.iter().map(grant).collect();
    request
}

/// Formats a token's person, roles and grants as table cells. Grants use the syntax of `--grant`.
fn row(mut token: Value) -> Value {
    if let Some(person) = token.get("person") {
        let name = ["name", "email", "subject"]
            .into_iter()
            .map(|key| person.text(key))
            .find(|it| !it.is_empty())
            .unwrap_or_default();
        let kind = if token.get("is_login").is_some() { ", login" } else { "" };
        let text = format!("{name} ({}{kind})", person.text("issuer"));
        token.replace("person", Value::Text(text));
    }
    if let Some(Value::List(additional)) = token.get("additional_roles") {
        let roles = token.get("role").into_iter().chain(additional).filter_map(|role| match role {
            Value::Text(role) => Some(role.as_str()),
            _ => None,
        });
        let text = roles.collect::<Vec<_>>().join(", ");
        token.replace("role", Value::Text(text));
    }
    let Value::Object(fields) = token else { return token };
    let as_text = |(name, value): (String, Value)| match value {
        Value::List(grants) if name == "grants" => {
            let grant = |grant: &Value| {
                format!("{}={}", grant.text("folder_id"), grant.text("role").to_lowercase().replace('_', "-"))
            };
            (name, Value::Text(grants.iter().map(grant).collect::<Vec<_>>().join(", ")))
        }
        value => (name, value),
    };
    Value::Object(fields.into_iter().map(as_text).collect())
}

fn role_name(role: TokenRole) -> &'static str {
    match role {
        TokenRole::Viewer => "VIEWER",
        TokenRole::Reader => "READER",
        TokenRole::Operator => "OPERATOR",
        TokenRole::Support => "SUPPORT",
        TokenRole::AuditReader => "AUDIT_READER",
        TokenRole::Editor => "EDITOR",
        TokenRole::Admin => "ADMIN",
        TokenRole::Auditor => "AUDITOR",
        TokenRole::DeviceWriter => "DEVICE_WRITER",
        TokenRole::RegistryWriter => "REGISTRY_WRITER",
    }
}
