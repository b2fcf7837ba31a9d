//! The errors of output management calls.

use std::fmt::Display;

use rookery_engine::domain::catalog::Rejection;
use rookery_engine::store::StoreError;
use rookery_engine::store::queues::QueueError;

use crate::secrets::KeyRingError;

/// An invalid output setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {rule}")]
pub struct InvalidKey {
    /// The setting's path, such as `http.url`.
    pub key: String,
    /// The violated rule. Never quotes a value that may be secret.
    pub rule: String,
}

impl InvalidKey {
    pub(crate) fn new(key: impl Into<String>, rule: impl Display) -> Self {
        Self { key: key.into(), rule: rule.to_string() }
    }

    /// Prefixes the path with `parent`.
    pub(crate) fn within(self, parent: &str) -> Self {
        Self { key: format!("{parent}.{}", self.key), ..self }
    }
}

/// Why an output management call failed.
#[derive(Debug, thiserror::Error)]
pub enum OutputError {
    /// A setting is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidKey),
    /// The caller is not allowed to use this target.
    #[error(transparent)]
    Denied(InvalidKey),
    /// The catalog refuses the change, or cannot store it now.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A partition does not answer.
    #[error(transparent)]
    Queue(#[from] QueueError),
    /// Deleting the output would lose messages.
    #[error(
        "output {name:?} holds {waiting} messages and {dead} dead letters; `output delete --discard` drops them"
    )]
    HoldsMessages {
        /// The output's name.
        name: String,
        /// The number of queued messages.
        waiting: u64,
        /// The number of dead letters.
        dead: u64,
    },
    /// Secrets cannot be encrypted now.
    #[error(transparent)]
    Keys(#[from] KeyRingError),
    /// The node has no lease, or is stopping.
    #[error("this node is not serving")]
    NotServing,
}

impl From<Rejection> for OutputError {
    fn from(rejection: Rejection) -> Self {
        Self::Store(StoreError::Rejected(rejection))
    }
}
