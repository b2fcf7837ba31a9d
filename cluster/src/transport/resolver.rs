//! Resolves the names of peers, with one lookup per name at a time.
//!
//! A lookup occupies a thread of the blocking pool until the system's resolver gives up, which is long after the
//! caller's timeout. Without sharing, the retries during a DNS outage could take all threads from the storage.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};

use parking_lot::Mutex;
use tokio::sync::watch;

type Lookup = Result<Vec<SocketAddr>, (io::ErrorKind, String)>;

/// The lookups in progress, by `host:port`.
static RUNNING: Mutex<BTreeMap<String, watch::Receiver<Option<Lookup>>>> = Mutex::new(BTreeMap::new());

/// The socket addresses of `host:port`. Results are not cached.
pub(crate) async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let mut running = join_or_start(address, ask_system);
    let found = running.wait_for(Option::is_some).await.map_err(io::Error::other)?.clone();
    found.expect("the lookup has ended").map_err(|(kind, text)| io::Error::new(kind, text))
}

fn ask_system(address: &str) -> io::Result<Vec<SocketAddr>> {
    Ok(address.to_socket_addrs()?.collect())
}

fn join_or_start(
    address: &str,
    look_up: impl FnOnce(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
) -> watch::Receiver<Option<Lookup>> {
    let mut running = RUNNING.lock();
    // The sender is gone if a runtime was shut down before the lookup began.
    if let Some(lookup) = running.get(address).filter(|lookup| lookup.has_changed().is_ok()) {
        return lookup.clone();
    }
    let ((sender, lookup), address) = (watch::channel(None), address.to_owned());
    running.insert(address.clone(), lookup.clone());
    tokio::task::spawn_blocking(move || {
        let found = look_up(&address).map_err(|error| (error.kind(), error.to_string()));
        RUNNING.lock().remove(&address);
        sender.send_replace(Some(found));
    });
    lookup
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn callers_share_a_hanging_lookup_but_not_its_result_afterwards() {
        let (answer, answered) = std::sync::mpsc::channel();
        let (name, found) = ("shared.invalid:1", SocketAddr::from(([127, 0, 0, 1], 1)));
        drop(join_or_start(name, move |_| Ok(vec![answered.recv().unwrap()])));
        let mut retry = join_or_start(name, |_| Ok(Vec::new()));
        answer.send(found).unwrap();
        assert_eq!(*retry.wait_for(Option::is_some).await.unwrap(), Some(Ok(vec![found])));
        let mut later = join_or_start(name, |_| Ok(Vec::new()));
        assert_eq!(*later.wait_for(Option::is_some).await.unwrap(), Some(Ok(Vec::new())));
    }
}
