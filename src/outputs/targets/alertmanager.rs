//! The HTTP target with `format: alertmanager`. Events go through the queue, as for any webhook. In addition, each node
//! resends the active alarms of the partitions that it leads.
//!
//! Alertmanager expects that: it forgets its alerts when it restarts, can apply two close updates in the wrong order,
//! and resolves an alert that is not resent.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use rookery_background::Backoff;
use rookery_egress::failure::{Blame, SendFailure};
use rookery_egress::secrets::Secrets;
use rookery_engine::domain::catalog::{AlarmFilter, ListedAlarm};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::placement::home_of_message;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::timestamp::Timestamp;
use tokio::sync::watch;
use tokio::time::{sleep, timeout, timeout_at};

use super::contract::{BatchEntry, OutputTarget, SendFuture, SendReceipts};
use super::http::HttpTarget;
use crate::health::{OngoingFailure, OutputHealth};
use crate::host::OutputHost;
use crate::pace::now;
use crate::record::AlertmanagerAlert;

const RESEND_INTERVAL: Duration = Duration::from_mins(1);
const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
/// Partitions change their leaders in groups, which one round can cover.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// An alert has at most 3 KiB, so a request stays below 1 MiB, the default limit of many proxies.
const ALARMS_PER_REQUEST: i64 = 300;

pub(super) struct AlertmanagerTarget {
    pub http: HttpTarget,
    pub host: Arc<OutputHost>,
    pub space: SpaceId,
    pub health: Arc<OutputHealth>,
    pub secrets: Secrets,
    /// The time limit of one request.
    pub timeout: Duration,
    /// The partitions that this node leads, as a bit mask.
    pub partitions: watch::Sender<u64>,
}

impl AlertmanagerTarget {
    async fn keep_resending(&self) {
        let (mut partitions, mut backoff) = (self.partitions.subscribe(), RETRY);
        let mut trouble = None;
        loop {
            let (begun, led) = (now(), *partitions.borrow_and_update());
            match self.resend(led).await {
                Ok(()) => {
                    trouble = None;
                    backoff.reset();
                    let _is_due =
                        timeout_at(begun + RESEND_INTERVAL, partitions.wait_for(|it| it & !led != 0))
                            .await
                            .is_err();
                    sleep(ROUND_PAUSE).await;
                }
                Err(failure) => {
                    let pause = failure.retry_after.unwrap_or_default().min(RESEND_INTERVAL);
                    let trouble = trouble.get_or_insert_with(|| OngoingFailure::new(&self.health));
                    trouble.note(failure.without(self.secrets.values()), 0);
                    sleep(backoff.next_delay().max(pause)).await;
                }
            }
        }
    }

    /// A rejected request does not keep the other alarms from being resent.
    async fn resend(&self, led: u64) -> Result<(), SendFailure> {
        // A stale catalog would bring cleared alarms back.
        let caught_up = self.host.environment.catalog.catch_up(None).await;
        caught_up.map_err(|error| SendFailure::not_ready("node", error))?;
        let (mut token, mut outcome) = (String::new(), Ok(()));
        loop {
            let (alerts, next) = self.page(led, &token);
            if alerts.is_empty() {
                tokio::task::yield_now().await;
            } else {
                let body = Bytes::from([&b"["[..], &alerts.join(&b',')[..], &b"]"[..]].concat());
                let sent = timeout(self.timeout, self.http.post_json(body)).await;
                match sent.unwrap_or_else(|_| Err(SendFailure::timeout(self.timeout))) {
                    Err(failure) if failure.blame == Blame::Target => return Err(failure),
                    sent => outcome = outcome.and(sent),
                }
            }
            if next.is_empty() {
                return outcome;
            }
            token = next;
        }
    }

    /// The alerts of one page, and the next token. Each page has a new view, so that it rarely overtakes a `cleared`.
    fn page(&self, led: u64, token: &str) -> (Vec<Vec<u8>>, String) {
        let catalog = self.host.environment.catalog.view();
        let filter =
            AlarmFilter { registry: Some(RegistryId::new(self.space.as_str())), ..AlarmFilter::default() };
        let page = catalog.list_alarms(&filter, |_| true, ALARMS_PER_REQUEST, token);
        let page = page.expect("the size is valid, and the catalog has made the token");
        let is_led = |listed: &&ListedAlarm<'_>| {
            led >> home_of_message(Some(&listed.device.id), &[], catalog.partition_count()) & 1 == 1
        };
        (page.alarms.iter().filter(is_led).map(alert).collect(), page.next_page_token)
    }
}

fn alert(ListedAlarm { device, name, key, severity, alarm }: &ListedAlarm<'_>) -> Vec<u8> {
    let alert = AlertmanagerAlert {
        alarm: (*name).to_owned(),
        severity: severity.as_str().to_owned(),
        device_id: device.id.to_string(),
        device_name: device.name.to_string(),
        raised_time: alarm.raised_time().map(Timestamp::rfc3339).unwrap_or_default(),
        key: key.as_str().to_owned(),
        labels: alarm.labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
    };
    alert.into_json(device.registry_id.as_str(), alarm.fields_json(), None)
}

impl OutputTarget for AlertmanagerTarget {
    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>], receipts: &'a Arc<SendReceipts>) -> SendFuture<'a> {
        self.http.send(batch, receipts)
    }

    fn test(&self) -> SendFuture<'_> {
        self.http.test()
    }

    fn set_partitions(&self, partitions: u64) {
        self.partitions.send_replace(partitions);
    }

    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.keep_resending())
    }

    fn close_idle(&self, idle: Duration) {
        self.http.close_idle(idle);
    }
}
