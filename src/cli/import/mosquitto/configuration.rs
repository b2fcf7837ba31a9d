//! Parses `mosquitto.conf` to find the password and ACL files and the persistent session limits.

use std::fs;
use std::path::{Path, PathBuf};

use rookery_engine::input::document::{self, TextEncoding};
use rookery_engine::input::file;

use super::sessions::SessionOptions;
use crate::import::errors::{FileLine, ImportErrors};
use crate::import::files::FILE_BYTES_MAX;
use crate::import::report::code;

/// Advice for a configuration that cannot be imported as a single fleet.
const BY_HAND: &str = "import each listener separately, with --passwords, --acl and --dynsec";

/// Options that affect authentication or topics, but have no equivalent in a fleet file.
const UNSUPPORTED_OPTIONS: [&str; 7] = [
    "allow_anonymous",
    "psk_file",
    "use_identity_as_username",
    "use_subject_as_username",
    "use_username_as_clientid",
    "clientid_prefixes",
    "connection",
];

/// The files that together define users and their permissions.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct SecurityFiles {
    pub(super) passwords: Vec<PathBuf>,
    pub(super) acl: Option<PathBuf>,
    pub(super) dynsec: Option<PathBuf>,
}

struct ConfigurationReader<'a> {
    /// The directory of the main configuration file.
    folder: &'a Path,
    encoding: Option<TextEncoding>,
    is_per_listener: bool,
    /// One entry for each listener with `per_listener_settings`, otherwise one in total.
    listeners: Vec<SecurityFiles>,
    sessions: &'a mut SessionOptions,
    unsupported: &'a mut Vec<String>,
    errors: &'a mut ImportErrors,
}

/// Reads the configuration and its includes. Adds relevant but unsupported options to `unsupported`.
pub(super) fn read(
    path: &Path,
    encoding: Option<TextEncoding>,
    sessions: &mut SessionOptions,
    unsupported: &mut Vec<String>,
    errors: &mut ImportErrors,
) -> SecurityFiles {
    let path = file::expand(path);
    let (folder, listeners) = (path.parent().unwrap_or(Path::new("")), vec![SecurityFiles::default()]);
    let mut reader = ConfigurationReader {
        folder,
        encoding,
        is_per_listener: false,
        listeners,
        sessions,
        unsupported,
        errors,
    };
    let is_read = reader.file(&path, true);
    let location = FileLine::file(path.display().to_string());
    let mut listeners = reader.listeners.into_iter().filter(|files| *files != SecurityFiles::default());
    let Some(mut files) = listeners.next() else {
        if is_read {
            errors.add(
                &location,
                "has no password_file, acl_file or plugin_opt_config_file: there are no users",
            );
        }
        return SecurityFiles::default();
    };
    for other in listeners {
        if (&other.acl, &other.dynsec) != (&files.acl, &files.dynsec) {
            errors.add(&location, format!("its listeners grant different permissions: {BY_HAND}"));
        }
        files.passwords.extend(other.passwords);
    }
    files.passwords.sort();
    files.passwords.dedup();
    files
}

impl ConfigurationReader<'_> {
    /// Parses one file, and returns whether it was readable. Only the main file may include others.
    fn file(&mut self, path: &Path, is_main: bool) -> bool {
        let location = FileLine::file(path.display().to_string());
        let Ok(text) = document::read(path, FILE_BYTES_MAX, self.encoding)
            .map_err(|error| self.errors.add(&location, error))
        else {
            return false;
        };
        for (number, line) in (1..).zip(text.lines()) {
            let (option, value) = line.trim().split_once([' ', '\t']).unwrap_or((line.trim(), ""));
            match option {
                "include_dir" if is_main => self.include(value.trim(), &location.at(number)),
                _ => self.option(option, value.trim(), &location.at(number)),
            }
        }
        true
    }

    fn option(&mut self, option: &str, value: &str, location: &FileLine) {
        let folder = self.folder;
        let path = || found(folder, value);
        let files = self.listeners.last_mut().expect("there is one from the start");
        match option {
            "per_listener_settings" => self.is_per_listener = value == "true",
            "listener" if self.is_per_listener => self.listeners.push(SecurityFiles::default()),
            "password_file" => files.passwords = vec![path()],
            "acl_file" => files.acl = Some(path()),
            "plugin_opt_config_file" | "auth_opt_config_file" => files.dynsec = Some(path()),
            "plugin" | "auth_plugin" if value.contains("dynamic_security") => {}
            "global_plugin" if value.contains("dynamic_security") && !self.is_per_listener => {}
            "plugin" | "auth_plugin" | "global_plugin" | "plugin_load" => {
                self.errors.add(location, format!("this plugin may deny what the files allow: {BY_HAND}"));
            }
            "mount_point" => {
                self.errors.add(location, format!("mount_point keeps listeners apart: {BY_HAND}"))
            }
            _ if UNSUPPORTED_OPTIONS.contains(&option) && value != "false" => {
                self.unsupported.push(format!("{}: {}", code(&location.to_string()), code(option)));
            }
            _ => {
                if let Err(rule) = self.sessions.read(option, value) {
                    self.errors.add(location, format!("{option} {rule}"));
                }
            }
        }
    }

    fn include(&mut self, folder: &str, location: &FileLine) {
        let folder = found(self.folder, folder);
        let entries =
            fs::read_dir(&folder).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut paths: Vec<PathBuf> = entries.unwrap_or_else(|error| {
            self.errors.add(location, format!("cannot read {}: {error}", folder.display()));
            Vec::new()
        });
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "conf"));
        paths.sort_by_cached_key(|path| (path.to_string_lossy().to_lowercase(), path.clone()));
        for path in paths {
            self.file(&path, false);
        }
    }
}

/// Resolves a path in the configuration, which may have been copied from a container or another machine. If the path
/// does not exist, uses its longest suffix that exists in the configuration's directory.
fn found(folder: &Path, written: &str) -> PathBuf {
    let path = folder.join(written);
    let parts: Vec<_> = Path::new(written).iter().collect();
    let ends = (1..parts.len()).map(|skipped| folder.join(parts[skipped..].iter().collect::<PathBuf>()));
    std::iter::once(path.clone()).chain(ends).find(|path| path.exists()).unwrap_or(path)
}
