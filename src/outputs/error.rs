//! The errors of output management calls.

use rookery_egress::error::{InvalidKey, SettingsError};
use rookery_egress::secrets::KeyRingError;
use rookery_engine::domain::catalog::Rejection;
use rookery_engine::store::StoreError;
use rookery_engine::store::queues::QueueError;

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
    /// Deleting the rule would clear alarms.
    #[error(
        "alarm rule {name:?} has {active} active and {muted} muted alarms; `output delete --discard` clears them"
    )]
    HoldsAlarms {
        /// The rule's name.
        name: String,
        active: u64,
        muted: u64,
    },
    /// The dead letters belong to an alarm rule.
    #[error(
        "the dead letters of alarm rule {name:?} cannot be retried, because an old message would revert its \
         alarm; remove them with `output dead delete`"
    )]
    NotRetryable {
        /// The output's name.
        name: String,
    },
    /// Secrets cannot be encrypted now.
    #[error(transparent)]
    Keys(#[from] KeyRingError),
    /// The node has no lease, or is stopping.
    #[error("this node is not serving")]
    NotServing,
}

impl From<SettingsError> for OutputError {
    fn from(error: SettingsError) -> Self {
        match error {
            SettingsError::Invalid(error) => Self::Invalid(error),
            SettingsError::Store(error) => Self::Store(error),
            SettingsError::Keys(error) => Self::Keys(error),
            SettingsError::NotServing => Self::NotServing,
        }
    }
}

impl From<Rejection> for OutputError {
    fn from(rejection: Rejection) -> Self {
        Self::Store(StoreError::Rejected(rejection))
    }
}
