//! Folder quotas, and the byte usage of each space and folder.

use imbl::{OrdMap, OrdSet};

use crate::domain::fairness::{FolderQuotas, UsageLedger};
use crate::domain::id::{DeviceId, FolderId};
use crate::domain::timestamp::Timestamp;

/// Only `quotas` is part of a snapshot. The other fields are derived.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct UsageTable {
    /// A folder without quotas is absent.
    pub(in crate::domain::catalog) quotas: OrdMap<FolderId, FolderQuotas>,
    pub(in crate::domain::catalog) stored_bytes: UsageLedger,
    pub(super) pending_command_bytes: UsageLedger,
    pub(super) finished_command_bytes: UsageLedger,
    /// For each device with finished commands, when the oldest of them finished.
    pub(in crate::domain::catalog) oldest_finished: OrdSet<(FolderId, Timestamp, DeviceId)>,
}
