//! Lists mutes.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::alarm_query::AlarmFilter;
use super::mutes::MuteScope;
use crate::domain::alarm::AlarmMute;
use crate::domain::catalog::queries::page::{PAGE_SIZE_MAX, PageError, PageRequest};
use crate::domain::catalog::state::Catalog;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::timestamp::Timestamp;

impl MuteScope {
    fn token(&self) -> String {
        URL_SAFE_NO_PAD.encode(format!("{}/{}/{}", self.registry, self.device, self.name))
    }

    fn of_token(token: &str) -> Option<Self> {
        let text = String::from_utf8(URL_SAFE_NO_PAD.decode(token).ok()?).ok()?;
        let [registry, device, name] = text.split('/').collect::<Vec<_>>()[..] else { return None };
        Some(Self::new(&RegistryId::new(registry), &DeviceId::new(device), name))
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
