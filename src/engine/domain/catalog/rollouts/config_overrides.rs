//! Keeps unfinished rollouts from undoing a newer change of one device's config. From format 11 on.

use std::sync::Arc;

use crate::domain::catalog::command::{LogPosition, SetPermanent};
use crate::domain::catalog::event::{Event, Outcome};
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::domain::pattern::named_device;
use crate::domain::rollout::change::OverriddenRollout;

impl Catalog {
    /// Stores a config if it has the expected version, and then records its device in the rollouts.
    pub(in crate::domain::catalog) fn override_config(
        &mut self,
        position: LogPosition,
        (message, version): (SetPermanent, u64),
        rollouts: &[OverriddenRollout],
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        let (device, at) = (named_device(&message.topic).and_then(|id| self.device(id)).cloned(), message.at);
        let outcome = self.replace_stored(position, message, version, events)?;
        let Some(device) = device else { return Ok(outcome) };
        for OverriddenRollout { id, is_whole } in rollouts {
            let found = self.rollouts_of(&device.registry_id).iter().find(|it| it.id == *id);
            if let Some(rollout) = found.filter(|it| it.may_patch(&device.id)).map(Arc::clone) {
                self.change_stored_rollout(&rollout, |it| it.override_device(&device.id, *is_whole, at));
            }
        }
        Ok(outcome)
    }
}
