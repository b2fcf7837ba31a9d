//! The table of outputs, and the changes that the log carries for it.

use std::sync::Arc;

use imbl::OrdMap;
use smol_str::SmolStr;

use crate::domain::output::Output;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;

/// A change to one output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OutputChange {
    /// Creates or updates an output. An update must have the next revision number, and keeps the paused state.
    Put {
        output: Arc<Output>,
        /// The number of partitions, if there are none yet.
        partitions: u16,
    },
    /// Pauses (`true`) or resumes an output.
    Pause(QueueId, bool),
    /// Deletes an output and its queued messages.
    Delete(QueueId),
    /// Deletes entries of [`Output::removed_filters`]. A later revision may have subscribed to them again, so the
    /// change applies only to `revision`.
    ForgetFilters { id: QueueId, revision: u64, filters: Vec<SmolStr> },
}

/// All outputs of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct OutputTable {
    pub(in crate::domain::catalog) by_name: OrdMap<(SpaceId, SmolStr), Arc<Output>>,
    pub(in crate::domain::catalog) by_id: OrdMap<QueueId, Arc<Output>>,
}

impl OutputTable {
    pub(in crate::domain::catalog) fn insert(&mut self, output: Arc<Output>) {
        self.by_name.insert((output.space.clone(), output.name.clone()), Arc::clone(&output));
        self.by_id.insert(output.id, output);
    }
}
