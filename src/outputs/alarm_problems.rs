//! The reasons for which an alarm rule may miss alarms.

use std::sync::Arc;

use rookery_engine::actors::environment::Environment;
use rookery_engine::domain::catalog::{Catalog, Limit, Rejection};
use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::store::queues::PartitionLoad;

/// The kind of an [`AlarmRuleProblem`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AlarmProblemKind {
    /// The registry's messages are rejected. A device that waits for its PUBACK sends nothing more.
    Blocked,
    /// An operator has paused the rule.
    Paused,
}

impl AlarmProblemKind {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Blocked => "blocked",
            Self::Paused => "paused",
        }
    }
}

/// One reason for which a rule may miss alarms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmRuleProblem {
    pub kind: AlarmProblemKind,
    /// Mentions nothing outside the rule's folder.
    pub message: String,
}

/// The problems of a rule. Other outputs have none.
pub(crate) fn of_rule(environment: &Environment, catalog: &Catalog, rule: &Output) -> Vec<AlarmRuleProblem> {
    if rule.alarm.is_none() {
        return Vec::new();
    }
    let blocked = rejection_cause(environment, catalog, &rule.space).map(|cause| AlarmRuleProblem {
        kind: AlarmProblemKind::Blocked,
        message: format!("messages of the registry are rejected, because {cause}"),
    });
    let paused = rule.is_paused.then(|| AlarmRuleProblem {
        kind: AlarmProblemKind::Paused,
        message: "it changes no alarm until `rookery output resume`".to_owned(),
    });
    blocked.into_iter().chain(paused).collect()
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
