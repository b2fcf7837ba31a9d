//! `rookery import mosquitto`: each user becomes a device whose id is the user name, with the password that it has.
//!
//! [`passwords`] and [`access_list`] read the files of the broker itself, [`dynamic`] that of its plugin for dynamic
//! security. All of them fill [`Users`].

mod access_list;
mod dynamic;
mod passwords;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rookery_engine::input::document::{self, TextEncoding};
use rookery_engine::verify::stored::StoredHash;
use zeroize::Zeroizing;

use super::files::FILE_BYTES_MAX;
use super::fleet::{ImportedDevice, ImportedFleet, ImportedPassword, ImportedRegistry};
use super::mistakes::{FileLine, ImportMistakes};
use super::names::NameMapper;
use super::registry_of;
use super::report::{ImportReport, code};
use super::rights::{self, ImportedRights, Refused};
use crate::arguments::import::MosquittoArguments;
use crate::error::CliError;

/// What stands for the user name in a pattern.
const USER: &str = "%u";

/// What stands for the client identifier.
const CLIENT: &str = "%c";

/// A topic filter as Mosquitto reads it.
#[derive(Clone, Copy)]
enum Topic<'a> {
    Literal(&'a str),
    /// With [`USER`] and [`CLIENT`] in it.
    Pattern(&'a str),
}

/// All named users by user name, and the settings that apply to all.
#[derive(Default)]
struct Users {
    by_name: BTreeMap<String, User>,
    /// What every user may do.
    everybody: Permissions,
    /// Whether there is any access list; without one, every user may do everything.
    has_access_list: bool,
    /// Users that the plugin has switched off.
    disabled: BTreeSet<String>,
    /// Topics of clients without a login.
    anonymous: BTreeSet<String>,
    refused: Refused,
}

#[derive(Default)]
struct User {
    description: String,
    hash: Option<Zeroizing<String>>,
    access: Permissions,
}

/// What is allowed and what is denied.
#[derive(Default)]
struct Permissions {
    allowed: ImportedRights,
    denied: ImportedRights,
}

/// The fleet of a broker, and the report on it.
///
/// # Errors
/// [`CliError`] with all mistakes of all files.
pub fn import(arguments: &MosquittoArguments) -> Result<(ImportedFleet, ImportReport), CliError> {
    let (mut mistakes, mut users) = (ImportMistakes::default(), Users::default());
    let mut report = ImportReport::new("Mosquitto");
    let encoding = arguments.text.encoding;
    if let Some((location, text)) = read(arguments.dynsec.as_deref(), encoding, &mut mistakes) {
        dynamic::read(&text, &location, &mut users, &mut mistakes);
    }
    if let Some((location, text)) = read(arguments.passwords.as_deref(), encoding, &mut mistakes) {
        passwords::read(&text, &location, &mut users, &mut mistakes);
    }
    if let Some((location, text)) = read(arguments.acl.as_deref(), encoding, &mut mistakes) {
        access_list::read(&text, &location, &mut users, &mut mistakes);
    }
    let mut registry = registry_of(&arguments.registry)?;
    mistakes.check()?;
    users.add_to(&mut registry, &mut report);
    Ok((ImportedFleet { registries: vec![registry], brokers: Vec::new() }, report))
}

fn read(
    path: Option<&Path>,
    encoding: Option<TextEncoding>,
    mistakes: &mut ImportMistakes,
) -> Option<(FileLine, Zeroizing<String>)> {
    let path = path?;
    let location = FileLine::file(path.display().to_string());
    match document::read(path, FILE_BYTES_MAX, encoding) {
        Ok(text) => Some((location, text)),
        Err(error) => {
            mistakes.add(&location, error);
            None
        }
    }
}

impl Users {
    fn user(&mut self, name: &str) -> &mut User {
        self.by_name.entry(name.to_owned()).or_default()
    }

    /// Records what one user, or every user, may do: publish, read or both. In a pattern `%u` is the user name.
    fn allow(&mut self, user: Option<&str>, topic: Topic<'_>, publish: bool, subscribe: bool) {
        let text = match topic {
            Topic::Literal(text) => text.to_owned(),
            Topic::Pattern(text) => text.replace(USER, "{id}"),
        };
        let (Topic::Literal(written) | Topic::Pattern(written)) = topic;
        let reason = match topic {
            _ if written.contains(['{', '}']) => Some("curly brackets stand for values of the device here"),
            Topic::Pattern(_) if written.contains(CLIENT) => Some(
                "`%c` is the client identifier, which anybody may choose: let devices use their id instead",
            ),
            _ => rights::refusal(&text),
        };
        match reason {
            Some(reason) => {
                let who = self.refused.entry((reason, written.to_owned())).or_default();
                who.insert(user.unwrap_or_default().to_owned());
            }
            None => self.access(user).allowed.add(&text, publish, subscribe),
        }
    }

    /// Records what one user, or every user, must not do. A level with the client identifier is denied for every value.
    fn deny(&mut self, user: Option<&str>, topic: Topic<'_>, publish: bool, subscribe: bool) {
        let text = match topic {
            Topic::Literal(text) => text.to_owned(),
            Topic::Pattern(text) => {
                let levels = text.split('/').map(|level| if level.contains(CLIENT) { "+" } else { level });
                levels.collect::<Vec<_>>().join("/").replace(USER, "{id}")
            }
        };
        // Nothing below `$` is allowed by any pattern.
        if !text.starts_with('$') {
            self.access(user).denied.add(&text, publish, subscribe);
        }
    }

    fn access(&mut self, user: Option<&str>) -> &mut Permissions {
        match user {
            Some(name) => &mut self.user(name).access,
            None => &mut self.everybody,
        }
    }

    fn add_to(mut self, registry: &mut ImportedRegistry, report: &mut ImportReport) {
        for name in &self.disabled {
            self.by_name.remove(name);
        }
        if !self.has_access_list {
            let all = BTreeSet::from(["#".to_owned()]);
            self.everybody.allowed = ImportedRights { publish: all.clone(), subscribe: all };
            report.took("no access list, so every device may use all topics, as before".to_owned());
        }
        let mut names = NameMapper::among(self.by_name.keys().map(String::as_str));
        let (mut devices, mut allowed, mut unusable) = (Vec::new(), Vec::new(), Vec::new());
        for (name, user) in self.by_name {
            let id = names.form(&name);
            let mut device = ImportedDevice {
                name: id.clone(),
                id,
                description: user.description,
                ..ImportedDevice::default()
            };
            if let Some(hash) = user.hash {
                match StoredHash::parse(&hash) {
                    Ok(_) => device.passwords.push(ImportedPassword::Hash(hash.to_string())),
                    Err(error) => unusable.push(format!("{}: {error}", code(&name))),
                }
            }
            // A user's own entries take precedence over those for all users.
            let mut own = user.access.allowed;
            let mut common = self.everybody.allowed.clone();
            common.deny(&device, &self.everybody.denied, &mut self.refused);
            own.extend(&common);
            own.deny(&device, &user.access.denied, &mut self.refused);
            allowed.push(own);
            devices.push(device);
        }
        registry.rules = rights::rules(&mut devices, allowed, self.everybody.allowed, report);
        registry.devices = devices;
        report.missing("Passwords that cannot be kept", "These devices need new ones.", unusable);
        report.missing(
            "User names that had to change",
            "Ids have letters, digits and characters of `._:@-`, at most 50. These devices must log in with the second name.",
            names.changed.iter().map(|(name, id)| format!("{} is {}", code(name), code(id))).collect(),
        );
        report.missing(
            "Users that were switched off",
            "They are left out.",
            self.disabled.iter().map(|name| code(name)).collect(),
        );
        report.missing(
            "Topics of clients without a login",
            "Every client has a login here. Give these clients one, and a rule for the topics.",
            self.anonymous.iter().map(|topic| code(topic)).collect(),
        );
        rights::report_refused(self.refused, report);
    }
}

#[cfg(test)]
mod tests;
