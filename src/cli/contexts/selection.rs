//! Decides which context a command uses, and copies its settings into the command's arguments.
//!
//! | Selected by | With a connection flag | With a connection variable | With a local data directory |
//! | --- | --- | --- | --- |
//! | `--context` | error | context | context |
//! | `ROOKERY_CONTEXT` | no context, or an error if the flags name no cluster | error | context |
//! | `context use` | no context | no context | no context |

use clap::ArgMatches;
use clap::parser::ValueSource;
use rookery_engine::input::host::hosts;

use super::store::{ContextStore, SavedContext};
use crate::arguments::ClientArguments;
use crate::arguments::context::ActiveContext;
use crate::client::{DEFAULT_ENDPOINT, finds_local_node};
use crate::error::CliError;

/// The clap IDs of the settings that a context replaces as a whole.
const CONNECTION_SETTINGS: [&str; 5] = ["endpoint", "data_dir", "token_file", "ca_file", "tls_name"];

/// Where the connection settings of a command line come from.
#[derive(Debug, Default)]
pub(crate) struct SettingSources {
    /// The IDs of the global arguments that were given as flags.
    flags: Vec<String>,
    /// The IDs of the global arguments that come from variables.
    variables: Vec<String>,
    /// The source of the MQTT address, for the commands that have one.
    mqtt_address: Option<ValueSource>,
}

impl SettingSources {
    /// `mqtt` has the arguments of an `mqtt` subcommand.
    pub fn of(matches: &ArgMatches, mqtt: Option<&ArgMatches>) -> Self {
        let from = |source| {
            let ids = CONNECTION_SETTINGS.into_iter().chain(["context", "folder_id"]);
            ids.filter(|id| matches.value_source(id) == Some(source)).map(str::to_owned).collect()
        };
        Self {
            flags: from(ValueSource::CommandLine),
            variables: from(ValueSource::EnvVariable),
            mqtt_address: mqtt.and_then(|mqtt| mqtt.value_source("server")),
        }
    }

    pub fn has_flag(&self, id: &str) -> bool {
        self.flags.iter().any(|flag| flag == id)
    }

    /// Whether `--server` overrides a context's MQTT address.
    pub fn has_mqtt_flag(&self) -> bool {
        self.mqtt_address == Some(ValueSource::CommandLine)
    }

    /// The first connection setting that was given as a flag, such as `--ca-file`.
    fn connection_flag(&self) -> Option<String> {
        CONNECTION_SETTINGS
            .iter()
            .find(|id| self.has_flag(id))
            .map(|id| format!("--{}", id.replace('_', "-")))
    }

    /// The first connection setting that comes from a variable, such as `ROOKERY_CA_FILE`.
    pub fn connection_variable(&self) -> Option<String> {
        let id = CONNECTION_SETTINGS.into_iter().find(|id| self.variables.iter().any(|it| it == id));
        let id = id.or((self.mqtt_address == Some(ValueSource::EnvVariable)).then_some("mqtt_address"));
        id.map(|id| format!("ROOKERY_{}", id.to_ascii_uppercase()))
    }

    /// Why the current context does not apply, if it does not.
    pub fn overriding_current(&self, arguments: &ClientArguments) -> Option<String> {
        let flag = self.connection_flag().or_else(|| self.has_mqtt_flag().then(|| "--server".to_owned()));
        let given = flag.or_else(|| self.connection_variable()).map(|setting| format!("{setting} is set"));
        given.or_else(|| finds_local_node(arguments).then(|| "a local data directory was found".to_owned()))
    }
}

/// Applies the context that the command line selects, if any. `requested` is the argument of `context show`. Returns a
/// note if a context is ignored.
///
/// # Errors
/// If the settings contradict each other, or the selected context cannot be read.
pub(crate) fn apply(
    arguments: &mut ClientArguments,
    sources: &SettingSources,
    requested: Option<&str>,
) -> Result<Option<String>, CliError> {
    let ignored = |name: &str, reason: &str| format!("note: context {name:?} is ignored, because {reason}");
    let conflict = |selector: &str, setting: &str, advice: &str| {
        Err(CliError::NotDone(format!("{selector} cannot be used with {setting}: {advice}")))
    };
    let is_from_flag = requested.is_some() || sources.has_flag("context");
    // A shell profile with Windows line endings appends a carriage return.
    let name = match requested.or(arguments.context.as_deref()).map(|name| name.trim().to_owned()) {
        // An unset shell variable must not select the current context, which may be production.
        Some(name) if name.is_empty() => {
            return Err(CliError::NotDone("--context or ROOKERY_CONTEXT is empty".to_owned()));
        }
        Some(name) => match (is_from_flag, sources.connection_flag(), sources.connection_variable()) {
            (true, Some(flag), _) => return conflict("--context", &flag, "a context has its own settings"),
            (false, _, Some(variable)) => {
                return conflict("ROOKERY_CONTEXT", &variable, "unset one of them, or pass --context");
            }
            (false, Some(flag), None) if sources.has_flag("endpoint") || sources.has_flag("data_dir") => {
                return Ok(Some(ignored(&name, &format!("{flag} is set"))));
            }
            (false, Some(flag), None) => {
                return conflict("ROOKERY_CONTEXT", &flag, "add --endpoint to bypass the context");
            }
            _ => name,
        },
        None => {
            let Ok(store) = ContextStore::open() else { return Ok(None) };
            if let Some(reason) = sources.overriding_current(arguments) {
                return Ok(store.current().ok().flatten().map(|name| ignored(&name, &reason)));
            }
            let Some(name) = store.current()? else { return Ok(None) };
            name
        }
    };
    load(arguments, &name, is_from_flag)?;
    Ok(None)
}

/// Replaces all connection settings with those of a context. A folder that the user has selected is kept.
pub(crate) fn load(arguments: &mut ClientArguments, name: &str, is_from_flag: bool) -> Result<(), CliError> {
    let store = ContextStore::open()?;
    let SavedContext {
        endpoint,
        token_file,
        ca_file,
        tls_name,
        data_dir,
        folder_id,
        mqtt_address,
        protected,
    } = store.read(name)?;
    let endpoint = endpoint.unwrap_or_else(|| DEFAULT_ENDPOINT.to_owned());
    let context = ActiveContext {
        name: name.to_owned(),
        is_protected: protected,
        is_from_flag,
        directory: store.directory(name)?,
        mqtt_address: mqtt_address.unwrap_or_else(|| default_mqtt_address(&endpoint)),
    };
    *arguments = ClientArguments {
        active_context: Some(context),
        endpoint: Some(endpoint),
        token_file,
        ca_file,
        tls_name,
        data_dir,
        folder_id: arguments.folder_id.clone().or(folder_id),
        ..arguments.clone()
    };
    Ok(())
}

/// The default port on the endpoint's host. The CLI's usual default, this machine, may belong to another cluster.
fn default_mqtt_address(endpoint: &str) -> String {
    match hosts(endpoint).next().unwrap_or_default() {
        host if host.contains(':') => format!("[{host}]:8883"),
        host => format!("{host}:8883"),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_default_mqtt_address_is_on_the_host_of_the_endpoint() {
        let addresses =
            ["https://iot.example.com/", "10.0.0.1:8443", "[::1]:8443"].map(super::default_mqtt_address);
        assert_eq!(addresses, ["iot.example.com:8883", "10.0.0.1:8883", "[::1]:8883"]);
    }
}
