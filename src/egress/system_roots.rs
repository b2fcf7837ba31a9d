//! The CAs of the operating system. They are read on first use, and again on request or after a failed verification.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rookery_engine::clock;
use rookery_engine::store::block_in_place;
use rustls::RootCertStore;

/// Failed verifications cause at most one read in this time.
const RELOAD_INTERVAL_MIN: Duration = Duration::from_secs(60);

static ROOTS: OnceLock<Mutex<Arc<RootCertStore>>> = OnceLock::new();

/// Why the system's CAs could not be read completely.
#[derive(Debug, thiserror::Error)]
pub enum SystemRootsError {
    #[error(transparent)]
    Unreadable(rustls_native_certs::Error),
    #[error("no CA certificate was found")]
    Empty,
}

/// The CAs in use. The pointer changes only if the CAs do.
pub fn current() -> Arc<RootCertStore> {
    Arc::clone(&roots().lock())
}

fn roots() -> &'static Mutex<Arc<RootCertStore>> {
    ROOTS.get().unwrap_or_else(|| block_in_place(|| ROOTS.get_or_init(|| Mutex::new(Arc::new(read().0)))))
}

/// Reads the CAs again. Blocks.
///
/// # Errors
/// [`SystemRootsError`]. All previous CAs then stay trusted. The readable ones are still added, because many machines
/// permanently have one unreadable file among their CAs.
pub fn reload() -> Result<(), SystemRootsError> {
    // An older read must not replace a newer one.
    static RELOADING: Mutex<()> = Mutex::new(());
    let _reloading = RELOADING.lock();
    let previous = current();
    let (mut store, result) = read();
    if result.is_err() {
        store.roots.retain(|root| !previous.roots.contains(root));
        store.roots.splice(..0, previous.roots.iter().cloned());
    }
    if store.roots != previous.roots {
        *roots().lock() = Arc::new(store);
    }
    result
}

/// Reloads in the background, so that the next attempt trusts a CA that was installed meanwhile.
pub(crate) fn reload_after_failed_verification() {
    static RELOADED_AT: Mutex<Option<Instant>> = Mutex::new(None);
    let mut reloaded_at = RELOADED_AT.lock();
    if reloaded_at.is_none_or(|at| at.elapsed() >= RELOAD_INTERVAL_MIN)
        && let Ok(runtime) = tokio::runtime::Handle::try_current()
    {
        *reloaded_at = Some(clock::monotonic());
        // The caller reports the failed verification, and SIGHUP reports a failed read.
        drop(runtime.spawn_blocking(reload));
    }
}

fn read() -> (RootCertStore, Result<(), SystemRootsError>) {
    let found = rustls_native_certs::load_native_certs();
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(found.certs);
    let result = match found.errors.into_iter().next() {
        Some(error) => Err(SystemRootsError::Unreadable(error)),
        None if store.is_empty() => Err(SystemRootsError::Empty),
        None => Ok(()),
    };
    (store, result)
}
