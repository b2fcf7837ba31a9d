//! Caches the search index between searches.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_engine::domain::catalog::{Catalog, DeviceDirectory};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

/// An unused index is dropped after this long. The index takes about 200 bytes per device, and keeps deleted devices
/// in memory.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// The index of the latest search.
#[derive(Default)]
pub struct DirectoryCache {
    /// Locked while an index is built, so that concurrent searches do not build one each.
    latest: Arc<Mutex<Option<Arc<DeviceDirectory>>>>,
    expiry: Mutex<Option<JoinHandle<()>>>,
}

impl DirectoryCache {
    /// The index of `catalog`. Blocks. The expiry timer runs on `runtime`.
    pub fn get(&self, catalog: &Catalog, runtime: &Handle) -> Arc<DeviceDirectory> {
        let mut latest = self.latest.lock();
        latest.take_if(|directory| !directory.is_of(catalog));
        let directory = Arc::clone(latest.get_or_insert_with(|| Arc::new(DeviceDirectory::new(catalog))));
        let expiring = Arc::clone(&self.latest);
        let expiry = runtime.spawn(async move {
            tokio::time::sleep(IDLE_MAX).await;
            tokio::task::spawn_blocking(move || drop(expiring.lock().take()));
        });
        if let Some(earlier) = self.expiry.lock().replace(expiry) {
            earlier.abort();
        }
        directory
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn let_time_pass(time: Duration) {
        tokio::time::sleep(time).await;
    }

    /// The index of one search stayed in memory permanently, with all devices that were deleted since.
    #[tokio::test(start_paused = true)]
    async fn the_index_is_reused_and_expires_when_unused() {
        let (cache, catalog) = (DirectoryCache::default(), Catalog::new());
        let first = Arc::downgrade(&cache.get(&catalog, &Handle::current()));
        for _ in 0..4 {
            let_time_pass(IDLE_MAX / 2).await;
            assert!(Arc::ptr_eq(&first.upgrade().unwrap(), &cache.get(&catalog, &Handle::current())));
        }
        let_time_pass(IDLE_MAX * 2).await;
        assert!(first.upgrade().is_none());
    }
}
