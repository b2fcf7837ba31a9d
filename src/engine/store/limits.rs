//! Writes the configured limits to the catalog when a node starts.
//!
//! A node writes the quotas that its configuration sets, and the default of each quota that it set before and no
//! longer sets. A file in the storage lists the keys that the node has set. A member without that file, which was
//! upgraded or restored, writes every quota.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use rookery_cluster::{Lease, MemberIdentity, create_directory, write_atomically};
use tokio::sync::watch;

use super::duty::{Background, until_stored};
use super::error::StoreError;
use super::handle::catalog::CatalogHandle;
use crate::domain::catalog::Command;
use crate::domain::quota::{CatalogLimits, QuotaKeys};

const LOG_TARGET: &str = "rookery::store::limits";

/// How long startup waits for the first attempt, if that can probably be made immediately.
const FIRST_ATTEMPT_WAIT: Duration = Duration::from_secs(5);

const RECORD_FILE: &str = "quota-keys.json";

/// The quota keys that this node sets now, and those that it has set before.
pub(super) struct QuotaRecord {
    storage: PathBuf,
    configured: QuotaKeys,
    /// `None` if the file is missing or unreadable.
    recorded: Option<QuotaKeys>,
    /// The keys that this start writes to the catalog.
    proposed: QuotaKeys,
}

impl QuotaRecord {
    /// Call this before the node can join: a new node gets an empty record, so that it does not pass for an upgraded
    /// member after a crash. Blocks on disk.
    pub(super) fn open(storage: &Path, configured: QuotaKeys) -> Self {
        let mut proposed = configured.clone();
        let stored = fs::read(storage.join(RECORD_FILE));
        let recorded = match stored.and_then(|bytes| Ok(serde_json::from_slice::<QuotaKeys>(&bytes)?)) {
            Ok(keys) => Some(keys),
            Err(_) if matches!(MemberIdentity::of(storage), Ok(None)) => {
                Some(QuotaKeys::new()).filter(|keys| save_keys(storage, keys).is_ok())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                proposed = CatalogLimits::all_keys();
                None
            }
            Err(error) => {
                tracing::warn!(target: LOG_TARGET, %error, "cannot read {RECORD_FILE}; no quota is reset to its default");
                None
            }
        };
        proposed.extend(recorded.iter().flatten().cloned());
        Self { storage: storage.to_owned(), configured, recorded, proposed }
    }

    /// Records the configured keys, once their values are committed.
    async fn save(&self) {
        if self.recorded.as_ref() == Some(&self.configured) {
            return;
        }
        let (storage, keys) = (self.storage.clone(), self.configured.clone());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || save_keys(&storage, &keys)).await {
            tracing::warn!(target: LOG_TARGET, %error, "cannot write {RECORD_FILE}; the next start tries again");
        }
    }
}

fn save_keys(storage: &Path, keys: &QuotaKeys) -> io::Result<()> {
    create_directory(storage)?;
    write_atomically(&storage.join(RECORD_FILE), &serde_json::to_vec(keys)?)
}

/// The background task that writes the limits.
pub(super) struct ConfiguredLimits {
    /// The configured limits, including defaults.
    pub(super) values: CatalogLimits,
    /// Whether the first attempt has finished. The node serves even if it failed, for example on a full disk.
    pub(super) is_tried: watch::Receiver<bool>,
    _task: Background,
}

impl ConfiguredLimits {
    /// Starts the task, which makes its first attempt as soon as the node serves. If the node already serves,
    /// waits briefly for that attempt.
    pub(super) async fn put(
        catalog: &CatalogHandle,
        lease: Lease,
        limits: CatalogLimits,
        record: QuotaRecord,
    ) -> Self {
        let (is_soon, values) = (lease.is_valid(), limits.clone());
        let (tried, mut is_tried) = watch::channel(false);
        let catalog = catalog.clone();
        let task = Background(tokio::spawn(async move {
            let attempt = || async {
                let result = write(&catalog, &limits, &record.proposed).await;
                if result.is_ok() {
                    record.save().await;
                }
                tried.send_replace(true);
                result
            };
            if let Err(error) = until_stored(lease, "the configured limits of the catalog", attempt).await {
                tracing::warn!(target: LOG_TARGET, %error, "cannot apply the configured catalog limits");
            }
        }));
        if is_soon {
            // After a timeout, the task continues in the background.
            let _ = tokio::time::timeout(FIRST_ATTEMPT_WAIT, is_tried.wait_for(|is_tried| *is_tried)).await;
        }
        Self { values, is_tried, _task: task }
    }
}

/// Writes the quotas that `keys` names, and logs each change.
async fn write(
    catalog: &CatalogHandle,
    configured: &CatalogLimits,
    keys: &QuotaKeys,
) -> Result<(), StoreError> {
    let before = catalog.read(|it| it.limits().clone());
    let limits = before.merged(configured.clone(), keys);
    if before != limits {
        catalog.propose(Command::ChangeLimits(Box::new(limits.clone()), keys.clone())).await?;
        for (key, old, new) in before.differences(&limits) {
            tracing::info!(target: LOG_TARGET, "changed the cluster's quotas.{key} from {old} to {new}");
        }
    }
    Ok(())
}
