//! Parses `mosquitto.conf`. Every line is converted, known to be harmless, or reported.

use std::path::{Path, PathBuf};

use rookery_engine::input::document::{self, TextEncoding};
use rookery_engine::input::file;

use super::options::{self, OptionEffect};
use super::paths;
use super::sessions::SessionOptions;
use crate::import::errors::{FileLine, ImportErrors};
use crate::import::files::FILE_BYTES_MAX;
use crate::import::report::{ImportReport, code};

/// Advice for a configuration that cannot be imported as a single fleet.
const BY_HAND: &str = "import each listener separately, with --passwords, --acl and --dynsec";

const OTHER_PLUGIN: &str = "this plugin may deny what the files allow, and cannot be imported: for JWTs, create an \
    issuer (docs/security/jwt.md); for a database or an HTTP service, an authenticator \
    (docs/security/http-authentication.md); import any files with --passwords, --acl and --dynsec";

/// The files that together define users and their permissions.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct SecurityFiles {
    pub(super) passwords: Vec<PathBuf>,
    pub(super) acl: Option<PathBuf>,
    pub(super) dynsec: Option<PathBuf>,
}

/// Which username Mosquitto gives a client that has a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CertificateUsername {
    /// The certificate is required, but is not the username.
    Unrelated,
    /// `use_subject_as_username`.
    Subject,
    /// `use_identity_as_username`, which takes precedence.
    CommonName,
}

/// What a configuration and its included files say.
#[derive(Default)]
pub(super) struct MosquittoConfiguration {
    pub(super) files: SecurityFiles,
    pub(super) sessions: SessionOptions,
    /// Whether any listener has `allow_anonymous true`.
    pub(super) allows_anonymous: bool,
    /// `None` if no listener asks for client certificates.
    pub(super) certificates: Option<CertificateUsername>,
    has_listener: bool,
    /// Each option that is not imported: its position, its name, and the effect.
    skipped: Vec<(FileLine, String, OptionEffect)>,
}

impl MosquittoConfiguration {
    /// Whether Mosquitto may have accepted connections on only some of the machine's addresses.
    pub(super) fn restricts_addresses(&self) -> bool {
        let is_address = |effect: &OptionEffect| *effect == OptionEffect::Widens(options::ADDRESS);
        !self.has_listener || self.skipped.iter().any(|(.., effect)| is_address(effect))
    }

    /// Lists the options that were not imported. Values are omitted, because they may be secrets.
    pub(super) fn report(&self, report: &mut ImportReport) {
        let has_passwords = !self.files.passwords.is_empty() || self.files.dynsec.is_some();
        let (mut different, mut wider) = (Vec::new(), Vec::new());
        for (location, option, effect) in &self.skipped {
            let entry = |advice: &str| format!("{}: {}: {advice}", code(&location.to_string()), code(option));
            match effect {
                OptionEffect::Harmless => {}
                _ if option == "require_certificate" && !has_passwords => {
                    different.push(entry("see \"Clients with certificates\""));
                }
                OptionEffect::Differs(advice) => different.push(entry(advice)),
                OptionEffect::Widens(advice) => wider.push(entry(advice)),
            }
        }
        if !self.has_listener {
            wider.push(
                "there is no `listener`, so Mosquitto 2 accepts only local clients: Rookery listens on all addresses \
                 by default; set the address in `listen.mqtts`"
                    .to_owned(),
            );
        }
        report.widened(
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
}

struct ConfigurationReader<'a> {
    /// The directory of the main configuration file.
    folder: &'a Path,
    encoding: Option<TextEncoding>,
    is_per_listener: bool,
    /// One entry for each listener with `per_listener_settings`, otherwise one in total.
    listeners: Vec<SecurityFiles>,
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
        is_per_listener: false,
        listeners: vec![SecurityFiles::default()],
        found: MosquittoConfiguration::default(),
        errors,
    };
    reader.file(&path, true);
    let ConfigurationReader { listeners, found, .. } = reader;
    let mut listeners = listeners.into_iter().filter(|files| *files != SecurityFiles::default());
    let mut files = listeners.next().unwrap_or_default();
    for other in listeners {
        if (&other.acl, &other.dynsec) != (&files.acl, &files.dynsec) {
            let location = FileLine::file(path.display().to_string());
            errors.add(&location, format!("its listeners grant different permissions: {BY_HAND}"));
        }
        files.passwords.extend(other.passwords);
    }
    files.passwords.sort();
    files.passwords.dedup();
    MosquittoConfiguration { files, ..found }
}

impl ConfigurationReader<'_> {
    /// Parses one file. Only the main file may include others.
    fn file(&mut self, path: &Path, is_main: bool) {
        let location = FileLine::file(path.display().to_string());
        let text = match document::read(path, FILE_BYTES_MAX, self.encoding) {
            Ok(text) => text,
            Err(error) => return self.errors.add(&location, error),
        };
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            let (option, value) = line.split_once([' ', '\t']).unwrap_or((line, ""));
            match option {
                _ if line.is_empty() || line.starts_with('#') => {}
                "include_dir" if is_main => self.include(value.trim(), &location.at(number)),
                _ => self.option(option, value.trim(), &location.at(number)),
            }
        }
    }

    fn option(&mut self, option: &str, value: &str, location: &FileLine) {
        match option {
            "per_listener_settings" => self.is_per_listener = is_true(value),
            "password_file" => self.files().passwords = self.resolve(value, location).into_iter().collect(),
            "acl_file" => self.files().acl = self.resolve(value, location),
            "plugin_opt_config_file" | "auth_opt_config_file" => {
                self.files().dynsec = self.resolve(value, location)
            }
            "plugin" | "auth_plugin" if value.contains("dynamic_security") => {}
            "global_plugin" if value.contains("dynamic_security") && !self.is_per_listener => {}
            "plugin" | "auth_plugin" | "global_plugin" | "plugin_load" => {
                self.errors.add(location, OTHER_PLUGIN)
            }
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

    /// Notes an option that has no place in a fleet file.
    fn skip(&mut self, option: &str, value: &str, location: &FileLine) {
        let found = &mut self.found;
        found.has_listener |= ["listener", "port", "bind_address"].contains(&option);
        found.allows_anonymous |=
            ["allow_anonymous", "listener_allow_anonymous"].contains(&option) && is_true(value);
        let username = match option {
            "require_certificate" => Some(CertificateUsername::Unrelated),
            "use_subject_as_username" => Some(CertificateUsername::Subject),
            "use_identity_as_username" => Some(CertificateUsername::CommonName),
            _ => None,
        };
        found.certificates = found.certificates.max(username.filter(|_| is_true(value)));
        found.skipped.push((location.clone(), option.to_owned(), options::effect(option, value)));
        if option == "listener" && self.is_per_listener {
            self.listeners.push(SecurityFiles::default());
        }
    }

    /// The files of the current listener.
    fn files(&mut self) -> &mut SecurityFiles {
        self.listeners.last_mut().expect("there is one from the start")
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

/// Mosquitto reads only the first word of a value.
fn is_true(value: &str) -> bool {
    matches!(value.split_whitespace().next(), Some("true" | "1"))
}
