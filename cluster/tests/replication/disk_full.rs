//! A node with a full disk rejects writes, serves reads, loses nothing, and recovers automatically.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use rookery_cluster::{DiskProbe, DiskSpace, NodeSnapshotError, NodeState, ProposeError};

use crate::register::{command, options, start, until};

const MIB: u64 = 1024 * 1024;

/// Reports the free space that the test sets.
struct FakeDiskProbe(AtomicU64);

impl DiskProbe for FakeDiskProbe {
    fn measure(&self, _path: &Path) -> std::io::Result<DiskSpace> {
        Ok(DiskSpace { free_bytes: self.0.load(Ordering::SeqCst), total_bytes: 1024 * MIB })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn below_the_reserve_writes_are_refused_until_space_returns() {
    let dir = tempfile::tempdir().unwrap();
    let probe = Arc::new(FakeDiskProbe(AtomicU64::new(500 * MIB)));
    let mut guarded = options(dir.path());
    guarded.reserve_bytes = None;
    guarded.disk_probe = Arc::clone(&probe) as Arc<dyn DiskProbe>;
    let (node, register) = start(guarded).await;
    let reserve_bytes = node.status().borrow().disk_reserve_bytes;
    assert_eq!(reserve_bytes, 1024 * MIB / 100 * 5, "five percent, being less than 64 MiB");
    node.propose(command(1, 8)).await.unwrap();

    let free_bytes = reserve_bytes - 1;
    probe.0.store(free_bytes, Ordering::SeqCst);
    until(&node, |status| status.state == NodeState::StorageFull).await;
    let refused = node.propose(command(2, 8)).await;
    assert_eq!(refused, Err(ProposeError::StorageFull { free_bytes, reserve_bytes }));
    assert_eq!(node.snapshot_now().await, Err(NodeSnapshotError::StorageFull { free_bytes, reserve_bytes }));
    assert!(register.contains(1) && !register.contains(2), "reads go on");
    let (done, answered) = tokio::sync::oneshot::channel();
    node.proposer().try_submit_essential(rookery_cluster::Urgency::Immediate, command(4, 8), |result| {
        let _gone = done.send(result.is_ok());
    });
    assert_eq!(answered.await, Ok(true), "an essential command may use half of the reserve");
    assert!(register.contains(4));

    probe.0.store(500 * MIB, Ordering::SeqCst);
    until(&node, |status| status.state == NodeState::Leader).await;
    node.propose(command(3, 8)).await.unwrap();
    assert!(node.snapshot_now().await.is_ok());
    node.shutdown().await;
}

/// Blocks while the test holds the lock, and counts the calls.
#[derive(Default)]
struct HangingDiskProbe(tokio::sync::Mutex<()>, AtomicU64);

impl DiskProbe for HangingDiskProbe {
    fn measure(&self, _path: &Path) -> std::io::Result<DiskSpace> {
        self.1.fetch_add(1, Ordering::SeqCst);
        drop(self.0.blocking_lock());
        Ok(DiskSpace { free_bytes: 2 * MIB, total_bytes: 1024 * MIB })
    }
}

/// Raft's threads and every proposer had called `statvfs`, which blocks on a hanging network file system.
#[tokio::test]
async fn a_hanging_measurement_blocks_no_proposal() {
    let (dir, probe) = (tempfile::tempdir().unwrap(), Arc::new(HangingDiskProbe::default()));
    let mut guarded = options(dir.path());
    guarded.reserve_bytes = Some(MIB);
    guarded.disk_probe = Arc::clone(&probe) as Arc<dyn DiskProbe>;
    let (node, _) = start(guarded).await;
    let (hang, calls_before) = (probe.0.lock().await, probe.1.load(Ordering::SeqCst));
    for number in 0..20 {
        node.propose(command(number, 8)).await.unwrap();
    }
    assert!(probe.1.load(Ordering::SeqCst) <= calls_before + 1);
    drop(hang);
    node.shutdown().await;
}
