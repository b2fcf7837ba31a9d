//! Publishes stored configs again.
//!
//! The node keeps no state between the pages of a search, so a caller can continue on another node. Devices are
//! examined oldest first, and each only once.

use std::sync::Arc;
use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::domain::catalog::{
    Catalog, Command, ConfigResend, Device, Outcome, PageError, Rejection, SPOOL_BYTES_MAX,
};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::twin::topic;
use rookery_engine::store::CatalogHandle;
use rookery_proto::rookery::devices::v1 as pb;
use rookery_proto::rookery::fleet::v1::ListDeviceSummariesRequest;
use rookery_thresholds::Threshold;
use tokio::sync::Semaphore;
use tonic::Status;

use crate::api::error::ApiError;
use crate::api::grpc::status::scan::{Scan, on_own_thread};
use crate::api::grpc::status::time_limit::ScanTimeLimit;
use crate::api::page_token::{decode_token, keyed_token};
use crate::api::validate::subtopic;

/// The limits of one command, which the catalog applies under its lock.
const COMMAND_CONFIGS_MAX: Threshold = Threshold::new(128, 2);
const COMMAND_BYTES_MAX: usize = 200 * 1024;
/// A page ends after this many commands, or after it has examined this many devices.
const PAGE_COMMANDS_MAX: Threshold = Threshold::new(16, 2);
const PAGE_DEVICES_MAX: Threshold = Threshold::new(10_000, 7);
/// The first field of a page token.
const TOKEN_KIND: &str = "resend";

/// A page waits until the spool is this small, so that other clients' stored messages do not queue up behind it.
const SHORT_SPOOL_BYTES: u64 = SPOOL_BYTES_MAX / 32;
const SPOOL_WAIT_MAX: Duration = Duration::from_secs(1);
const SPOOL_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Answers `Resend`.
pub(super) async fn to_device(
    catalog: &CatalogHandle,
    request: pb::ResendTwinRequest,
) -> Result<pb::ResendResponse, ApiError> {
    let parts = checked_parts(request.parts)?;
    let view = current_view(catalog).await?;
    let device = view.require_device(&request.device_id)?;
    device.require_own_topics("a twin")?;
    let mut batches = ConfigBatches::new(device.registry_id.clone());
    batches.add(&view, device, &parts);
    drop(view);
    Ok(pb::ResendResponse { devices: 1, configs: batches.send(catalog).await?, ..Default::default() })
}

/// Answers `ResendInRegistry`. `permits` limits the threads that evaluate `where`.
pub(super) async fn to_matching(
    catalog: &CatalogHandle,
    permits: &Arc<Semaphore>,
    time_limit: ScanTimeLimit,
    mut request: pb::ResendInRegistryRequest,
) -> Result<pb::ResendResponse, Status> {
    request.parts = checked_parts(request.parts)?;
    let (view, is_dry_run) = (current_view(catalog).await?, request.dry_run);
    let (batches, mut response) =
        on_own_thread(permits, move || select_page(&view, request, time_limit)).await?;
    if !is_dry_run && response.configs > 0 {
        wait_for_spool(catalog).await?;
        response.configs = batches.send(catalog).await?;
    }
    Ok(response)
}

/// The distinct parts in the given order. The main config is the empty part.
fn checked_parts(given: Vec<String>) -> Result<Vec<String>, ApiError> {
    let mut parts = Vec::new();
    for part in given {
        subtopic("parts", &part)?;
        if !parts.contains(&part) {
            parts.push(part);
        }
    }
    Ok(if parts.is_empty() { vec![String::new()] } else { parts })
}

/// A view with every acknowledged config. A config that is missing in the view is not sent.
async fn current_view(catalog: &CatalogHandle) -> Result<Catalog, ApiError> {
    catalog.catch_up(None).await?;
    Ok(catalog.view())
}

/// The configs of the next page, and the response of a dry run. Selects the same devices as a bulk change.
fn select_page(
    view: &Catalog,
    request: pb::ResendInRegistryRequest,
    time_limit: ScanTimeLimit,
) -> Result<(ConfigBatches, pb::ResendResponse), Status> {
    let registry = view.require_registry(&request.registry_id).map_err(ApiError::from)?.id.clone();
    let start = page_start(&request.page_token).map_err(ApiError::from)?;
    let search = ListDeviceSummariesRequest { r#where: request.r#where, ..Default::default() };
    let mut scan = Scan::new(&search, view)?;
    let devices = view.devices_after(&registry, start.as_ref().map(|(at, id)| (*at, id.as_str())));
    let (mut batches, mut response) = (ConfigBatches::new(registry), pb::ResendResponse::default());
    // This deadline leaves time to send the page.
    let deadline = time_limit.for_all();
    for (examined, device) in (1..).zip(devices) {
        if !device.is_disabled && !device.device_type.is_application() && scan.matches(device) {
            response.devices += 1;
            batches.add(view, device, &request.parts);
        }
        if examined >= PAGE_DEVICES_MAX.get()
            || batches.topics.len() >= PAGE_COMMANDS_MAX.get()
            || clock::monotonic() >= deadline
        {
            response.next_page_token =
                keyed_token(&[&TOKEN_KIND, &device.created_at.nanoseconds, &device.id]);
            break;
        }
    }
    response.configs = batches.topics.iter().map(|topics| topics.len() as u64).sum();
    (response.errors, response.error) = (scan.errors.count, scan.errors.first_message);
    Ok((batches, response))
}

/// The creation time and ID of the last device of the previous page.
fn page_start(token: &str) -> Result<Option<(Timestamp, String)>, PageError> {
    decode_token(token, |fields| match fields {
        [TOKEN_KIND, at, id] => Some((Timestamp::from_nanoseconds(at.parse().ok()?), (*id).to_owned())),
        _ => None,
    })
}

/// Paces a search by the partitions. If they do not catch up, it may still fill half of the spool.
async fn wait_for_spool(catalog: &CatalogHandle) -> Result<(), ApiError> {
    let started = clock::monotonic();
    while catalog.read(Catalog::spool_bytes) > SHORT_SPOOL_BYTES && started.elapsed() < SPOOL_WAIT_MAX {
        tokio::time::sleep(SPOOL_POLL_INTERVAL).await;
    }
    if catalog.read(Catalog::spool_bytes) > SPOOL_BYTES_MAX / 2 {
        return Err(Rejection::SpoolFull.into());
    }
    Ok(())
}

/// The topics of stored configs, divided into commands.
struct ConfigBatches {
    registry: RegistryId,
    topics: Vec<Vec<Arc<str>>>,
    /// The size of the messages in the last batch.
    last_bytes: usize,
}

impl ConfigBatches {
    fn new(registry: RegistryId) -> Self {
        Self { registry, topics: Vec::new(), last_bytes: 0 }
    }

    /// Adds the parts for which the device has a config.
    fn add(&mut self, view: &Catalog, device: &Device, parts: &[String]) {
        let (space, now) = (SpaceId::Registry(self.registry.clone()), clock::now());
        for part in parts {
            let Some(config) = view.stored_at(&space, &topic(&device.id, Kind::Config, part), now) else {
                continue;
            };
            let bytes = config.topic.len() + config.payload.len() + config.properties.len();
            match self.topics.last_mut() {
                Some(last)
                    if last.len() < COMMAND_CONFIGS_MAX.get()
                        && self.last_bytes + bytes <= COMMAND_BYTES_MAX =>
                {
                    last.push(Arc::clone(&config.topic));
                    self.last_bytes += bytes;
                }
                _ => {
                    self.topics.push(vec![Arc::clone(&config.topic)]);
                    self.last_bytes = bytes;
                }
            }
        }
    }

    /// Commits one command at a time, so that other clients' changes get between them. Returns the number of configs.
    async fn send(self, catalog: &CatalogHandle) -> Result<u64, ApiError> {
        let mut sent = 0;
        for topics in self.topics {
            let resend = ConfigResend { registry: self.registry.clone(), topics, at: clock::now() };
            match catalog.make(&Command::ResendConfigs(resend)).await? {
                Outcome::Resent(count) => sent += count,
                outcome => unreachable!("the outcome of resending configs is {outcome:?}"),
            }
        }
        Ok(sent)
    }
}
