//! The source of an imported registry: what `rookery import` writes so that `rookery apply` can tell the devices, rules
//! and passwords of one source from all others.

/// The label with the name of the source that a device comes from.
pub const SOURCE_LABEL: &str = "import-source";

/// The label that imported devices with equal rights share.
pub const RIGHTS_LABEL: &str = "import-rights";

/// The note of every imported rule.
pub const RULE_NOTE: &str = "imported";

/// Longest name of a source: it is a part of the names of passwords.
pub const SOURCE_CHARACTERS_MAX: usize = 30;

/// The name of a generated password, and the beginning of that of an imported one.
pub const PASSWORD_NAME: &str = "imported";

/// Hex digits at the end of the name of an imported password. They change with its hash.
pub const PASSWORD_DIGITS: usize = 10;

/// The key `source` of a registry in a fleet file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ImportSource {
    /// Tells it from other sources of the same registry.
    pub name: String,
    /// What the file has completely, so that anything else of the kind is left from an earlier import.
    pub complete: Vec<SourcePart>,
}

/// Something that a source may describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourcePart {
    /// Which devices there are.
    Devices,
    /// The labels of each device.
    Labels,
    /// Its aliases.
    TopicAliases,
    /// Its certificates.
    Certificates,
    /// Its passwords.
    Passwords,
}

impl SourcePart {
    /// Every part.
    pub const ALL: [Self; 5] =
        [Self::Devices, Self::Labels, Self::TopicAliases, Self::Certificates, Self::Passwords];

    /// As it is written in a fleet file.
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
    /// What is asked of a name.
    pub const NAME_RULE: &str = "must have 1 to 30 letters, digits and characters of ._-";

    /// Whether a source can be called so.
    pub fn is_name(text: &str) -> bool {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        (1..=SOURCE_CHARACTERS_MAX).contains(&text.len()) && text.bytes().all(is_allowed)
    }

    /// Whether the file has all of this.
    pub fn has_all(&self, part: SourcePart) -> bool {
        self.complete.contains(&part)
    }

    /// The name of one of its passwords.
    pub fn password_name(&self, digits: &str) -> String {
        format!("{PASSWORD_NAME}-{}-{digits}", self.name)
    }

    /// Whether a password with this name is one of its own.
    pub fn has_named(&self, password: &str) -> bool {
        let digits = password.rsplit('-').next().unwrap_or_default();
        digits.len() == PASSWORD_DIGITS && password == self.password_name(digits)
    }
}
