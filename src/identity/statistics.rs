//! An issuer's or authenticator's counters and last failure on this node, for metrics and warnings.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rookery_engine::clock;
use rookery_engine::mqtt::reason::Reason;
use smol_str::SmolStr;

use crate::http::ProviderError;
use crate::ignored::IgnoredField;
use crate::settings::resource::IdentityKind;

const LOG_TARGET: &str = "rookery::identity";
/// An authenticator is called only when clients connect, so an old failure says nothing about its current state.
const FAILURE_REPORTED_FOR: Duration = Duration::from_mins(15);
/// Failures of one source are logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
struct Counters {
    accepted: AtomicU64,
    rejected: AtomicU64,
    unavailable: AtomicU64,
    succeeded: AtomicU64,
    failed: AtomicU64,
}

/// The counters and the last failure of one source, since its settings last changed.
pub struct SourceStatistics {
    /// Issuer or authenticator.
    pub kind: IdentityKind,
    /// The name of the source.
    pub name: SmolStr,
    counters: Counters,
    failure: Mutex<Option<(Instant, ProviderError)>>,
    logged_at: Mutex<Option<Instant>>,
    logged_fields: Mutex<BTreeSet<IgnoredField>>,
}

impl SourceStatistics {
    pub(crate) fn new(kind: IdentityKind, name: SmolStr) -> Self {
        Self {
            kind,
            name,
            counters: Counters::default(),
            failure: Mutex::default(),
            logged_at: Mutex::default(),
            logged_fields: Mutex::default(),
        }
    }

    pub(crate) fn count_connect(&self, code: Reason) {
        let counter = match code {
            Reason::Success => &self.counters.accepted,
            Reason::ServerUnavailable => &self.counters.unavailable,
            _ => &self.counters.rejected,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count_request(&self, error: Option<&ProviderError>) {
        let now = clock::monotonic();
        *self.failure.lock() = error.map(|error| (now, error.clone()));
        let Some(error) = error else {
            self.counters.succeeded.fetch_add(1, Ordering::Relaxed);
            return;
        };
        self.counters.failed.fetch_add(1, Ordering::Relaxed);
        let mut logged_at = self.logged_at.lock();
        if logged_at.is_none_or(|at| now - at >= LOG_INTERVAL) {
            *logged_at = Some(now);
            tracing::warn!(target: LOG_TARGET, "{} {} is unavailable: {error}", self.kind.as_str(), self.name);
        }
    }

    /// Logs each field the first time that the source sends it.
    pub(crate) fn log_ignored(&self, fields: impl IntoIterator<Item = IgnoredField>) {
        for field in fields.into_iter().filter(|field| self.logged_fields.lock().insert(*field)) {
            tracing::warn!(target: LOG_TARGET, "{} {}: {}", self.kind.as_str(), self.name, field.explanation());
        }
    }

    /// Why the last request failed, if it did and is recent.
    pub fn failure(&self) -> Option<ProviderError> {
        let (at, error) = self.failure.lock().clone()?;
        (clock::monotonic() - at < FAILURE_REPORTED_FOR).then_some(error)
    }

    /// MQTT authentications by result.
    pub fn authentications(&self) -> Vec<(&'static str, u64)> {
        let Counters { accepted, rejected, unavailable, .. } = &self.counters;
        read(&[("accepted", accepted), ("rejected", rejected), ("unavailable", unavailable)])
    }

    /// Key fetches or authentication requests by result.
    pub fn requests(&self) -> Vec<(&'static str, u64)> {
        read(&[("ok", &self.counters.succeeded), ("failed", &self.counters.failed)])
    }
}

fn read(counters: &[(&'static str, &AtomicU64)]) -> Vec<(&'static str, u64)> {
    counters.iter().map(|(result, count)| (*result, count.load(Ordering::Relaxed))).collect()
}
