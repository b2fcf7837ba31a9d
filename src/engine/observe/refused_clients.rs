//! The clients that this process has refused recently, to explain why one cannot connect. Connected clients that
//! reach a limit are listed too.
//!
//! Rejected clients retry forever, so repeated attempts are merged into one entry. Only the newest [`CLIENTS_MAX`]
//! entries are kept and their texts are truncated, so a flood uses at most 10 MB. Accepted clients cost nothing here,
//! and passwords are never recorded.

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::net::IpAddr;
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use parking_lot::Mutex;

use crate::domain::connection_event::Cause;
use crate::domain::plain_text::prefix;

/// At most this many clients are remembered; the one with the oldest last attempt is dropped first.
pub const CLIENTS_MAX: usize = 1000;

/// Usernames and client IDs are truncated to this many characters.
const TEXT_CHARACTERS_MAX: usize = 256;

/// The setting that alone kept a rejected client from being anonymous.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum AnonymousObstacle {
    /// `security.anonymous_origins` lacks this origin, which is truncated and has only printable ASCII.
    Origin(Arc<str>),
    /// `security.anonymous_addresses` lacks the address that the client connected to.
    Address,
}

/// One rejected connection attempt. Fields that the client did not send are empty.
#[derive(Debug, Clone, Copy)]
pub struct Attempt<'a> {
    pub address: IpAddr,
    /// The username.
    pub login: &'a str,
    /// Not used to distinguish clients, because some generate a new client ID for each attempt.
    pub client_id: &'a str,
    /// The client certificate, in DER.
    pub certificate: &'a [u8],
    /// The ID of the client's registry, device or broker, if known.
    pub entity: &'a str,
    /// The folder of that entity.
    pub folder: &'a str,
    pub cause: Cause,
    pub anonymous_obstacle: Option<&'a AnonymousObstacle>,
}

impl<'a> Attempt<'a> {
    /// An attempt of which only the address is known.
    pub fn new(address: IpAddr, cause: Cause) -> Self {
        let address = address.to_canonical();
        Self {
            address,
            login: "",
            client_id: "",
            certificate: &[],
            entity: "",
            folder: "",
            cause,
            anonymous_obstacle: None,
        }
    }

    /// The key under which attempts are merged into one entry.
    fn key(&self, hasher: &RandomState) -> u64 {
        let Self { address, login, certificate, folder, cause, anonymous_obstacle, .. } = *self;
        hasher.hash_one((
            address,
            prefix(login, TEXT_CHARACTERS_MAX),
            certificate,
            folder,
            cause,
            anonymous_obstacle,
        ))
    }
}

/// A client that was rejected one or more times.
#[derive(Debug, Clone)]
pub struct RefusedClient {
    pub address: IpAddr,
    /// The username, truncated.
    pub login: String,
    /// The client ID of the last attempt, truncated.
    pub client_id: String,
    /// The client certificate, in DER.
    pub certificate: Arc<[u8]>,
    /// The ID of the client's registry, device or broker, if known.
    pub entity: String,
    /// The folder of that entity.
    pub folder: String,
    pub cause: Cause,
    pub anonymous_obstacle: Option<AnonymousObstacle>,
    /// The time of the first attempt.
    pub first_at: Instant,
    /// The time of the last attempt.
    pub last_at: Instant,
    pub attempts: u64,
}

#[derive(Default)]
struct RefusedClients {
    /// The clients by [`Attempt::key`], each with the sequence number of its last attempt.
    clients: HashMap<u64, (u64, RefusedClient)>,
    /// Keys by sequence number, so that the oldest is found at once.
    turns: BTreeMap<u64, u64>,
    next_turn: u64,
}

impl RefusedClients {
    fn note(&mut self, key: u64, now: Instant, attempt: &Attempt<'_>) {
        let turn = self.next_turn;
        self.next_turn += 1;
        if let Some((last_turn, client)) = self.clients.get_mut(&key) {
            self.turns.remove(last_turn);
            *last_turn = turn;
            client.last_at = now;
            client.attempts += 1;
            client.client_id.clear();
            client.client_id.push_str(prefix(attempt.client_id, TEXT_CHARACTERS_MAX));
        } else {
            if self.clients.len() >= CLIENTS_MAX
                && let Some((_, oldest)) = self.turns.pop_first()
            {
                self.clients.remove(&oldest);
            }
            let client = RefusedClient {
                address: attempt.address,
                login: prefix(attempt.login, TEXT_CHARACTERS_MAX).to_owned(),
                client_id: prefix(attempt.client_id, TEXT_CHARACTERS_MAX).to_owned(),
                certificate: attempt.certificate.into(),
                entity: attempt.entity.to_owned(),
                folder: attempt.folder.to_owned(),
                cause: attempt.cause,
                anonymous_obstacle: attempt.anonymous_obstacle.cloned(),
                first_at: now,
                last_at: now,
                attempts: 1,
            };
            self.clients.insert(key, (turn, client));
        }
        self.turns.insert(turn, key);
    }

    fn newest(&self, count: usize, select: impl Fn(&RefusedClient) -> bool) -> Vec<RefusedClient> {
        let clients = self.turns.values().rev().filter_map(|key| self.clients.get(key));
        clients.map(|(_, client)| client).filter(|client| select(client)).take(count).cloned().collect()
    }
}

static REFUSED: LazyLock<(RandomState, Mutex<RefusedClients>)> = LazyLock::new(Default::default);

/// Remembers a client that was refused just now.
pub fn remember(now: Instant, attempt: &Attempt<'_>) {
    let (hasher, refused) = &*REFUSED;
    let key = attempt.key(hasher);
    refused.lock().note(key, now, attempt);
}

/// Up to `count` clients that match `select`, most recent first.
pub fn newest(count: usize, select: impl Fn(&RefusedClient) -> bool) -> Vec<RefusedClient> {
    REFUSED.1.lock().newest(count, select)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const CAUSE: Cause = Cause { problem: "wrong", remedy: "", code: "" };

    fn attempt(address: u32) -> Attempt<'static> {
        Attempt::new(IpAddr::from(address.to_be_bytes()), CAUSE)
    }

    #[derive(Default)]
    struct Node(RandomState, RefusedClients);

    impl Node {
        fn refuse(&mut self, second: u64, attempt: &Attempt<'_>) {
            static START: LazyLock<Instant> = LazyLock::new(Instant::now);
            let key = attempt.key(&self.0);
            self.1.note(key, *START + Duration::from_secs(second), attempt);
        }

        fn all(&self) -> Vec<RefusedClient> {
            self.1.newest(usize::MAX, |_| true)
        }
    }

    #[test]
    fn attempts_that_differ_in_time_and_client_identifier_only_are_one_entry() {
        let mut node = Node::default();
        let first = Attempt { login: "pump", client_id: "a", ..attempt(1) };
        node.refuse(0, &first);
        node.refuse(1, &attempt(2));
        node.refuse(5, &Attempt { client_id: "b", ..first });
        let others = [
            Attempt { login: "pump2", ..first },
            Attempt { certificate: b"x", ..first },
            Attempt { cause: Cause { problem: "other", ..CAUSE }, ..first },
        ];
        others.iter().for_each(|other| node.refuse(3, other));
        node.refuse(6, &first);
        let all = node.all();
        assert_eq!(all.len(), 5);
        let newest = &all[0];
        assert_eq!((newest.login.as_str(), newest.client_id.as_str(), newest.attempts), ("pump", "a", 3));
        assert_eq!(newest.last_at - newest.first_at, Duration::from_secs(6));
        assert_eq!(node.1.newest(1, |client| client.address == attempt(2).address)[0].attempts, 1);
    }

    #[test]
    fn a_flood_takes_limited_memory_and_leaves_the_newest() {
        let mut node = Node::default();
        let long = "ж".repeat(60_000);
        node.refuse(0, &Attempt { login: &long, client_id: &long, ..attempt(0) });
        let kept = &node.all()[0];
        assert_eq!((kept.login.chars().count(), kept.client_id.chars().count()), (256, 256));
        for address in 1..=5_000 {
            node.refuse(1, &attempt(address));
        }
        let all = node.all();
        assert_eq!(
            (all.len(), node.1.clients.len(), node.1.turns.len()),
            (CLIENTS_MAX, CLIENTS_MAX, CLIENTS_MAX)
        );
        assert_eq!(all[0].address, attempt(5_000).address);
    }
}
