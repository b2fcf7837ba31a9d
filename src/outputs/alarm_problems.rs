//! The reasons for which an alarm rule may miss alarms.
//!
//! Every node knows at once whether a rule is paused or blocked. The other problems are *measured*: they come from the
//! partitions and from the [findings](crate::alarm_findings) of all nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_engine::actors::environment::Environment;
use rookery_engine::domain::catalog::{Catalog, Limit, Rejection};
use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::QueueId;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::queues::PartitionLoad;
use rookery_proto::rookery::node::v1::AlarmFindings;
use rookery_proto::rookery::node::v1::output_reports::Report;
use tokio::time::Instant;

use crate::alarm_findings::FINDING_LIFETIME;
use crate::backlog::OutputBacklog;
use crate::pace::now;

/// A rule lags once a message or review has waited this long, and gets a warning at the second time.
const LAGGING_S: u64 = 60;
const STALLED_S: u64 = 5 * 60;
/// How many messages must show the same thing before a rule counts as skipping.
const SKIPPED_MESSAGES: u64 = 10;
/// A rule on states is blocked once the stored bytes have no room for a new state of this size.
const STATE_BYTES: u64 = 1024;
/// How long measured problems are used without measuring again.
const CACHE_LIFETIME: Duration = Duration::from_secs(5);

/// The kind of an [`AlarmRuleProblem`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmProblemKind {
    /// The registry's messages are rejected. A device that waits for its PUBACK sends nothing more.
    Blocked,
    /// An operator has paused the rule.
    Paused,
    /// Messages or reviews wait, or their state is unknown.
    Lagging,
    /// Messages or alarms were lost within the last hour.
    Failing,
    /// The rule's settings seem not to fit its messages.
    Skipping,
}

impl AlarmProblemKind {
    pub const ALL: [Self; 5] = [Self::Blocked, Self::Paused, Self::Lagging, Self::Failing, Self::Skipping];

    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Blocked => "blocked",
            Self::Paused => "paused",
            Self::Lagging => "lagging",
            Self::Failing => "failing",
            Self::Skipping => "skipping",
        }
    }

    fn notice(self, message: impl Into<String>) -> AlarmRuleProblem {
        AlarmRuleProblem { kind: self, message: message.into(), is_warning: false }
    }

    fn warning(self, message: impl Into<String>) -> AlarmRuleProblem {
        AlarmRuleProblem { is_warning: true, ..self.notice(message) }
    }
}

/// One reason for which a rule may miss alarms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmRuleProblem {
    pub kind: AlarmProblemKind,
    /// Mentions nothing outside the rule's folder.
    pub message: String,
    /// Otherwise it is a notice, which does not fail `status --strict`.
    pub is_warning: bool,
}

/// What the partitions and nodes say about one rule.
pub struct RuleMeasurement<'a> {
    pub backlog: OutputBacklog,
    /// One from each node that has answered.
    pub reports: Vec<&'a Report>,
    /// Whether all nodes and partitions have answered.
    pub is_complete: bool,
    pub at: Timestamp,
}

impl RuleMeasurement<'_> {
    /// The measured problems.
    pub fn problems(&self) -> Vec<AlarmRuleProblem> {
        let skipping = self.skipping().into_iter().map(|message| AlarmProblemKind::Skipping.notice(message));
        self.lagging().into_iter().chain(self.failing()).chain(skipping).collect()
    }

    /// The keys that messages keep lacking.
    fn misspelled_keys(&self) -> Vec<String> {
        if self.reports.iter().any(|report| report.has_raise_value) {
            return Vec::new();
        }
        let warning = |(key, count): (&str, u64)| {
            format!(
                "alarm.raise: {count} messages lacked the key {key:?}, and none gave the condition a value; check \
                 the spelling"
            )
        };
        frequent(self.reports.iter().flat_map(|report| &report.missing_keys)).map(warning).collect()
    }

    fn findings(&self) -> impl Iterator<Item = &AlarmFindings> {
        self.reports.iter().filter_map(|report| report.alarm_findings.as_ref())
    }

    fn age_s(&self, time: Timestamp) -> u64 {
        self.at.seconds().saturating_sub(time.seconds())
    }

    fn lagging(&self) -> Option<AlarmRuleProblem> {
        let message_s = self.backlog.oldest_at.map_or(0, |time| self.age_s(time));
        let review_s = self.findings().map(|it| it.review_wait_s).max().unwrap_or_default();
        let (wait_s, subject) = (message_s, "message").max((review_s, "review"));
        let causes = [
            (wait_s >= LAGGING_S).then(|| format!("a {subject} has waited for {} min", wait_s / 60)),
            self.reports
                .iter()
                .find(|it| !it.problem.is_empty())
                .map(|it| format!("it is retrying: {}", it.problem)),
            (!self.is_complete).then(|| "a node or partition does not answer".to_owned()),
        ];
        let message = causes.into_iter().flatten().reduce(|all, cause| format!("{all}; {cause}"))?;
        Some(AlarmRuleProblem { kind: AlarmProblemKind::Lagging, message, is_warning: wait_s >= STALLED_S })
    }

    fn failing(&self) -> impl Iterator<Item = AlarmRuleProblem> {
        let kind = AlarmProblemKind::Failing;
        let is_recent =
            |time: Option<Timestamp>| time.is_some_and(|it| self.age_s(it) < FINDING_LIFETIME.as_secs());
        // A restarted node has forgotten its dead letters.
        let has_dead_letters =
            is_recent(self.backlog.oldest_dead_at) || self.findings().any(|it| it.has_dead_letters);
        let refusal = self.findings().map(|it| &it.refusal).find(|it| !it.is_empty());
        let problems = [
            is_recent(self.backlog.last_dropped_at)
                .then(|| kind.warning("its queue has dropped messages in the last hour")),
            refusal
                .map(|cause| kind.warning(format!("an alarm was refused in the last hour, because {cause}"))),
            has_dead_letters.then(|| {
                kind.notice(
                    "messages have become dead letters in the last hour; see `rookery output dead list`",
                )
            }),
        ];
        problems.into_iter().flatten()
    }

    /// Why the settings seem not to fit the messages. These are also warnings about the settings.
    pub fn skipping(&self) -> Vec<String> {
        let mut messages = self.misspelled_keys();
        if messages.is_empty() {
            messages.extend(frequent(self.findings().flat_map(|it| &it.unmatched_keys)).map(|(key, count)| {
                let key = if key.is_empty() { "a key".to_owned() } else { format!("the key {key:?}") };
                format!(
                    "alarm.raise: {count} payloads met one && term, and lacked {key} of another; all values must be \
                     in one message"
                )
            }));
        }
        let of_backends: u64 = self.findings().map(|it| it.backend_messages).sum();
        messages.extend((of_backends >= SKIPPED_MESSAGES).then(|| {
            format!(
                "{of_backends} messages of backends gave alarm.raise a value, but only devices have alarms; publish \
                 them as their devices with an output of the target `child`"
            )
        }));
        messages.extend(self.findings().any(|it| it.has_opposite_topics).then(|| {
            "two topics of a device gave opposite results for its one alarm; set alarm.key to an expression such as \
             topic, or to \"''\" if that is intended"
                .to_owned()
        }));
        messages
    }
}

/// The keys whose counts add up to [`SKIPPED_MESSAGES`].
fn frequent<'a>(counts: impl Iterator<Item = (&'a String, &'a u64)>) -> impl Iterator<Item = (&'a str, u64)> {
    let mut sums = BTreeMap::<&str, u64>::new();
    counts.for_each(|(key, count)| *sums.entry(key).or_default() += count);
    sums.into_iter().filter(|(_, sum)| *sum >= SKIPPED_MESSAGES)
}

/// The measured problems of each rule, with its revision at that time.
pub type MeasuredProblems = BTreeMap<QueueId, (u64, Vec<AlarmRuleProblem>)>;

/// The latest measurement, which all callers on a node share.
#[derive(Default)]
pub struct AlarmProblemCache {
    problems: Mutex<MeasuredProblems>,
    /// Held during a measurement.
    measured_at: tokio::sync::Mutex<Option<Instant>>,
}

impl AlarmProblemCache {
    /// Runs `measure`, unless the latest measurement is recent.
    pub async fn refresh(&self, measure: impl Future<Output = MeasuredProblems>) {
        let mut measured_at = self.measured_at.lock().await;
        if measured_at.is_none_or(|at| now() - at >= CACHE_LIFETIME) {
            let problems = measure.await;
            *self.problems.lock() = problems;
            *measured_at = Some(now());
        }
    }

    pub(crate) fn of_rule(&self, rule: &Output) -> Vec<AlarmRuleProblem> {
        let (revision, mut problems) = self.problems.lock().get(&rule.id).cloned().unwrap_or_default();
        problems.retain(|it| it.kind != AlarmProblemKind::Skipping || revision == rule.revision);
        problems
    }
}

/// All problems of a rule, given the `measured` ones. Other outputs have none.
pub(crate) fn of_rule(
    environment: &Environment,
    catalog: &Catalog,
    rule: &Output,
    mut measured: Vec<AlarmRuleProblem>,
) -> Vec<AlarmRuleProblem> {
    if rule.alarm.is_none() {
        return Vec::new();
    }
    let lacks_room = rule.intake.has_states() && !catalog.has_room_for_messages(&rule.space, STATE_BYTES);
    let of_states =
        "new and larger states are rejected, because the stored bytes are at their quota or fair share";
    let blocked = rejection_cause(environment, catalog, &rule.space)
        .map(|cause| format!("messages of the registry are rejected, because {cause}"))
        .or_else(|| lacks_room.then(|| of_states.to_owned()))
        .map(|message| AlarmProblemKind::Blocked.warning(message));
    let paused = rule
        .is_paused
        .then(|| AlarmProblemKind::Paused.warning("it changes no alarm until `rookery output resume`"));
    measured.retain(|it| it.kind != AlarmProblemKind::Lagging || !rule.is_paused);
    blocked.into_iter().chain(paused).chain(measured).collect()
}

/// Every node measures the whole cluster's queues, so this needs no other node.
fn rejection_cause(environment: &Environment, catalog: &Catalog, space: &SpaceId) -> Option<String> {
    let (queues, state) = (&environment.queues, environment.spaces.find(space));
    let allowance = state.map(|it| Arc::clone(&it.queue_allowance)).unwrap_or_default();
    let rejecting = catalog.outputs_of(space).filter(|output| output.intake.has_client_messages());
    if let Some(full) = allowance.full_output(&rejecting.map(|output| output.id).collect::<Vec<_>>()) {
        return Some(format!("output {} is full", catalog.output_of_queue(full)?.name));
    }
    let is_full = |partition: &u16| queues.load_for(*partition, &allowance) == PartitionLoad::Full;
    let cause = match queues.rejection((0..catalog.partition_count()).find(is_full)?, &allowance) {
        Rejection::TooMany { limit: Limit::FolderQuota(_), .. } => {
            "its folder has reached the quota queue_bytes"
        }
        Rejection::TooMany { limit: Limit::FairShare(_), .. } => {
            "its queues have used their fair share of the disk"
        }
        _ => "the disk of the queues is full",
    };
    Some(cause.to_owned())
}
