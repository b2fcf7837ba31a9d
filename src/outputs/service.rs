//! The interface through which the rest of the node manages outputs.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_background::task;
use rookery_egress::Egress;
use rookery_egress::failure::SendFailure;
use rookery_egress::secrets::Secrets;
use rookery_engine::domain::catalog::{Catalog, Command, OutputChange, Rejection, Resource};
use rookery_engine::domain::output::Output;
use rookery_engine::domain::queue::QueueId;
use rookery_engine::store::queues::QueueError;
use rookery_proto::rookery::node::v1::{OutputReports, output_reports};
use rookery_proto::rookery::outputs::v1::{NodeTest, PreviewResponse};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::alarm_problems::{self, AlarmProblemCache, AlarmRuleProblem};
use crate::backlog::OutputBacklogs;
use crate::dead_letters::{DeadLetterAction, DeadLetterPage, DeadLetters};
use crate::definition::Definition;
use crate::error::OutputError;
use crate::expression::STACK_BYTES;
use crate::health::OutputHealth;
use crate::host::OutputHost;
use crate::plan::{self, OutputPlan, WantedOutput};
use crate::preview::{self, PreviewInput};
use crate::supervisor::{HealthTable, supervise};
use crate::targets;
use crate::turns::thread_count;

/// The timeout for `output test`, just below the requesting node's five seconds.
const TEST_WAIT: Duration = Duration::from_millis(4500);
/// The time allowed for delivered messages to be acknowledged in the queue.
const SETTLING: Duration = Duration::from_millis(500);

/// Manages the cluster's outputs, and runs this node's share of them. Outputs have their own threads, so that
/// expressions and targets cannot delay clients or Raft.
pub struct Outputs {
    host: Arc<OutputHost>,
    health: HealthTable,
    alarm_problems: AlarmProblemCache,
    threads: Handle,
    previews: Arc<Semaphore>,
    is_stopping: watch::Sender<bool>,
    running: Mutex<Option<(Runtime, JoinHandle<()>)>>,
}

impl Drop for Outputs {
    fn drop(&mut self) {
        self.running.lock().take().into_iter().for_each(|(runtime, _)| runtime.shutdown_background());
    }
}

impl Outputs {
    /// Starts the output runtime and the supervisor.
    ///
    /// # Errors
    /// The threads cannot be started.
    pub fn start(egress: Arc<Egress>, memory_bytes_max: usize) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(thread_count())
            .thread_name("outputs")
            .thread_stack_size(STACK_BYTES)
            .enable_all()
            .build()?;
        let (host, health) = (Arc::new(OutputHost::new(egress, memory_bytes_max)), HealthTable::default());
        let (is_stopping, told) = watch::channel(false);
        let supervisor = runtime
            .spawn(task::essential("outputs", supervise(Arc::clone(&host), Arc::clone(&health), told)));
        Ok(Self {
            host,
            health,
            alarm_problems: AlarmProblemCache::default(),
            threads: runtime.handle().clone(),
            previews: Arc::new(Semaphore::new(preview::PREVIEWS_MAX)),
            is_stopping,
            running: Mutex::new(Some((runtime, supervisor))),
        })
    }

    /// The runtime for outgoing connections. It stops when `self` is dropped.
    pub fn threads(&self) -> &Handle {
        &self.threads
    }

    /// Waits briefly for batches in flight before shutdown, so that another node does not resend them.
    pub async fn stop(&self) {
        self.is_stopping.send_replace(true);
        let supervisor =
            self.running.lock().as_mut().map(|(_, it)| std::mem::replace(it, self.threads.spawn(async {})));
        if let Some(supervisor) = supervisor {
            let _ended = supervisor.await;
        }
    }

    /// Runs `work` on an output thread. Compiling an expression blocks for milliseconds, and needs a large stack.
    async fn aside<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, OutputError> {
        let threads = self.threads.clone();
        self.threads
            .spawn_blocking(move || threads.block_on(work))
            .await
            .map_err(|_stopped| OutputError::NotServing)
    }

    /// Validates a requested output against `catalog`, without changing anything.
    ///
    /// # Errors
    /// [`OutputError`].
    pub async fn plan(&self, catalog: Catalog, wanted: WantedOutput) -> Result<OutputPlan, OutputError> {
        let host = Arc::clone(&self.host);
        self.aside(Box::pin(async move { plan::plan(&host, &catalog, wanted).await })).await?
    }

    /// Builds the catalog command for a plan. Unless `is_real`, apply it only to a copy of the catalog.
    ///
    /// # Errors
    /// [`OutputError`].
    pub async fn command(&self, plan: &OutputPlan, is_real: bool) -> Result<Command, OutputError> {
        let (mut output, environment) = (plan.output.clone(), &self.host.environment);
        let put = |output| {
            Command::ChangeOutput(OutputChange::Put {
                output: Arc::new(output),
                partitions: environment.settings.partitions,
            })
        };
        environment.catalog.until_writable(&put(output.clone())).await?;
        if let Some(secrets) = plan.secrets.as_ref().filter(|_| is_real) {
            self.host.seal(&mut output, secrets).await?;
        }
        Ok(put(output))
    }

    /// Applies a change, and returns once it affects routing on all serving nodes.
    ///
    /// # Errors
    /// [`OutputError::Store`].
    pub async fn change(&self, command: &Command) -> Result<(), OutputError> {
        Ok(self.host.egress.change(command).await?)
    }

    /// The warnings about a stored output's settings.
    pub async fn setting_warnings(&self, output: Arc<Output>) -> Vec<String> {
        let catalog = self.host.environment.catalog.view();
        let warnings = self.aside(async move {
            let definition = Definition::of_stored(&output);
            definition.map(|it| it.setting_warnings(&catalog, &output.space)).unwrap_or_default()
        });
        warnings.await.unwrap_or_default().iter().map(ToString::to_string).collect()
    }

    /// The reasons for which an alarm rule may miss alarms, with the latest measurement in the cache.
    pub fn alarm_problems(&self, catalog: &Catalog, rule: &Output) -> Vec<AlarmRuleProblem> {
        self.alarm_problems_with(catalog, rule, self.alarm_problems.of_rule(rule))
    }

    /// As [`Self::alarm_problems`], with problems that the caller has just measured.
    pub fn alarm_problems_with(
        &self,
        catalog: &Catalog,
        rule: &Output,
        measured: Vec<AlarmRuleProblem>,
    ) -> Vec<AlarmRuleProblem> {
        alarm_problems::of_rule(&self.host.environment, catalog, rule, measured)
    }

    pub fn alarm_problem_cache(&self) -> &AlarmProblemCache {
        &self.alarm_problems
    }

    /// All alarm rules of the cluster.
    pub fn alarm_rules(&self) -> Vec<Arc<Output>> {
        self.host
            .environment
            .catalog
            .read(|it| it.outputs().filter(|it| it.alarm.is_some()).cloned().collect())
    }

    /// The backlogs of these outputs.
    pub async fn backlogs(&self, outputs: &[Arc<Output>]) -> OutputBacklogs {
        let environment = &self.host.environment;
        OutputBacklogs::of(&environment.queues, environment.catalog.read(Catalog::partition_count), outputs)
            .await
    }

    /// Checks that deleting an output loses nothing. The messages of an alarm rule are of no use without the rule.
    ///
    /// # Errors
    /// [`OutputError::HoldsMessages`], [`OutputError::HoldsAlarms`], or a partition does not respond.
    pub async fn check_empty(&self, output: &Arc<Output>) -> Result<(), OutputError> {
        if output.alarm.is_some() {
            let counts = self.host.environment.catalog.read(|catalog| catalog.alarm_counts(output));
            return match (counts.active(), counts.muted) {
                (0, 0) => Ok(()),
                (active, muted) => {
                    Err(OutputError::HoldsAlarms { name: output.name.to_string(), active, muted })
                }
            };
        }
        let check = async || {
            let backlogs = self.backlogs(std::slice::from_ref(output)).await;
            let backlog = backlogs.get(output);
            match backlogs.silent_partitions.first() {
                Some(&partition) => Err(QueueError::Unavailable { partition }.into()),
                None if backlog.waiting + backlog.dead == 0 => Ok(()),
                None => Err(OutputError::HoldsMessages {
                    name: output.name.to_string(),
                    waiting: backlog.waiting,
                    dead: backlog.dead,
                }),
            }
        };
        match check().await {
            Err(OutputError::HoldsMessages { dead: 0, .. }) => {
                sleep(SETTLING).await;
                check().await
            }
            verdict => verdict,
        }
    }

    /// Renders a sample message without sending it.
    ///
    /// # Errors
    /// [`OutputError::Invalid`].
    pub async fn preview(&self, question: PreviewInput) -> Result<PreviewResponse, OutputError> {
        let permit = Arc::clone(&self.previews).acquire_owned().await;
        let catalog = self.host.environment.catalog.view();
        let work = async move {
            // The task holds the permit, because it keeps running if the caller disconnects.
            let _permit = permit;
            preview::preview(&catalog, question)
        };
        Ok(self.aside(work).await??)
    }

    fn dead_letters<'a>(&'a self, output: &'a Output, ids: Vec<String>) -> DeadLetters<'a> {
        DeadLetters { host: &self.host, output, ids: ids.into_iter().collect() }
    }

    /// A page of the dead letters with these ids, or of all.
    ///
    /// # Errors
    /// [`OutputError`].
    pub async fn list_dead(
        &self,
        output: &Output,
        ids: Vec<String>,
        size: usize,
        token: &str,
    ) -> Result<DeadLetterPage, OutputError> {
        self.dead_letters(output, ids).list(size, token).await
    }

    /// Retries or deletes the dead letters with these ids, or all. Returns how many, and whether time ran out.
    ///
    /// # Errors
    /// [`OutputError`]; NOT_FOUND if there is none with any of the ids.
    pub async fn change_dead(
        &self,
        output: &Output,
        ids: Vec<String>,
        action: DeadLetterAction,
    ) -> Result<(u64, bool), OutputError> {
        if action == DeadLetterAction::Retry && output.alarm.is_some() {
            return Err(OutputError::NotRetryable { name: output.name.to_string() });
        }
        let first = ids.first().map(Into::into);
        match (self.dead_letters(output, ids).change(action).await?, first) {
            ((0, false), Some(id)) => Err(Rejection::NotFound { resource: Resource::DeadLetter, id }.into()),
            (done, _) => Ok(done),
        }
    }

    /// The health of each output on this node.
    pub fn health(&self) -> Vec<(QueueId, Arc<OutputHealth>)> {
        self.health.lock().iter().map(|(id, health)| (*id, Arc::clone(health))).collect()
    }

    /// How much of its disk space an output's backlog takes, from 0 to 1.
    pub fn fill(&self, id: QueueId) -> f64 {
        let environment = &self.host.environment;
        let space = environment.catalog.read(|catalog| Some(catalog.output_of_queue(id)?.space.clone()));
        space.and_then(|it| environment.spaces.find(&it)).map_or(0.0, |it| it.queue_allowance.fill(id))
    }

    /// Like [`Self::health`], as a response for another node. Only one report lists records, which bounds the size.
    pub fn reports(&self, ignored_names_of: Option<u64>) -> OutputReports {
        let report = |(id, health): (QueueId, Arc<OutputHealth>)| {
            let (failure, failing) = health.failing();
            let (problem, answer) = failure.map(|it| (it.problem, it.answer)).unwrap_or_default();
            let lists_records = ignored_names_of == Some(id.0);
            let revision = self.host.environment.catalog.read(|it| {
                it.output_of_queue(id).filter(|output| output.alarm.is_some()).map(|rule| rule.revision)
            });
            output_reports::Report {
                id: id.0,
                sent: health.sent.load(Ordering::Relaxed),
                skipped: health.skipped.load(Ordering::Relaxed),
                ignored: health.ignored.load(Ordering::Relaxed),
                ignored_rows: health.ignored_rows.load(Ordering::Relaxed),
                discarded: health.discarded.load(Ordering::Relaxed),
                ignored_names: if lists_records { health.ignored_names.list() } else { Vec::new() },
                unroutable: health.unroutable.load(Ordering::Relaxed),
                failing: failing as u64,
                fill_ppm: (self.fill(id) * 1e6) as u32,
                problem,
                answer,
                ..revision.map(|revision| health.alarms.report(revision)).unwrap_or_default()
            }
        };
        OutputReports { reports: self.health().into_iter().map(report).collect() }
    }

    /// Turns the output's failing messages on this node into dead letters. Returns the reports from before the skip.
    pub fn skip(&self, id: QueueId) -> OutputReports {
        let before = self.reports(None);
        self.health.lock().get(&id).into_iter().for_each(|health| health.skips.send_replace(()));
        before
    }

    /// Whether this node reaches the target of an output, and may write there.
    pub async fn test(&self, id: QueueId) -> NodeTest {
        let output = self.host.environment.catalog.read(|catalog| catalog.output_of_queue(id).cloned());
        self.test_target(output, None).await
    }

    /// Like [`Self::test`], for an output that has not been stored.
    pub async fn test_draft(&self, plan: OutputPlan) -> NodeTest {
        self.test_target(Some(Arc::new(plan.output)), plan.secrets).await
    }

    /// Without `secrets`, the stored ones are used.
    async fn test_target(&self, output: Option<Arc<Output>>, secrets: Option<Secrets>) -> NodeTest {
        let host = Arc::clone(&self.host);
        let tested = self.threads.spawn(async move {
            let output =
                output.ok_or_else(|| SendFailure::not_ready("node", "it does not know the output"))?;
            let health = Arc::new(OutputHealth::new(&output));
            let (_, target, secrets) = match secrets {
                Some(secrets) => targets::open_with(&host, &output, &health, secrets)?,
                None => targets::open(&host, &output, &health).await?,
            };
            let silent = || {
                SendFailure::not_ready(
                    "connect",
                    format_args!("the target does not answer within {TEST_WAIT:?}"),
                )
            };
            timeout(TEST_WAIT, target.test())
                .await
                .unwrap_or_else(|_| Err(silent()))
                .map_err(|it| it.without(secrets.values()))
        });
        match tested.await.unwrap_or_else(|_stopped| Err(SendFailure::not_ready("node", "it stops"))) {
            Ok(()) => NodeTest { ok: true, ..NodeTest::default() },
            Err(failure) => NodeTest {
                step: failure.step.to_owned(),
                problem: failure.to_string(),
                ..NodeTest::default()
            },
        }
    }
}
