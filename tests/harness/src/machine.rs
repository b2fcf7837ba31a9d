//! A wrong clock or a faulty disk for one node, injected by a preloaded library (`machine.c`). The product has no fault
//! hooks, so this works with any dynamically linked build or release.

use std::{fs, os::unix::fs::FileExt as _, path::PathBuf, process::Command, sync::LazyLock, time::Duration};

use crate::{janitor, latency::Latency, script};

// The layout of `struct control`.
const CLOCK_OFFSET: u64 = 0;
const OPERATION: u64 = 8;
const DELAY: u64 = 16;
const PATH: u64 = 24;
const FSYNC_TIME: u64 = 88;
const CONTROL_BYTES: usize = 96;

static LIBRARY: LazyLock<PathBuf> = LazyLock::new(|| {
    let library = janitor::new_directory("machine-").join("machine.so");
    let mut compiler = Command::new("cc");
    compiler
        .args(["-std=gnu23", "-shared", "-fPIC", "-Wall", "-Werror", "-xc", "-", "-ldl", "-o"])
        .arg(&library);
    script::finish(&mut compiler, include_str!("machine.c"));
    library
});

/// A kind of file operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// `read` and `pread`.
    Read = 1,
    /// `write`, `writev` and `pwrite`.
    Write,
    /// `fsync` and `fdatasync`.
    Fsync,
    /// All of these, `open` and `statx`, as on a network share that does not answer.
    Any,
}

/// What happens to an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The operation takes this long.
    Slow(Duration),
    /// The operation blocks until the machine is healed.
    Hangs,
    /// The operation fails with EIO.
    Fails,
}

/// A fault of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskFault {
    /// The affected operations.
    pub operation: Operation,
    /// What happens to them.
    pub effect: Effect,
    /// The fault affects the files whose path contains this text.
    pub path: &'static str,
}

/// The clock and disk of the processes that are started with [`Machine::environment`].
pub struct Machine {
    control: PathBuf,
}

impl Machine {
    /// A machine without faults, whose disk has the [latency of the test run](Latency::of_run).
    pub fn healthy() -> Self {
        let control = janitor::new_directory("machine-").join("control");
        fs::write(&control, [0; CONTROL_BYTES]).expect("the directory is writable");
        let machine = Self { control };
        machine.set_fsync_time(Latency::of_run().fsync);
        machine
    }

    /// The environment variables that put a process on this machine.
    pub fn environment(&self) -> [(String, String); 2] {
        [("LD_PRELOAD", &*LIBRARY), ("MACHINE_CONTROL_FILE", &self.control)]
            .map(|(name, path)| (name.to_owned(), path.display().to_string()))
    }

    /// Steps the time of day to this distance from the real time. Monotonic clocks are not affected.
    pub fn set_clock_offset(&self, seconds: i64) {
        self.write(CLOCK_OFFSET, &seconds.to_ne_bytes());
    }

    /// Adds this time to every fsync. It is not a fault, so [`Machine::heal`] keeps it.
    pub fn set_fsync_time(&self, time: Duration) {
        let microseconds = i64::try_from(time.as_micros()).expect("the time is short");
        self.write(FSYNC_TIME, &microseconds.to_ne_bytes());
    }

    /// Starts a disk fault.
    pub fn break_disk(&self, fault: DiskFault) {
        let delay_ms = match fault.effect {
            Effect::Slow(delay) => i64::try_from(delay.as_millis()).expect("the delay is short"),
            Effect::Hangs => i64::MAX,
            Effect::Fails => -1,
        };
        self.write(PATH, format!("{}\0", fault.path).as_bytes());
        self.write(DELAY, &delay_ms.to_ne_bytes());
        self.write(OPERATION, &(fault.operation as i64).to_ne_bytes());
    }

    /// Ends all faults.
    pub fn heal(&self) {
        self.set_clock_offset(0);
        self.write(OPERATION, &0_i64.to_ne_bytes());
    }

    fn write(&self, offset: u64, bytes: &[u8]) {
        let file = fs::OpenOptions::new().write(true).open(&self.control);
        file.and_then(|file| file.write_all_at(bytes, offset)).expect("the control file is writable");
    }
}
