//! Relates a new rollout or command to the unfinished rollouts of its registry.

use std::sync::Arc;

use rookery_engine::domain::address::CanonicalTopic;
use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::device_command::MailboxCommand;
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::rollout::progress::Rollout;
use rookery_engine::domain::twin;
use rookery_outputs::definition::local::LocalTargetKind;

use super::plan::{DeviceInView, PlanCache, RolloutPlan};
use super::survey::Survey;

/// A rollout that is ready to be created, and the older ones that its author must be warned about.
pub struct NewRollout {
    pub rollout: Rollout,
    /// The rollouts that a bulk patch contradicts.
    pub overrides: Vec<String>,
    /// The rollouts whose command can reach a device after this one.
    pub overtakes: Vec<String>,
    /// The pending devices that report through a gateway, and cannot receive the change.
    pub devices_via_gateway: u64,
}

impl NewRollout {
    /// Compares a rollout with the unfinished ones, and counts its devices. The thread needs the stack for expressions.
    pub fn new(view: Catalog, mut rollout: Rollout, plan: &RolloutPlan) -> Self {
        let (mut plans, mut overrides) = (PlanCache::default(), Vec::new());
        if plan.patch.is_some() {
            let open = view.rollouts_of(&rollout.registry).iter().filter(|it| !it.state.is_finished());
            for older in open.filter(|it| it.spec.has_target_of(&rollout.spec)) {
                if plans.get(older).is_some_and(|it| !it.contradicts(plan)) {
                    rollout.independent_of.push(older.id);
                } else if rollout.spec.bulk && !older.spec.bulk {
                    overrides.push(older.name.to_string());
                }
            }
        }
        let overtaken =
            rollout.template().map(|it| overtaken(&view, &rollout.registry, &it.subtopic, &it.key));
        let overtakes = overtaken.into_iter().flatten().map(|it| it.name.to_string()).collect();
        let (outputs, mut reachable) = (republishing_outputs(&view, &rollout), 0);
        let mut survey = Survey::new(view, Arc::new(rollout.clone()), rollout.created_at);
        survey.advance(&mut plans, usize::MAX, |plan, seen, _| {
            reachable += u64::from(is_republished_to_child(&outputs, plan, seen));
        });
        let rollout = Rollout { initial_matches: survey.pending.devices, pending: survey.pending, ..rollout };
        Self { rollout, overrides, overtakes, devices_via_gateway: survey.devices_via_gateway - reachable }
    }
}

/// The outputs that may pass a rollout's change on to gateways. Waves wait for a device to be online, which a child
/// never is.
fn republishing_outputs(catalog: &Catalog, rollout: &Rollout) -> Vec<Arc<Output>> {
    if !rollout.spec.immediate {
        return Vec::new();
    }
    let space = SpaceId::Registry(rollout.registry.clone());
    let outputs = catalog.outputs_of(&space);
    outputs
        .filter(|output| LocalTargetKind::of(output) == Some(LocalTargetKind::Republish))
        .cloned()
        .collect()
}

/// Whether the device is a child, and one of `outputs` takes the config that the plan changes.
fn is_republished_to_child(outputs: &[Arc<Output>], plan: &RolloutPlan, seen: DeviceInView<'_>) -> bool {
    let DeviceInView { catalog, device, .. } = seen;
    let Some((part, _)) = &plan.patch else { return false };
    !outputs.is_empty()
        && catalog.reports_via_gateway(device)
        && CanonicalTopic::parse(&twin::topic(&device.id, Kind::Config, part), &device.registry_id).is_ok_and(
            |topic| outputs.iter().any(|output| catalog.takes(&output.space, &output.intake, &topic)),
        )
}

/// The rollouts whose command can reach a device after a single command that the device has just been sent.
pub fn overtaken_by_command(catalog: &Catalog, device: &Device, command: &MailboxCommand) -> Vec<String> {
    let subtopic = command.subtopic.as_deref().unwrap_or_default();
    let is_unsent = |rollout: &&Arc<Rollout>| match rollout.records.stored(&device.id) {
        Some(record) => rollout.spec.bulk && (record.status.is_active() || record.status.is_unstarted()),
        None => rollout.admits_device(device.created_at),
    };
    let overtaken = overtaken(catalog, &device.registry_id, subtopic, &command.key);
    overtaken.into_iter().filter(is_unsent).map(|it| it.name.to_string()).collect()
}

/// The unfinished rollouts on a subtopic that a new command neither replaces by key nor follows in the mailbox.
fn overtaken<'a>(
    catalog: &'a Catalog,
    registry: &RegistryId,
    subtopic: &str,
    key: &str,
) -> Vec<&'a Arc<Rollout>> {
    let is_overtaken = |rollout: &&Arc<Rollout>| {
        let is_replaced = rollout.has_key(key);
        let is_ahead = rollout.spec.bulk && !rollout.state.is_paused() && !rollout.bulk.has_deferred;
        !rollout.state.is_finished()
            && rollout.template().is_some_and(|it| it.subtopic == subtopic)
            && !is_replaced
            && !is_ahead
    };
    catalog.rollouts_of(registry).iter().filter(is_overtaken).collect()
}
