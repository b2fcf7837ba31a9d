//! Parses `mosquitto.conf`. Every line is converted, known to be harmless, or reported.

use std::path::{Path, PathBuf};

use rookery_engine::input::document::{self, TextEncoding};
use rookery_engine::input::file;

use super::files::{PluginKind, SecurityFiles};
use super::listener::{Listener, ListenerOptions, ListenerOrigin, boolean, is_true};
use super::options::{self, OptionEffect};
use super::paths;
use super::sessions::SessionOptions;
use crate::arguments::import::WiderAccess;
use crate::import::errors::{FileLine, ImportErrors};
use crate::import::files::FILE_BYTES_MAX;
use crate::import::report::{ImportReport, code};

/// Advice for a configuration that cannot be imported as a single fleet.
const BY_HAND: &str = "import each listener separately, with --passwords, --acl and --dynsec";

const OTHER_PLUGIN: &str = "this plugin may deny what the files allow, and cannot be imported: for JWTs, create an \
    issuer (docs/security/jwt.md); for a database or an HTTP service, an authenticator \
    (docs/security/http-authentication.md); import any files with --passwords, --acl and --dynsec, but note that \
    go-auth reads an ACL differently (docs/migration/mosquitto.md#go-auth)";

/// What a configuration and its included files say.
#[derive(Default)]
pub(super) struct MosquittoConfiguration {
    /// The files from which the users are imported.
    pub(super) files: SecurityFiles,
    /// The MQTT and WebSocket listeners.
    pub(super) listeners: Vec<Listener>,
    /// The listeners with another protocol, which contribute no addresses, users or certificates.
    pub(super) other_listeners: Vec<Listener>,
    pub(super) sessions: SessionOptions,
    /// The smaller of `message_size_limit` and `max_packet_size`, if either limits anything.
    pub(super) message_bytes_max: Option<u64>,
    /// Each option that is not imported: its position, its name, and the effect.
    skipped: Vec<(FileLine, String, OptionEffect)>,
}

impl MosquittoConfiguration {
    /// Lists the options that were not imported. Only limits have their values, because others may be secrets.
    pub(super) fn report(&self, report: &mut ImportReport) {
        let (mut different, mut wider, mut bridges) = (Vec::new(), Vec::new(), Vec::new());
        let mut prefixes = Vec::new();
        for (location, option, effect) in &self.skipped {
            let entry = |advice: &str| format!("{}: {}: {advice}", code(&location.to_string()), code(option));
            match effect {
                OptionEffect::Harmless => {}
                _ if option == "require_certificate" && !self.files.has_passwords() => {
                    different.push(entry("see \"Clients with certificates\""));
                }
                OptionEffect::Widens(advice) if option == "clientid_prefixes" => prefixes.push(entry(advice)),
                OptionEffect::Differs(advice) if option == "connection" => bridges.push(entry(advice)),
                OptionEffect::Limit(setting, value) => {
                    wider.push(entry(&format!("set `{setting}` to {value}")))
                }
                OptionEffect::Differs(advice) => different.push(entry(advice)),
                OptionEffect::Widens(advice) => wider.push(entry(advice)),
            }
        }
        report.wider(
            WiderAccess::PasswordWithoutCertificate,
            "Listeners that required a certificate",
            "Rookery accepts either a password or a certificate, so the imported passwords connect there without one. \
             If a user must have a certificate, register it, and delete that user's password.",
            self.listeners.iter().filter(|it| self.exposes_passwords(it)).map(Listener::title).collect(),
        );
        report.wider(
            WiderAccess::AnyClientId,
            "Required client ID prefixes",
            "A valid password is accepted with any client ID.",
            prefixes,
        );
        report.warning("Bridges that were not imported", "No messages cross these bridges yet.", bridges);
        report.warning(
            "Restrictions that were not imported",
            "Rookery allows more than Mosquitto did, unless you act on each item.",
            wider,
        );
        report.missing(
            "Options that were not imported",
            "Names with a dot are settings of the node (docs/reference/configuration.md).",
            different,
        );
    }

    /// Whether `listener` required a certificate, and a password alone did not work wherever it can be reached from.
    fn exposes_passwords(&self, listener: &Listener) -> bool {
        let is_local =
            |it: &Listener| it.port().is_none() || it.address().is_ok_and(|it| it.ip().is_loopback());
        let admits_password = |other: &Listener| {
            !other.needs_key()
                && (!is_local(other) || is_local(listener))
                && other.files.has_passwords()
                && listener.files.passwords.iter().all(|file| other.files.passwords.contains(file))
        };
        listener.needs_key() && self.files.has_passwords() && !self.listeners.iter().any(admits_password)
    }
}

/// The security options of one listener, or those for all listeners.
#[derive(Default)]
struct SecurityScope {
    files: SecurityFiles,
    /// Indexes of [`ConfigurationReader::plugins`].
    plugins: Vec<usize>,
    allows_anonymous: Option<bool>,
    /// `listener_allow_anonymous false`, which overrides even a later `allow_anonymous`.
    denies_anonymous: bool,
}

/// A listener as it is written, before the global options apply.
#[derive(Default)]
struct WrittenListener {
    /// The `listener` line, or the default listener's first option.
    location: Option<FileLine>,
    options: ListenerOptions,
    security: SecurityScope,
}

struct Plugin {
    location: FileLine,
    /// The name from `plugin_load`.
    name: Option<String>,
    /// `None` for a plugin that was rejected.
    kind: Option<PluginKind>,
    file: Option<PathBuf>,
}

struct ConfigurationReader<'a> {
    /// The directory of the main configuration file.
    folder: &'a Path,
    encoding: Option<TextEncoding>,
    /// `None` if the value of `per_listener_settings` is unknown.
    is_per_listener: Option<bool>,
    has_client_id_prefix: bool,
    global: SecurityScope,
    /// The first one is the default listener, which has `port`, `bind_address`, and the options before any `listener`.
    listeners: Vec<WrittenListener>,
    /// The index of the listener that options apply to. In Mosquitto, each file starts with the default listener.
    current: usize,
    plugins: Vec<Plugin>,
    found: MosquittoConfiguration,
    errors: &'a mut ImportErrors,
}

/// Reads the configuration and its includes.
pub(super) fn read(
    path: &Path,
    encoding: Option<TextEncoding>,
    errors: &mut ImportErrors,
) -> MosquittoConfiguration {
    let path = file::expand(path);
    let mut reader = ConfigurationReader {
        folder: path.parent().unwrap_or(Path::new("")),
        encoding,
        is_per_listener: Some(false),
        has_client_id_prefix: false,
        global: SecurityScope::default(),
        listeners: vec![WrittenListener::default()],
        current: 0,
        plugins: Vec::new(),
        found: MosquittoConfiguration::default(),
        errors,
    };
    reader.file(&path, true);
    let location = FileLine::file(path.display().to_string());
    let (listeners, other_listeners): (Vec<_>, Vec<_>) =
        reader.effective_listeners(&location).into_iter().partition(|listener| listener.options.is_mqtt());
    let files = match listeners.is_empty() {
        true => reader.files_of(&SecurityScope::default(), &location),
        false => files_of_users(&listeners, &location, reader.errors),
    };
    MosquittoConfiguration { files, listeners, other_listeners, ..reader.found }
}

/// The passwords of all listeners, with the one set of permissions that a user can have in Rookery.
fn files_of_users(listeners: &[Listener], location: &FileLine, errors: &mut ImportErrors) -> SecurityFiles {
    let is_implied = |listener: &Listener| listener.origin == ListenerOrigin::Implied;
    let rank = |it: &&Listener| {
        (!it.files.has_passwords(), is_implied(it), it.files.is_empty(), it.admits_certificates().is_none())
    };
    let mut files =
        listeners.iter().min_by_key(rank).map(|listener| listener.files.clone()).unwrap_or_default();
    let mut with_users = listeners.iter().filter(|it| it.files.has_passwords() && !is_implied(it));
    if with_users.any(|listener| !listener.files.has_same_permissions(&files)) {
        errors.add(location, format!("its listeners grant different permissions to users: {BY_HAND}"));
    }
    // With misplaced options, an ACL was probably meant for these users, so do not give them all topics.
    if files.is_unrestricted() && listeners.iter().any(is_implied) {
        files.acl = listeners.iter().find_map(|listener| listener.files.acl.clone());
    }
    files.passwords = listeners.iter().flat_map(|listener| &listener.files.passwords).cloned().collect();
    files.passwords.sort();
    files.passwords.dedup();
    files
}

impl ConfigurationReader<'_> {
    /// Parses one file. Only the main file may include others.
    fn file(&mut self, path: &Path, is_main: bool) {
        let location = FileLine::file(path.display().to_string());
        let text = match document::read(path, FILE_BYTES_MAX, self.encoding) {
            Ok(text) => text,
            Err(error) => return self.errors.add(&location, error),
        };
        let outer = std::mem::take(&mut self.current);
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            let (option, value) = line.split_once([' ', '\t']).unwrap_or((line, ""));
            match option {
                _ if line.is_empty() || line.starts_with('#') => {}
                "include_dir" if is_main => self.include(value.trim(), &location.at(number)),
                _ => self.option(option, value.trim(), &location.at(number)),
            }
        }
        self.current = outer;
    }

    fn option(&mut self, option: &str, value: &str, location: &FileLine) {
        let plugin_option = option.strip_prefix("plugin_opt_").or_else(|| option.strip_prefix("auth_opt_"));
        match option {
            "per_listener_settings" => self.is_per_listener = boolean(value),
            "password_file" => {
                self.scope(location).files.passwords = self.resolve(value, location).into_iter().collect();
            }
            "acl_file" => self.scope(location).files.acl = self.resolve(value, location),
            "plugin" | "auth_plugin" => {
                let plugin = self.load_plugin(None, value, location);
                self.scope(location).plugins.push(plugin);
            }
            "global_plugin" => {
                let plugin = self.load_plugin(None, value, location);
                self.global.plugins.push(plugin);
            }
            "plugin_load" => {
                let (name, library) = value.split_once([' ', '\t']).unwrap_or((value, ""));
                self.load_plugin(Some(name), library.trim(), location);
            }
            "plugin_use" => match self.plugins.iter().position(|it| it.name.as_deref() == Some(value)) {
                Some(plugin) => self.listener(location).security.plugins.push(plugin),
                None => self.errors.add(location, "plugin_use must name an earlier plugin_load"),
            },
            _ if plugin_option.is_some_and(|name| self.read_plugin_option(name, value, location)) => {}
            "mount_point" => {
                self.errors.add(location, format!("mount_point keeps listeners apart: {BY_HAND}"))
            }
            _ => match self.found.sessions.read(option, value) {
                Ok(true) => {}
                Ok(false) => self.skip(option, value, location),
                Err(rule) => self.errors.add(location, format!("{option} {rule}")),
            },
        }
    }

    /// Returns the plugin's index.
    fn load_plugin(&mut self, name: Option<&str>, library: &str, location: &FileLine) -> usize {
        let kind = PluginKind::of_library(library);
        if kind.is_none() {
            self.errors.add(location, OTHER_PLUGIN);
        }
        self.plugins.push(Plugin {
            location: location.clone(),
            name: name.map(str::to_owned),
            kind,
            file: None,
        });
        self.plugins.len() - 1
    }

    /// Applies an option to the last plugin, and returns whether the option is known.
    fn read_plugin_option(&mut self, name: &str, value: &str, location: &FileLine) -> bool {
        match self.plugins.last().map(|plugin| plugin.kind) {
            // The plugin was rejected, or has no effect on access.
            Some(None | Some(PluginKind::Persistence)) => {}
            Some(Some(kind)) if kind.file_option() == Some(name) => {
                let file = self.resolve(value, location);
                self.plugins.last_mut().expect("the kind is that of the last plugin").file = file;
            }
            None if name == "config_file" => {
                self.scope(location).files.dynsec = self.resolve(value, location)
            }
            _ => return false,
        }
        true
    }

    /// Records an option that a fleet file cannot express, and its effect on the listeners and the payload limit.
    fn skip(&mut self, option: &str, value: &str, location: &FileLine) {
        match option {
            "listener" => {
                self.current = self.listeners.len();
                self.listeners.push(WrittenListener::default());
            }
            "allow_anonymous" => self.scope(location).allows_anonymous = Some(is_true(value)),
            "listener_allow_anonymous" => {
                let security = &mut self.listener(location).security;
                security.allows_anonymous = Some(is_true(value));
                security.denies_anonymous = !is_true(value);
            }
            "clientid_prefixes" => self.has_client_id_prefix = true,
            "message_size_limit" | "max_packet_size" => {
                let bytes = value.split_whitespace().next().and_then(|bytes| bytes.parse::<u64>().ok());
                let limits = self.found.message_bytes_max.into_iter().chain(bytes.filter(|bytes| *bytes > 0));
                self.found.message_bytes_max = limits.min();
            }
            _ => {}
        }
        let index = if ["port", "bind_address"].contains(&option) { 0 } else { self.current };
        let listener = &mut self.listeners[index];
        listener.options.read(option, value);
        if listener.options != ListenerOptions::default() {
            listener.location.get_or_insert_with(|| location.clone());
        }
        self.found.skipped.push((location.clone(), option.to_owned(), options::effect(option, value)));
    }

    /// The current listener, for the option at `location`.
    fn listener(&mut self, location: &FileLine) -> &mut WrittenListener {
        let listener = &mut self.listeners[self.current];
        listener.location.get_or_insert_with(|| location.clone());
        listener
    }

    /// Where a security option applies.
    fn scope(&mut self, location: &FileLine) -> &mut SecurityScope {
        if self.is_per_listener == Some(true) {
            &mut self.listener(location).security
        } else {
            &mut self.global
        }
    }

    /// The listeners that Mosquitto opens, each with the global options applied.
    fn effective_listeners(&mut self, whole: &FileLine) -> Vec<Listener> {
        let written = std::mem::take(&mut self.listeners);
        let is_alone = written.len() == 1;
        let mut listeners = Vec::new();
        for WrittenListener { location, mut options, security } in written {
            let has_settings = options != ListenerOptions::default()
                || !security.files.is_empty()
                || !security.plugins.is_empty()
                || security.allows_anonymous == Some(true);
            let origin = match (options.has_address(), is_alone) {
                (true, _) => ListenerOrigin::Declared,
                (false, true) => ListenerOrigin::LocalOnly,
                (false, false) if has_settings => ListenerOrigin::Implied,
                (false, false) => continue,
            };
            let location = location.unwrap_or_else(|| whole.clone());
            let files = self.files_of(&security, &location);
            let by_default = origin == ListenerOrigin::LocalOnly && !files.has_passwords();
            let allows_anonymous = !security.denies_anonymous
                && security.allows_anonymous.or(self.global.allows_anonymous).unwrap_or(by_default);
            options.has_unknown_value |= self.is_per_listener.is_none();
            let has_client_id_prefix = self.has_client_id_prefix;
            listeners.push(Listener {
                location,
                origin,
                options,
                files,
                allows_anonymous,
                has_client_id_prefix,
            });
        }
        listeners
    }

    /// The files that apply to a listener, from options and from plugins.
    fn files_of(&mut self, own: &SecurityScope, location: &FileLine) -> SecurityFiles {
        let mut files = self.global.files.clone();
        let (mut is_unambiguous, mut follows_file_plugin) = (files.add(&own.files), false);
        for plugin in self.global.plugins.iter().chain(&own.plugins).map(|index| &self.plugins[*index]) {
            let Some(kind) = plugin.kind else { continue };
            if let Some(option) =
                kind.file_option().filter(|_| kind.replaces_option() && plugin.file.is_none())
            {
                self.errors.add(&plugin.location, format!("this plugin needs plugin_opt_{option}"));
            }
            // The import evaluates dynamic security first, as Mosquitto does with the older options.
            if follows_file_plugin && kind == PluginKind::DynamicSecurity {
                let rule =
                    format!("dynamic security can be imported only before the file plugins: {BY_HAND}");
                self.errors.add(&plugin.location, rule);
            }
            follows_file_plugin |= kind.replaces_option();
            is_unambiguous &= files.add(&kind.files(plugin.file.clone()));
        }
        if !is_unambiguous {
            self.errors.add(location, format!("a listener has two files of the same kind: {BY_HAND}"));
        }
        files
    }

    fn resolve(&mut self, written: &str, location: &FileLine) -> Option<PathBuf> {
        paths::resolve(self.folder, written).map_err(|error| self.errors.add(location, error)).ok()
    }

    fn include(&mut self, folder: &str, location: &FileLine) {
        let Some(folder) = self.resolve(folder, location) else { return };
        match paths::included_files(&folder) {
            Ok(paths) => paths.iter().for_each(|path| self.file(path, false)),
            Err(error) => self.errors.add(location, format!("cannot read {}: {error}", folder.display())),
        }
    }
}
