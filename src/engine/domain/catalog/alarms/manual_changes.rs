//! What people do to alarms: acknowledge, clear and mute them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::alarm_change::{AlarmAction, AlarmMuteChange, ChangedAlarm, ManualAlarmChange};
use super::mutes::MuteScope;
use super::transitions::SeriesChange;
use crate::domain::alarm::event::{AlarmClearReason, AlarmEventKind};
use crate::domain::alarm::{AlarmAcknowledgement, AlarmId, AlarmKey, AlarmMute, AlarmSeries, AlarmState};
use crate::domain::catalog::entity::Resource;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::output::Output;
use crate::domain::principal::SpaceId;
use crate::domain::timestamp::Timestamp;

impl Catalog {
    fn require_rule(&self, registry: &RegistryId, name: &str) -> Result<&Arc<Output>, Rejection> {
        let output = self.require_output(&SpaceId::Registry(registry.clone()), name).ok();
        output.filter(|it| it.alarm.is_some()).ok_or_else(|| not_found(Resource::AlarmRule, name))
    }

    pub(super) fn change_by_hand(
        &mut self,
        change: &ManualAlarmChange,
        events: &mut Vec<Event>,
    ) -> Result<Vec<ChangedAlarm>, Rejection> {
        let ManualAlarmChange { registry, name, devices, ids, action, at } = change;
        let (rule, has_keys) = (self.require_rule(registry, name)?, self.has(Gate::ALARM_KEYS));
        let (rule, is_reviewed) = (rule.id, has_keys && rule.intake.has_reviewable_topics());
        let mut changed = Vec::new();
        let selections =
            devices.iter().map(|it| (it, None)).chain(ids.iter().map(|id| (&id.device, Some(id))));
        for (device, id) in selections {
            let keys = self.change_series(rule, device, Some(*at), events, |series| {
                let alarm = series.alarm.as_ref()?;
                if id.is_some_and(|id| *id != AlarmId::of(name, device, &series.key, alarm)) {
                    return None;
                }
                match (action, alarm.state()) {
                    (AlarmAction::Acknowledge { by }, AlarmState::Raised) => {
                        series.acknowledge(AlarmAcknowledgement { at: *at, by: by.clone() })
                    }
                    (AlarmAction::Clear, state) if has_keys || state.is_active() => {
                        series.is_cleared_by_hand = is_reviewed || series.newest.is_some();
                        Some(SeriesChange::clearing(series.take_alarm(), AlarmClearReason::Manual))
                    }
                    _ => None,
                }
            });
            changed.extend(keys.into_iter().map(|key| ChangedAlarm {
                device: device.clone(),
                name: name.clone(),
                key,
            }));
        }
        Ok(changed)
    }

    pub(super) fn change_mutes(
        &mut self,
        change: &AlarmMuteChange,
        events: &mut Vec<Event>,
    ) -> Result<Vec<ChangedAlarm>, Rejection> {
        let AlarmMuteChange { registry, name, devices, mute, at } = change;
        self.existing_registry(registry)?;
        let devices: BTreeSet<_> = devices.iter().collect();
        // A mute outlasts its rule, and can still be ended then.
        let is_named = |device: &&DeviceId| {
            self.alarms.mutes.of_device(registry, device).any(|(it, _)| it.name == *name)
        };
        if !name.is_empty() && (mute.is_some() || !devices.iter().any(is_named)) {
            self.require_rule(registry, name)?;
        }
        let unknown = devices.iter().find(|id| self.device_of_registry(registry, id.as_str()).is_none());
        if let Some(unknown) = unknown.filter(|_| mute.is_some()) {
            return Err(not_found(Resource::Device, unknown.as_str()));
        }
        let space = SpaceId::Registry(registry.clone());
        let rules: Vec<_> = self.outputs_of(&space).filter(|it| it.alarm.is_some()).cloned().collect();
        let mut changed = Vec::new();
        for device in devices {
            let scopes = match mute.is_none() && name.is_empty() {
                true => self.mute_scopes_of(registry, device),
                false => vec![MuteScope::new(registry, device, name)],
            };
            for scope in scopes {
                let before = self.replace_mute(&scope, mute.as_ref());
                if mute.is_some() || before.is_some_and(|it| it.end > *at) {
                    changed.push(ChangedAlarm {
                        device: scope.device,
                        name: scope.name,
                        key: AlarmKey::default(),
                    });
                }
            }
            for rule in &rules {
                let end = self.alarms.mutes.end_for(registry, device, &rule.name, *at);
                self.change_series(rule.id, device, Some(*at), events, |series| series.follow_mute(end, *at));
            }
        }
        Ok(changed)
    }

    fn mute_scopes_of(&self, registry: &RegistryId, device: &DeviceId) -> Vec<MuteScope> {
        self.alarms.mutes.of_device(registry, device).map(|(scope, _)| scope.clone()).collect()
    }

    /// Leaves the alarms as they are. A registry with mutes has devices, and therefore exists.
    pub(super) fn replace_mute(&mut self, scope: &MuteScope, mute: Option<&AlarmMute>) -> Option<AlarmMute> {
        let folder = &self.registries.get(&scope.registry)?.attributes.folder_id;
        self.alarms.mutes.replace(folder, scope, mute)
    }

    pub(in crate::domain::catalog) fn remove_mutes_of(&mut self, registry: &RegistryId, device: &DeviceId) {
        for scope in self.mute_scopes_of(registry, device) {
            self.replace_mute(&scope, None);
        }
    }
}

impl AlarmSeries {
    fn acknowledge(&mut self, acknowledgement: AlarmAcknowledgement) -> Option<SeriesChange> {
        let alarm = self.alarm.as_mut()?;
        alarm.activation.as_mut()?.acknowledgement = Some(Arc::new(acknowledgement));
        Some(SeriesChange::Event(AlarmEventKind::Acknowledged, alarm.clone()))
    }

    /// `end` is that of the mutes that hold from `at` on. Without any, a muted alarm is left to the rule's timers,
    /// because the reading that clears it may still be queued.
    fn follow_mute(&mut self, end: Option<Timestamp>, at: Timestamp) -> Option<SeriesChange> {
        let before = self.alarm.clone();
        let activation = self.alarm.as_mut()?.activation.as_mut()?;
        activation.muted_until = Some(end.or_else(|| Some(activation.muted_until?.min(at)))?);
        activation.acknowledgement = None;
        Some(SeriesChange::clearing(before, AlarmClearReason::Muted))
    }
}
