//! Creates, pauses, resumes, ends and rolls back rollouts.

use std::sync::Arc;

use smol_str::SmolStr;

use crate::domain::catalog::command::LogPosition;
use crate::domain::catalog::device_commands::mailbox_change::{MailboxChange, MailboxStep};
use crate::domain::catalog::entity::{Device, Resource};
use crate::domain::catalog::event::{Event, Outcome};
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::resources::registries::check_count;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::device_command::CommandId;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::rollout::change::{RollbackRequest, RolloutAction, RolloutChange};
use crate::domain::rollout::family::{RollbackPlan, RolloutLinks};
use crate::domain::rollout::progress::{Rollout, RolloutState};
use crate::domain::rollout::record::RolloutRecord;
use crate::domain::rollout::spec::RolloutPayload;
use crate::domain::timestamp::Timestamp;

/// The running and paused rollouts of one registry.
const UNFINISHED_MAX: u64 = 20;
/// Bulk changes are counted separately. One absent device keeps a bulk command open until the command expires.
const UNFINISHED_BULK_CHANGES_MAX: u64 = 1000;

impl Catalog {
    /// Checks that a rollout could be created. Returns the existing rollout if it has the same specification.
    ///
    /// # Errors
    /// [`Rejection`].
    pub fn check_new_rollout(&self, new: &Rollout) -> Result<Option<&Arc<Rollout>>, Rejection> {
        self.existing_registry(&new.registry)?;
        match self.rollout(&new.registry, &new.name) {
            Some(existing) if existing.spec == new.spec => return Ok(Some(existing)),
            Some(existing) if !existing.records.is_archived() => {
                return Err(Rejection::RolloutExists { name: new.name.clone() });
            }
            _ => {}
        }
        let is_missing =
            |name: &&SmolStr| self.rollout(&new.registry, name).is_none_or(|it| !it.records.is_complete());
        if let Some(missing) = new.references.iter().find(is_missing) {
            return Err(not_found(Resource::Rollout, missing));
        }
        let unfinished = self.rollouts_of(&new.registry).iter().filter(|it| !it.state.is_finished());
        let (max, limit) = match new.spec.bulk {
            true => (UNFINISHED_BULK_CHANGES_MAX, Limit::UnfinishedBulkChanges),
            false => (UNFINISHED_MAX, Limit::UnfinishedRollouts),
        };
        check_count(unfinished.filter(|it| it.spec.bulk == new.spec.bulk).count(), Some(max), limit)?;
        Ok(None)
    }

    pub(in crate::domain::catalog) fn change_rollout(
        &mut self,
        position: LogPosition,
        RolloutChange { registry, name, at, action }: RolloutChange,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        let mut rollout = match &action {
            RolloutAction::Create(new) => match self.check_new_rollout(new)? {
                Some(existing) => return Ok(Outcome::Rollout(Arc::clone(existing))),
                None => Rollout::clone(new),
            },
            _ => Rollout::clone(self.require_rollout(&registry, &name)?),
        };
        let (state, mut receivers) = (rollout.state, Vec::new());
        let is_holdable = self.has(Gate::HELD_BULK_COMMANDS) && rollout.is_bulk_command();
        if self.has(Gate::ROLLBACKS) && rollout.is_reversible() {
            rollout.records.keep_previous_values();
        }
        match action {
            RolloutAction::Rollback(request) => {
                return self.roll_back(&rollout, &request, (position, at), events);
            }
            // An archived rollout gives up its name, and the new rollout must come last.
            RolloutAction::Create(_) => {
                rollout.created_index = if self.has(Gate::DEFERRED_COMMANDS) { position.index } else { 0 };
                self.change_rollouts_of(&registry, |all| all.retain(|it| it.name != name))
            }
            RolloutAction::Steps { id, .. } if id != rollout.id || state.is_finished() => {
                return Ok(Outcome::Done);
            }
            RolloutAction::Steps { .. } | RolloutAction::Cancel if state == RolloutState::Canceling => {
                self.continue_canceling(&mut rollout, at, events);
            }
            RolloutAction::Steps { .. } if at >= rollout.expires_at() => {
                self.end_rollout(&mut rollout, RolloutState::Expired, at, events);
            }
            RolloutAction::Steps { steps, .. } => {
                receivers = self.apply_rollout_steps(&mut rollout, position, at, steps, events);
            }
            RolloutAction::Cancel if state == RolloutState::Canceled => {}
            RolloutAction::Approve { wave } => {
                if rollout.check_approval(wave)? {
                    resume(&mut rollout, false)?;
                }
            }
            _ if state.is_finished() || state == RolloutState::Canceling => {
                return Err(Rejection::RolloutFinished { name, state: state.as_str() });
            }
            RolloutAction::Cancel => self.end_rollout(&mut rollout, RolloutState::Canceled, at, events),
            RolloutAction::Pause if is_holdable && !rollout.holds_commands() => {
                rollout.state = RolloutState::PausedByOperator;
            }
            // Keep the reason of an earlier pause, which decides what resuming means.
            RolloutAction::Pause if state != RolloutState::Running => {}
            RolloutAction::Pause => rollout.state = RolloutState::PausedByOperator,
            RolloutAction::Resume { accept_failures } => {
                if self.has(Gate::EXPLICIT_APPROVALS) {
                    rollout.check_no_approval_needed()?;
                }
                if is_holdable && rollout.holds_commands() {
                    rollout.bulk.resumed_index = position.index;
                }
                resume(&mut rollout, accept_failures)?;
            }
        }
        let rollout = Arc::new(rollout);
        self.put_rollout(&rollout);
        // This comes last, because it reads and changes the stored records.
        for device in &receivers {
            self.hand_over(device, Some(at), events);
        }
        if rollout.state.is_finished() {
            self.discard_old_rollouts(&registry);
        }
        events.push(Event::RolloutChanged);
        Ok(Outcome::Rollout(rollout))
    }

    /// The family is found here, and not by the proposer, so that no concurrent retry escapes.
    fn roll_back(
        &mut self,
        target: &Rollout,
        request: &RollbackRequest,
        (position, at): (LogPosition, Timestamp),
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        let plan =
            RolloutLinks::new(self.rollouts_of(&target.registry)).plan_rollback(target, request, at)?;
        let rollback = match plan {
            RollbackPlan::Existing(existing) => return Ok(Outcome::Rollout(existing)),
            RollbackPlan::New(new) => Arc::new(Rollout { created_index: position.index, ..*new }),
        };
        for name in &rollback.references {
            let mut member = Rollout::clone(self.require_rollout(&target.registry, name)?);
            if !member.state.is_finished() {
                self.end_rollout(&mut member, RolloutState::Canceled, at, events);
            }
            member.rolled_back_by = Some(rollback.name.clone());
            self.put_rollout(&Arc::new(member));
        }
        self.put_rollout(&rollback);
        events.push(Event::RolloutChanged);
        Ok(Outcome::Rollout(rollback))
    }

    /// Freezes the records, and cancels the commands that started devices have not acknowledged.
    fn end_rollout(
        &mut self,
        rollout: &mut Rollout,
        state: RolloutState,
        at: Timestamp,
        events: &mut Vec<Event>,
    ) {
        (rollout.state, rollout.finished_at) = (state, Some(at));
        rollout.pending.waiting_for.clear();
        if !matches!(rollout.spec.payload, RolloutPayload::Command(_)) {
            return;
        }
        // A bulk command can be in every mailbox. Its copies expire by themselves, and are canceled in pieces.
        if rollout.spec.bulk {
            if state == RolloutState::Canceled {
                self.continue_canceling(rollout, at, events);
            }
            return;
        }
        for (_, device) in rollout.records.active_after(None).take_while(|(is_watched, _)| !is_watched) {
            if let Some(record) = rollout.records.get(device) {
                self.withdraw_command(device, record.command, at, events);
            }
        }
    }

    /// Cancels a command, unless the device has acknowledged it or it is gone.
    pub(super) fn withdraw_command(
        &mut self,
        device: &DeviceId,
        id: CommandId,
        at: Timestamp,
        events: &mut Vec<Event>,
    ) {
        let cancel = MailboxChange { device: device.clone(), id, at, step: MailboxStep::Cancel };
        let _too_late = self.change_mailbox(cancel, events);
    }

    /// Replaces the rollout with the same name, or adds this one as the newest.
    pub(super) fn put_rollout(&mut self, rollout: &Arc<Rollout>) {
        self.change_rollouts_of(&rollout.registry, |all| {
            match all.iter_mut().rfind(|it| it.name == rollout.name) {
                Some(known) => *known = Arc::clone(rollout),
                None => all.push(Arc::clone(rollout)),
            }
        });
    }

    /// Changes the stored version of a rollout.
    pub(super) fn change_stored_rollout(&mut self, rollout: &Rollout, change: impl FnOnce(&mut Rollout)) {
        self.change_rollouts_of(&rollout.registry, |all| {
            if let Some(stored) = all.iter_mut().rfind(|it| it.name == rollout.name) {
                change(Arc::make_mut(stored));
            }
        });
    }

    /// Changes the rollouts of a registry, which must still exist.
    pub(in crate::domain::catalog) fn change_rollouts_of(
        &mut self,
        registry: &RegistryId,
        change: impl FnOnce(&mut Vec<Arc<Rollout>>),
    ) {
        if let Some(folder) = self.folder_of_space(&SpaceId::Registry(registry.clone())).cloned() {
            self.rollouts.change(&folder, registry, change);
        }
    }

    /// Removes the records that unfinished rollouts have of a deleted device, when its ID is used again. The new device
    /// is then pending like any other, and the deleted one keeps its place in the wave. A bulk patch takes no
    /// new device, so it only marks the record, which a rollback then ignores.
    pub(in crate::domain::catalog) fn forget_predecessor(&mut self, device: &Device) {
        if !self.has(Gate::REUSED_DEVICE_IDS) || !self.has_unfinished_rollout(&device.registry_id) {
            return;
        }
        let open = self.rollouts_of(&device.registry_id).iter().filter(|it| !it.state.is_finished());
        let stale = open
            .filter(|it| !it.spec.bulk || self.has(Gate::ROLLBACKS) && it.is_reversible())
            .filter(|it| it.records.stored(&device.id).is_some());
        for mut rollout in stale.map(|it| Rollout::clone(it)).collect::<Vec<_>>() {
            let record = rollout.records.get(&device.id).copied();
            if let Some(record) = record.filter(|_| rollout.spec.bulk) {
                rollout.put_record(&device.id, RolloutRecord { start_index: 0, ..record });
            } else {
                let fills_wave = record.is_some_and(|it| !it.status.is_skipped());
                rollout.kept_places += u64::from(fills_wave && self.has(Gate::KEPT_WAVE_PLACES));
                rollout.remove_record(&device.id);
            }
            self.put_rollout(&Arc::new(rollout));
        }
    }

    /// Pauses the rollouts of a restored backup, because devices may have changed since the backup was taken.
    pub(in crate::domain::catalog) fn with_rollouts_paused(mut self) -> Self {
        let affected = self.unfinished_rollouts().filter(|it| it.state == RolloutState::Running);
        for rollout in affected.cloned().collect::<Vec<_>>() {
            self.put_rollout(&Arc::new(Rollout {
                state: RolloutState::PausedByRestore,
                ..Rollout::clone(&rollout)
            }));
        }
        self
    }

    /// Restores a rollout from a snapshot. Its records follow.
    pub(in crate::domain::catalog) fn insert_rollout(
        &mut self,
        rollout: &Arc<Rollout>,
    ) -> Result<(), Rejection> {
        self.existing_registry(&rollout.registry)?;
        if self.rollout(&rollout.registry, &rollout.name).is_some() {
            return Err(Rejection::RolloutExists { name: rollout.name.clone() });
        }
        self.put_rollout(rollout);
        Ok(())
    }

    /// Restores records from a snapshot. Their devices may have been deleted.
    pub(in crate::domain::catalog) fn insert_rollout_records(
        &mut self,
        registry: &RegistryId,
        name: &str,
        records: &[(DeviceId, RolloutRecord)],
    ) -> Result<(), Rejection> {
        let mut rollout = Rollout::clone(self.require_rollout(registry, name)?);
        for (device, record) in records {
            rollout.records.put(device, *record);
        }
        self.put_rollout(&Arc::new(rollout));
        Ok(())
    }
}

impl Rollout {
    /// Checks that resuming would not approve a wave.
    ///
    /// # Errors
    /// [`Rejection::WaveNotApproved`].
    pub fn check_no_approval_needed(&self) -> Result<(), Rejection> {
        if self.state == RolloutState::PausedForApproval {
            return Err(Rejection::WaveNotApproved {
                name: self.name.clone(),
                wave: u32::from(self.wave) + 2,
            });
        }
        Ok(())
    }

    /// Whether approving `wave`, from 0, opens that wave. `false` if it is open already, as after a repeated request.
    ///
    /// # Errors
    /// [`Rejection`] if the rollout does not wait for the approval of this wave.
    fn check_approval(&self, wave: u8) -> Result<bool, Rejection> {
        match wave.checked_sub(self.wave) {
            None | Some(0) => Ok(false),
            Some(1) if self.state == RolloutState::PausedForApproval => Ok(true),
            Some(_) => Err(Rejection::WaveNotAwaited {
                name: self.name.clone(),
                wave: u32::from(wave) + 1,
                current: u32::from(self.wave) + 1,
                state: self.state.as_str(),
            }),
        }
    }
}

fn resume(rollout: &mut Rollout, accept_failures: bool) -> Result<(), Rejection> {
    let total = rollout.records.total();
    match rollout.state {
        RolloutState::PausedForFailures if !accept_failures => {
            return Err(Rejection::FailuresNotAccepted { name: rollout.name.clone(), failed: total.failed });
        }
        RolloutState::PausedForApproval => rollout.wave += 1,
        _ => {}
    }
    if accept_failures {
        (rollout.accepted_failures, rollout.accepted_successes) = (total.failed, total.succeeded);
    }
    rollout.state = RolloutState::Running;
    Ok(())
}
