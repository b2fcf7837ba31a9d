//! The errors of the store.

use rookery_cluster::{ClusterStartError, CommandOutcome, ProposeError, ReadError, UnavailableReason};

use super::features::Feature;
use crate::domain::catalog::Rejection;

/// Why a change was not made, or not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The change violates the catalog's rules. Nothing changed.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// Too many changes are waiting for the disk. Nothing changed; retry later.
    #[error("too many changes are waiting to be stored: {queued_commands} commands of {queued_bytes} bytes")]
    Overloaded {
        /// The number of queued commands.
        queued_commands: usize,
        /// The total size of the queued commands.
        queued_bytes: usize,
    },
    /// The change is too large to be stored as one. Nothing changed.
    #[error("the change has {bytes} bytes (at most {bytes_max} can be stored at once)")]
    TooLarge {
        /// The size of the change.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// Nodes of an older release could not read the change. Nothing changed.
    #[error(
        "{what} need format {needed}, and the cluster still writes format {written}: upgrade all its nodes, and remove \
         cluster.hold_format if it is set"
    )]
    OldFormat {
        /// The feature that needs a newer format.
        what: &'static str,
        /// The first format with that feature.
        needed: u32,
        /// The cluster's current format.
        written: u32,
    },
    /// The disk is full. Nothing changed; the node accepts changes again when space returns.
    #[error("disk is full: {free_bytes} bytes free, {reserve_bytes} are kept in reserve")]
    StorageFull {
        /// Bytes free.
        free_bytes: u64,
        /// Bytes that must stay free.
        reserve_bytes: u64,
    },
    /// The cluster has no leader, or this node cannot reach it. Retry later.
    #[error("no leader can be reached")]
    NoLeader {
        /// Whether the change may still take effect.
        may_have_applied: bool,
    },
    /// The node cannot store now.
    #[error("cannot store now: {reason}")]
    Unavailable {
        /// A human-readable reason.
        reason: String,
        /// Whether the change may still take effect.
        may_have_applied: bool,
    },
    /// The local catalog may lack changes that other nodes have acknowledged. Retry later.
    #[error("this node's catalog may be stale: {0}")]
    NotCurrent(#[from] ReadError),
    /// The node is shutting down. Nothing changed.
    #[error("node is shutting down")]
    Closing,
}

impl StoreError {
    /// The error for a feature that format `written` lacks.
    pub fn unsupported(feature: Feature, written: u32) -> Self {
        Self::OldFormat { what: feature.name, needed: feature.format, written }
    }

    /// Like `from`, but maps transient rejections to [`Self::Unavailable`].
    pub(super) fn of_rejection(rejection: Rejection) -> Self {
        match rejection {
            Rejection::PartMissing | Rejection::SpoolFull => {
                Self::Unavailable { reason: rejection.to_string(), may_have_applied: false }
            }
            _ => Self::Rejected(rejection),
        }
    }

    /// Whether the change may have taken effect, or may still do so, although this error was returned.
    pub const fn may_have_applied(&self) -> bool {
        matches!(
            self,
            Self::NoLeader { may_have_applied: true } | Self::Unavailable { may_have_applied: true, .. }
        )
    }
}

impl From<ProposeError> for StoreError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Overloaded { queued_commands, queued_bytes, .. } => {
                Self::Overloaded { queued_commands, queued_bytes }
            }
            ProposeError::CommandTooLarge { bytes, max } => Self::TooLarge { bytes, bytes_max: max },
            ProposeError::StorageFull { free_bytes, reserve_bytes } => {
                Self::StorageFull { free_bytes, reserve_bytes }
            }
            ProposeError::Unavailable { reason: UnavailableReason::NoLeader, outcome } => {
                Self::NoLeader { may_have_applied: outcome == CommandOutcome::Unknown }
            }
            ProposeError::Unavailable { reason, outcome } => Self::Unavailable {
                reason: reason.to_string(),
                may_have_applied: outcome == CommandOutcome::Unknown,
            },
            ProposeError::Closing => Self::Closing,
        }
    }
}

/// Why the store could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The data directory or its files cannot be used.
    #[error(transparent)]
    Start(#[from] ClusterStartError),
    /// The same, with advice for the operator.
    #[error("{error}. {remedy}")]
    Advised { error: Box<ClusterStartError>, remedy: String },
}

impl OpenError {
    /// Adds the way back to an error about the directory `storage`. Blocks on disk.
    pub fn with_remedy(error: ClusterStartError, storage: &std::path::Path) -> Self {
        match super::directory::remedies::for_error(&error, storage) {
            Some(remedy) => Self::Advised { error: Box::new(error), remedy },
            None => Self::Start(error),
        }
    }

    /// Names `cluster.hold_format` as the way back, if that setting can be why the node cannot read its data.
    #[must_use]
    pub fn with_held_format(self, held: Option<u32>) -> Self {
        match (self, held.filter(|held| *held < super::FORMATS.newest())) {
            (Self::Advised { error, .. }, Some(held))
                if matches!(*error, ClusterStartError::Raft { .. } | ClusterStartError::Restore { .. }) =>
            {
                let remedy = format!(
                    "cluster.hold_format limits this node to format {held}, but a cluster never returns to an older \
                     format. If the cluster has switched to a newer one, remove that setting and start the node again"
                );
                Self::Advised { error, remedy }
            }
            (other, _) => other,
        }
    }

    /// Whether this process is a clone of a running node, which no restart can change.
    pub fn is_clone(&self) -> bool {
        matches!(
            self,
            Self::Start(ClusterStartError::Duplicate(rookery_cluster::DuplicateNode::Cloned { .. }))
        )
    }
}
