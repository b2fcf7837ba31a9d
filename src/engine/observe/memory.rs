//! Measures the process's memory against the limit of its cgroup (v1 or v2), or against the memory of the machine.
//!
//! The page cache does not count as used, because the kernel reclaims it before it kills a process.

use std::fs;
use std::path::{Path, PathBuf};

use crate::domain::memory::MemoryUse;

/// The names that differ between the two versions of cgroups.
struct CgroupVersion {
    /// An entry of the controller list in `/proc/self/cgroup`.
    controller: &'static str,
    mount: &'static str,
    limit_files: &'static [&'static str],
    /// The counters in `memory.stat` for memory that cannot be reclaimed.
    counters: &'static [&'static str],
}

/// On a machine with both hierarchies, the memory controller belongs to v1 if it is listed there.
static VERSIONS: [CgroupVersion; 2] = [
    CgroupVersion {
        controller: "memory",
        mount: "sys/fs/cgroup/memory",
        limit_files: &["memory.limit_in_bytes"],
        counters: &["total_rss", "total_shmem"],
    },
    CgroupVersion {
        controller: "",
        mount: "sys/fs/cgroup",
        limit_files: &["memory.max", "memory.high"],
        counters: &["anon", "shmem", "sock", "kernel_stack", "pagetables", "slab_unreclaimable"],
    },
];

/// Measures now. A `configured` limit replaces the detected one. The limit is read each time, because a running
/// container can be resized.
pub fn measure(configured: Option<u64>) -> MemoryUse {
    measure_below(Path::new("/"), configured)
}

/// How much more this process can allocate without swapping or reaching its limit. Unlimited without `/proc`.
pub fn available_bytes() -> u64 {
    available_below(Path::new("/"))
}

fn available_below(root: &Path) -> u64 {
    let MemoryUse { used_bytes, limit_bytes } = measure_below(root, None);
    let of_machine = number(&read(&root.join("proc/meminfo")), "MemAvailable:");
    limit_bytes.saturating_sub(used_bytes).min(of_machine.map_or(u64::MAX, |kib| kib * 1024))
}

fn measure_below(root: &Path, configured: Option<u64>) -> MemoryUse {
    let bytes = |file, key| number(&read(&root.join(file)), key).map(|kib| kib * 1024);
    let of_process = |limit_bytes| MemoryUse {
        used_bytes: bytes("proc/self/status", "RssAnon:").unwrap_or(0),
        limit_bytes,
    };
    if let Some(limit_bytes) = configured {
        return of_process(limit_bytes);
    }
    let machine_bytes = bytes("proc/meminfo", "MemTotal:").unwrap_or(u64::MAX);
    let Some((version, directory, limit_bytes)) =
        limiting_cgroup(root).filter(|(.., limit)| *limit < machine_bytes)
    else {
        return of_process(machine_bytes);
    };
    let statistics = read(&directory.join("memory.stat"));
    match version.counters.iter().filter_map(|key| number(&statistics, key)).sum() {
        // Some container runtimes show the limit without statistics.
        0 => of_process(limit_bytes),
        used_bytes => MemoryUse { used_bytes, limit_bytes },
    }
}

/// The cgroup with the lowest limit, among that of the process and its ancestors. In a container without a cgroup
/// namespace only the last ancestor exists: the root of the mount, which is the container's own cgroup.
fn limiting_cgroup(root: &Path) -> Option<(&'static CgroupVersion, PathBuf, u64)> {
    let memberships = read(&root.join("proc/self/cgroup"));
    let (version, own) = VERSIONS.iter().find_map(|version| {
        let mut lines = memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
        let (_, path) =
            lines.find(|(controllers, _)| controllers.split(',').any(|it| it == version.controller))?;
        Some((version, Path::new(path)))
    })?;
    let limited = own.ancestors().filter_map(|path| {
        let directory = root.join(version.mount).join(path);
        let limits =
            version.limit_files.iter().filter_map(|it| read(&directory.join(it)).trim().parse::<u64>().ok());
        let limit = limits.min()?;
        Some((version, directory, limit))
    });
    limited.min_by_key(|(.., limit)| *limit)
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
        let memory = measure_below(machine(memberships, files).path(), configured);
        (memory.used_bytes, memory.limit_bytes)
    }

    #[test]
    fn both_the_cgroup_and_the_machine_limit_the_available_memory() {
        for (limit, available) in [("9000", 8900), ("900000", 512_000), ("max", 512_000)] {
            let root = machine("0::/\n", &[("memory.max", limit), ("memory.stat", "anon 100\n")]);
            assert_eq!(available_below(root.path()), available);
        }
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
    fn without_a_cgroup_limit_the_machine_is_the_limit() {
        let unlimited = [("memory/memory.limit_in_bytes", "9223372036854771712\n")];
        assert_eq!(measured("4:memory:/\n", &unlimited, None), (2048, 1_024_000));
        assert_eq!(measured("", &[], None), (2048, 1_024_000));
    }
}
