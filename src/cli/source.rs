//! The source of an imported registry: what `rookery import` writes so that `rookery apply` can tell the devices, rules
//! and passwords of one source from all others.

use crate::registry_settings::RegistrySettings;
use crate::session_settings::GivenSessionSettings;

/// The label with the name of the source that a device comes from.
pub const SOURCE_LABEL: &str = "import-source";

/// The label that imported devices with equal permissions share.
pub const RIGHTS_LABEL: &str = "import-rights";

/// The note of every imported rule.
pub const RULE_NOTE: &str = "imported";

/// Maximum length of a source name, which must fit into password IDs.
pub const SOURCE_CHARACTERS_MAX: usize = 30;

/// The ID of a generated password, and the ID prefix of an imported one.
pub const PASSWORD_NAME: &str = "imported";

/// Length of an imported password's ID suffix, which is a digest of the password hash.
pub const PASSWORD_DIGITS: usize = 10;

/// The key `source` of a registry in a fleet file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportSource {
    /// Distinguishes this source from others in the same registry.
    pub name: String,
    /// The parts that the file lists in full. Additional items on the server are left over from an earlier import.
    pub complete: Vec<SourcePart>,
    /// The settings that the registry gets if `apply` creates it. An existing registry keeps its own.
    pub new_registry: RegistrySettings,
    /// The session settings of a registry or broker that `apply` creates. Only `apply` fills this in: an import has
    /// them in its registry or broker.
    pub new_sessions: GivenSessionSettings,
}

/// A kind of data that a source may list in full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourcePart {
    /// The set of devices.
    Devices,
    /// The labels of each device.
    Labels,
    /// The topic aliases of each device.
    TopicAliases,
    /// The certificates of each device.
    Certificates,
    /// The passwords of each device.
    Passwords,
}

impl SourcePart {
    pub const ALL: [Self; 5] =
        [Self::Devices, Self::Labels, Self::TopicAliases, Self::Certificates, Self::Passwords];

    /// The part's name in a fleet file.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Devices => "devices",
            Self::Labels => "labels",
            Self::TopicAliases => "topic_aliases",
            Self::Certificates => "certificates",
            Self::Passwords => "passwords",
        }
    }
}

impl ImportSource {
    /// The error message for an invalid source name.
    pub const NAME_RULE: &str = "must have 1 to 30 letters, digits and characters of ._-";

    /// Whether the text is a valid source name.
    pub fn is_name(text: &str) -> bool {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        (1..=SOURCE_CHARACTERS_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
    }

    /// Whether the file lists this part in full.
    pub fn has_all(&self, part: SourcePart) -> bool {
        self.complete.contains(&part)
    }

    /// Builds the ID of a password imported from this source.
    pub fn password_name(&self, digits: &str) -> String {
        format!("{PASSWORD_NAME}-{}-{digits}", self.name)
    }

    /// Whether a password ID belongs to this source.
    pub fn has_named(&self, password: &str) -> bool {
        let digits = password.rsplit('-').next().unwrap_or_default();
        digits.len() == PASSWORD_DIGITS && password == self.password_name(digits)
    }
}
