//! Decides when the catalog is hashed, so that operators can compare the nodes' catalogs.
//!
//! A small catalog is hashed on request. Hashing a large one takes seconds, and busy nodes are rarely asked at the same
//! log index. So every node hashes a large catalog in the background, at indexes that follow from the log alone, and a
//! request gets the latest result. The distance between these indexes grows with the catalog, which keeps the cost per
//! log entry constant.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use tokio::sync::oneshot;

use super::wire;
use crate::clock;
use crate::domain::catalog::{Catalog, Record};

const LOG_TARGET: &str = "rookery::store::hashing";

/// A catalog up to this [`Catalog::record_weight`] is hashed on request. That is several thousand devices.
const SMALL_WEIGHT_MAX: u64 = 50_000;

/// The most hashing, in records, that one log entry pays for.
const RECORDS_PER_ENTRY: u64 = 8;

/// The state hash at a log index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexedHash {
    /// The index of the last log entry that the hash covers.
    pub index: u64,
    pub hash: [u8; 32],
}

/// Computes one state hash at a time, and keeps the latest.
#[derive(Default)]
pub(super) struct StateHasher {
    /// With the time at which its computation began.
    latest: Mutex<Option<(IndexedHash, Instant)>>,
    is_running: AtomicBool,
}

/// Marks a computation as running until it ends, even by a panic.
struct Running(Arc<StateHasher>);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.is_running.store(false, Ordering::Release);
    }
}

impl StateHasher {
    pub(super) fn latest(&self) -> Option<IndexedHash> {
        self.latest.lock().map(|(hash, _)| hash)
    }

    /// Whether a request that accepts a hash of `max_age` should start a computation. A large catalog is hashed once,
    /// so that there is a value to show.
    pub(super) fn is_due_on_request(&self, catalog: &Catalog, max_age: Duration) -> bool {
        let latest = *self.latest.lock();
        latest.is_none_or(|(it, began_at)| {
            it.index != catalog.applied_index()
                && clock::monotonic().saturating_duration_since(began_at) >= max_age
                && catalog.record_weight() <= SMALL_WEIGHT_MAX
        })
    }

    /// Hashes a catalog on a thread of its own, unless a computation is running. The receiver resolves when the thread
    /// has ended, or at once if none was started.
    pub(super) fn start(self: &Arc<Self>, catalog: Catalog) -> oneshot::Receiver<()> {
        let (done, ended) = oneshot::channel();
        if self.is_running.swap(true, Ordering::AcqRel) {
            return ended;
        }
        let (running, began_at) = (Running(Arc::clone(self)), clock::monotonic());
        let compute = move || {
            let computed = IndexedHash { index: catalog.applied_index(), hash: state_hash(&catalog) };
            *running.0.latest.lock() = Some((computed, began_at));
            drop((running, done));
        };
        if let Err(error) = std::thread::Builder::new().name("state-hash".to_owned()).spawn(compute) {
            tracing::warn!(target: LOG_TARGET, %error, "cannot start a thread to hash the catalog");
        }
        ended
    }
}

/// Whether all nodes hash the catalog after its latest entry: the first one at or after a multiple of the period.
/// `previous` is the catalog's index before that entry. Some log entries do not reach the catalog.
pub(super) fn is_agreed_index(previous: u64, catalog: &Catalog) -> bool {
    let crosses = |weight| {
        let period = u64::next_power_of_two(weight / RECORDS_PER_ENTRY);
        previous / period < catalog.applied_index() / period
    };
    // Longer periods are multiples of the shortest one, so most entries need not weigh the catalog.
    if !crosses(SMALL_WEIGHT_MAX) {
        return false;
    }
    let weight = catalog.record_weight();
    weight > SMALL_WEIGHT_MAX && crosses(weight)
}

/// SHA-256 over the catalog's records, equal on all nodes that have applied the same commands. Takes linear time, so
/// call it on a clone rather than under the lock.
pub(super) fn state_hash(catalog: &Catalog) -> [u8; 32] {
    hash_of(catalog.records().map(without_pause_reason))
}

/// A node of format 10 drops the reason when it reads a restored snapshot. No command depends on the reason.
fn without_pause_reason(mut record: Record) -> Record {
    if let Record::Output(output) = &mut record
        && output.is_paused_by_restore
    {
        Arc::make_mut(output).is_paused_by_restore = false;
    }
    record
}

pub(super) fn hash_of(records: impl Iterator<Item = Record>) -> [u8; 32] {
    let mut hasher = Sha256::new();
    wire::encode_records(records, |bytes| hasher.update(bytes));
    hasher.finalize().into()
}
