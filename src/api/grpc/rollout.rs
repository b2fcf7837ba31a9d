//! `rookery.devices.v1.RolloutService`.

use std::sync::Arc;
use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Rejection};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::rollout::change::{RollbackRequest, RolloutAction, RolloutChange};
use rookery_engine::domain::rollout::family::{RollbackPlan, RolloutLinks};
use rookery_engine::domain::rollout::progress::{Rollout, RolloutState};
use rookery_engine::domain::rollout::record::RolloutStatus;
use rookery_engine::domain::rollout::spec::check_name;
use rookery_engine::store::Feature;
use rookery_proto::rookery::devices::v1::{self as pb, rollout_service_server::RolloutService};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::request::{Backend, Call, accept, limit, run_blocking};
use super::status::scan::{SCANS_MAX, on_own_thread};
use crate::api::audit::DryRunResponse;
use crate::api::convert::rollout as convert;
use crate::api::error::ApiError;
use crate::api::validate::FieldViolation;
use crate::api::waiting::WaitKind;
use crate::fleet::rollouts::overlap::NewRollout;
use crate::fleet::rollouts::plan::RolloutPlan;
use crate::fleet::rollouts::rollback::RollbackSummary;

/// Maximum long-poll time. Shorter than the idle timeout of load balancers.
const WAIT_MAX_S: u32 = 25;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const APPLY_WAIT: Duration = Duration::from_secs(10);
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(10);
const PAGE_SIZE_MAX: usize = 1000;

pub struct RolloutApi {
    backend: Backend,
    /// Limits the threads that count the devices of new rollouts.
    scans: Arc<Semaphore>,
}

/// The result of validating a request to start a rollout.
enum Prepared {
    New(Box<NewRollout>),
    Existing(Arc<Rollout>),
}

/// Validates a new rollout and counts its devices. The thread needs the stack for expressions.
fn prepare(view: Catalog, name: &str, request: pb::StartRolloutRequest) -> Result<Prepared, ApiError> {
    check_name(name).map_err(|error| FieldViolation::new(error.key, error.rule))?;
    let registry = view.require_registry(&request.registry_id)?.id.clone();
    let spec = convert::spec_from_pb(request.spec.unwrap_or_default())?;
    let plan = RolloutPlan::compile(&spec).map_err(|error| FieldViolation::new(error.field, error.rule))?;
    let mut rollout = Rollout::new(rand::random(), registry, name.into(), spec, clock::now());
    if let Some(existing) = view.check_new_rollout(&rollout)? {
        return Ok(Prepared::Existing(Arc::clone(existing)));
    }
    for (field, other) in plan.references() {
        // Without the records, the expression would select no device, or every device.
        let rule = match view.rollout(&rollout.registry, other) {
            None => format!("the registry has no rollout {other:?}"),
            Some(it) if !it.records.is_complete() => {
                format!("the records of rollout {other:?} were discarded")
            }
            Some(_) => {
                rollout.references.push(other.into());
                continue;
            }
        };
        return Err(FieldViolation::new(field, rule).into());
    }
    Ok(Prepared::New(Box::new(NewRollout::new(view, rollout, &plan))))
}

/// Validates a rollback without visiting any device. Returns the existing rollback, or the new one with its request.
fn prepare_rollback(
    view: &Catalog,
    given: &pb::RollbackRolloutRequest,
) -> Result<(Arc<Rollout>, Option<RollbackRequest>), ApiError> {
    let config = given.config.as_deref().map(|it| convert::patch_from_pb("config", it)).transpose()?;
    let (request, now) = (RollbackRequest { id: rand::random(), config, devices: 0 }, clock::now());
    let target = view.require_rollout(&RegistryId::new(&given.registry_id), &given.name)?;
    let plan = RolloutLinks::new(view.rollouts_of(&target.registry)).plan_rollback(target, &request, now);
    Ok(match plan.map_err(Rejection::from)? {
        RollbackPlan::Existing(rollback) => (rollback, None),
        RollbackPlan::New(new) => {
            let family = new.references.iter().filter_map(|name| view.rollout(&new.registry, name));
            let devices = family.map(|member| member.records.count()).sum();
            (new.into(), Some(RollbackRequest { devices, ..request }))
        }
    })
}

fn list_devices(
    catalog: &Catalog,
    request: &pb::ListRolloutDevicesRequest,
) -> Result<pb::ListRolloutDevicesResponse, ApiError> {
    let status = request.status.as_str();
    if !status.is_empty()
        && RolloutStatus::ALL.iter().all(|known| known.is_unstarted() || known.as_str() != status)
    {
        let rule = format!("must be started, watching, succeeded, failed or skipped (got {status:?})");
        return Err(FieldViolation::new("status", rule).into());
    }
    let rollout = catalog.require_rollout(&RegistryId::new(&request.registry_id), &request.name)?;
    if rollout.records.is_archived() {
        return Err(Rejection::RolloutArchived { name: rollout.name.clone() }.into());
    }
    // A finished bulk command lists its deferred devices, because nothing else can tell who has missed the command.
    let lists_deferred = rollout.spec.bulk && rollout.state.is_finished();
    let mut records = rollout.records.stored_after(&request.page_token).filter(|(_, record)| {
        (lists_deferred || !record.status.is_unstarted())
            && (status.is_empty() || record.status.as_str() == status)
    });
    let page = records.by_ref().take(limit(request.page_size).min(PAGE_SIZE_MAX));
    let devices: Vec<_> = page.map(|(id, record)| convert::device(catalog, rollout, id, record)).collect();
    let last = records.next().and(devices.last());
    let next_page_token = last.map(|device| device.device_id.clone()).unwrap_or_default();
    Ok(pb::ListRolloutDevicesResponse { devices, next_page_token })
}

impl RolloutApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend, scans: Arc::new(Semaphore::new(SCANS_MAX)) }
    }

    async fn change(
        &self,
        call: &Call,
        registry: &str,
        name: &str,
        action: RolloutAction,
    ) -> Result<Response<pb::Rollout>, Status> {
        let changed = self.apply(call, registry, name, action).await?;
        Ok(Response::new(convert::rollout(&changed)))
    }

    async fn apply(
        &self,
        call: &Call,
        registry: &str,
        name: &str,
        action: RolloutAction,
    ) -> Result<Arc<Rollout>, ApiError> {
        let change = RolloutChange {
            registry: RegistryId::new(registry),
            name: name.into(),
            at: clock::now(),
            action,
        };
        let changed = self.backend.catalog_for(call).change_rollout(change).await?;
        Ok(self.until_applied(changed).await)
    }

    /// Rejects a request to resume that would end a pause which it does not name. The catalog checks approvals again,
    /// but only from format 12 on.
    async fn check_resume(&self, request: &pb::ResumeRolloutRequest) -> Result<(), ApiError> {
        self.backend.catalog.catch_up(None).await?;
        let registry = RegistryId::new(&request.registry_id);
        let rollout =
            self.backend.catalog.read(|it| it.require_rollout(&registry, &request.name).cloned())?;
        if rollout.state == RolloutState::PausedByRestore && !request.restored {
            return Err(Rejection::RolloutRestored { name: rollout.name.clone() }.into());
        }
        Ok(rollout.check_no_approval_needed()?)
    }

    /// Approves the wave that the request names, and no other.
    async fn approve(
        &self,
        call: &Call,
        request: &pb::ResumeRolloutRequest,
    ) -> Result<Response<pb::Rollout>, Status> {
        let invalid = |rule: String| ApiError::from(FieldViolation::new("wave", rule));
        if request.accept_failures || request.restored {
            return Err(invalid("cannot be combined with accept_failures or restored".to_owned()).into());
        }
        let wave = u8::try_from(request.wave - 1)
            .map_err(|_| invalid(format!("must be a wave of the rollout (got {})", request.wave)))?;
        self.change(call, &request.registry_id, &request.name, RolloutAction::Approve { wave }).await
    }

    /// Waits briefly until a bulk change has reached its devices, so that the caller's next change comes after it.
    async fn until_applied(&self, mut rollout: Arc<Rollout>) -> Arc<Rollout> {
        let begun = clock::monotonic();
        while convert::is_busy(&rollout) && begun.elapsed() < APPLY_WAIT {
            tokio::time::sleep(APPLY_POLL_INTERVAL).await;
            let found = self.backend.catalog.read(|it| it.rollout(&rollout.registry, &rollout.name).cloned());
            rollout = found.unwrap_or(rollout);
        }
        rollout
    }
}

impl RolloutService for RolloutApi {
    async fn start(
        &self,
        request: Request<pb::StartRolloutRequest>,
    ) -> Result<Response<pb::Rollout>, Status> {
        let (call, request) = accept(request)?;
        let (registry, is_dry_run) = (request.registry_id.clone(), request.dry_run);
        // A retry with the same idempotency key gets the same name, and so finds the existing rollout.
        let name = match request.name.as_str() {
            "" => format!("rollout-{:012x}", call.repeatable_number(&registry) >> 16),
            name => name.to_owned(),
        };
        let (view, given_name) = (self.backend.catalog.view(), name.clone());
        let prepared = on_own_thread(&self.scans, move || Ok(prepare(view, &given_name, request)?));
        let mut response = match prepared.await? {
            Prepared::Existing(rollout) => {
                let applied = self.until_applied(rollout).await;
                Response::new(convert::rollout(&applied))
            }
            Prepared::New(new) => {
                let NewRollout { rollout, overrides, overtakes, devices_via_gateway } = *new;
                let started = match is_dry_run {
                    true => Response::new(pb::Rollout { applying: false, ..convert::rollout(&rollout) }),
                    false => {
                        self.change(&call, &registry, &name, RolloutAction::Create(Box::new(rollout))).await?
                    }
                };
                started.map(|rollout| pb::Rollout { overrides, overtakes, devices_via_gateway, ..rollout })
            }
        };
        if is_dry_run {
            // The counts are computed from twins.
            call.audit.read_payloads_of(&registry);
            response.extensions_mut().insert(DryRunResponse);
        }
        Ok(response)
    }

    async fn list(
        &self,
        request: Request<pb::ListRolloutsRequest>,
    ) -> Result<Response<pb::ListRolloutsResponse>, Status> {
        let (_, request) = accept(request)?;
        let view = self.backend.catalog.view();
        let registry = view.require_registry(&request.registry_id).map_err(ApiError::from)?;
        let kept = view.rollouts_of(&registry.id).iter().rev().filter(|it| !it.records.is_archived());
        let rollouts = kept.map(|it| convert::rollout(it)).collect();
        Ok(Response::new(pb::ListRolloutsResponse { rollouts }))
    }

    async fn get(&self, request: Request<pb::GetRolloutRequest>) -> Result<Response<pb::Rollout>, Status> {
        let (call, request) = accept(request)?;
        let (registry, begun) = (RegistryId::new(&request.registry_id), clock::monotonic());
        let wait = Duration::from_secs(request.wait_s.min(WAIT_MAX_S).into());
        let mut waiting = None;
        loop {
            let found = self.backend.catalog.read(|it| it.require_rollout(&registry, &request.name).cloned());
            let rollout = found.map_err(ApiError::from)?;
            if rollout.state != RolloutState::Running || begun.elapsed() >= wait {
                return Ok(Response::new(convert::rollout(&rollout)));
            }
            if waiting.is_none() {
                let space = SpaceId::Registry(registry.clone());
                waiting = Some(self.backend.admit_wait(&call, WaitKind::Other, Some(&space))?);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn list_devices(
        &self,
        request: Request<pb::ListRolloutDevicesRequest>,
    ) -> Result<Response<pb::ListRolloutDevicesResponse>, Status> {
        let (_, request) = accept(request)?;
        let view = self.backend.catalog.view();
        Ok(Response::new(run_blocking(move || list_devices(&view, &request)).await??))
    }

    async fn pause(
        &self,
        request: Request<pb::PauseRolloutRequest>,
    ) -> Result<Response<pb::Rollout>, Status> {
        let (call, request) = accept(request)?;
        self.change(&call, &request.registry_id, &request.name, RolloutAction::Pause).await
    }

    async fn resume(
        &self,
        request: Request<pb::ResumeRolloutRequest>,
    ) -> Result<Response<pb::Rollout>, Status> {
        let (call, request) = accept(request)?;
        if request.wave > 0 {
            return self.approve(&call, &request).await;
        }
        self.check_resume(&request).await?;
        let action = RolloutAction::Resume { accept_failures: request.accept_failures };
        self.change(&call, &request.registry_id, &request.name, action).await
    }

    async fn cancel(
        &self,
        request: Request<pb::CancelRolloutRequest>,
    ) -> Result<Response<pb::Rollout>, Status> {
        let (call, request) = accept(request)?;
        self.change(&call, &request.registry_id, &request.name, RolloutAction::Cancel).await
    }

    async fn rollback(
        &self,
        request: Request<pb::RollbackRolloutRequest>,
    ) -> Result<Response<pb::Rollout>, Status> {
        let (call, given) = accept(request)?;
        let (catalog, is_dry_run) = (&self.backend.catalog, given.dry_run);
        catalog.until_supported(Feature::ROLLBACKS).await.map_err(ApiError::from)?;
        catalog.catch_up(None).await.map_err(ApiError::from)?;
        let before = catalog.view();
        let (planned, request) = prepare_rollback(&before, &given)?;
        let (is_preview, scanned) = (is_dry_run && request.is_some(), Arc::clone(&planned));
        let started = async {
            match request {
                _ if is_dry_run => Ok(planned),
                Some(request) => {
                    self.apply(&call, &given.registry_id, &given.name, RolloutAction::Rollback(request)).await
                }
                None => Ok(self.until_applied(planned).await),
            }
        };
        // The bad rollout must stop at once, so only the response waits for the scan, and for those of other callers.
        let scan = move || Ok(RollbackSummary::of(&before, &scanned, clock::now()));
        let (rollback, summary) = tokio::join!(started, on_own_thread(&self.scans, scan));
        let (mut rollback, summary) = (rollback?, summary?);
        if is_preview {
            Arc::make_mut(&mut rollback).pending.devices = summary.pending;
        }
        let view = catalog.view();
        let uncovered = RolloutLinks::new(view.rollouts_of(&rollback.registry)).uncovered_by(&rollback);
        let restores =
            summary.restores.into_iter().map(|(config, devices)| pb::RolloutRestore { config, devices });
        let mut answer = pb::Rollout {
            restores: restores.collect(),
            uncovered: uncovered.iter().map(ToString::to_string).collect(),
            ..convert::rollout(&rollback)
        };
        if is_preview {
            (answer.applying, answer.overridden_by) = (false, convert::overrides(&summary.overrides));
        }
        let mut response = Response::new(answer);
        if is_dry_run {
            // The response has the devices' previous values.
            call.audit.read_payloads_of(&given.registry_id);
            response.extensions_mut().insert(DryRunResponse);
        }
        Ok(response)
    }
}
