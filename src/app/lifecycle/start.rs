//! Decides when a starting node opens its listeners.

use std::time::Duration;

use rookery_engine::store::Store;
use tokio::time::{sleep, timeout};

use crate::app::time_sync::TimeSync;

/// A limit in case the disk hangs or is full. The API must become available even then.
const RECOVERY_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits for what would reject or disconnect the first clients. After a restore, the node takes over the old cluster's
/// partitions, which closes the connections of their sessions.
pub async fn until_ready(store: &Store, time: &TimeSync) {
    time.until_ready().await;
    let recovery = async {
        while is_alone_with_lost_partitions(store) {
            sleep(POLL_INTERVAL).await;
        }
    };
    let _is_late = timeout(RECOVERY_WAIT, recovery).await.is_err();
}

fn is_alone_with_lost_partitions(store: &Store) -> bool {
    let own_id = store.status().borrow().node_id;
    let is_alone = matches!(&store.members().borrow()[..], [only] if only.node_id == own_id);
    let is_own = |node: u32| u64::from(node) == own_id;
    is_alone && store.catalog().read(|catalog| catalog.placements().iter().any(|it| it.is_lost(is_own)))
}
