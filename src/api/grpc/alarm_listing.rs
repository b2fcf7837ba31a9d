//! The alarms, counts, problems and mutes that one caller has selected, and may see.

use std::sync::Arc;

use rookery_engine::clock;
use rookery_engine::domain::alarm::Alarm;
use rookery_engine::domain::alarm::event::AlarmNotice;
use rookery_engine::domain::catalog::{AlarmCounts, AlarmFilter, Catalog, ListedAlarm};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_outputs::Outputs;
use rookery_proto::rookery::devices::v1 as pb;

use crate::api::convert::timestamp;
use crate::api::error::ApiError;

pub struct AlarmListing {
    pub token: Arc<ApiToken>,
    pub filter: AlarmFilter,
}

impl AlarmListing {
    /// An empty registry, device or rule name selects all.
    ///
    /// # Errors
    /// NOT_FOUND for a wrong ID, because an empty list would mean that all is well.
    pub fn new(
        catalog: &Catalog,
        token: Arc<ApiToken>,
        registry: &str,
        device: &str,
        name: &str,
    ) -> Result<Self, ApiError> {
        let mut filter =
            AlarmFilter { name: (!name.is_empty()).then(|| name.into()), ..AlarmFilter::default() };
        if !registry.is_empty() {
            filter.registry = Some(catalog.require_registry(registry)?.id.clone());
        }
        if !device.is_empty() {
            filter.device = Some(catalog.require_device(device)?.id.clone());
        }
        Ok(Self { token, filter })
    }

    pub fn allows(&self, catalog: &Catalog, action: ApiAction, registry: &str) -> bool {
        catalog.registry(registry).is_some_and(|it| self.token.allows_in(&it.attributes.folder_id, action))
    }

    fn is_visible(&self, catalog: &Catalog) -> impl Fn(&RegistryId) -> bool {
        move |registry: &RegistryId| self.allows(catalog, ApiAction::Read, registry.as_str())
    }

    /// The alarms of a page, and the token of the next one.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for a wrong size or token.
    pub fn page(
        &self,
        catalog: &Catalog,
        size: i64,
        token: &str,
    ) -> Result<(Vec<pb::Alarm>, String), ApiError> {
        let page = catalog.list_alarms(&self.filter, self.is_visible(catalog), size, token)?;
        let to_pb = |listed: &ListedAlarm<'_>| {
            let registry = listed.device.registry_id.as_str();
            pb::Alarm {
                id: listed.id().to_string(),
                registry_id: registry.to_owned(),
                device_id: listed.device.id.to_string(),
                device_name: listed.device.name.to_string(),
                name: listed.name.to_owned(),
                key: listed.key.as_str().to_owned(),
                severity: listed.severity.as_str().to_owned(),
                ..own_fields(listed.alarm, self.allows(catalog, ApiAction::ReadMessages, registry))
            }
        };
        Ok((page.alarms.iter().map(to_pb).collect(), page.next_page_token))
    }

    /// The alarm after an event, if the caller has selected it and may see it.
    pub fn of_event(&self, notice: &AlarmNotice) -> Option<pb::Alarm> {
        let AlarmFilter { registry, device, name, .. } = &self.filter;
        let is_selected = registry.as_ref().is_none_or(|it| *it == notice.registry)
            && device.as_ref().is_none_or(|it| *it == notice.device)
            && name.as_ref().is_none_or(|it| *it == notice.name)
            && self.token.allows_in(&notice.folder, ApiAction::Read);
        is_selected.then(|| pb::Alarm {
            id: notice.id().to_string(),
            registry_id: notice.registry.to_string(),
            device_id: notice.device.to_string(),
            device_name: notice.device_name.to_string(),
            name: notice.name.to_string(),
            key: notice.key.as_str().to_owned(),
            severity: notice.severity().as_str().to_owned(),
            state: notice.kind.as_str().to_owned(),
            reason: notice.kind.clearing().map(|(reason, _)| reason.as_str().to_owned()),
            ..own_fields(&notice.alarm, self.token.allows_in(&notice.folder, ApiAction::ReadMessages))
        })
    }

    pub fn counts(&self, catalog: &Catalog) -> pb::AlarmCounts {
        let AlarmCounts { critical, warning, info, muted, .. } =
            catalog.count_alarms(&self.filter, self.is_visible(catalog));
        pb::AlarmCounts { critical, warning, info, muted }
    }

    /// Call `refresh_alarm_problems` first.
    pub fn problems(&self, catalog: &Catalog, outputs: &Outputs) -> Vec<pb::AlarmProblem> {
        let mut problems = Vec::new();
        for rule in catalog.alarm_rules(&self.filter, self.is_visible(catalog)) {
            problems.extend(outputs.alarm_problems(catalog, rule).into_iter().map(|problem| {
                pb::AlarmProblem {
                    registry_id: rule.space.as_str().to_owned(),
                    name: rule.name.to_string(),
                    kind: problem.kind.as_str().to_owned(),
                    message: problem.message,
                }
            }));
        }
        problems
    }

    /// A page of the mutes that hold now.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for a wrong size or token.
    pub fn mutes(
        &self,
        catalog: &Catalog,
        size: i64,
        token: &str,
    ) -> Result<pb::ListAlarmMutesResponse, ApiError> {
        let page =
            catalog.list_alarm_mutes(&self.filter, self.is_visible(catalog), clock::now(), size, token)?;
        let mutes = page.mutes.iter().map(|listed| pb::AlarmMute {
            registry_id: listed.registry.to_string(),
            device_id: listed.device.to_string(),
            device_name: catalog
                .device(listed.device.as_str())
                .map(|it| it.name.to_string())
                .unwrap_or_default(),
            name: listed.name.to_owned(),
            end_time: Some(timestamp(listed.mute.end)),
            muted_by: listed.mute.muted_by.to_string(),
            comment: listed.mute.comment.to_string(),
        });
        Ok(pb::ListAlarmMutesResponse { mutes: mutes.collect(), next_page_token: page.next_page_token })
    }
}

/// The fields that do not depend on the alarm's rule, device and key.
fn own_fields(alarm: &Alarm, is_reader: bool) -> pb::Alarm {
    pb::Alarm {
        state: alarm.state().as_str().to_owned(),
        labels: alarm.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        start_time: alarm.start_time().map(timestamp),
        raised_time: alarm.raised_time().map(timestamp),
        acknowledged_time: alarm.acknowledgement().map(|it| timestamp(it.at)),
        acknowledged_by: alarm.acknowledgement().map(|it| it.by.to_string()).unwrap_or_default(),
        fields: is_reader.then(|| alarm.fields_json().to_owned()),
        ..pb::Alarm::default()
    }
}
