//! Faults of one node that keeps running: its disk, clock, files or links.

use std::{
    fs,
    path::PathBuf,
    time::{Duration, UNIX_EPOCH},
};

use rookery_harness::{
    cluster::Cluster,
    machine::{DiskFault, Effect, Operation},
};

/// Matches the catalog and the queues.
pub const ALL_STORAGE: &str = "/raft/";
const CATALOG_LOG: &str = "/raft/log";
const QUEUES: &str = "/raft/queues";

/// The size of a node's own file system. A node on such a disk pauses its replicas below 49 MiB of free space, and its
/// catalog refuses changes below 25 MiB.
pub const DISK_MEBIBYTES: u32 = 512;
const CROWDED_FREE_BYTES: u64 = 44 << 20;

/// Longer than any default expiry.
pub const YEAR_S: i64 = 365 * 24 * 3600;

/// What is wrong with a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sickness {
    /// Its disk is slow, hangs or fails.
    Disk(DiskFault),
    /// Other files fill its disk. The node must have a file system of [`DISK_MEBIBYTES`].
    CrowdedDisk,
    /// Its time of day steps by this many seconds.
    Clock(i64),
    /// It crashes, and restarts with a clock that is this many seconds behind, or shows 1970 if that is later.
    BootsInThePast(u64),
    /// It crashes, and restarts with a damaged file in this directory of its queues.
    Damaged(Damage, &'static str),
    /// It cannot talk to the next node. Both reach all other nodes.
    BrokenLink,
    /// What it sends to the next node is lost.
    OneWayLink,
    /// All that it sends is lost.
    Mute,
    /// All that is sent to it is lost.
    Deaf,
}

/// What happens to a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// The second half is cut off.
    Truncated,
    /// One bit changes.
    BitFlipped,
    /// The file is gone.
    Deleted,
}

impl Sickness {
    /// The faults of disks and clocks.
    pub fn of_machines() -> Vec<Self> {
        let effects = [
            (Operation::Fsync, Effect::Hangs),
            (Operation::Fsync, Effect::Slow(Duration::from_secs(6))),
            (Operation::Fsync, Effect::Slow(Duration::from_millis(300))),
            (Operation::Fsync, Effect::Fails),
            (Operation::Write, Effect::Hangs),
            (Operation::Write, Effect::Fails),
        ];
        let mut all = vec![Self::Clock(YEAR_S), Self::Clock(-YEAR_S), Self::Clock(2 * 3600)];
        for path in [ALL_STORAGE, CATALOG_LOG, QUEUES] {
            all.extend(effects.map(|(operation, effect)| Self::Disk(DiskFault { operation, effect, path })));
        }
        let read = |effect| Self::Disk(DiskFault { operation: Operation::Read, effect, path: ALL_STORAGE });
        all.extend([Effect::Hangs, Effect::Fails].map(read));
        all
    }

    /// Every fault.
    pub fn all() -> Vec<Self> {
        let mut all = Self::of_machines();
        for damage in [Damage::Truncated, Damage::BitFlipped, Damage::Deleted] {
            all.extend(["log", "state/tables"].map(|directory| Self::Damaged(damage, directory)));
        }
        all.extend([Self::BootsInThePast(8 * 24 * 3600), Self::BootsInThePast(u64::MAX)]);
        all.extend([Self::BrokenLink, Self::OneWayLink, Self::Mute, Self::Deaf, Self::CrowdedDisk]);
        all
    }

    /// Starts the fault. Returns the affected nodes: `node`, and the other end of a broken link.
    pub fn begin(self, cluster: &Cluster, node: usize) -> Vec<usize> {
        let network = cluster.network();
        let next = (node + 1) % cluster.size();
        let others = (0..cluster.size()).filter(|other| *other != node);
        match self {
            Self::Disk(fault) => cluster.machine(node).break_disk(fault),
            Self::CrowdedDisk => {
                cluster
                    .with_disk(node, |disk| disk.leave_free(CROWDED_FREE_BYTES))
                    .expect("the node has its own disk");
            }
            Self::Clock(seconds) => cluster.machine(node).set_clock_offset(seconds),
            Self::BootsInThePast(seconds) => {
                let since_1970_s = UNIX_EPOCH.elapsed().expect("1970 has passed").as_secs();
                cluster.kill(node);
                cluster.machine(node).set_clock_offset(-seconds.min(since_1970_s).cast_signed());
                cluster.restart(node);
            }
            Self::Damaged(damage, directory) => damage.inflict(cluster, node, directory),
            Self::BrokenLink => network.cut_both(node, next),
            Self::OneWayLink => network.cut(node, next),
            Self::Mute => others.for_each(|other| network.cut(node, other)),
            Self::Deaf => others.for_each(|other| network.cut(other, node)),
        }
        if matches!(self, Self::BrokenLink | Self::OneWayLink) { vec![node, next] } else { vec![node] }
    }
}

impl Damage {
    fn inflict(self, cluster: &Cluster, node: usize, directory: &str) {
        let directory = cluster.data_directory(node).join("raft/queues").join(directory);
        let largest_file = || -> Option<PathBuf> {
            let files = fs::read_dir(&directory).ok()?.flatten();
            let (bytes, path) =
                files.filter_map(|file| Some((file.metadata().ok()?.len(), file.path()))).max()?;
            (bytes > 0).then_some(path)
        };
        cluster.wait_until("there is a file to damage", || largest_file().is_some());
        cluster.kill(node);
        let path = largest_file().expect("a file is deleted only after its successor was written");
        let mut content = fs::read(&path).expect("the file is readable");
        // A log segment ends with zeros that are not data.
        let middle = content.iter().rposition(|byte| *byte != 0).unwrap_or(0) / 2;
        match self {
            Self::Truncated => fs::write(&path, &content[..middle]),
            Self::BitFlipped => {
                content[middle] ^= 1;
                fs::write(&path, content)
            }
            Self::Deleted => fs::remove_file(&path),
        }
        .expect("the file is writable");
        cluster.restart(node);
    }
}
