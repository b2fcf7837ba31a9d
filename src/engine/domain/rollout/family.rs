//! Finds the rollouts that one rollback undoes, and plans that rollback. From format 12 on.
//!
//! Two rollouts are *linked* if an expression of one reads the other. A rollout's *family* is everything linked to it,
//! in either direction, with the same part and patch: its retries and continuations, and their original.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use smol_str::SmolStr;

use super::change::RollbackRequest;
use super::progress::{PendingCount, Rollout, RolloutState};
use super::spec::{NAME_CHARACTERS_MAX, RolloutPayload, RolloutSpec};
use crate::domain::timestamp::Timestamp;

/// The patch of a rollback that gives each device its own previous values. No other rollout has an empty patch.
const OWN_VALUES: &str = "{}";

/// Why a rollout cannot be rolled back.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RollbackError {
    #[error("rollout {0:?} sends a command, which cannot be rolled back: cancel it instead")]
    Command(SmolStr),
    #[error("rollout {0:?} is a rollback: to repeat the original change, start it under a new name")]
    Rollback(SmolStr),
    #[error(
        "the device records of rollout {0:?} were discarded: cancel its unfinished retries, and set the old values \
         with twin set --where"
    )]
    Discarded(SmolStr),
    #[error(
        "rollout {0:?} has no previous values, because it started in an older data format or they exceeded 4 MiB: \
         give the old values with --config"
    )]
    NoPreviousValues(SmolStr),
    #[error(
        "the rollout was already rolled back with other values: to change the same devices again, use twin set \
         --where 'rollout({0:?}) == \"succeeded\"'"
    )]
    OtherValues(SmolStr),
}

/// The answer to a request for a rollback.
#[derive(Debug)]
pub enum RollbackPlan {
    /// The request was repeated.
    Existing(Arc<Rollout>),
    /// A bulk change whose `references` are the family, oldest first.
    New(Box<Rollout>),
}

/// The links between the rollouts of one registry, which are identified by their positions.
pub struct RolloutLinks<'a> {
    /// Oldest first.
    all: &'a [Arc<Rollout>],
    positions: BTreeMap<&'a str, usize>,
    neighbors: Vec<Vec<usize>>,
}

impl<'a> RolloutLinks<'a> {
    /// `all` are the rollouts of a registry, oldest first.
    pub fn new(all: &'a [Arc<Rollout>]) -> Self {
        let (mut positions, mut neighbors) = (BTreeMap::<&str, usize>::new(), vec![Vec::new(); all.len()]);
        for (position, rollout) in all.iter().enumerate() {
            // A later rollout with a referenced name has only reused that name.
            for &older in rollout.references.iter().filter_map(|name| positions.get(name.as_str())) {
                neighbors[older].push(position);
                neighbors[position].push(older);
            }
            positions.insert(rollout.name.as_str(), position);
        }
        Self { all, positions, neighbors }
    }

    /// The named rollouts and those that links lead to, oldest first. Links lead only through rollouts that `passes`.
    fn linked_to(&self, names: &[SmolStr], passes: impl Fn(&Rollout) -> bool) -> Vec<&'a Arc<Rollout>> {
        let all = self.all;
        let mut due: Vec<usize> =
            names.iter().filter_map(|it| self.positions.get(it.as_str())).copied().collect();
        let mut found = BTreeSet::new();
        while let Some(position) = due.pop() {
            if !all[position].is_rollback && passes(&all[position]) && found.insert(position) {
                due.extend(&self.neighbors[position]);
            }
        }
        found.into_iter().map(|position| &all[position]).collect()
    }

    fn rollback_named(&self, name: &str) -> Option<&'a Arc<Rollout>> {
        let all = self.all;
        self.positions.get(name).map(|position| &all[*position]).filter(|it| it.is_rollback)
    }

    /// A rollback that was canceled or has expired can be started again.
    fn is_rolled_back(&self, rollout: &Rollout) -> bool {
        let was_stopped =
            |it: &Arc<Rollout>| matches!(it.state, RolloutState::Canceled | RolloutState::Expired);
        rollout
            .rolled_back_by
            .as_ref()
            .is_some_and(|name| !self.rollback_named(name).is_some_and(was_stopped))
    }

    /// Plans the rollback of `target` and its family.
    ///
    /// # Errors
    /// [`RollbackError`].
    pub fn plan_rollback(
        &self,
        target: &Rollout,
        request: &RollbackRequest,
        at: Timestamp,
    ) -> Result<RollbackPlan, RollbackError> {
        let RolloutPayload::Patch { part, .. } = &target.spec.payload else {
            return Err(RollbackError::Command(target.name.clone()));
        };
        if target.is_rollback {
            return Err(RollbackError::Rollback(target.name.clone()));
        }
        let patch = request.config.as_deref().unwrap_or(OWN_VALUES).to_owned();
        let spec = RolloutSpec::bulk_change(RolloutPayload::Patch { part: part.clone(), patch }, None);
        if let Some(name) = target.rolled_back_by.as_ref().filter(|_| self.is_rolled_back(target)) {
            return match self.rollback_named(name) {
                None => Err(RollbackError::Discarded(name.clone())),
                Some(it) if request.config.is_some() && it.spec.payload != spec.payload => {
                    Err(RollbackError::OtherValues(name.clone()))
                }
                Some(it) => Ok(RollbackPlan::Existing(Arc::clone(it))),
            };
        }
        let mut family =
            self.linked_to(std::slice::from_ref(&target.name), |it| it.spec.payload == target.spec.payload);
        family.retain(|it| !self.is_rolled_back(it));
        if let Some(member) = family.iter().find(|it| !it.records.is_complete()) {
            return Err(RollbackError::Discarded(member.name.clone()));
        }
        if let Some(member) =
            family.iter().find(|it| request.config.is_none() && !it.records.has_previous_values())
        {
            return Err(RollbackError::NoPreviousValues(member.name.clone()));
        }
        let name = self.free_name(family.first().map_or(&target.name, |it| &it.name));
        Ok(RollbackPlan::New(Box::new(Rollout {
            references: family.iter().map(|it| it.name.clone()).collect(),
            is_rollback: true,
            initial_matches: request.devices,
            pending: PendingCount { devices: request.devices, at, ..PendingCount::default() },
            ..Rollout::new(request.id, target.registry.clone(), name, spec, at)
        })))
    }

    /// `FIRST-rollback`, or else `FIRST-rollback-2`, and so on.
    fn free_name(&self, first: &str) -> SmolStr {
        let name = |number: usize| {
            let suffix = if number == 1 { "-rollback".to_owned() } else { format!("-rollback-{number}") };
            format!("{}{suffix}", &first[..first.floor_char_boundary(NAME_CHARACTERS_MAX - suffix.len())])
        };
        let free = (1..=self.all.len() + 1).map(name).find(|it| !self.positions.contains_key(it.as_str()));
        free.expect("there are more names than rollouts").into()
    }

    /// The linked rollouts that a rollback does not undo, including discarded ones. Omits those that had finished
    /// before the family began.
    pub fn uncovered_by(&self, rollback: &Rollout) -> Vec<SmolStr> {
        let (family, others): (Vec<_>, Vec<_>) = self
            .linked_to(&rollback.references, |_| true)
            .into_iter()
            .partition(|it| rollback.references.contains(&it.name));
        let begun_at = family.first().map(|it| it.created_at);
        let discarded: BTreeSet<&SmolStr> = family
            .iter()
            .flat_map(|it| &it.references)
            .filter(|name| !self.positions.contains_key(name.as_str()))
            .collect();
        let others = others.into_iter().filter(|it| {
            !self.is_rolled_back(it) && (it.finished_at.is_none() || it.finished_at >= begun_at)
        });
        discarded.into_iter().chain(others.map(|it| &it.name)).cloned().collect()
    }
}

impl Rollout {
    /// Whether this is a rollback that gives each device its own previous values, instead of one patch.
    pub fn restores_own_values(&self) -> bool {
        self.is_rollback
            && matches!(&self.spec.payload, RolloutPayload::Patch { patch, .. } if patch == OWN_VALUES)
    }

    /// Whether a rollback of `older` would need this rollout's records, because it is a retry or a continuation.
    pub fn continues(&self, older: &Self) -> bool {
        self.references.contains(&older.name)
            && self.template().is_none()
            && self.spec.payload == older.spec.payload
            && !self.is_rollback
            && self.rolled_back_by.is_none()
    }
}
