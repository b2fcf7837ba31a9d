//! Warnings about rollouts that have paused themselves.

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::rollout::progress::RolloutState;

use super::kind::WarningKind;
use super::set::{Affected, WarningSet};

/// Adds the rollouts that are paused for failures or for a quota.
pub fn add_halted(warnings: &mut WarningSet<'_>, catalog: &Catalog) {
    for rollout in catalog.unfinished_rollouts().filter(|rollout| rollout.state.is_halted()) {
        let (name, total) = (&rollout.name, rollout.records.total());
        let detail = match rollout.state {
            RolloutState::PausedForFailures => {
                format!("rollout {name}: {} of {} devices failed", total.failed, total.unskipped())
            }
            _ => format!("rollout {name}: a quota is reached"),
        };
        let registry = Principal::Registry(rollout.registry.clone());
        warnings.add(
            &WarningKind::ROLLOUT_PAUSED,
            Affected::Rollout(&registry, name.as_str()),
            total.failed,
            &detail,
        );
    }
}
