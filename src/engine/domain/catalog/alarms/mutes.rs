//! The table of mutes.

use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use crate::domain::alarm::AlarmMute;
use crate::domain::fairness::UsageLedger;
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;

/// What a mute counts as stored bytes, without its texts.
const MUTE_BYTES: usize = 350;

/// What a mute is for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct MuteScope {
    pub registry: RegistryId,
    pub device: DeviceId,
    /// The name of the rule; empty for all rules.
    pub name: SmolStr,
}

impl MuteScope {
    pub(super) fn new(registry: &RegistryId, device: &DeviceId, name: &str) -> Self {
        Self { registry: registry.clone(), device: device.clone(), name: name.into() }
    }

    /// No scope precedes this one.
    pub(super) fn first() -> Self {
        Self::new(&RegistryId::new(""), &DeviceId::new(""), "")
    }
}

/// A mute holds until its end. Ticks remove it later.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct MuteTable {
    by_scope: OrdMap<MuteScope, AlarmMute>,
    by_end: OrdSet<(Timestamp, MuteScope)>,
    usage: UsageLedger,
}

impl MuteTable {
    pub(super) fn count(&self) -> usize {
        self.by_scope.len()
    }

    pub(super) fn usage(&self) -> &UsageLedger {
        &self.usage
    }

    pub(super) fn first_to_end(&self) -> Option<&(Timestamp, MuteScope)> {
        self.by_end.get_min()
    }

    pub(super) fn starting(&self, first: MuteScope) -> impl Iterator<Item = (&MuteScope, &AlarmMute)> {
        self.by_scope.range(first..)
    }

    pub(super) fn of_device<'a>(
        &'a self,
        registry: &'a RegistryId,
        device: &'a DeviceId,
    ) -> impl Iterator<Item = (&'a MuteScope, &'a AlarmMute)> {
        let later = self.starting(MuteScope::new(registry, device, ""));
        later.take_while(move |(scope, _)| scope.registry == *registry && scope.device == *device)
    }

    /// The latest end of the mutes that hold for a device under the rule with this name.
    pub(super) fn end_for(
        &self,
        registry: &RegistryId,
        device: &DeviceId,
        name: &str,
        now: Timestamp,
    ) -> Option<Timestamp> {
        if self.by_scope.is_empty() {
            return None;
        }
        let own = self.of_device(registry, device).filter(|(it, _)| it.name.is_empty() || it.name == name);
        own.map(|(_, mute)| mute.end).filter(|end| *end > now).max()
    }

    /// Sets or removes a mute, and returns the previous one. `folder` is that of the registry.
    pub(super) fn replace(
        &mut self,
        folder: &FolderId,
        scope: &MuteScope,
        mute: Option<&AlarmMute>,
    ) -> Option<AlarmMute> {
        let before = self.by_scope.remove(scope);
        if let Some(before) = &before {
            self.by_end.remove(&(before.end, scope.clone()));
        }
        if let Some(mute) = mute {
            self.by_end.insert((mute.end, scope.clone()));
            self.by_scope.insert(scope.clone(), mute.clone());
        }
        let bytes = |mute: Option<&AlarmMute>| {
            mute.map_or(0, |it| (MUTE_BYTES + it.muted_by.len() + it.comment.len()) as u64)
        };
        self.usage.replace(
            folder,
            &SpaceId::Registry(scope.registry.clone()),
            bytes(before.as_ref()),
            bytes(mute),
        );
        before
    }
}
