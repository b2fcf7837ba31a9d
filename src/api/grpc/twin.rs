//! `rookery.devices.v1.TwinService`.
//!
//! Updates use optimistic concurrency: the handler merges the patch, and the catalog stores the result only if the
//! config version has not changed. The same log entry makes contradicting rollouts skip the device. [`resend`]
//! publishes stored configs again.

mod resend;

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use bytes::Bytes;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Command, Device, Outcome, Rejection, SetPermanent};
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::rollout::change::OverriddenRollout;
use rookery_engine::domain::rollout::progress::Rollout;
use rookery_engine::domain::rollout::spec::RolloutPayload;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::twin::{TwinDocument, topic};
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::store::{CatalogHandle, StoreError};
use rookery_proto::rookery::devices::v1::{self as pb, twin_service_server::TwinService};
use tokio::sync::{Mutex, Semaphore};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept};
use super::status::scan::SCANS_MAX;
use super::status::time_limit::ScanTimeLimit;
use crate::api::body::convert;
use crate::api::convert::timestamp;
use crate::api::error::ApiError;
use crate::api::validate::{FieldViolation, subtopic};
use crate::fleet::twin::{StoredTwin, difference, document};

/// The number of lock stripes.
const LOCK_STRIPES: usize = 1024;

pub struct TwinApi {
    backend: Backend,
    /// Striped locks that serialize updates of one twin on this node, so that only updates on different nodes conflict.
    locks: Vec<Mutex<()>>,
    hasher: RandomState,
    /// Limits the threads that evaluate a `where`.
    evaluations: Arc<Semaphore>,
}

/// A validated config update.
struct ConfigChange {
    request: pb::UpdateTwinRequest,
    patch: TwinDocument,
    bytes_max: usize,
}

impl ConfigChange {
    /// The patch of a rollout, if it is for the same part.
    fn patch_of<'a>(&self, rollout: &'a Rollout) -> Option<&'a str> {
        match &rollout.spec.payload {
            RolloutPayload::Patch { part, patch } if part.as_str() == self.request.part => {
                Some(patch.as_str())
            }
            _ => None,
        }
    }

    /// The unfinished patches of the same part that have not started the device.
    fn open_patches(&self, catalog: &Catalog) -> Vec<Arc<Rollout>> {
        let device = catalog.device(&self.request.device_id);
        let Some(device) = device.filter(|it| catalog.has_unfinished_rollout(&it.registry_id)) else {
            return Vec::new();
        };
        let is_open = |it: &&Arc<Rollout>| self.patch_of(it).is_some() && it.may_patch(&device.id);
        catalog.rollouts_of(&device.registry_id).iter().filter(is_open).cloned().collect()
    }

    /// `None` unless the rollout gives one of this change's keys another value.
    fn override_of(&self, rollout: &Rollout) -> Option<OverriddenRollout> {
        let patch = TwinDocument::parse(self.patch_of(rollout)?.as_bytes()).ok();
        let mut rest = patch.filter(|it| it.contradicts(&self.patch))?;
        rest.remove_keys_of(&self.patch);
        Some(OverriddenRollout { id: rollout.id, is_whole: rest.is_empty() })
    }
}

/// A snapshot of a twin.
struct TwinReading {
    device: Arc<Device>,
    stored: StoredTwin,
    at: Timestamp,
}

impl TwinReading {
    /// Reads between log entries, so that the version (a log index) identifies exactly one message.
    fn of(catalog: &CatalogHandle, device: &str, part: &str) -> Result<Self, ApiError> {
        let at = clock::now();
        catalog.read_between_entries(|catalog: &Catalog| {
            let device = Arc::clone(catalog.require_device(device)?);
            Ok(Self { stored: StoredTwin::read(catalog, &device, part, at), device, at })
        })
    }

    fn bytes(&self) -> usize {
        self.stored.config.iter().chain(&self.stored.state).map(|message| message.payload.len()).sum()
    }

    fn to_pb(&self, part: &str, config: Option<&TwinDocument>) -> pb::Twin {
        let (state, state_error) = match self.stored.state.as_ref().map(|it| TwinDocument::parse(&it.payload))
        {
            Some(Ok(state)) => (Some(state), None),
            Some(Err(error)) => (None, Some(error.to_string())),
            None => (None, None),
        };
        let difference = difference(config, state.as_ref());
        let text =
            |document: Option<&TwinDocument>| document.map_or_else(|| "null".to_owned(), ToString::to_string);
        pb::Twin {
            device_id: self.device.id.to_string(),
            part: part.to_owned(),
            config: text(config),
            config_version: self.stored.version(),
            config_time: self.stored.config.as_ref().map(|it| timestamp(it.at)),
            state: text(state.as_ref()),
            state_error,
            state_time: self.stored.state.as_ref().map(|it| timestamp(it.at)),
            difference: difference.to_string(),
            in_sync: difference.is_empty(),
            unchanged: false,
        }
    }

    /// Returns the updated twin, still with its old version, and the command that stores it, if anything changed. A
    /// config that overrides rollouts is stored even if it is unchanged, which is how a device keeps its version.
    fn plan(
        &self,
        ConfigChange { request, patch, bytes_max }: &ConfigChange,
        overridden: Vec<OverriddenRollout>,
    ) -> Result<(pb::Twin, Option<Command>), ApiError> {
        self.device.require_own_topics("a twin")?;
        let current = self.stored.version();
        if let Some(given) = request.if_version.filter(|given| *given != current) {
            return Err(Rejection::OtherVersion { given, current }.into());
        }
        let before = document(self.stored.config.as_ref());
        let mut after = match &before {
            _ if request.replace => patch.clone(),
            None if self.stored.config.is_some() => return Err(ApiError::NoDocument),
            before => before.clone().unwrap_or_default(),
        };
        if !request.replace {
            after.merge(patch);
        }
        let is_same = before.as_ref().map_or(after.is_empty() && !request.replace, |before| *before == after);
        if is_same && overridden.is_empty() {
            return Ok((pb::Twin { unchanged: true, ..self.to_pb(&request.part, before.as_ref()) }, None));
        }
        let twin =
            pb::Twin { config_time: Some(timestamp(self.at)), ..self.to_pb(&request.part, Some(&after)) };
        if twin.config.len() > *bytes_max {
            let rule =
                format!("must have at most {bytes_max} bytes after merging (got {})", twin.config.len());
            return Err(FieldViolation::new("config", rule).into());
        }
        let message = SetPermanent {
            space: SpaceId::Registry(self.device.registry_id.clone()),
            topic: topic(&self.device.id, Kind::Config, &request.part).into(),
            payload: Bytes::copy_from_slice(twin.config.as_bytes()),
            properties: Bytes::new(),
            qos: QoS::AtLeastOnce,
            at: self.at,
            origin: None,
            publisher: None,
            tag: None,
        };
        let command = match overridden.is_empty() {
            true => Command::ReplaceStored(message, current),
            false => Command::OverrideConfig(message, current, overridden),
        };
        Ok((twin, Some(command)))
    }
}

impl TwinApi {
    pub fn new(backend: Backend) -> Self {
        Self {
            backend,
            locks: (0..LOCK_STRIPES).map(|_| Mutex::default()).collect(),
            hasher: RandomState::new(),
            evaluations: Arc::new(Semaphore::new(SCANS_MAX)),
        }
    }

    /// The unfinished rollouts that contradict a change, and have not started its device.
    async fn overridden_rollouts(&self, change: Arc<ConfigChange>) -> Result<Vec<OverriddenRollout>, Status> {
        let patches = self.backend.catalog.read(|catalog| change.open_patches(catalog));
        let bytes = patches.iter().map(|it| change.patch_of(it).map_or(0, str::len)).sum();
        convert(bytes, move || patches.iter().filter_map(|it| change.override_of(it)).collect()).await
    }

    /// Retries on version conflicts. Each conflict means that another update succeeded, so the system as a whole makes
    /// progress. The call's timeout bounds the retries.
    async fn change(
        catalog: &CatalogHandle,
        change: Arc<ConfigChange>,
        overridden: &[OverriddenRollout],
    ) -> Result<pb::Twin, Status> {
        let mut is_current = false;
        loop {
            let planned = match TwinReading::of(catalog, &change.request.device_id, &change.request.part) {
                Ok(reading) => {
                    let (change, overridden) = (Arc::clone(&change), overridden.to_vec());
                    convert(reading.bytes() + change.request.config.len(), move || {
                        reading.plan(&change, overridden)
                    })
                    .await?
                }
                Err(error) => Err(error),
            };
            match planned {
                Ok((twin, Some(command))) => match catalog.make(&command).await {
                    Ok(Outcome::Stored { index }) => return Ok(pb::Twin { config_version: index, ..twin }),
                    Ok(outcome) => unreachable!("the outcome of replacing a message is {outcome:?}"),
                    Err(StoreError::Rejected(Rejection::OtherVersion { .. })) => is_current = true,
                    Err(error) => return Err(ApiError::from(error).into()),
                },
                planned if is_current => return Ok(planned?.0),
                // An error or no-op is not confirmed by a log entry, so catch up and check again.
                _ => {
                    catalog.catch_up(None).await.map_err(ApiError::from)?;
                    is_current = true;
                }
            }
        }
    }
}

impl TwinService for TwinApi {
    async fn get(&self, request: Request<pb::GetTwinRequest>) -> Result<Response<pb::Twin>, Status> {
        let (_, pb::GetTwinRequest { device_id, part }) = accept(request)?;
        subtopic("part", &part).map_err(ApiError::from)?;
        let reading = TwinReading::of(&self.backend.catalog, &device_id, &part)?;
        let bytes = reading.bytes();
        convert(bytes, move || reading.to_pb(&part, document(reading.stored.config.as_ref()).as_ref()))
            .await
            .map(Response::new)
    }

    async fn update(&self, request: Request<pb::UpdateTwinRequest>) -> Result<Response<pb::Twin>, Status> {
        let (call, request) = accept(request)?;
        subtopic("part", &request.part).map_err(ApiError::from)?;
        let (stripe, bytes_max) = (
            self.hasher.hash_one((&request.device_id, &request.part)) as usize % LOCK_STRIPES,
            self.backend.publisher.payload_bytes_max(),
        );
        let change = convert(request.config.len(), move || {
            let patch = TwinDocument::parse(request.config.as_bytes());
            patch
                .map(|patch| ConfigChange { request, patch, bytes_max })
                .map_err(|error| ApiError::from(FieldViolation::new("config", error)))
        })
        .await??;
        // This comes first, so that its failure cannot hide that the change was stored.
        let change = Arc::new(change);
        let overridden = self.overridden_rollouts(Arc::clone(&change)).await?;
        let _guard = self.locks[stripe].lock().await;
        let twin = Self::change(&self.backend.catalog_for(&call), change, &overridden).await?;
        Ok(Response::new(twin))
    }

    async fn resend(
        &self,
        request: Request<pb::ResendTwinRequest>,
    ) -> Result<Response<pb::ResendResponse>, Status> {
        let (call, request) = accept(request)?;
        Ok(Response::new(resend::to_device(&self.backend.catalog_for(&call), request).await?))
    }

    async fn resend_in_registry(
        &self,
        request: Request<pb::ResendInRegistryRequest>,
    ) -> Result<Response<pb::ResendResponse>, Status> {
        let (call, request) = accept(request)?;
        let time_limit = ScanTimeLimit::of_call(call.timeout);
        resend::to_matching(&self.backend.catalog_for(&call), &self.evaluations, time_limit, request)
            .await
            .map(Response::new)
    }
}
