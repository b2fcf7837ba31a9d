//! What a runner and its batches work with.

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_engine::domain::output::Output;
use tokio::sync::{Notify, watch};

use super::lanes::Lanes;
use crate::health::OutputHealth;
use crate::host::OutputHost;
use crate::record::Renderer;
use crate::secrets::Secrets;
use crate::targets::contract::OutputTarget;

/// One revision of an output, in one epoch of this node.
pub(super) struct RunnerState {
    pub host: Arc<OutputHost>,
    pub output: Arc<Output>,
    pub epoch: u64,
    pub health: Arc<OutputHealth>,
    pub renderer: Renderer,
    pub target: Box<dyn OutputTarget>,
    /// Only to keep them out of what a target has said.
    pub secrets: Secrets,
    pub lanes: Mutex<Lanes>,
    /// Tells the runner that its lanes have changed.
    pub changed: Notify,
    /// Becomes true when no further attempt may begin.
    pub is_stopping: watch::Sender<bool>,
}
