//! Slow disks for processes of our own: a new control group for each, which limits what it writes in a second.
//!
//! No group that exists is changed. Version 1 of control groups limits only what a process syncs itself, as a log
//! does, so whoever measures must check that the limit has held.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;

/// Where systems mount their control groups.
const MOUNT: &str = "/sys/fs/cgroup";
/// Longest wait for killed processes to leave their groups.
const REMOVAL_MAX: Duration = Duration::from_secs(10);
/// How often a removal is tried.
const LOOK: Duration = Duration::from_millis(20);

/// The groups that were made, for a program that exits without unwinding.
static MADE: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

fn made() -> MutexGuard<'static, Vec<PathBuf>> {
    MADE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The group below which ours are made.
#[derive(Debug, PartialEq, Eq)]
enum Parent {
    Version1(PathBuf),
    Version2(PathBuf),
}

/// Groups with a limit each; one of these at a time. Dropping it removes them, so their processes must end first.
#[derive(Debug)]
pub struct Throttle {
    groups: Vec<PathBuf>,
}

impl Throttle {
    /// Makes `count` empty groups, each of which may write `bytes_per_s` to the disk of `directory`. Fails without the
    /// right to do so, and if no disk is behind the directory.
    pub fn new(count: u32, directory: &Path, bytes_per_s: u64) -> anyhow::Result<Self> {
        let disk = disk_of(directory).with_context(|| format!("{} is on no disk", directory.display()))?;
        let membership = fs::read_to_string("/proc/self/cgroup").context("no control groups")?;
        let parent = parent(Path::new(MOUNT), &membership).context("no control group can limit disks")?;
        let (parent, file, limit) = match parent {
            Parent::Version1(it) => (it, "blkio.throttle.write_bps_device", format!("{disk} {bytes_per_s}")),
            Parent::Version2(it) => (it, "io.max", format!("{disk} wbps={bytes_per_s}")),
        };
        let mut throttle = Self { groups: Vec::new() };
        for number in 0..count {
            let group = parent.join(format!("rookery-load-{}-{number}", std::process::id()));
            fs::create_dir(&group).with_context(|| format!("cannot make {}", group.display()))?;
            made().push(group.clone());
            fs::write(group.join(file), &limit).with_context(|| format!("cannot set {file}"))?;
            throttle.groups.push(group);
        }
        Ok(throttle)
    }

    /// Puts each process, with all its threads, into a group of its own.
    pub fn hold(&self, pids: &[u32]) -> anyhow::Result<()> {
        pids.iter().enumerate().try_for_each(|(number, pid)| {
            let group = self.groups.get(number).context("more processes than control groups")?;
            fs::write(group.join("cgroup.procs"), pid.to_string())
                .with_context(|| format!("cannot put process {pid} into {}", group.display()))
        })
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        remove_groups();
    }
}

/// Removes all groups that were made, as soon as their processes have ended.
pub fn remove_groups() {
    let deadline = Instant::now() + REMOVAL_MAX;
    for group in made().drain(..) {
        while let Err(error) = fs::remove_dir(&group) {
            if Instant::now() >= deadline {
                eprintln!("rookery-load: cannot remove {}: {error}", group.display());
                break;
            }
            std::thread::sleep(LOOK);
        }
    }
}

/// `membership` is the text of `/proc/self/cgroup`. In version 2 a group with processes cannot limit its children, so
/// there it is the nearest one above ours that does.
fn parent(mount: &Path, membership: &str) -> Option<Parent> {
    let own = |controller: &str| {
        membership.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|it| it == controller).then(|| path.trim_start_matches('/'))
        })
    };
    if let Some(path) = own("blkio") {
        return Some(Parent::Version1(mount.join("blkio").join(path)));
    }
    let limits_children = |group: &PathBuf| {
        let controllers = fs::read_to_string(group.join("cgroup.subtree_control")).unwrap_or_default();
        controllers.split_whitespace().any(|it| it == "io")
    };
    Path::new(own("")?).ancestors().map(|it| mount.join(it)).find(limits_children).map(Parent::Version2)
}

/// `MAJOR:MINOR` of the whole disk, because a partition of one takes no limit.
fn disk_of(directory: &Path) -> std::io::Result<String> {
    let device = fs::metadata(directory)?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let device = PathBuf::from(format!("/sys/dev/block/{major}:{minor}"));
    let number = if device.join("partition").exists() { "../dev" } else { "dev" };
    Ok(fs::read_to_string(device.join(number))?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_made_below_our_own_or_the_nearest_that_limits_its_children() {
        let directory = tempfile::TempDir::new().unwrap();
        let mount = directory.path();
        let old = "7:blkio:/jobs/a\n4:cpu,cpuacct:/\n0::/\n";
        assert_eq!(parent(mount, old), Some(Parent::Version1(mount.join("blkio/jobs/a"))));

        let new = "0::/users/me/shell\n";
        fs::create_dir_all(mount.join("users/me/shell")).unwrap();
        fs::write(mount.join("users/me/cgroup.subtree_control"), "memory pids\n").unwrap();
        assert_eq!(parent(mount, new), None);
        for group in ["", "users"] {
            fs::write(mount.join(group).join("cgroup.subtree_control"), "cpu io memory\n").unwrap();
            assert_eq!(parent(mount, new), Some(Parent::Version2(mount.join(group))));
        }
    }

    #[test]
    fn a_file_system_in_memory_has_no_disk_to_slow_down() {
        let error = Throttle::new(1, Path::new("/proc"), 1).unwrap_err();
        assert_eq!(error.to_string(), "/proc is on no disk");
    }
}
