//! `rookery context`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use rookery_engine::input::file;
use rookery_proto::rookery::admin::v1::token::Role;

use super::login::revoke_saved_login;
use crate::arguments::context::ContextCommand;
use crate::arguments::{ClientArguments, Format};
use crate::client::{Client, DEFAULT_ENDPOINT, check_endpoint};
use crate::contexts::selection::{self, SettingSources};
use crate::contexts::store::{ContextStore, SavedContext};
use crate::error::{CliError, using};
use crate::output::table::{self, Column, NAME};
use crate::output::value::Value;
use crate::output::{note, print_object, remark, write};

/// A context is often deleted because its cluster is gone.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(5);

const COLUMNS: &[Column] = &[
    NAME.whole(),
    Column::new("CURRENT", "current"),
    Column::new("ENDPOINT", "endpoint").whole(),
    Column::new("PROTECTED", "protected").place(1),
    Column::new("FOLDER", "folder_id").place(2),
];

pub(crate) async fn run(
    command: &ContextCommand,
    arguments: &ClientArguments,
    sources: &SettingSources,
) -> Result<(), CliError> {
    match command {
        ContextCommand::List => return list(arguments.format),
        ContextCommand::Show { .. } => return show(arguments).await,
        ContextCommand::Add { name, mqtt_address, protected } => {
            let (mqtt_address, protected) = (mqtt_address.clone(), *protected);
            add(name, &SavedContext { mqtt_address, protected, ..from_flags(arguments, sources)? })?;
            if let Some(variable) = sources.connection_variable() {
                remark(&format!("note: {variable} was not saved, because a context takes only flags"));
            }
        }
        ContextCommand::Use { name, .. } => select(name.as_deref(), arguments, sources)?,
        ContextCommand::Delete { name } => delete(name, arguments).await?,
    }
    print_object(arguments.format, &Value::Object(Vec::new()))
}

/// Variables are left out, because they may hold the token of another cluster.
fn from_flags(arguments: &ClientArguments, sources: &SettingSources) -> Result<SavedContext, CliError> {
    let text = |id, value: &Option<String>| {
        value.as_ref().filter(|_| sources.has_flag(id)).map(|value| value.trim().to_owned())
    };
    let path =
        |id, path: &Option<PathBuf>| path.as_deref().filter(|_| sources.has_flag(id)).map(lasting_path);
    Ok(SavedContext {
        endpoint: text("endpoint", &arguments.endpoint),
        token_file: path("token_file", &arguments.token_file).transpose()?,
        ca_file: path("ca_file", &arguments.ca_file).transpose()?,
        tls_name: text("tls_name", &arguments.tls_name),
        data_dir: path("data_dir", &arguments.data_dir).transpose()?,
        folder_id: text("folder_id", &arguments.folder_id),
        ..SavedContext::default()
    })
}

/// An absolute path. Symbolic links stay, because tools that renew a file often replace a link's target.
fn lasting_path(path: &Path) -> Result<PathBuf, CliError> {
    let absolute = std::path::absolute(file::expand(path)).map_err(using(path))?;
    if ["/dev/fd", "/dev/stdin", "/proc/self"].iter().any(|stream| absolute.starts_with(stream)) {
        let text =
            format!("{} exists only during this command, but a context stores the path", path.display());
        return Err(CliError::NotDone(text));
    }
    Ok(absolute)
}

fn add(name: &str, context: &SavedContext) -> Result<(), CliError> {
    match &context.endpoint {
        Some(endpoint) => check_endpoint(endpoint)?,
        None if context.data_dir.is_some() => {}
        None => {
            return Err(CliError::NotDone("a context needs the flag --endpoint or --data-dir".to_owned()));
        }
    }
    let invalid = |flag, rule: &str, value: &String| CliError::Argument {
        flag,
        rule: rule.to_owned(),
        value: value.clone(),
    };
    let has_port = |address: &str| address.rsplit_once(':').is_some_and(|(_, it)| it.parse::<u16>().is_ok());
    if let Some(address) = context.mqtt_address.as_ref().filter(|it| !has_port(it) || it.contains('/')) {
        return Err(invalid("--mqtt-address", "must be HOST:PORT", address));
    }
    for (flag, value) in [("--folder-id", &context.folder_id), ("--tls-name", &context.tls_name)] {
        if let Some(value) = value.as_ref().filter(|value| value.is_empty()) {
            return Err(invalid(flag, "must not be empty", value));
        }
    }
    ContextStore::open()?.add(name, context)?;
    let paths = [
        ("--token-file", &context.token_file),
        ("--ca-file", &context.ca_file),
        ("--data-dir", &context.data_dir),
    ];
    for (flag, _) in paths.iter().filter(|(_, path)| path.as_ref().is_some_and(|path| !path.exists())) {
        // The value is not printed, because a user may have pasted a token in place of a path.
        note(&format!("warning: the path in {flag} does not exist yet"));
    }
    remark(&format!("saved; select the context with --context {name}, or with: rookery context use {name}"));
    Ok(())
}

fn select(name: Option<&str>, arguments: &ClientArguments, sources: &SettingSources) -> Result<(), CliError> {
    let store = ContextStore::open()?;
    let Some(name) = name else { return store.select(None) };
    store.read(name)?;
    store.select(Some(name))?;
    let other =
        arguments.context.as_ref().filter(|it| *it != name).map(|_| "ROOKERY_CONTEXT is set".to_owned());
    remark(&match other.or_else(|| sources.overriding_current(arguments)) {
        Some(reason) => format!("note: context {name:?} is selected, but is ignored here, because {reason}"),
        None => format!("commands now use context {name:?}"),
    });
    Ok(())
}

fn list(format: Format) -> Result<(), CliError> {
    let store = ContextStore::open()?;
    let (current, mut rows) = (store.current()?, Vec::new());
    for name in store.names()? {
        let saved = match store.read(&name) {
            Ok(saved) => saved,
            Err(error) => {
                note(&format!("warning: {error}"));
                continue;
            }
        };
        let fields = [
            ("name", Value::Text(name.clone())),
            ("current", Value::Bool(current.as_ref() == Some(&name))),
            ("endpoint", Value::Text(saved.endpoint.unwrap_or_else(|| DEFAULT_ENDPOINT.to_owned()))),
            ("protected", Value::Bool(saved.protected)),
            ("folder_id", Value::Text(saved.folder_id.unwrap_or_default())),
        ];
        rows.push(object(format, fields));
    }
    match format {
        Format::Text => write(&table::shown(COLUMNS, &rows)),
        _ => print_object(format, &Value::List(rows)),
    }
}

/// Prints the settings even if the server does not answer, because they may be the cause.
async fn show(arguments: &ClientArguments) -> Result<(), CliError> {
    let context = arguments.active_context.as_ref();
    let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
    let texts = [
        ("name", context.map(|it| it.name.clone())),
        ("endpoint", Some(arguments.endpoint.as_deref().unwrap_or(DEFAULT_ENDPOINT).to_owned())),
        ("mqtt_address", context.map(|it| it.mqtt_address.clone())),
        ("token_file", path(&arguments.token_file)),
        ("ca_file", path(&arguments.ca_file)),
        ("tls_name", arguments.tls_name.clone()),
        ("data_dir", path(&arguments.data_dir)),
    ];
    let mut fields: Vec<_> =
        texts.into_iter().filter_map(|(key, it)| Some((key, Value::Text(it?)))).collect();
    fields.push(("protected", Value::Bool(arguments.is_protected())));
    let outcome = identity(arguments).await.map(|found| fields.extend(found));
    print_object(arguments.format, &object(arguments.format, fields))?;
    outcome
}

/// The cluster, and the caller's identity, roles and folders.
async fn identity(arguments: &ClientArguments) -> Result<Vec<(&'static str, Value)>, CliError> {
    let mut client = Client::new(arguments)?;
    let caller = client.caller().await?.clone();
    let token = caller.token.unwrap_or_default();
    let role = |role: Role| match role {
        Role::Unspecified => "none".to_owned(),
        role => role.as_str_name().to_ascii_lowercase().replace('_', "-"),
    };
    let grants = token.grants.iter().map(|it| Value::Text(format!("{}={}", it.folder_id, role(it.role()))));
    let folders = client.readable_folders().await?;
    Ok(vec![
        ("folder_id", Value::Text(client.folder_id().await?)),
        ("cluster_name", Value::Text(caller.cluster_name)),
        ("cluster_id", Value::Text(caller.cluster_id)),
        ("version", Value::Text(caller.version)),
        ("identity", Value::Text(if token.name.is_empty() { &token.id } else { &token.name }.clone())),
        ("role", Value::Text(role(token.role()))),
        ("grants", Value::List(grants.collect())),
        ("folders", Value::List(folders.into_iter().map(|folder| Value::Text(folder.id)).collect())),
    ])
}

async fn delete(name: &str, arguments: &ClientArguments) -> Result<(), CliError> {
    let mut arguments = ClientArguments { retry: 1, ..arguments.clone() };
    // A context with damaged settings or a missing CA can still be deleted.
    let client = selection::load(&mut arguments, name, true).and_then(|()| Client::anonymous(&arguments));
    if let Ok(mut client) = client {
        match tokio::time::timeout(REVOCATION_TIMEOUT, revoke_saved_login(&mut client)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => note(&format!("warning: the context's login was not revoked: {error}")),
            Err(_) => note("warning: the context's login was not revoked: the server did not answer"),
        }
    }
    ContextStore::open()?.delete(name)
}

/// An object whose keys are spelled as the format requires.
fn object(format: Format, fields: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let spelled = |key: &str| match (format, key.split_once('_')) {
        (Format::JsonRest, Some((first, second))) => {
            format!("{first}{}{}", second[..1].to_ascii_uppercase(), &second[1..])
        }
        _ => key.to_owned(),
    };
    Value::Object(fields.into_iter().map(|(key, value)| (spelled(key), value)).collect())
}
