//! `rookery.devices.v1.AlarmService`.

use std::sync::Arc;

use rookery_engine::clock;
use rookery_engine::domain::alarm::{AlarmId, AlarmMute, AlarmSeverity, AlarmState};
use rookery_engine::domain::catalog::{AlarmAction, AlarmMuteChange, ChangedAlarm, ManualAlarmChange};
use rookery_engine::domain::id::{DeviceId, RegistryId};
use rookery_engine::domain::token::ApiToken;
use rookery_proto::rookery::devices::v1::{self as pb, alarm_service_server::AlarmService};
use smol_str::SmolStr;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use super::alarm_listing::AlarmListing;
use super::alarm_watch::{self, AlarmWatchItem};
use super::request::{Backend, Call, accept, run_blocking};
use crate::api::error::ApiError;
use crate::api::output_reports::refresh_alarm_problems;
use crate::api::validate::FieldViolation;

type ChangeResult = Result<Response<pb::ChangeAlarmsResponse>, Status>;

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
    ) -> ChangeResult {
        let (call, selection) = accept(request)?;
        let change = ManualAlarmChange {
            ids: alarm_ids(&selection).map_err(ApiError::from)?,
            registry: RegistryId::new(&selection.registry_id),
            name: selection.name.into(),
            devices: device_ids(&selection.device_ids),
            action: action(&call.caller.token),
            at: clock::now(),
        };
        let changed = self.backend.catalog_for(&call).change_alarms(change).await.map_err(ApiError::from)?;
        Ok(self.record(&call, &changed, None).await)
    }

    async fn change_mutes(&self, call: &Call, change: AlarmMuteChange) -> ChangeResult {
        let mute = change.mute.clone();
        let changed =
            self.backend.catalog_for(call).change_alarm_mutes(change).await.map_err(ApiError::from)?;
        Ok(self.record(call, &changed, mute.as_ref()).await)
    }

    /// Writes an audit record for each change.
    async fn record(
        &self,
        call: &Call,
        changed: &[ChangedAlarm],
        mute: Option<&AlarmMute>,
    ) -> Response<pb::ChangeAlarmsResponse> {
        let records = changed.iter().map(|it| (SmolStr::new(it.device.as_str()), detail(it, mute))).collect();
        call.audit.record_changes(self.backend.catalog.view(), records).await;
        Response::new(pb::ChangeAlarmsResponse { changed: changed.len() as u64 })
    }
}

/// Text that a device or a person chose is quoted, so that it cannot pass for another pair.
fn detail(changed: &ChangedAlarm, mute: Option<&AlarmMute>) -> String {
    let pairs = [
        Some(format!("alarm={}", if changed.name.is_empty() { "*" } else { changed.name.as_str() })),
        (!changed.key.is_empty()).then(|| format!("key={:?}", changed.key.as_str())),
        mute.map(|it| format!("end={}", it.end.rfc3339())),
        mute.filter(|it| !it.comment.is_empty()).map(|it| format!("comment={:?}", it.comment.as_str())),
    ];
    pairs.into_iter().flatten().collect::<Vec<_>>().join(" ")
}

fn device_ids(ids: &[String]) -> Vec<DeviceId> {
    ids.iter().map(|id| DeviceId::new(id.as_str())).collect()
}

fn alarm_ids(selection: &pb::AlarmSelection) -> Result<Vec<AlarmId>, FieldViolation> {
    if selection.ids.is_empty() == selection.device_ids.is_empty() {
        return Err(FieldViolation::new("ids", "either this or device_ids must be given, but not both"));
    }
    let parse = |(index, id): (usize, &String)| {
        AlarmId::parse(id)
            .ok_or_else(|| FieldViolation::new(format!("ids[{index}]"), "must be the ID of an alarm"))
    };
    selection.ids.iter().enumerate().map(parse).collect()
}

/// `None` for an empty text. An unknown value is an error, because an empty list would mean that all is well.
fn choice<T>(
    field: &str,
    text: &str,
    parse: fn(&str) -> Option<T>,
    rule: &str,
) -> Result<Option<T>, ApiError> {
    let invalid = || FieldViolation::new(field, format!("must be {rule} (got {text:?})"));
    Ok((!text.is_empty()).then(|| parse(text).ok_or_else(invalid)).transpose()?)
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

impl AlarmService for AlarmApi {
    type WatchStream = ReceiverStream<AlarmWatchItem>;

    async fn list(
        &self,
        request: Request<pb::ListAlarmsRequest>,
    ) -> Result<Response<pb::ListAlarmsResponse>, Status> {
        let (call, request) = accept(request)?;
        let Backend { catalog, outputs, operators, .. } = &self.backend;
        let token = Arc::clone(&call.caller.token);
        let mut listing = catalog.read(|it| {
            AlarmListing::new(it, token, &request.registry_id, &request.device_id, &request.name)
        })?;
        let filter = &mut listing.filter;
        filter.includes_pending = request.include_pending;
        filter.severity =
            choice("severity", &request.severity, AlarmSeverity::parse, "info, warning or critical")?;
        filter.state =
            choice("state", &request.state, AlarmState::parse, "pending, raised, acknowledged or muted")?;
        filter.search = request.search.trim().to_owned();
        let is_first = request.page_token.is_empty();
        if is_first {
            refresh_alarm_problems(outputs, &**operators).await;
        }
        let (catalog, outputs) = (catalog.view(), Arc::clone(outputs));
        let list = move || {
            let (alarms, next_page_token) = listing.page(&catalog, request.page_size, &request.page_token)?;
            for alarm in alarms.iter().filter(|alarm| alarm.fields.as_deref().is_some_and(|it| it != "{}")) {
                let is_of_device = listing.filter.device.is_some();
                call.audit.read_payloads_of(if is_of_device { &alarm.device_id } else { &alarm.registry_id });
            }
            let counts = listing.counts(&catalog);
            Ok::<_, ApiError>(pb::ListAlarmsResponse {
                alarms,
                next_page_token,
                active: counts.critical + counts.warning + counts.info,
                counts: is_first.then_some(counts),
                problems: if is_first { listing.problems(&catalog, &outputs) } else { Vec::new() },
            })
        };
        Ok(Response::new(run_blocking(list).await??))
    }

    async fn watch(
        &self,
        request: Request<pb::WatchAlarmsRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let (call, request) = accept(request)?;
        Ok(Response::new(ReceiverStream::new(alarm_watch::start(&self.backend, &call, &request).await?)))
    }

    async fn acknowledge(&self, request: Request<pb::AlarmSelection>) -> ChangeResult {
        self.change(request, |token| AlarmAction::Acknowledge { by: caller_name(token) }).await
    }

    async fn clear(&self, request: Request<pb::AlarmSelection>) -> ChangeResult {
        self.change(request, |_| AlarmAction::Clear).await
    }

    async fn mute(&self, request: Request<pb::MuteAlarmsRequest>) -> ChangeResult {
        let (call, request) = accept(request)?;
        let at = clock::now();
        let mute = AlarmMute {
            end: at.plus_seconds(request.duration_s.unsigned_abs()),
            muted_by: caller_name(&call.caller.token),
            comment: request.comment.into(),
        };
        let (registry, devices) = (RegistryId::new(&request.registry_id), device_ids(&request.device_ids));
        let change = AlarmMuteChange { registry, name: request.name.into(), devices, mute: Some(mute), at };
        self.change_mutes(&call, change).await
    }

    async fn unmute(&self, request: Request<pb::UnmuteAlarmsRequest>) -> ChangeResult {
        let (call, request) = accept(request)?;
        let (registry, devices) = (RegistryId::new(&request.registry_id), device_ids(&request.device_ids));
        let change =
            AlarmMuteChange { registry, name: request.name.into(), devices, mute: None, at: clock::now() };
        self.change_mutes(&call, change).await
    }

    async fn list_mutes(
        &self,
        request: Request<pb::ListAlarmMutesRequest>,
    ) -> Result<Response<pb::ListAlarmMutesResponse>, Status> {
        let (call, request) = accept(request)?;
        let catalog = self.backend.catalog.view();
        let list = move || {
            AlarmListing::new(&catalog, call.caller.token, &request.registry_id, &request.device_id, "")?
                .mutes(&catalog, request.page_size, &request.page_token)
        };
        Ok(Response::new(run_blocking(list).await??))
    }
}
