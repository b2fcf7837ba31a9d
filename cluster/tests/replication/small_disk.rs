//! A node on a real file system that fills up. These tests need root, so plain `cargo test` leaves them out.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test, also outside of test functions")]

#[allow(dead_code, reason = "shared with the suite `replication`")]
mod register;
// By path, so that the package's other tests do not have to build the harness.
#[allow(dead_code, reason = "shared with the black-box suites")]
#[path = "../../../tests/harness/src/skip.rs"]
mod skip;

use std::assert_matches;

use rookery_cluster::{NodeState, ProposeError};

use crate::register::{command, options, start, until};

const MIB: u64 = 1024 * 1024;

/// A small tmpfs that is unmounted on drop.
struct SmallDisk {
    dir: tempfile::TempDir,
}

impl SmallDisk {
    /// Returns `None` and reports the skip where mounting is not allowed.
    fn mount(mebibytes: u64) -> Option<SmallDisk> {
        let dir = tempfile::tempdir().unwrap();
        let size = format!("size={mebibytes}m");
        let mounted = std::process::Command::new("mount")
            .args(["-t", "tmpfs", "-o", &size, "tmpfs"])
            .arg(dir.path())
            .output()
            .is_ok_and(|output| output.status.success());
        if !mounted {
            skip::because("mounting a file system needs root");
        }
        mounted.then_some(SmallDisk { dir })
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _unmounted = std::process::Command::new("umount").arg("--lazy").arg(self.dir.path()).status();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_that_fails_is_survived() {
    let Some(disk) = SmallDisk::mount(48) else { return };
    let (node, register) = start(options(disk.dir.path())).await;
    let ballast = disk.dir.path().join("ballast");
    std::fs::write(&ballast, vec![1; 36 * MIB as usize]).unwrap();

    let mut acknowledged = Vec::new();
    let mut refused = Vec::new();
    for number in 0_u64.. {
        match node.propose(command(number, 200_000)).await {
            Ok(_) => acknowledged.push(number),
            Err(error) => {
                println!("after {} commands: {error}", acknowledged.len());
                refused.push(number);
                break;
            }
        }
    }
    let failed = until(&node, |status| status.state == NodeState::StorageFailed).await;
    println!("failure: {:?}", failed.failure);
    assert!(acknowledged.iter().all(|number| register.contains(*number)), "reads go on");
    assert!(node.propose(command(1_000_000, 8)).await.is_err());

    std::fs::remove_file(&ballast).unwrap();
    until(&node, |status| status.state == NodeState::Leader).await;
    node.propose(command(1_000_001, 8)).await.unwrap();
    assert!(acknowledged.iter().all(|number| register.contains(*number)));
    assert!(register.repeated().is_empty());
    node.shutdown().await;

    let (node, register) = start(options(disk.dir.path())).await;
    assert!(acknowledged.iter().all(|number| register.contains(*number)), "still there after a restart");
    assert!(register.contains(1_000_001) && !register.contains(1_000_000));
    assert!(register.repeated().is_empty());
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_disk_is_never_filled_when_a_reserve_is_kept() {
    let Some(disk) = SmallDisk::mount(64) else { return };
    let mut guarded = options(disk.dir.path());
    guarded.reserve_bytes = Some(16 * MIB);
    guarded.snapshot_log_bytes = u64::MAX;
    let (node, register) = start(guarded).await;
    let mut acknowledged = 0;
    let error = loop {
        match node.propose(command(acknowledged, 200_000)).await {
            Ok(_) => acknowledged += 1,
            Err(error) => break error,
        }
    };
    assert_matches!(error, ProposeError::StorageFull { .. });
    until(&node, |status| status.state == NodeState::StorageFull).await;
    assert_eq!(register.len() as u64, acknowledged);
    node.shutdown().await;
}
