//! Measures the process's memory against the limit of its cgroup (v1 or v2), or against the memory of the machine.
//!
//! The page cache does not count as used, because the kernel reclaims it before it kills a process.
//! The kernel's memory for sockets counts wherever it can get the process killed.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::budget::ReceiveLimit;
use crate::domain::memory::MemoryUse;

/// The kernel's memory for an open TCP socket, without its buffers.
const SOCKET_BYTES: u64 = 4096;
/// The part of [`SOCKET_BYTES`] for the inode and the dentry. cgroup v2 reports that part as reclaimable, together with
/// the caches of files, although the kernel cannot reclaim it while the socket is open.
const PINNED_SOCKET_BYTES: u64 = 1024;
/// The limit is detected again after this long, because a running container can be resized.
const LIMIT_LIFETIME: Duration = Duration::from_millis(250);
/// The counter in `memory.stat` of cgroup v2 for the buffers of sockets.
const SOCKET_BUFFERS: &str = "sock";

/// What a node says unless [`is_measurable`].
pub const UNMEASURABLE: &str =
    "the system does not report the node's memory use, so the node cannot stay within a memory limit";

static OPEN_SOCKETS: AtomicU64 = AtomicU64::new(0);

/// Counts a client's socket toward the measured memory until it is dropped.
#[derive(Debug)]
pub struct CountedSocket(());

impl Default for CountedSocket {
    fn default() -> Self {
        OPEN_SOCKETS.fetch_add(1, Ordering::Relaxed);
        Self(())
    }
}

impl Drop for CountedSocket {
    fn drop(&mut self) {
        OPEN_SOCKETS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What differs between the two versions of cgroups.
struct CgroupVersion {
    /// An entry of the controller list in `/proc/self/cgroup`.
    controller: &'static str,
    mount: &'static str,
    limit_files: &'static [&'static str],
    /// The entry in `memory.stat` with the lowest limit of all ancestors, including those outside the container.
    inherited_limit: Option<&'static str>,
    /// The counters in `memory.stat` for memory that cannot be reclaimed.
    counters: &'static [&'static str],
    /// The file with the total usage, which includes the page cache.
    usage_file: &'static str,
    /// The part of [`SOCKET_BYTES`] that the counters omit.
    omitted_socket_bytes: u64,
    /// A file that is missing, or has 0, if the cgroup does not pay for kernel memory.
    kernel_usage_file: Option<&'static str>,
}

/// On a machine with both hierarchies, the memory controller belongs to v1 if it is listed there.
static VERSIONS: [CgroupVersion; 2] = [
    CgroupVersion {
        controller: "memory",
        mount: "sys/fs/cgroup/memory",
        limit_files: &["memory.limit_in_bytes"],
        inherited_limit: Some("hierarchical_memory_limit"),
        counters: &["total_rss", "total_shmem"],
        usage_file: "memory.usage_in_bytes",
        omitted_socket_bytes: SOCKET_BYTES,
        kernel_usage_file: Some("memory.kmem.usage_in_bytes"),
    },
    CgroupVersion {
        controller: "",
        mount: "sys/fs/cgroup",
        limit_files: &["memory.max", "memory.high"],
        inherited_limit: None,
        counters: &["anon", "shmem", SOCKET_BUFFERS, "kernel_stack", "pagetables", "slab_unreclaimable"],
        usage_file: "memory.current",
        omitted_socket_bytes: PINNED_SOCKET_BYTES,
        kernel_usage_file: None,
    },
];

/// What limits the process, and where its usage is reported. Detecting this takes a dozen files, and a measurement
/// only one or two.
enum MemoryLimit {
    /// `node.memory_bytes_max`, which limits the process's own memory without the kernel's.
    Configured(u64),
    Cgroup {
        bytes: u64,
        version: &'static CgroupVersion,
        statistics: PathBuf,
        pays_for_sockets: bool,
    },
    Machine {
        bytes: u64,
        /// The `memory.stat` of the process's own cgroup, if that can report socket buffers.
        statistics: Option<PathBuf>,
    },
}

/// The process's memory at one moment.
#[derive(Debug, Clone, Copy)]
pub struct Measurement {
    pub memory: MemoryUse,
    /// The part of the used bytes that the kernel holds for sockets and their buffers.
    pub socket_bytes: u64,
    sockets: u64,
}

impl Measurement {
    /// See [`MemoryUse::receive_buffer_bytes_max`].
    pub fn receive_limit(self) -> Option<ReceiveLimit> {
        let buffer_bytes = self.socket_bytes.saturating_sub(self.sockets * SOCKET_BYTES);
        let buffer_bytes_max = self.memory.receive_buffer_bytes_max(buffer_bytes, self.sockets)?;
        Some(ReceiveLimit { unread_bytes_max: self.memory.unread_bytes_max(), buffer_bytes_max })
    }
}

/// How much more this process can allocate without swapping or reaching its limit. Unlimited without `/proc`.
pub fn available_bytes() -> u64 {
    available_below(Path::new("/"))
}

fn available_below(root: &Path) -> u64 {
    let MemoryUse { used_bytes, limit_bytes } = MemoryLimit::detect(root).measure(root, 0).memory;
    let of_machine = number(&read(&root.join("proc/meminfo")), "MemAvailable:");
    limit_bytes.saturating_sub(used_bytes).min(of_machine.map_or(u64::MAX, |kib| kib * 1024))
}

/// Whether the system reports the memory of this process. Otherwise it counts as 0.
pub fn is_measurable() -> bool {
    static WAS_MEASURED: AtomicBool = AtomicBool::new(false);
    is_measurable_below(Path::new("/"), &WAS_MEASURED)
}

/// Remembers only a success, because a read also fails while the process has no file descriptor left.
fn is_measurable_below(root: &Path, was_measured: &AtomicBool) -> bool {
    if !was_measured.load(Ordering::Relaxed) && process_bytes(root).is_some() {
        was_measured.store(true, Ordering::Relaxed);
    }
    was_measured.load(Ordering::Relaxed)
}

/// The process's anonymous memory. A sandbox such as gVisor does not report that, so the lowest upper bound stands in:
/// the process with its mapped files, its cgroup with the page cache, or the anonymous memory of all processes.
fn process_bytes(root: &Path) -> Option<u64> {
    let status = read(&root.join("proc/self/status"));
    let bytes = |text: &str, key: &str| number(text, key).map(|kib| kib * 1024);
    bytes(&status, "RssAnon:").filter(|bytes| *bytes > 0).or_else(|| {
        let of_cgroup = own_cgroups(root)
            .and_then(|(version, directories)| value(&directories.first()?.join(version.usage_file)));
        let of_machine = bytes(&read(&root.join("proc/meminfo")), "AnonPages:");
        [bytes(&status, "VmRSS:"), of_cgroup, of_machine].into_iter().flatten().filter(|it| *it > 0).min()
    })
}

/// Measures now. A `configured` limit replaces the detected one.
pub fn measure(configured: Option<u64>, now: Instant) -> Measurement {
    static DETECTED: Mutex<Option<(Instant, Arc<MemoryLimit>)>> = Mutex::new(None);
    let (root, sockets) = (Path::new("/"), OPEN_SOCKETS.load(Ordering::Relaxed));
    if let Some(bytes) = configured {
        return MemoryLimit::Configured(bytes).measure(root, sockets);
    }
    let recent =
        DETECTED.lock().clone().filter(|(at, _)| now.saturating_duration_since(*at) < LIMIT_LIFETIME);
    let (_, limit) = recent.unwrap_or_else(|| {
        let detected = (now, Arc::new(MemoryLimit::detect(root)));
        *DETECTED.lock() = Some(detected.clone());
        detected
    });
    limit.measure(root, sockets)
}

impl MemoryLimit {
    fn detect(root: &Path) -> Self {
        let total_kib = number(&read(&root.join("proc/meminfo")), "MemTotal:");
        let machine_bytes = total_kib.map_or(u64::MAX, |kib| kib * 1024);
        let Some((version, directories)) = own_cgroups(root) else {
            return Self::Machine { bytes: machine_bytes, statistics: None };
        };
        match version.lowest_limit(&directories).filter(|(_, bytes)| *bytes < machine_bytes) {
            Some((directory, bytes)) => Self::Cgroup {
                bytes,
                version,
                statistics: directory.join("memory.stat"),
                pays_for_sockets: version
                    .kernel_usage_file
                    .is_none_or(|file| value(&directory.join(file)).is_some_and(|bytes| bytes > 0)),
            },
            None => {
                let own = directories.first().filter(|_| version.counters.contains(&SOCKET_BUFFERS));
                Self::Machine { bytes: machine_bytes, statistics: own.map(|it| it.join("memory.stat")) }
            }
        }
    }

    fn measure(&self, root: &Path, sockets: u64) -> Measurement {
        let measurement = |used_bytes, limit_bytes, socket_bytes| Measurement {
            memory: MemoryUse { used_bytes, limit_bytes },
            socket_bytes,
            sockets,
        };
        let of_process = |limit_bytes, socket_bytes| {
            measurement(process_bytes(root).unwrap_or(0) + socket_bytes, limit_bytes, socket_bytes)
        };
        match self {
            Self::Configured(bytes) => of_process(*bytes, 0),
            Self::Machine { bytes, statistics } => {
                let buffers = statistics.as_ref().and_then(|file| number(&read(file), SOCKET_BUFFERS));
                of_process(*bytes, sockets * SOCKET_BYTES + buffers.unwrap_or(0))
            }
            Self::Cgroup { bytes, version, statistics, pays_for_sockets } => {
                let (statistics, sockets) = (read(statistics), if *pays_for_sockets { sockets } else { 0 });
                let socket_bytes = sockets * SOCKET_BYTES + number(&statistics, SOCKET_BUFFERS).unwrap_or(0);
                match version.counters.iter().filter_map(|key| number(&statistics, key)).sum::<u64>() {
                    // Some container runtimes show the limit without statistics.
                    0 => of_process(*bytes, socket_bytes),
                    counted => {
                        measurement(counted + sockets * version.omitted_socket_bytes, *bytes, socket_bytes)
                    }
                }
            }
        }
    }
}

/// The directories of the process's cgroup and of its ancestors, innermost first. In a container without a cgroup
/// namespace only the last one exists: the root of the mount, which is the container's own cgroup.
fn own_cgroups(root: &Path) -> Option<(&'static CgroupVersion, Vec<PathBuf>)> {
    let memberships = read(&root.join("proc/self/cgroup"));
    VERSIONS.iter().find_map(|version| {
        let mut lines = memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
        let (_, own) =
            lines.find(|(controllers, _)| controllers.split(',').any(|it| it == version.controller))?;
        let directories = Path::new(own).ancestors().map(|path| root.join(version.mount).join(path));
        Some((version, directories.filter(|it| it.is_dir()).collect()))
    })
}

impl CgroupVersion {
    /// The cgroup with the lowest limit. The limit of an invisible ancestor applies to the usage of a visible cgroup.
    fn lowest_limit<'a>(&self, directories: &'a [PathBuf]) -> Option<(&'a PathBuf, u64)> {
        let limited = directories.iter().filter_map(|directory| {
            Some((directory, self.limit_files.iter().filter_map(|it| value(&directory.join(it))).min()?))
        });
        let (directory, own) = limited.min_by_key(|(_, limit)| *limit)?;
        let inherited =
            self.inherited_limit.and_then(|key| number(&read(&directory.join("memory.stat")), key));
        Some((directory, inherited.map_or(own, |inherited| inherited.min(own))))
    }
}

/// The number that is the whole content of a file.
fn value(path: &Path) -> Option<u64> {
    read(path).trim().parse().ok()
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

/// The number in the line that begins with the word `key`.
fn number(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        words.next().filter(|word| *word == key).and(words.next())?.parse().ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A machine with 1000 KiB, of which the process has 2 KiB and 500 KiB are available.
    fn machine(memberships: &str, files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("proc/self/cgroup", memberships);
        write("proc/self/status", "VmRSS:\t 9 kB\nRssAnon:\t 2 kB\n");
        write("proc/meminfo", "MemTotal:  1000 kB\nMemAvailable:  500 kB\n");
        files.iter().for_each(|(name, text)| write(&format!("sys/fs/cgroup/{name}"), text));
        root
    }

    /// Used bytes and limit.
    fn measured(memberships: &str, files: &[(&str, &str)], configured: Option<u64>) -> (u64, u64) {
        let root = machine(memberships, files);
        let limit = configured.map_or_else(|| MemoryLimit::detect(root.path()), MemoryLimit::Configured);
        let memory = limit.measure(root.path(), 0).memory;
        (memory.used_bytes, memory.limit_bytes)
    }

    #[test]
    fn both_the_cgroup_and_the_machine_limit_the_available_memory() {
        for (limit, available) in [("9000", 8900), ("900000", 512_000), ("max", 512_000)] {
            let root = machine("0::/\n", &[("memory.max", limit), ("memory.stat", "anon 100\n")]);
            assert_eq!(available_below(root.path()), available);
        }
    }

    /// Each request for the warnings read the process's status again.
    #[test]
    fn the_check_for_measurable_memory_is_repeated_only_until_it_succeeds() {
        let (empty, usual) = (tempfile::tempdir().unwrap(), machine("0::/\n", &[]));
        let was_measured = AtomicBool::new(false);
        let results = [&empty, &usual, &empty].map(|root| is_measurable_below(root.path(), &was_measured));
        assert_eq!(results, [false, true, true]);
    }

    #[test]
    fn version_2_counts_sockets_but_not_the_page_cache() {
        let files = [("memory.max", "9000\n"), ("memory.stat", "anon_thp 7\nanon 100\nfile 5000\nsock 20\n")];
        assert_eq!(measured("0::/\n", &files, None), (120, 9000));
        assert_eq!(measured("0::/\n", &files, Some(50_000)), (2048, 50_000));
        assert_eq!(measured("0::/\n", &files[..1], None), (2048, 9000));
    }

    #[test]
    fn the_lowest_limit_of_any_ancestor_applies() {
        let files = [
            ("slice/unit/memory.max", "9000\n"),
            ("slice/memory.max", "max\n"),
            ("slice/memory.high", "8000\n"),
            ("slice/memory.stat", "anon 300\n"),
        ];
        assert_eq!(measured("0::/slice/unit\n", &files, None), (300, 8000));
    }

    #[test]
    fn version_1_is_found_in_a_container_without_a_cgroup_namespace() {
        let files = [("memory/memory.limit_in_bytes", "7000\n"), ("memory/memory.stat", "total_rss 40\n")];
        assert_eq!(measured("5:cpu:/\n4:memory:/docker/abc\n0::/\n", &files, None), (40, 7000));
    }

    #[test]
    fn version_1_adopts_the_limit_of_an_invisible_parent() {
        // A container in an ECS task assumed that it had the whole machine.
        for (own, limit) in [("9223372036854771712", 7000), ("8000", 7000), ("6000", 6000)] {
            let statistics = "hierarchical_memory_limit 7000\ntotal_rss 40\n";
            let files = [("memory/memory.limit_in_bytes", own), ("memory/memory.stat", statistics)];
            assert_eq!(measured("4:memory:/task/container\n", &files, None), (40, limit));
        }
    }

    #[test]
    fn sockets_count_where_the_container_or_the_machine_pays_for_them() {
        // Idle connections got a node killed while it measured 85%.
        let with_ten_sockets = |memberships, files: &[(&str, &str)]| {
            let root = machine(memberships, files);
            let measured = MemoryLimit::detect(root.path()).measure(root.path(), 10);
            (measured.memory.used_bytes, measured.socket_bytes)
        };
        let statistics = "anon 100\nsock 20\nslab_unreclaimable 30720\nslab_reclaimable 999999\n";
        for (limit, used) in [("90000", 100 + 20 + 40_960), ("max", 2048 + 20 + 40_960)] {
            let files = [("memory.max", limit), ("memory.stat", statistics)];
            assert_eq!(with_ten_sockets("0::/\n", &files), (used, 20 + 40_960));
        }
        for (kernel_usage, sockets) in [("50000", 40_960), ("0", 0)] {
            let files = [
                ("memory/memory.limit_in_bytes", "90000"),
                ("memory/memory.stat", "total_rss 40\n"),
                ("memory/memory.kmem.usage_in_bytes", kernel_usage),
            ];
            assert_eq!(with_ten_sockets("4:memory:/\n", &files), (40 + sockets, sockets));
        }
        assert_eq!(with_ten_sockets("", &[]), (2048 + 40_960, 40_960));
        let configured = MemoryLimit::Configured(50_000).measure(machine("", &[]).path(), 10);
        assert_eq!((configured.memory.used_bytes, configured.socket_bytes), (2048, 0));
    }

    #[test]
    fn without_anonymous_memory_the_lowest_upper_bound_counts() {
        // In gVisor, a node measured 0 bytes and stored messages beyond its limit.
        for (status, usage, machine_use, expected) in [
            ("VmRSS:\t 9 kB\n", "", "", Some(9216)),
            ("VmRSS:\t 9 kB\n", "5000\n", "", Some(5000)),
            ("VmRSS:\t 9 kB\n", "5000\n", "AnonPages: 3 kB\n", Some(3072)),
            ("VmRSS:\t 9 kB\nRssAnon:\t 0 kB\n", "0\n", "AnonPages: 800 kB\n", Some(9216)),
            ("", "", "", None),
        ] {
            let files = [("memory/memory.limit_in_bytes", "70000"), ("memory/memory.usage_in_bytes", usage)];
            let root = machine("4:memory:/\n", &files);
            fs::write(root.path().join("proc/self/status"), status).unwrap();
            fs::write(root.path().join("proc/meminfo"), format!("MemTotal: 1000 kB\n{machine_use}")).unwrap();
            assert_eq!(process_bytes(root.path()), expected);
            for limit in [MemoryLimit::Configured(70_000), MemoryLimit::detect(root.path())] {
                let memory = MemoryUse { used_bytes: expected.unwrap_or(0), limit_bytes: 70_000 };
                assert_eq!(limit.measure(root.path(), 0).memory, memory);
            }
        }
    }

    #[test]
    fn without_a_cgroup_limit_the_machine_is_the_limit() {
        let unlimited = [("memory/memory.limit_in_bytes", "9223372036854771712\n")];
        assert_eq!(measured("4:memory:/\n", &unlimited, None), (2048, 1_024_000));
        assert_eq!(measured("", &[], None), (2048, 1_024_000));
    }
}
