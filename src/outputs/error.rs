//! Why a call about an output fails.

use std::fmt::Display;

use rookery_engine::domain::catalog::Rejection;
use rookery_engine::store::StoreError;
use rookery_engine::store::queues::QueueError;

use crate::secrets::KeyRingError;

/// A key of an output breaks a rule.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {rule}")]
pub struct InvalidKey {
    /// Its path, such as `http.url`.
    pub key: String,
    /// The rule. It repeats no value that may be secret.
    pub rule: String,
}

impl InvalidKey {
    pub(crate) fn new(key: impl Into<String>, rule: impl Display) -> Self {
        Self { key: key.into(), rule: rule.to_string() }
    }

    /// The same, for a key that is below `parent`.
    pub(crate) fn within(self, parent: &str) -> Self {
        Self { key: format!("{parent}.{}", self.key), ..self }
    }
}

/// Why a call about an output fails.
#[derive(Debug, thiserror::Error)]
pub enum OutputError {
    /// A key is wrong.
    #[error(transparent)]
    Invalid(#[from] InvalidKey),
    /// The caller may not name this target.
    #[error(transparent)]
    Denied(InvalidKey),
    /// The catalog refuses the change, or cannot store it now.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A partition does not answer.
    #[error(transparent)]
    Queue(#[from] QueueError),
    /// Deleting it would lose messages.
    #[error(
        "output {name:?} holds {waiting} messages and {dead} dead letters; `output delete --discard` drops them"
    )]
    HoldsMessages {
        /// Its name.
        name: String,
        /// In its queue.
        waiting: u64,
        /// Set aside.
        dead: u64,
    },
    /// Secrets cannot be encrypted now.
    #[error(transparent)]
    Keys(#[from] KeyRingError),
    /// The node has no lease, or stops.
    #[error("this node does not serve now")]
    NotServing,
}

impl From<Rejection> for OutputError {
    fn from(rejection: Rejection) -> Self {
        Self::Store(StoreError::Rejected(rejection))
    }
}
