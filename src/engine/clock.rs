//! The only source of time, except for the monotonic lease clock (`store::now_ns`).
//!
//! In a node, [`now`] is the cluster time: the machine's uptime plus a *boot time* on which the voters' clocks agree
//! (`domain::cluster_time`). So a step of one clock among several does not move it. In other processes, and until a
//! node has learned the cluster time, it is the system clock.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

use crate::domain::timestamp::Timestamp;

const UNKNOWN: i64 = i64::MIN;

/// The cluster time at which the uptime was zero.
static BOOT_TIME_NS: AtomicI64 = AtomicI64::new(UNKNOWN);

/// The time for all timestamps and expiry. Costs one atomic load and one clock read.
pub fn now() -> Timestamp {
    Timestamp::from_nanoseconds(cluster_ns().unwrap_or_else(system_ns).max(0).cast_unsigned())
}

/// [`now`] as a [`SystemTime`], for certificates.
pub fn system_time() -> SystemTime {
    UNIX_EPOCH + Duration::from_nanos(now().nanoseconds)
}

/// A point in time for measuring durations; not affected by changes of the time of day.
pub fn monotonic() -> Instant {
    Instant::now()
}

/// Nanoseconds since the machine was started, including the time that it was suspended.
pub fn uptime_ns() -> i64 {
    rookery_cluster::now_ns().cast_signed()
}

/// The CPU time that the calling thread has used.
pub fn thread_cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}

/// [`uptime_ns`] in whole seconds.
pub fn uptime_s() -> u64 {
    uptime_ns().cast_unsigned() / 1_000_000_000
}

/// This machine's own clock, in nanoseconds since 1970. A clock before 1970 counts as 1970.
pub fn system_ns() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, nanoseconds)
}

/// The cluster time in nanoseconds since 1970, once it is known.
pub fn cluster_ns() -> Option<i64> {
    let boot_time_ns = BOOT_TIME_NS.load(Ordering::Relaxed);
    (boot_time_ns != UNKNOWN).then(|| boot_time_ns.saturating_add(uptime_ns()))
}

/// The system clock minus the cluster time, once that is known.
pub fn offset_ms() -> Option<i64> {
    cluster_ns().map(|cluster_ns| system_ns().saturating_sub(cluster_ns) / 1_000_000)
}

/// Sets the cluster time for the whole process.
pub fn set_boot_time(boot_time_ns: i64) {
    BOOT_TIME_NS.store(boot_time_ns, Ordering::Relaxed);
}

fn nanoseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}
