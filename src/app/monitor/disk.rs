//! Logs a full disk. The node then rejects changes or stores no messages but keeps serving, so operators might not
//! notice otherwise.

use std::time::Duration;

use rookery_engine::store::NodeStatus;
use rookery_engine::store::queues::{QueueDisk, Queues};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::disk";

/// Limits the check rate: the status changes ten times a second under load, but the free space rarely does.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The queues' disk space is checked at least this often, because it is not part of the status.
const QUEUE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Describes the shortage if the free disk space is below the reserve.
pub fn shortage(status: &NodeStatus) -> Option<String> {
    shortage_of(status.disk_free_bytes, status.disk_reserve_bytes)
}

fn shortage_of(free: u64, reserve: u64) -> Option<String> {
    (free < reserve).then(|| {
        format!("the disk is full: {} free, {} must stay free; changes are refused", mib(free), mib(reserve))
    })
}

/// Describes the shortage if the disk has no room for queued messages.
pub fn queue_shortage(disk: QueueDisk) -> Option<String> {
    let QueueDisk { available_bytes, reserve_bytes, has_paused_replicas, .. } = disk;
    (available_bytes < reserve_bytes).then(|| {
        let consequence = if has_paused_replicas {
            "this node's replicas are paused"
        } else {
            "messages are queued only while a majority of their replicas has room"
        };
        format!(
            "the disk is too full for queues: {} available, {} must stay free (queues.disk_reserve_bytes); {consequence}",
            mib(available_bytes),
            mib(reserve_bytes)
        )
    })
}

/// Whether a disk has recovered. That requires 10% more than the reserve, so that a disk at the limit does not flood
/// the log.
fn has_recovered(free: u64, reserve: u64) -> bool {
    free >= reserve.saturating_add(reserve / 10)
}

fn mib(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

/// Whether the full disk has been logged.
#[derive(Debug, Default)]
struct DiskWarning(bool);

impl DiskWarning {
    /// The message to log, if any: `Err` when the disk becomes full, and `Ok` when it recovers.
    fn next(&mut self, free: u64, reserve: u64) -> Option<Result<String, String>> {
        match shortage_of(free, reserve) {
            Some(shortage) if !self.0 => {
                self.0 = true;
                Some(Err(shortage))
            }
            None if self.0 && has_recovered(free, reserve) => {
                self.0 = false;
                Some(Ok(format!("the disk has room again: {} free", mib(free))))
            }
            _ => None,
        }
    }
}

/// The shortage for queues that has been logged, by whether replicas were paused.
#[derive(Debug, Default)]
struct QueueDiskWarning(Option<bool>);

impl QueueDiskWarning {
    /// As [`DiskWarning::next`]. A shortage is logged a second time when it pauses replicas.
    fn next(&mut self, disk: QueueDisk) -> Option<Result<String, String>> {
        match queue_shortage(disk) {
            Some(shortage) if self.0 < Some(disk.has_paused_replicas) => {
                self.0 = Some(disk.has_paused_replicas);
                Some(Err(shortage))
            }
            None if self.0.is_some() && has_recovered(disk.available_bytes, disk.reserve_bytes) => {
                self.0 = None;
                Some(Ok(format!(
                    "the disk has room for queues again: {} available",
                    mib(disk.available_bytes)
                )))
            }
            _ => None,
        }
    }
}

/// Logs when the disk becomes full, and when it recovers. Returns when the storage is closed.
pub async fn watch(mut status: watch::Receiver<NodeStatus>, queues: Queues) {
    let mut warning = DiskWarning::default();
    let mut queue_warning = QueueDiskWarning::default();
    loop {
        let (free, reserve) = {
            let status = status.borrow_and_update();
            (status.disk_free_bytes, status.disk_reserve_bytes)
        };
        let of_queues = queues.disk().and_then(|disk| queue_warning.next(disk));
        for message in warning.next(free, reserve).into_iter().chain(of_queues) {
            match message {
                Err(shortage) => tracing::error!(target: LOG_TARGET, "{shortage}"),
                Ok(relief) => tracing::info!(target: LOG_TARGET, "{relief}"),
            }
        }
        sleep(CHECK_INTERVAL).await;
        if let Ok(Err(_closed)) = timeout(QUEUE_CHECK_INTERVAL, status.changed()).await {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_and_its_recovery_are_each_logged_once() {
        let (mut told, mib) = (DiskWarning::default(), 1 << 20);
        assert_eq!(told.next(100 * mib, 10 * mib), None);
        let begins = "the disk is full: 1.5 MiB free, 10.0 MiB must stay free; changes are refused";
        assert_eq!(told.next(3 * mib / 2, 10 * mib), Some(Err(begins.to_owned())));
        for free in [0, 9, 10, 9] {
            assert_eq!(told.next(free * mib, 10 * mib), None, "{free}");
        }
        let ends = "the disk has room again: 11.0 MiB free";
        assert_eq!(told.next(11 * mib, 10 * mib), Some(Ok(ends.to_owned())));
        assert_eq!(told.next(10 * mib, 10 * mib), None);
        assert_eq!(told.next(0, 0), None, "no reserve is kept");
    }
}
