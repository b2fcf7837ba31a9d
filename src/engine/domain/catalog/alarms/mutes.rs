//! The table of mutes, and its listing.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use imbl::{OrdMap, OrdSet};
use smol_str::SmolStr;

use super::alarm_query::AlarmFilter;
use crate::domain::alarm::AlarmMute;
use crate::domain::catalog::queries::page::{PAGE_SIZE_MAX, PageError, PageRequest};
use crate::domain::catalog::state::Catalog;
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

    fn token(&self) -> String {
        URL_SAFE_NO_PAD.encode(format!("{}/{}/{}", self.registry, self.device, self.name))
    }

    fn of_token(token: &str) -> Option<Self> {
        let text = String::from_utf8(URL_SAFE_NO_PAD.decode(token).ok()?).ok()?;
        let [registry, device, name] = text.split('/').collect::<Vec<_>>()[..] else { return None };
        Some(Self::new(&RegistryId::new(registry), &DeviceId::new(device), name))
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

#[derive(Debug, Clone, Copy)]
pub struct ListedMute<'a> {
    pub registry: &'a RegistryId,
    pub device: &'a DeviceId,
    /// The name of the rule; empty for all rules.
    pub name: &'a str,
    pub mute: &'a AlarmMute,
}

#[derive(Debug, Default)]
pub struct AlarmMutePage<'a> {
    pub mutes: Vec<ListedMute<'a>>,
    /// Empty on the last page.
    pub next_page_token: String,
}

impl Catalog {
    /// A page of the mutes that hold, by registry, device and name. Only the filter's registry and device count.
    ///
    /// # Errors
    /// [`PageError`].
    pub fn list_alarm_mutes(
        &self,
        filter: &AlarmFilter,
        is_visible: impl Fn(&RegistryId) -> bool,
        now: Timestamp,
        page_size: i64,
        page_token: &str,
    ) -> Result<AlarmMutePage<'_>, PageError> {
        let size = PageRequest::parse(page_size, PAGE_SIZE_MAX, "")?.size;
        let mut first = match page_token {
            "" => MuteScope::first(),
            token => MuteScope::of_token(token).ok_or(PageError::BadToken)?,
        };
        if let Some(registry) = &filter.registry {
            first = first.max(MuteScope::new(registry, &DeviceId::new(""), ""));
        }
        let mut selected = (self.alarms.mutes.starting(first))
            .take_while(|(scope, _)| filter.registry.as_ref().is_none_or(|only| *only == scope.registry))
            .filter(|(scope, mute)| {
                mute.end > now
                    && filter.device.as_ref().is_none_or(|only| *only == scope.device)
                    && is_visible(&scope.registry)
            });
        let mutes = (selected.by_ref().take(size))
            .map(|(MuteScope { registry, device, name }, mute)| ListedMute { registry, device, name, mute })
            .collect();
        let next_page_token = selected.next().map(|(scope, _)| scope.token()).unwrap_or_default();
        Ok(AlarmMutePage { mutes, next_page_token })
    }
}
