//! The node services that outputs use: dialling, queue commands and the encryption of secrets.

use std::sync::Arc;

use rookery_egress::Egress;
use rookery_egress::secrets::{KeyRingError, Secrets};
use rookery_engine::actors::environment::Environment;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::queue::command::{QueueBatch, QueueCommand};
use rookery_engine::store::Urgency;
use tokio::sync::{Semaphore, oneshot};

use crate::alarm_window::AlarmEventWindow;
use crate::definition::split::binding;
use crate::memory_pool::MemoryPool;
use crate::turns::RenderThreads;

/// How many commands with new alarms a node has under way. A measurement of the memory does not see them yet.
const GROWING_COMMANDS_MAX: usize = 8;

pub(crate) struct OutputHost {
    pub environment: Arc<Environment>,
    pub egress: Arc<Egress>,
    pub memory: Arc<MemoryPool>,
    pub render_threads: RenderThreads,
    pub alarm_events: AlarmEventWindow,
    pub alarm_growth: Semaphore,
}

impl OutputHost {
    pub fn new(egress: Arc<Egress>, memory_bytes_max: usize) -> Self {
        let environment = Arc::clone(&egress.environment);
        let render_threads = RenderThreads::new(environment.budget());
        Self {
            environment,
            egress,
            memory: MemoryPool::new(memory_bytes_max),
            render_threads,
            alarm_events: AlarmEventWindow::default(),
            alarm_growth: Semaphore::new(GROWING_COMMANDS_MAX),
        }
    }

    /// Submits commands to a partition, in order. The result is true once they are applied, or false if this node's
    /// `epoch` ends first. The commands are submitted even if the result is not awaited.
    pub fn submit(
        &self,
        partition: u16,
        epoch: u64,
        commands: Vec<QueueCommand>,
    ) -> impl Future<Output = bool> + use<> {
        let (sender, applied) = oneshot::channel();
        let batch = QueueBatch { stamp: self.environment.catalog.read(Catalog::stamp), commands };
        self.environment.queues.submit_awaited(partition, epoch, &batch, Urgency::Immediate, move || {
            sender.send(()).unwrap_or_default()
        });
        async move { applied.await.is_ok() }
    }

    /// Like [`Self::submit`], for bookkeeping that can share a commit with the next messages.
    pub fn submit_in_background(&self, partition: u16, epoch: u64, commands: Vec<QueueCommand>) {
        let batch = QueueBatch { stamp: self.environment.catalog.read(Catalog::stamp), commands };
        self.environment.queues.submit(partition, epoch, &batch, Urgency::Background);
    }

    /// Encrypts the secrets of an output.
    pub async fn seal(&self, output: &mut Output, secrets: &Secrets) -> Result<(), KeyRingError> {
        output.secrets = self.egress.seal(secrets, &binding_of(output)).await?;
        Ok(())
    }

    /// Decrypts the secrets of an output.
    pub async fn open(&self, output: &Output) -> Result<Secrets, KeyRingError> {
        self.egress.open(&output.secrets, &binding_of(output)).await
    }
}

fn binding_of(output: &Output) -> String {
    binding(&output.settings())
}
