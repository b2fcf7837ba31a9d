//! The files that define users and permissions, and the plugins of Mosquitto that read such files.

use std::path::PathBuf;

/// The files that together define users and their permissions.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SecurityFiles {
    pub(super) passwords: Vec<PathBuf>,
    pub(super) acl: Option<PathBuf>,
    pub(super) dynsec: Option<PathBuf>,
}

impl SecurityFiles {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn has_passwords(&self) -> bool {
        !self.passwords.is_empty() || self.dynsec.is_some()
    }

    /// Whether every client may use all topics.
    pub(super) fn is_unrestricted(&self) -> bool {
        self.acl.is_none() && self.dynsec.is_none()
    }

    pub(super) fn has_same_permissions(&self, other: &Self) -> bool {
        (&self.acl, &self.dynsec) == (&other.acl, &other.dynsec)
    }

    /// Whether these files are known to allow every topic that `other` allows.
    pub(super) fn allows_all_of(&self, other: &Self) -> bool {
        self.is_unrestricted() || self.has_same_permissions(other)
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &PathBuf> {
        self.passwords.iter().chain(&self.acl).chain(&self.dynsec)
    }

    /// Adds further files of the same listener. Returns false if that gives the listener two files of one kind.
    pub(super) fn add(&mut self, other: &Self) -> bool {
        let merge = |own: &mut Option<PathBuf>, other: &Option<PathBuf>| {
            other.as_ref().is_none_or(|other| own.get_or_insert_with(|| other.clone()) == other)
        };
        self.passwords.extend(other.passwords.iter().cloned());
        self.passwords.dedup();
        merge(&mut self.acl, &other.acl)
            && merge(&mut self.dynsec, &other.dynsec)
            && self.passwords.len() <= 1
    }
}

/// A plugin that comes with Mosquitto, and whose effect on access is known.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PluginKind {
    DynamicSecurity,
    PasswordFile,
    AclFile,
    /// Stores sessions, and has no effect on access.
    Persistence,
}

impl PluginKind {
    /// Recognizes a plugin by the name of its library, on any operating system.
    pub(super) fn of_library(path: &str) -> Option<Self> {
        let name = path.rsplit(['/', '\\']).next()?.split('.').next()?;
        match name {
            _ if path.contains("dynamic_security") => Some(Self::DynamicSecurity),
            "mosquitto_password_file" => Some(Self::PasswordFile),
            "mosquitto_acl_file" => Some(Self::AclFile),
            "mosquitto_persist_sqlite" => Some(Self::Persistence),
            _ => None,
        }
    }

    /// The option that names the plugin's file, without `plugin_opt_`.
    pub(super) fn file_option(self) -> Option<&'static str> {
        match self {
            Self::DynamicSecurity => Some("config_file"),
            Self::PasswordFile => Some("password_file"),
            Self::AclFile => Some("acl_file"),
            Self::Persistence => None,
        }
    }

    /// Whether the plugin replaces `password_file` or `acl_file`.
    pub(super) fn replaces_option(self) -> bool {
        matches!(self, Self::PasswordFile | Self::AclFile)
    }

    /// What the plugin contributes if its option names `file`.
    pub(super) fn files(self, file: Option<PathBuf>) -> SecurityFiles {
        let none = SecurityFiles::default();
        match self {
            Self::DynamicSecurity => SecurityFiles { dynsec: file, ..none },
            Self::PasswordFile => SecurityFiles { passwords: file.into_iter().collect(), ..none },
            Self::AclFile => SecurityFiles { acl: file, ..none },
            Self::Persistence => none,
        }
    }
}
