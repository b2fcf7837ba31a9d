//! Measures the CPU and memory usage of the process.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rookery_engine::clock;
use rustix::time::{ClockId, clock_gettime};

/// An instant, and the CPU time that the process had used by then.
#[derive(Clone, Copy)]
struct UsageMark {
    at: Instant,
    used: Duration,
}

impl UsageMark {
    fn now() -> Self {
        let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
        Self { at: clock::monotonic(), used }
    }
}

/// Tracks recent CPU usage.
pub struct ProcessUsage {
    /// The cores available to the process, given its CPU affinity and cgroup quota.
    pub cores: u32,
    /// The last two samples, older first.
    marks: Mutex<[UsageMark; 2]>,
}

impl ProcessUsage {
    /// Takes the first sample.
    pub fn start() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self { cores: u32::try_from(cores).unwrap_or(u32::MAX), marks: Mutex::new([UsageMark::now(); 2]) }
    }

    /// Takes a sample. Call this every few seconds.
    pub fn mark(&self) {
        let mut marks = self.marks.lock();
        *marks = [marks[1], UsageMark::now()];
    }

    /// The average number of busy cores since the older sample. The newer one may be too recent for a stable average.
    pub fn cores_used(&self) -> f64 {
        let (before, now) = (self.marks.lock()[0], UsageMark::now());
        let elapsed = now.at.duration_since(before.at).max(Duration::from_millis(1));
        now.used.saturating_sub(before.used).div_duration_f64(elapsed)
    }
}

/// The resident memory of the process; 0 if unavailable.
pub fn memory_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = status.lines().find_map(|line| line.strip_circumfix("VmRSS:", "kB")?.trim().parse().ok());
    kib.map_or(0, |kib: u64| kib * 1024)
}

/// The CPU time that the process has used since it started.
pub fn cpu_milliseconds() -> u64 {
    u64::try_from(UsageMark::now().used.as_millis()).unwrap_or(u64::MAX)
}
