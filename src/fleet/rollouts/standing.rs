//! Where one device stands in the rollouts of its registry. The thread needs the stack for expressions.

use std::sync::Arc;

use rookery_engine::domain::address::DEVICES;
use rookery_engine::domain::device_command::CommandStatus;
use rookery_engine::domain::resolve::TopicOptions;
use rookery_engine::domain::rollout::progress::{Rollout, RolloutState};
use rookery_engine::domain::rollout::record::RolloutStatus;

use super::candidates::{Candidates, Eligibility};
use super::plan::{DeviceInView, PlanCache};
use super::round::target_topic;
use crate::diagnosis::rollouts::{RolloutFacts, RolloutStanding};

/// The most rollouts to report for one device.
const REPORTED_MAX: usize = 20;

/// The rollouts that a device has yet to finish, or has failed. Named rollouts come first, and then the newest.
pub fn rollouts_of(seen: DeviceInView<'_>, topics: TopicOptions) -> Vec<RolloutFacts> {
    let all = seen.catalog.rollouts_of(&seen.device.registry_id);
    let mut ordered: Vec<_> = all.iter().enumerate().rev().collect();
    ordered.sort_by_key(|(_, rollout)| rollout.spec.bulk);
    let mut plans = PlanCache::default();
    let facts = ordered.into_iter().filter_map(|(index, rollout)| {
        let is_open = !rollout.state.is_finished();
        let standing = match status_in(rollout, seen) {
            Some(RolloutStatus::Started) if is_held(rollout, seen) => RolloutStanding::Paused,
            Some(status) if status.is_active() && is_open => RolloutStanding::Recorded(status),
            Some(status) if is_open_failure(status, rollout, &all[index + 1..], seen) => {
                RolloutStanding::Recorded(status)
            }
            None if is_open => obstacle(rollout, seen, topics, &mut plans)?,
            _ => return None,
        };
        Some(RolloutFacts { name: rollout.name.to_string(), standing })
    });
    facts.take(REPORTED_MAX).collect()
}

/// Whether a device will get the change of an unfinished rollout that has not started it yet.
pub fn is_pending(rollout: &Rollout, seen: DeviceInView<'_>, plans: &mut PlanCache) -> bool {
    let eligibility = Candidates::new(seen.catalog, rollout, plans).map(|it| it.eligibility(seen));
    matches!(eligibility, Some(Eligibility::Next | Eligibility::Behind(_)))
}

/// Whether a device's copy of a paused bulk command is unsent.
fn is_held(rollout: &Rollout, seen: DeviceInView<'_>) -> bool {
    let record = rollout
        .records
        .get(&seen.device.id)
        .filter(|_| rollout.state.is_paused() && rollout.holds_commands());
    let command = record.and_then(|it| seen.catalog.require_command(&seen.device.id, it.command).ok());
    command.is_some_and(|it| it.status == CommandStatus::Waiting)
}

fn status_in(rollout: &Rollout, seen: DeviceInView<'_>) -> Option<RolloutStatus> {
    rollout.record_of(&seen.device.id, seen.device.created_at).map(|record| record.status)
}

/// A failure is history once a newer rollout, such as a retry or rollback, has succeeded on the same part or subtopic.
fn is_open_failure(
    status: RolloutStatus,
    rollout: &Rollout,
    newer: &[Arc<Rollout>],
    seen: DeviceInView<'_>,
) -> bool {
    let repairs = |it: &Arc<Rollout>| {
        (rollout.spec.bulk || !it.spec.bulk || it.is_rollback)
            && it.spec.has_target_of(&rollout.spec)
            && status_in(it, seen) == Some(RolloutStatus::Succeeded)
    };
    status.is_failed() && status != RolloutStatus::Replaced && !newer.iter().any(repairs)
}

/// Why a device has not started; `None` if it is not pending.
fn obstacle(
    rollout: &Rollout,
    seen: DeviceInView<'_>,
    topics: TopicOptions,
    plans: &mut PlanCache,
) -> Option<RolloutStanding> {
    let DeviceInView { catalog, device, .. } = seen;
    let topic = target_topic(&rollout.spec, device);
    let eligibility = match rollout.records.unstarted(&device.id) {
        Some(record) if record.status == RolloutStatus::Deferred => Eligibility::Next,
        _ => Candidates::new(catalog, rollout, plans)?.eligibility(seen),
    };
    Some(match eligibility {
        Eligibility::NotPending | Eligibility::Unknown(_) | Eligibility::Overridden => return None,
        _ if rollout.state == RolloutState::Canceling => return None,
        Eligibility::Behind(older) => RolloutStanding::Behind(older.first()?.name.to_string()),
        _ if rollout.state.is_paused() => RolloutStanding::Paused,
        _ if rollout.spec.immediate => RolloutStanding::NoRoom,
        _ if catalog.connections_of(device).next().is_none() => RolloutStanding::Offline,
        _ if catalog.connections_of(device).any(|it| catalog.subscribes_to(it, &topic, topics)) => {
            RolloutStanding::NoRoom
        }
        Eligibility::Next => RolloutStanding::Unsubscribed(topic.replacen(
            &format!("{DEVICES}/{}", device.id),
            "$me/device",
            1,
        )),
    })
}
