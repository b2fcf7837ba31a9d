//! The newer changes that have overridden a rollout, with the number of devices for each.
//!
//! A record refers to a change by a small number, so that a million records need no copy of a name.

use std::sync::Arc;

use smol_str::SmolStr;

use super::record::{RolloutRecord, RolloutStatus};

/// The most changes that one rollout names. Further changes are counted under the empty name.
const NAMED_MAX: usize = 1000;

/// One newer change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct OverridingChange {
    /// The name of a rollout or bulk change. Empty for changes to single devices.
    pub name: SmolStr,
    /// The devices for which this change has overridden the rollout.
    pub devices: u64,
    /// How many of these devices lack a part of the rollout's patch.
    pub partly: u64,
}

/// The overriding changes of one rollout. The counts outlive the records.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Overrides(Arc<Vec<OverridingChange>>);

impl Overrides {
    /// Restores the result of [`Self::all`].
    pub fn new(changes: Vec<OverridingChange>) -> Self {
        Self(Arc::new(changes))
    }

    /// All changes, including those that count no device.
    pub fn all(&self) -> &[OverridingChange] {
        &self.0
    }

    /// The number under which records refer to a change. Adds the change if it is new.
    pub fn number_of(&mut self, name: &str) -> u16 {
        let find = |name: &str| self.0.iter().position(|it| it.name == name);
        let name = if self.0.len() < NAMED_MAX || find(name).is_some() { name } else { "" };
        let position = find(name).unwrap_or(self.0.len());
        if position == self.0.len() {
            let change = OverridingChange { name: name.into(), ..OverridingChange::default() };
            Arc::make_mut(&mut self.0).push(change);
        }
        u16::try_from(position + 1).unwrap_or(0)
    }

    /// The name of the change that a record refers to; empty if there is none.
    pub fn name_for(&self, record: &RolloutRecord) -> &str {
        self.position(record).map_or("", |position| self.0[position].name.as_str())
    }

    fn position(&self, record: &RolloutRecord) -> Option<usize> {
        usize::from(record.overridden_by).checked_sub(1).filter(|it| *it < self.0.len())
    }

    /// Adds a record to the counts with `1`, or removes it with `-1`.
    pub(super) fn count(&mut self, record: &RolloutRecord, difference: i64) {
        let Some(position) = self.position(record).filter(|_| record.status.is_overridden()) else { return };
        let change = &mut Arc::make_mut(&mut self.0)[position];
        change.devices = change.devices.saturating_add_signed(difference);
        if record.status == RolloutStatus::PartlyOverridden {
            change.partly = change.partly.saturating_add_signed(difference);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_beyond_the_limit_share_the_empty_name() {
        let mut overrides = Overrides::default();
        let numbers: Vec<_> = (0..NAMED_MAX + 2).map(|it| overrides.number_of(&format!("c{it}"))).collect();
        assert_eq!(numbers[NAMED_MAX - 1..], [1000, 1001, 1001]);
        assert_eq!([overrides.number_of("c0"), overrides.number_of("")], [1, 1001]);
    }
}
