//! `rookery issuer` and `rookery authenticator`.

use std::collections::BTreeSet;
use std::io::{IsTerminal as _, stdin};
use std::path::Path;

use prost_reflect::DynamicMessage;
use rookery_engine::domain::identity::NO_AUDIENCE_WARNING;
use rookery_engine::domain::plain_text::one_line;
use rookery_engine::input::{file, text};
use rookery_proto::rookery::identity::v1 as pb;
use serde_json::{Value as Json, json};
use tonic::Code;
use zeroize::Zeroizing;

use super::CommandContext;
use crate::arguments::Format;
use crate::arguments::identity::{AdmittedDevices, AuthenticatorCommand, IssuerCommand};
use crate::arguments::target::OwnerArguments as _;
use crate::entity::SPACES;
use crate::error::CliError;
use crate::output::table::{Column, NAME};
use crate::output::value::Value;
use crate::output::{note, print_facts, print_list, print_message, write};
use crate::resource::{REGISTRY, entries, typed};
use crate::resource_keys::jwks_from_file;
use crate::{pairs, secret};

pub(crate) const ISSUERS: &str = "rookery.identity.v1.IssuerService";
pub(crate) const AUTHENTICATORS: &str = "rookery.identity.v1.AuthenticatorService";
const STANDARD_INPUT: &str = "-";

const ISSUER_COLUMNS: &[Column] = &[
    NAME,
    Column::new("URL", "url"),
    Column::new("AUDIENCES", "audiences").place(1),
    Column::new("SSO", "sso"),
    Column::new("KEYS", "keys"),
];

const AUTHENTICATOR_COLUMNS: &[Column] = &[
    NAME,
    Column::new("URL", "url"),
    Column::new("USERNAME PREFIX", "username_prefix"),
    Column::new("REGISTRY", "registry").place(1),
    Column::new("ADMIT", "admit").place(2),
];

impl CommandContext {
    pub async fn issuer(&mut self, command: &IssuerCommand) -> Result<(), CliError> {
        match command {
            IssuerCommand::Create {
                name,
                url,
                no_tls,
                jwks_file,
                shared_secret_file,
                allow_short_secret,
                audience,
                require,
                devices,
            } => {
                let [url, audience] = [url, audience].map(|it| it.as_deref().unwrap_or_default());
                let mut binding = self.admitted(devices).await?;
                binding["audience"] = json!(audience);
                binding["require"] = json!(pairs::parse("--require", require)?);
                let mut request = json!({ "name": name, "url": url, "mqtt": [binding] });
                if let Some(path) = jwks_file {
                    request["jwks"] = jwks_from_file(path).map_err(CliError::reading(path))?;
                }
                if let Some(path) = shared_secret_file {
                    request["shared_secret"] =
                        json!({ "value": *self.read_secret(path, "Shared secret: ").await? });
                    request["allow_short_secret"] = json!(allow_short_secret);
                }
                if *no_tls {
                    request["tls"] = json!(false);
                }
                self.create_identity(ISSUERS, request).await?;
                if audience.is_empty() && require.is_empty() {
                    note(&format!("warning: {NO_AUDIENCE_WARNING}"));
                }
                Ok(())
            }
            IssuerCommand::List => {
                let issuers = entries(&self.client.call(ISSUERS, "List", json!({})).await?, "issuers");
                match self.format {
                    Format::Text => self.print_rows(
                        ISSUER_COLUMNS,
                        issuers.iter().map(issuer_row).collect::<Result<_, _>>()?,
                    ),
                    format => print_list(format, ISSUER_COLUMNS, &issuers),
                }
            }
            IssuerCommand::Get { name } => {
                print_message(self.format, &self.client.call(ISSUERS, "Get", json!({ "name": name })).await?)
            }
            IssuerCommand::Test { name, jwt_file } => {
                let jwt = match jwt_file {
                    Some(path) => self.read_secret(path, "JWT: ").await?,
                    None => Zeroizing::default(),
                };
                self.test_identity(ISSUERS, json!({ "name": name, "jwt": *jwt })).await
            }
            IssuerCommand::Delete { name, confirmed } => {
                let target = self.affected_identity(ISSUERS, name).await?;
                self.approve(&format!("delete issuer {target}, close its connections and end its logins"))
                    .await?;
                let question = format!("Delete issuer {target}, close its connections and end its logins?");
                self.confirm(*confirmed, &question).await?;
                self.client.call(ISSUERS, "Delete", json!({ "name": name })).await.map(drop)
            }
        }
    }

    pub async fn authenticator(&mut self, command: &AuthenticatorCommand) -> Result<(), CliError> {
        match command {
            AuthenticatorCommand::Create {
                name,
                url,
                no_tls,
                authorization_file,
                username_prefix,
                status_only,
                devices,
            } => {
                let mut request = self.admitted(devices).await?;
                request["name"] = json!(name);
                request["url"] = json!(url);
                request["username_prefix"] = json!(username_prefix.as_deref().unwrap_or_default());
                if let Some(path) = authorization_file {
                    request["headers"]["Authorization"] =
                        json!({ "value": *self.read_secret(path, "Authorization: ").await? });
                }
                if *no_tls {
                    request["tls"] = json!(false);
                }
                if *status_only {
                    request["status_only"] = json!(true);
                }
                self.create_identity(AUTHENTICATORS, request).await
            }
            AuthenticatorCommand::List => {
                let answer = self.client.call(AUTHENTICATORS, "List", json!({})).await?;
                print_list(self.format, AUTHENTICATOR_COLUMNS, &entries(&answer, "authenticators"))
            }
            AuthenticatorCommand::Get { name } => print_message(
                self.format,
                &self.client.call(AUTHENTICATORS, "Get", json!({ "name": name })).await?,
            ),
            AuthenticatorCommand::Test { name, username, password_file, client_id } => {
                let mut request = json!({ "name": name });
                if let Some(username) = username {
                    let path = password_file.as_deref().unwrap_or(Path::new(STANDARD_INPUT));
                    request["password"] = json!(*self.read_secret(path, "Password: ").await?);
                    request["username"] = json!(username);
                    request["client_id"] = json!(client_id.as_ref().unwrap_or(username));
                }
                self.test_identity(AUTHENTICATORS, request).await
            }
            AuthenticatorCommand::Delete { name, confirmed } => {
                let target = self.affected_identity(AUTHENTICATORS, name).await?;
                self.approve(&format!("delete authenticator {target}, and close its connections")).await?;
                self.confirm(
                    *confirmed,
                    &format!("Delete authenticator {target}, and close its connections?"),
                )
                .await?;
                self.client.call(AUTHENTICATORS, "Delete", json!({ "name": name })).await.map(drop)
            }
        }
    }

    /// Checks the folders of the registries and brokers that an issuer or authenticator serves, and returns a
    /// description for a prompt.
    pub(crate) async fn affected_identity(
        &mut self,
        service: &'static str,
        name: &str,
    ) -> Result<String, CliError> {
        let is_guarded = self.client.guards_folder();
        let found = match is_guarded || self.client.guard.describes() {
            true => self.client.call(service, "Get", json!({ "name": name })).await.map(Some),
            false => Ok(None),
        };
        let spaces: BTreeSet<String> = match self.client.best_effort(found)? {
            Some(found) if service == ISSUERS => typed::<pb::Issuer>(&found)?
                .mqtt
                .into_iter()
                .flat_map(|it| [it.registry, it.broker])
                .collect(),
            Some(found) => [typed::<pb::Authenticator>(&found)?.registry].into(),
            None => BTreeSet::new(),
        };
        let mut parts = vec![format!("{name:?}")];
        for id in spaces.into_iter().filter(|id| !id.is_empty()) {
            if is_guarded {
                match self.client.check_folder_of(SPACES, &id).await {
                    // A deleted registry or broker is in no folder.
                    Err(CliError::NotFound { .. }) => continue,
                    outcome => outcome?,
                }
            }
            parts.push(format!("used by {}", self.client.describe(SPACES, &id).await?));
        }
        Ok(parts.join(", "))
    }

    async fn admitted(&mut self, devices: &AdmittedDevices) -> Result<Json, CliError> {
        let registry = REGISTRY.id_of(&mut self.client, &devices.owner.reference()).await?;
        let mut settings = json!({ "registry": registry, "admit": devices.admit });
        if devices.connects_as != "device" {
            settings["as"] = json!(devices.connects_as);
        }
        Ok(settings)
    }

    /// Creates an issuer or authenticator. Fails if it exists, because `Put` would replace all its settings.
    async fn create_identity(&mut self, service: &'static str, request: Json) -> Result<(), CliError> {
        let name = &request["name"];
        match self.client.call(service, "Get", json!({ "name": name })).await {
            Ok(_) => {
                Err(CliError::NotDone(format!("{name} already exists; use `rookery apply` to change it")))
            }
            Err(CliError::Refused { code: Code::NotFound, .. }) => {
                print_message(self.format, &self.client.call(service, "Put", request).await?)
            }
            Err(error) => Err(error),
        }
    }

    async fn test_identity(&mut self, service: &'static str, request: Json) -> Result<(), CliError> {
        let answer = self.client.call(service, "Test", request).await?;
        let checks = typed::<pb::IdentityTestResponse>(&answer)?.checks;
        if self.format == Format::Text {
            for check in &checks {
                let verdict = if check.ok { "ok" } else { "FAILED" };
                write(&format!(
                    "{verdict:<6}  {}\n",
                    one_line(&format!("{}: {}", check.step, check.detail))
                ))?;
            }
        } else {
            print_facts(self.format, &answer)?;
        }
        match checks.iter().find(|check| !check.ok) {
            Some(check) => Err(CliError::NotDone(format!("the check {:?} failed", check.step))),
            None => Ok(()),
        }
    }

    /// Reads a file, or a line of standard input for `-`. An empty value is an error, or a test would silently skip it.
    async fn read_secret(&mut self, path: &Path, prompt: &str) -> Result<Zeroizing<String>, CliError> {
        let (source, value) = match path == Path::new(STANDARD_INPUT) {
            true if stdin().is_terminal() => {
                self.name_cluster().await;
                (Path::new("standard input"), Ok(secret::read(prompt, false)?))
            }
            true => (Path::new("standard input"), text::first_line(stdin().lock())),
            false => (path, file::text(path)),
        };
        let value = value.and_then(|value| match value.trim() {
            "" => Err(file::invalid("is empty")),
            _ => Ok(Zeroizing::new(value.trim_end_matches(['\r', '\n']).to_owned())),
        });
        value.map_err(CliError::reading(source))
    }
}

fn issuer_row(issuer: &DynamicMessage) -> Result<Value, CliError> {
    let issuer: pb::Issuer = typed(issuer)?;
    let audiences: Vec<_> = issuer.mqtt.into_iter().map(|binding| binding.audience).collect();
    let keys = match issuer.status.unwrap_or_default().key_ids.len() {
        _ if issuer.shared_secret.is_some() => "shared secret".to_owned(),
        0 => "not fetched".to_owned(),
        count if issuer.jwks.is_some() => format!("{count} static"),
        count => count.to_string(),
    };
    let cells = [
        ("name", issuer.name),
        ("url", issuer.url),
        ("audiences", audiences.join(", ")),
        ("sso", if issuer.sso.is_some() { "yes" } else { "no" }.to_owned()),
        ("keys", keys),
    ];
    Ok(Value::Object(cells.into_iter().map(|(name, text)| (name.to_owned(), Value::Text(text))).collect()))
}
