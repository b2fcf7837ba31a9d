//! Metrics of rollouts.

use rookery_engine::domain::rollout::progress::RolloutState;
use rookery_engine::observe::metrics::Sample;
use rookery_engine::store::CatalogHandle;

/// The gauges describe the whole cluster, and are equal on all nodes.
pub fn samples(catalog: &CatalogHandle) -> Vec<Sample> {
    let view = catalog.view();
    let count =
        |has: fn(RolloutState) -> bool| view.unfinished_rollouts().filter(|it| has(it.state)).count() as u64;
    let totals = || view.unfinished_rollouts().map(|rollout| rollout.records.total());
    vec![
        Sample::gauge(
            "rollouts_running",
            "Running rollouts of the whole cluster",
            count(|it| it == RolloutState::Running),
        ),
        Sample::gauge(
            "rollouts_paused",
            "Rollouts that are paused for any reason",
            count(RolloutState::is_paused),
        ),
        Sample::gauge(
            "rollouts_halted",
            "Rollouts that are paused for failures or for a quota",
            count(RolloutState::is_halted),
        ),
        Sample::gauge(
            "rollout_devices_active",
            "Started and watched devices of unfinished rollouts",
            totals().map(|it| it.started + it.watching).sum(),
        ),
        Sample::gauge(
            "rollout_devices_failed",
            "Failed devices of unfinished rollouts",
            totals().map(|it| it.failed).sum(),
        ),
        Sample::gauge(
            "rollout_records",
            "Device records of all rollouts; see `quotas.rollout_records_max`",
            view.rollout_record_count(),
        ),
        Sample::counter(
            "rollout_signals_dropped",
            "Device events that the leader had no room for, and left to the next scan",
            catalog.rollout_inbox().dropped(),
        ),
    ]
}
