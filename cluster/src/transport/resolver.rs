//! Resolves the names of peers, with only a few lookups per name at a time.
//!
//! A lookup occupies a thread of the blocking pool until the system's resolver gives up, which is long after the
//! caller's timeout. Without sharing, the retries during a DNS outage could take all threads from the storage.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

type Lookup = Result<Vec<SocketAddr>, (io::ErrorKind, String)>;

/// The query of an older lookup was probably lost, so a retry starts a new lookup if the limit allows.
const SHARED_FOR: Duration = Duration::from_secs(1);

/// With the usual timeout of 10 s, this allows a new lookup for about every retry of a caller.
const LOOKUPS_PER_ADDRESS_MAX: usize = 8;

/// The lookups in progress, oldest first. The next call removes those that have ended.
static RUNNING: Mutex<Vec<RunningLookup>> = Mutex::new(Vec::new());

struct RunningLookup {
    /// `host:port`.
    address: String,
    started_at: Instant,
    result: watch::Receiver<Option<Lookup>>,
}

/// The socket addresses of `host:port`. Results are not cached.
pub(crate) async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let mut running = join_or_start(address, Instant::now(), ask_system);
    let found = running.wait_for(Option::is_some).await.map_err(io::Error::other)?.clone();
    found.expect("the lookup has ended").map_err(|(kind, text)| io::Error::new(kind, text))
}

fn ask_system(address: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(address.to_socket_addrs()?.collect())
}

fn join_or_start(
    address: &str,
    now: Instant,
    look_up: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> watch::Receiver<Option<Lookup>> {
    let mut running = RUNNING.lock();
    // The sender is gone if a runtime was shut down before the lookup began.
    running.retain(|it| it.result.has_changed().is_ok() && it.result.borrow().is_none());
    let of_address = || running.iter().filter(|it| it.address == address);
    if let Some(newest) = of_address().next_back()
        && (now < newest.started_at + SHARED_FOR || of_address().count() >= LOOKUPS_PER_ADDRESS_MAX)
    {
        return newest.result.clone();
    }
    let ((sender, result), address) = (watch::channel(None), address.to_owned());
    running.push(RunningLookup { address: address.clone(), started_at: now, result: result.clone() });
    tokio::task::spawn_blocking(move || {
        sender.send_replace(Some(look_up(&address).map_err(|error| (error.kind(), error.to_string()))));
    });
    result
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    /// The lookup hangs until it is sent an address, or the sender is dropped.
    fn hanging(name: &str, now: Instant) -> (Sender<SocketAddr>, watch::Receiver<Option<Lookup>>) {
        let (answer, answered) = channel();
        (answer, join_or_start(name, now, move |_| Ok(answered.recv().into_iter().collect())))
    }

    #[tokio::test]
    async fn callers_share_a_hanging_lookup_but_not_its_result_afterwards() {
        let (name, found, now) = ("shared.invalid:1", SocketAddr::from(([127, 0, 0, 1], 1)), Instant::now());
        let (answer, _) = hanging(name, now);
        let mut retry = join_or_start(name, now, |_| Ok(Vec::new()));
        answer.send(found).unwrap();
        assert_eq!(*retry.wait_for(Option::is_some).await.unwrap(), Some(Ok(vec![found])));
        let mut later = join_or_start(name, now, |_| Ok(Vec::new()));
        assert_eq!(*later.wait_for(Option::is_some).await.unwrap(), Some(Ok(Vec::new())));
    }

    /// After a DNS outage, a node waited for the timeout of a query that had been lost.
    #[tokio::test]
    async fn a_later_retry_starts_its_own_lookup_up_to_a_limit() {
        let times = std::iter::successors(Some(Instant::now()), |at| Some(*at + SHARED_FOR));
        let lookups: Vec<_> =
            times.take(LOOKUPS_PER_ADDRESS_MAX + 2).map(|now| hanging("retried.invalid:1", now)).collect();
        let started = lookups.chunk_by(|(_, one), (_, other)| one.same_channel(other)).count();
        assert_eq!(started, LOOKUPS_PER_ADDRESS_MAX);
    }
}
