//! Applies the fairness rule to requests that wait, so that no folder can lock the others out of the API.
//!
//! A waiting request keeps its connection open. Such connections share a [`pool`] that is smaller than the listener's
//! limit, so requests that do not wait always find a connection. Calls and each kind of stream also have a pool.
//!
//! A handler that knows that it will wait asks [`WaitingRequests::admit`] first. The layer `slow_requests` finds all
//! others that wait, such as searches behind other searches, or publishes behind a slow device.

mod pool;

use std::convert::Infallible;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tonic::Status;

use self::pool::{PoolPlace, WaitPool};
pub use self::pool::{WaitRefusal, Waiter, count_down};

/// The maximum numbers of calls to devices, live views, traces and watches of alarms on one node.
const CALLS_MAX: u64 = 4096;
const VIEWS_MAX: u64 = 64;
const TRACES_MAX: u64 = 16;
const ALARM_WATCHES_MAX: u64 = 256;
/// One in this many API connections is kept for requests that do not wait.
const RESERVED_PART: u64 = 4;

/// What a request waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitKind {
    DeviceCall,
    LiveView,
    Trace,
    AlarmWatch,
    /// Anything that holds only its connection, such as a long poll.
    Other,
}

/// The place that a connection has while any of its requests waits. It counts toward the first of these requests.
#[derive(Debug, Default)]
pub struct ConnectionPlace(Mutex<Weak<PoolPlace>>);

impl ConnectionPlace {
    /// Whether any request on the connection waits.
    pub fn is_taken(&self) -> bool {
        self.0.lock().strong_count() > 0
    }

    fn share_or<Error>(
        &self,
        take: impl FnOnce() -> Result<PoolPlace, Error>,
    ) -> Result<Arc<PoolPlace>, Error> {
        let mut known = self.0.lock();
        let place = known.upgrade().map_or_else(|| take().map(Arc::new), Ok)?;
        *known = Arc::downgrade(&place);
        Ok(place)
    }
}

/// Lets a request wait until it is dropped.
#[derive(Debug)]
pub struct WaitPermit {
    _connection: Arc<PoolPlace>,
    _of_kind: Option<PoolPlace>,
}

/// The requests that wait on this node.
#[derive(Debug)]
pub struct WaitingRequests {
    connections: Arc<WaitPool>,
    calls: Arc<WaitPool>,
    views: Arc<WaitPool>,
    traces: Arc<WaitPool>,
    alarm_watches: Arc<WaitPool>,
}

impl WaitingRequests {
    /// `connections_max` is the limit of the API's listener.
    pub fn new(connections_max: u64) -> Self {
        let for_waiting = connections_max - connections_max / RESERVED_PART;
        Self {
            connections: WaitPool::new(for_waiting, "API connections with a waiting request"),
            calls: WaitPool::new(CALLS_MAX, "waiting calls"),
            views: WaitPool::new(VIEWS_MAX, "live views"),
            traces: WaitPool::new(TRACES_MAX, "traces"),
            alarm_watches: WaitPool::new(ALARM_WATCHES_MAX, "watches of alarms"),
        }
    }

    /// Lets a request on `connection` wait.
    ///
    /// # Errors
    /// [`WaitRefusal`].
    pub fn admit(
        &self,
        kind: WaitKind,
        waiter: &Waiter,
        connection: &ConnectionPlace,
    ) -> Result<WaitPermit, WaitRefusal> {
        let pool = match kind {
            WaitKind::DeviceCall => Some(&self.calls),
            WaitKind::LiveView => Some(&self.views),
            WaitKind::Trace => Some(&self.traces),
            WaitKind::AlarmWatch => Some(&self.alarm_watches),
            WaitKind::Other => None,
        };
        Ok(WaitPermit {
            _of_kind: pool.map(|pool| pool.take(waiter)).transpose()?,
            _connection: connection.share_or(|| self.connections.take(waiter))?,
        })
    }

    /// Counts a request that already waits, even beyond the limit.
    pub fn occupy(&self, waiter: &Waiter, connection: &ConnectionPlace) -> WaitPermit {
        let Ok(place) = connection.share_or(|| Ok::<_, Infallible>(self.connections.occupy(waiter)));
        WaitPermit { _connection: place, _of_kind: None }
    }
}

impl WaitRefusal {
    /// Whether a status was made from a refusal.
    pub fn is_cause_of(status: &Status) -> bool {
        std::error::Error::source(status).is_some_and(<dyn std::error::Error>::is::<Self>)
    }
}

impl From<WaitRefusal> for Status {
    fn from(refusal: WaitRefusal) -> Self {
        let mut status = Self::resource_exhausted(refusal.to_string());
        status.set_source(Arc::new(refusal));
        status
    }
}

#[cfg(test)]
mod tests {
    use super::pool::tests::waiter;
    use super::*;

    /// Waiting calls took all connections of the API, so that not even an administrator could connect.
    #[test]
    fn waiting_requests_of_any_kind_and_folder_leave_a_quarter_of_the_connections() {
        let waiting = WaitingRequests::new(128);
        let kinds = [WaitKind::DeviceCall, WaitKind::LiveView, WaitKind::Trace, WaitKind::Other];
        let admit =
            |(number, kind)| waiting.admit(kind, &waiter(number, 0), &ConnectionPlace::default()).ok();
        let permits: Vec<_> = (0..500).zip(kinds.into_iter().cycle()).filter_map(admit).collect();
        assert_eq!(permits.len(), 96);
    }

    #[test]
    fn a_connection_has_one_place_until_its_last_waiting_request_ends() {
        let (waiting, shared) = (WaitingRequests::new(1), ConnectionPlace::default());
        let admit =
            |connection: &ConnectionPlace| waiting.admit(WaitKind::DeviceCall, &waiter(0, 0), connection);
        let mut permits: Vec<_> = (0..64).map(|_| admit(&shared).unwrap()).collect();
        permits.drain(..63);
        assert!(WaitRefusal::is_cause_of(&admit(&ConnectionPlace::default()).unwrap_err().into()));
        permits.clear();
        assert!(admit(&ConnectionPlace::default()).is_ok());
    }
}
