//! The errors of validating and storing settings.

use std::fmt::Display;

use rookery_engine::store::StoreError;

use crate::secrets::KeyRingError;

/// An invalid setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {rule}")]
pub struct InvalidKey {
    /// The setting's path, such as `http.url`.
    pub key: String,
    /// The violated rule. Never quotes a value that may be secret.
    pub rule: String,
}

impl InvalidKey {
    pub fn new(key: impl Into<String>, rule: impl Display) -> Self {
        Self { key: key.into(), rule: rule.to_string() }
    }

    /// Prefixes the path with `parent`.
    pub fn within(self, parent: &str) -> Self {
        Self { key: format!("{parent}.{}", self.key), ..self }
    }
}

/// Fails with `rule` unless the condition holds.
pub fn require(holds: bool, key: &str, rule: impl Display) -> Result<(), InvalidKey> {
    if holds { Ok(()) } else { Err(InvalidKey::new(key, rule)) }
}

/// Why settings cannot be stored.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// A setting is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidKey),
    /// The catalog refuses the change, or cannot store it now.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Secrets cannot be encrypted or decrypted now.
    #[error(transparent)]
    Keys(#[from] KeyRingError),
    /// The node is stopping.
    #[error("this node is not serving")]
    NotServing,
}
