//! `AlarmService.Watch`: streams the active alarms of a view, and then every later event.
//!
//! Invariant: a watch never skips an event. If it cannot go on, its last item is an error.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::token::ApiAction;
use rookery_engine::store::AlarmWatch;
use rookery_proto::rookery::devices::v1 as pb;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};
use tonic::Status;

use super::alarm_listing::AlarmListing;
use super::request::{Backend, Call};
use crate::api::convert::session::allowed_folders;
use crate::api::error::ApiError;
use crate::api::output_reports::refresh_alarm_problems;
use crate::api::waiting::WaitKind;

const SYNCED_INTERVAL: Duration = Duration::from_secs(10);
/// How soon an idle watch notices that its node is fenced, or its token is revoked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long a caller may read nothing. Until then it can keep an old view of the catalog in memory.
const STALL_MAX: Duration = Duration::from_secs(30);
/// How many responses wait for a slow caller. An alarm has at most 3 KiB.
const RESPONSES_MAX: usize = 64;
const PAGE_SIZE: i64 = 500;

pub type AlarmWatchItem = Result<pb::WatchAlarmsResponse, Status>;

/// Starts a watch.
///
/// # Errors
/// If the registry or device is unknown, the cluster writes an older format, or there are too many watches.
pub async fn start(
    backend: &Backend,
    call: &Call,
    request: &pb::WatchAlarmsRequest,
) -> Result<mpsc::Receiver<AlarmWatchItem>, Status> {
    let (view, events) = backend.catalog.watch_alarms().await.map_err(ApiError::from)?;
    let token = Arc::clone(&call.caller.token);
    let listing = AlarmListing::new(&view, token, &request.registry_id, &request.device_id, &request.name)?;
    let owner =
        view.principal(if request.device_id.is_empty() { &request.registry_id } else { &request.device_id });
    let permit = backend.admit_wait(call, WaitKind::AlarmWatch, owner.map(|it| it.space()).as_ref())?;
    audit_fields(call, &listing, &view);
    let (sender, receiver) = mpsc::channel(RESPONSES_MAX);
    // The error must reach even a caller whose buffer is full.
    let last = sender.clone().try_reserve_owned().expect("a new channel has room");
    let watcher = AlarmWatcher { backend: backend.clone(), listing, sender };
    watcher.check()?;
    tokio::spawn(async move {
        tokio::select! {
            Err(status) = watcher.run(view, events) => drop(last.send(Err(status))),
            () = watcher.sender.closed() => {}
        }
        drop(permit);
    });
    Ok(receiver)
}

/// The call is recorded when it starts, so this names what the caller may get to read later.
fn audit_fields(call: &Call, listing: &AlarmListing, view: &Catalog) {
    let filter = &listing.filter;
    if let Some(device) = filter.device.as_ref().and_then(|id| view.device(id.as_str())) {
        if listing.allows(view, ApiAction::ReadMessages, device.registry_id.as_str()) {
            call.audit.read_payloads_of(device.id.as_str());
        }
    } else if let Some(registry) = &filter.registry {
        if listing.allows(view, ApiAction::ReadMessages, registry.as_str()) {
            call.audit.read_payloads_of(registry.as_str());
        }
    } else if let Some(folders) = allowed_folders(&listing.token, ApiAction::ReadMessages) {
        folders.ids.iter().for_each(|id| call.audit.read_payloads_in(&FolderId::new(id)));
    } else {
        // The record without a resource covers the rules that do not exist yet.
        call.audit.read_payloads_of("");
        view.alarm_rules(filter, |_| true)
            .iter()
            .for_each(|rule| call.audit.read_payloads_of(rule.space.as_str()));
    }
}

struct AlarmWatcher {
    backend: Backend,
    listing: AlarmListing,
    sender: mpsc::Sender<AlarmWatchItem>,
}

impl AlarmWatcher {
    async fn run(&self, view: Catalog, mut events: AlarmWatch) -> Result<Infallible, Status> {
        self.send_active(view).await?;
        let [mut synced, mut checks] = [SYNCED_INTERVAL, CHECK_INTERVAL].map(|period| {
            let mut ticks = interval(period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks.reset();
            ticks
        });
        loop {
            tokio::select! {
                event = events.next() => {
                    let event = event.map_err(|error| Status::unavailable(format!("{error}; watch again")))?;
                    if let Some(alarm) = self.listing.of_event(&event) {
                        self.send_alarm(alarm).await?;
                    }
                }
                _ = synced.tick() => {
                    self.refresh_problems().await;
                    self.send_synced(&self.backend.catalog.view()).await?;
                }
                _ = checks.tick() => self.check()?,
            }
        }
    }

    async fn send_active(&self, view: Catalog) -> Result<(), Status> {
        let mut token = String::new();
        loop {
            let (alarms, next) = self.listing.page(&view, PAGE_SIZE, &token)?;
            for alarm in alarms {
                self.send_alarm(alarm).await?;
            }
            if next.is_empty() {
                self.refresh_problems().await;
                return self.send_synced(&view).await;
            }
            token = next;
        }
    }

    async fn refresh_problems(&self) {
        refresh_alarm_problems(&self.backend.outputs, &*self.backend.operators).await;
    }

    async fn send_synced(&self, view: &Catalog) -> Result<(), Status> {
        let (counts, problems) =
            (self.listing.counts(view), self.listing.problems(view, &self.backend.outputs));
        self.send(pb::WatchAlarmsResponse { alarm: None, synced: true, counts: Some(counts), problems }).await
    }

    async fn send_alarm(&self, alarm: pb::Alarm) -> Result<(), Status> {
        self.send(pb::WatchAlarmsResponse { alarm: Some(alarm), ..Default::default() }).await
    }

    async fn send(&self, response: pb::WatchAlarmsResponse) -> Result<(), Status> {
        self.check()?;
        let stalled =
            |_| Status::unavailable(format!("the client has read nothing for {STALL_MAX:?}; watch again"));
        self.sender.send_timeout(Ok(response), STALL_MAX).await.map_err(stalled)
    }

    fn check(&self) -> Result<(), Status> {
        self.backend.check_token(&self.listing.token)?;
        match self.backend.operators.stale_since() {
            Some(_) => {
                Err(Status::unavailable("this node is not serving, so it may miss alarms; watch again"))
            }
            None => Ok(()),
        }
    }
}
