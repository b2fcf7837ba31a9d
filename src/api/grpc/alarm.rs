//! `rookery.devices.v1.AlarmService`.

use rookery_engine::clock;
use rookery_engine::domain::catalog::{AlarmAction, AlarmFilter, Catalog, ListedAlarm, ManualAlarmChange};
use rookery_engine::domain::id::{DeviceId, RegistryId};
use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_proto::rookery::devices::v1::{self as pb, alarm_service_server::AlarmService};
use smol_str::SmolStr;
use tonic::{Request, Response, Status};

use super::call::{Backend, accept, run_blocking};
use crate::api::convert::timestamp;
use crate::api::error::ApiError;

pub struct AlarmApi {
    backend: Backend,
}

impl AlarmApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    async fn change(
        &self,
        request: Request<pb::AlarmSelection>,
        action: fn(&ApiToken) -> AlarmAction,
    ) -> Result<Response<pb::ChangeAlarmsResponse>, Status> {
        let (call, selection) = accept(request)?;
        let change = ManualAlarmChange {
            registry: RegistryId::new(&selection.registry_id),
            name: selection.name.into(),
            devices: selection.device_ids.iter().map(|id| DeviceId::new(id.as_str())).collect(),
            ids: Vec::new(),
            action: action(&call.caller.token),
            at: clock::now(),
        };
        let changed = self.backend.catalog_for(&call).change_alarms(change).await.map_err(ApiError::from)?;
        Ok(Response::new(pb::ChangeAlarmsResponse { changed: changed.len() as u64 }))
    }
}

/// The person who has logged in, or else the token's name or ID.
fn caller_name(token: &ApiToken) -> SmolStr {
    let of_person = token.person().filter(|_| token.is_login()).map(|person| person.name.as_str());
    of_person
        .into_iter()
        .chain([token.name.as_str()])
        .find(|name| !name.is_empty())
        .unwrap_or(token.id.as_str())
        .into()
}

/// The alarms that one caller has selected.
struct AlarmListing<'a> {
    catalog: &'a Catalog,
    token: &'a ApiToken,
    filter: AlarmFilter,
}

impl<'a> AlarmListing<'a> {
    /// A wrong ID is an error, because an empty list would mean that all is well.
    fn new(
        catalog: &'a Catalog,
        token: &'a ApiToken,
        request: &pb::ListAlarmsRequest,
    ) -> Result<Self, ApiError> {
        let mut filter = AlarmFilter {
            name: (!request.name.is_empty()).then(|| request.name.as_str().into()),
            includes_pending: request.include_pending,
            ..AlarmFilter::default()
        };
        if !request.registry_id.is_empty() {
            filter.registry = Some(catalog.require_registry(&request.registry_id)?.id.clone());
        }
        if !request.device_id.is_empty() {
            filter.device = Some(catalog.require_device(&request.device_id)?.id.clone());
        }
        Ok(Self { catalog, token, filter })
    }

    fn allows(&self, action: ApiAction, registry: &RegistryId) -> bool {
        let registry = self.catalog.registry(registry.as_str());
        registry.is_some_and(|it| self.token.allows_in(&it.attributes.folder_id, action))
    }

    fn selects(&self, registry: &RegistryId, name: &str) -> bool {
        self.filter.registry.as_ref().is_none_or(|only| only == registry)
            && self.filter.name.as_ref().is_none_or(|only| only.as_str() == name)
            && self.allows(ApiAction::Read, registry)
    }

    /// Adds the counts of the rules, so the cost does not depend on the number of alarms.
    fn count_active(&self) -> usize {
        if let Some(device) = self.filter.device.as_ref().and_then(|id| self.catalog.device(id.as_str())) {
            let active = self.catalog.active_alarms_of(device);
            return active.filter(|it| self.selects(&device.registry_id, it.name)).count();
        }
        let is_selected = |rule: &Output| match &rule.space {
            SpaceId::Registry(registry) => self.selects(registry, &rule.name),
            SpaceId::Broker(_) => false,
        };
        self.catalog.outputs().filter(|it| is_selected(it)).map(|it| self.catalog.active_alarms(it)).sum()
    }

    fn page(&self, size: i64, token: &str) -> Result<pb::ListAlarmsResponse, ApiError> {
        let is_visible = |registry: &RegistryId| self.allows(ApiAction::Read, registry);
        let page = self.catalog.list_alarms(&self.filter, is_visible, size, token)?;
        Ok(pb::ListAlarmsResponse {
            alarms: page.alarms.iter().map(|it| self.to_pb(it)).collect(),
            next_page_token: page.next_page_token,
            active: self.count_active() as u64,
        })
    }

    fn to_pb(&self, listed: &ListedAlarm<'_>) -> pb::Alarm {
        let (device, alarm) = (listed.device, listed.alarm);
        let is_reader = self.allows(ApiAction::ReadMessages, &device.registry_id);
        pb::Alarm {
            registry_id: device.registry_id.to_string(),
            device_id: device.id.to_string(),
            device_name: device.name.to_string(),
            name: listed.name.to_owned(),
            state: alarm.state().as_str().to_owned(),
            severity: listed.severity.as_str().to_owned(),
            start_time: alarm.start_time().map(timestamp),
            raised_time: alarm.raised_time().map(timestamp),
            acknowledged_time: alarm.acknowledgement().map(|it| timestamp(it.at)),
            acknowledged_by: alarm.acknowledgement().map(|it| it.by.to_string()).unwrap_or_default(),
            fields: is_reader.then(|| alarm.fields_json().to_owned()),
        }
    }
}

impl AlarmService for AlarmApi {
    async fn list(
        &self,
        request: Request<pb::ListAlarmsRequest>,
    ) -> Result<Response<pb::ListAlarmsResponse>, Status> {
        let (call, request) = accept(request)?;
        let catalog = self.backend.catalog.view();
        let list = move || {
            let listing = AlarmListing::new(&catalog, &call.caller.token, &request)?;
            let page = listing.page(request.page_size, &request.page_token)?;
            for alarm in page.alarms.iter().filter(|alarm| alarm.fields.is_some()) {
                call.audit.read_payloads_of(if request.device_id.is_empty() {
                    &alarm.registry_id
                } else {
                    &alarm.device_id
                });
            }
            Ok::<_, ApiError>(page)
        };
        Ok(Response::new(run_blocking(list).await??))
    }

    async fn acknowledge(
        &self,
        request: Request<pb::AlarmSelection>,
    ) -> Result<Response<pb::ChangeAlarmsResponse>, Status> {
        self.change(request, |token| AlarmAction::Acknowledge { by: caller_name(token) }).await
    }

    async fn clear(
        &self,
        request: Request<pb::AlarmSelection>,
    ) -> Result<Response<pb::ChangeAlarmsResponse>, Status> {
        self.change(request, |_| AlarmAction::Clear).await
    }
}
