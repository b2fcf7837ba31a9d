//! Contexts in the user's configuration directory.
//!
//! `contexts/NAME/` holds `context.json` and the context's login. `current-context` holds a name. Every file is written
//! atomically, and no file lists all contexts, so concurrent commands need no lock.

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use rookery_engine::input::file;
use serde::{Deserialize, Serialize};

use crate::client::saved_login;
use crate::durable::sync_parent;
use crate::error::{CliError, using};

const SETTINGS_FILE: &str = "context.json";
const NAME_CHARACTERS_MAX: usize = 63;

/// The content of `context.json`. Unknown keys are errors, because a misspelled `protected` must not remove the
/// protection.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct SavedContext {
    pub endpoint: Option<String>,
    pub token_file: Option<PathBuf>,
    pub ca_file: Option<PathBuf>,
    pub tls_name: Option<String>,
    pub data_dir: Option<PathBuf>,
    pub folder_id: Option<String>,
    pub mqtt_address: Option<String>,
    pub protected: bool,
}

/// The contexts of the current user.
pub(crate) struct ContextStore {
    root: PathBuf,
}

impl ContextStore {
    pub fn open() -> Result<Self, CliError> {
        let no_home = || CliError::NotDone("cannot use contexts: set HOME or XDG_CONFIG_HOME".to_owned());
        Ok(Self { root: saved_login::configuration_directory().ok_or_else(no_home)? })
    }

    /// The directory of a context, which may not exist.
    pub fn directory(&self, name: &str) -> Result<PathBuf, CliError> {
        match is_valid_name(name) {
            true => Ok(self.root.join("contexts").join(name)),
            false => Err(CliError::Argument {
                flag: "a context name",
                rule: format!(
                    "must have 1 to {NAME_CHARACTERS_MAX} letters, digits or ._@- and start with a letter or digit"
                ),
                value: name.to_owned(),
            }),
        }
    }

    /// The names of all contexts, sorted.
    pub fn names(&self) -> Result<Vec<String>, CliError> {
        let directory = self.root.join("contexts");
        let entries = match fs::read_dir(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(CliError::reading(&directory))?,
        };
        let contexts = entries.flatten().filter(|entry| entry.path().join(SETTINGS_FILE).is_file());
        let names = contexts.filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<_> = names.filter(|name| is_valid_name(name)).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// The settings file of an existing context.
    fn settings_file(&self, name: &str) -> Result<PathBuf, CliError> {
        let path = self.directory(name)?.join(SETTINGS_FILE);
        match path.try_exists().map_err(CliError::reading(&path))? {
            true => Ok(path),
            false => {
                Err(CliError::NotDone(format!("there is no context {name:?}; see `rookery context list`")))
            }
        }
    }

    pub fn read(&self, name: &str) -> Result<SavedContext, CliError> {
        let path = self.settings_file(name)?;
        let text = file::text(&path).map_err(CliError::reading(&path))?;
        let invalid = |reason: String| CliError::NotDone(format!("{} is invalid: {reason}", path.display()));
        let saved: SavedContext = serde_json::from_str(&text).map_err(|error| invalid(error.to_string()))?;
        if saved.endpoint.is_none() && saved.data_dir.is_none() {
            return Err(invalid("a context needs endpoint or data_dir".to_owned()));
        }
        Ok(saved)
    }

    /// Saves a new context. An existing one is never replaced, because its login belongs to its cluster.
    pub fn add(&self, name: &str, context: &SavedContext) -> Result<(), CliError> {
        let directory = self.directory(name)?;
        let path = directory.join(SETTINGS_FILE);
        if path.exists() {
            return Err(CliError::NotDone(format!(
                "context {name:?} already exists; to replace it, first run `rookery context delete {name}`"
            )));
        }
        let write = || {
            let mut file = saved_login::prepare(&path)?;
            // An earlier context of this name may have been removed by hand.
            remove_logins(&directory)?;
            writeln!(file, "{}", serde_json::to_string_pretty(context)?)?;
            file.as_file().sync_all()?;
            file.persist_noclobber(&path)?;
            sync_parent(&path).and_then(|()| sync_parent(&directory))
        };
        write().map_err(using(&path))
    }

    /// Deletes a context and its login, even if its settings are damaged.
    pub fn delete(&self, name: &str) -> Result<(), CliError> {
        self.settings_file(name)?;
        if self.current()?.as_deref() == Some(name) {
            self.select(None)?;
        }
        let directory = self.directory(name)?;
        remove_logins(&directory).and_then(|()| fs::remove_dir_all(&directory)).map_err(using(&directory))
    }

    fn current_file(&self) -> PathBuf {
        self.root.join("current-context")
    }

    /// The name that `context use` has saved. A user who cannot enter the configuration directory has none.
    pub fn current(&self) -> Result<Option<String>, CliError> {
        let path = self.current_file();
        if !path.is_file() {
            return Ok(None);
        }
        let text = file::text(&path).map_err(CliError::reading(&path))?;
        Ok(Some(text.trim().to_owned()).filter(|name| !name.is_empty()))
    }

    pub fn select(&self, name: Option<&str>) -> Result<(), CliError> {
        let path = self.current_file();
        match name {
            Some(name) => saved_login::save(&path, name).map_err(using(&path)),
            None if path.exists() => fs::remove_file(&path).map_err(using(&path)),
            None => Ok(()),
        }
    }
}

/// A valid name is safe as a file name and in a shell.
fn is_valid_name(name: &str) -> bool {
    name.len() <= NAME_CHARACTERS_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._@-".contains(&byte))
}

fn remove_logins(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if saved_login::is_login(&path) {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}
