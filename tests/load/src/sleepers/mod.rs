//! Clients with persistent sessions that are away while their messages are published, and then fetch them.
//!
//! Each has a topic of its own, so no payload is shared between queues. They are more than a process has descriptors,
//! and so have a [`client`] of their own beside the drivers', whose connections last as long as a run.

mod client;

use std::hash::{DefaultHasher, Hasher};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rookery_test_packets::codec::{self, Frame, Version};
use rookery_test_packets::packet::Connect;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::plan::Login;
use crate::sequence::{Arrival, Sequence};
use crate::stamp::{STAMP_BYTES, Stamp};

use self::client::Client;

/// Size of each message, in bytes.
const PAYLOAD_BYTES: usize = 256;
/// Sessions that are being made at a time.
const MAKING_MAX: u32 = 512;
/// Connections that publish a backlog.
const PUBLISHERS: u32 = 16;
/// Unacknowledged messages of each.
const WINDOW: u64 = 500;
/// Give up when no client has made progress for this long.
const STALL: Duration = Duration::from_secs(30);
/// Between a failed connection and the next attempt.
const PAUSE: Duration = Duration::from_millis(100);

/// The sessions of one broker.
#[derive(Debug, Clone)]
pub struct Sleepers {
    /// Its nodes; clients use them in turn.
    pub addresses: Vec<SocketAddr>,
    /// The login of all.
    pub login: Option<Login>,
    /// How many.
    pub count: u32,
    /// Payloads are noise instead of the alphabet, so a backlog is as large on disk as the worst one of a user.
    pub is_incompressible: bool,
}

/// What the sleepers found when they woke.
#[derive(Debug, Default)]
pub struct Found {
    /// Messages that came, each counted once.
    pub arrived: AtomicU64,
    /// Connections that were refused or ended early, and were made again.
    pub retries: AtomicU64,
    /// Sessions that were not present.
    forgotten: AtomicU64,
    /// Messages that came behind a later one.
    reordered: AtomicU64,
    /// Messages that came again without DUP.
    repeated: AtomicU64,
    /// Messages that were not sent, or not to this session.
    foreign: AtomicU64,
}

impl Found {
    /// All that is wrong, if `expected` messages were acknowledged.
    pub fn faults(&self, expected: u64) -> Vec<String> {
        let faults = [
            (expected.saturating_sub(self.arrived.load(Relaxed)), "messages lost"),
            (self.forgotten.load(Relaxed), "sessions not present"),
            (self.reordered.load(Relaxed), "messages out of order"),
            (self.repeated.load(Relaxed), "duplicates without DUP"),
            (self.foreign.load(Relaxed), "wrong messages"),
        ];
        faults.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")).collect()
    }

    /// Notes a message to `sleeper`, who is to get `messages` of them, and returns its packet identifier.
    fn note(
        &self,
        frame: &Frame<'_>,
        sleeper: u32,
        messages: u64,
        seen: &mut Sequence,
    ) -> anyhow::Result<u16> {
        ensure!(frame.kind() == codec::PUBLISH, "a packet of type {} came", frame.kind());
        let publish = codec::read_publish(frame, Version::V3)?;
        let is_ours = |stamp: &Stamp| {
            stamp.publisher == sleeper && stamp.sequence < messages && publish.payload.len() == PAYLOAD_BYTES
        };
        let count = |counter: &AtomicU64| counter.fetch_add(1, Relaxed);
        match Stamp::read(publish.payload).filter(is_ours).map(|stamp| seen.arrive(stamp.sequence)) {
            Some(Arrival::InOrder | Arrival::Gap(_)) => count(&self.arrived),
            Some(Arrival::Late) => count(&self.arrived) + count(&self.reordered),
            Some(Arrival::Duplicate) if publish.duplicate => 0,
            Some(Arrival::Duplicate) => count(&self.repeated),
            None => count(&self.foreign),
        };
        publish.packet_identifier.context("a message came with QoS 0")
    }
}

impl Sleepers {
    /// Waits until every node keeps the session of a client that has left. A broker that only pretends to have
    /// persistent sessions would be fast.
    pub fn await_persistence(&self) -> anyhow::Result<()> {
        let probe = async |node: usize| {
            let kept = self.connect_packet(&format!("probe{node}"), false);
            let mut client = Client::connect(self.addresses[node], 0, &kept).await?;
            // RabbitMQ keeps no session without a subscription.
            client.subscribe("probe").await?;
            client.leave().await?;
            let back = Client::connect(self.addresses[node], 0, &kept).await?;
            ensure!(back.is_session_present, "the session of a client that has left is not kept");
            back.leave().await?;
            Client::connect(self.addresses[node], 0, &kept.clean_session(true)).await?.leave().await
        };
        runtime()?.block_on(async {
            let deadline = Instant::now() + 2 * STALL;
            for node in 0..self.addresses.len() {
                while let Err(error) =
                    timeout(STALL / 3, probe(node)).await.unwrap_or_else(|it| Err(it.into()))
                {
                    ensure!(Instant::now() < deadline, "node {} keeps no sessions: {error:#}", node + 1);
                    sleep(PAUSE).await;
                }
            }
            Ok(())
        })
    }

    /// Each connects, subscribes and leaves.
    pub fn fall_asleep(&self) -> anyhow::Result<()> {
        let made = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&made);
        let make = move |sleepers: Arc<Self>, sleeper: u32| {
            let made = Arc::clone(&counted);
            async move {
                let mut client = sleepers.connect(sleeper, sleeper).await?;
                client.subscribe(&topic(sleeper)).await?;
                made.fetch_add(1, Relaxed);
                client.leave().await
            }
        };
        let is_done = self.for_each(self.count, MAKING_MAX, &made, make).context("making sessions")?;
        ensure!(is_done, "only {} of {} sessions were made", made.load(Relaxed), self.count);
        Ok(())
    }

    /// Publishes one message to each, `messages` times over, and waits for every PUBACK.
    pub fn publish(&self, messages: u64) -> anyhow::Result<()> {
        let acknowledged = Arc::new(AtomicU64::new(0));
        let counted = Arc::clone(&acknowledged);
        let publish = move |sleepers: Arc<Self>, number: u32| {
            let acknowledged = Arc::clone(&counted);
            async move { sleepers.publisher(number, PUBLISHERS).await?.publish(0..messages, &acknowledged).await }
        };
        let is_done = self.for_each(PUBLISHERS, PUBLISHERS, &acknowledged, publish).context("publishing")?;
        ensure!(is_done, "no more PUBACKs came after {}", acknowledged.load(Relaxed));
        Ok(())
    }

    /// Connects publisher `number` of `publishers`, which share the sleepers and use the nodes in turn.
    pub async fn publisher(&self, number: u32, publishers: u32) -> anyhow::Result<Publisher> {
        let address = self.addresses[number as usize % self.addresses.len()];
        let connect = self.connect_packet(&format!("publisher{number}"), true);
        let sleepers = (number..self.count).step_by(publishers as usize).collect();
        let client = Client::connect(address, number, &connect).await?;
        Ok(Publisher { client, sleepers, sent: 0, is_incompressible: self.is_incompressible })
    }

    /// All come back, each at another node than before, and leave when they have their `messages`. At most `at_once`
    /// are connected. Those that wait in vain are given up: see [`Found::faults`].
    pub fn wake(&self, messages: u64, at_once: u32) -> anyhow::Result<Arc<Found>> {
        let found = Arc::new(Found::default());
        let noted = Arc::clone(&found);
        let wake = move |sleepers: Arc<Self>, sleeper: u32| {
            let found = Arc::clone(&noted);
            async move {
                let mut seen = Sequence::default();
                while sleepers.fetch(sleeper, messages, &mut seen, &found).await.is_err() {
                    found.retries.fetch_add(1, Relaxed);
                    sleep(PAUSE).await;
                }
                Ok(())
            }
        };
        self.for_each(self.count, at_once, &found.arrived, wake)?;
        Ok(found)
    }

    async fn fetch(
        &self,
        sleeper: u32,
        messages: u64,
        seen: &mut Sequence,
        found: &Found,
    ) -> anyhow::Result<()> {
        let mut client = self.connect(sleeper, sleeper + 1).await?;
        if !client.is_session_present {
            found.forgotten.fetch_add(1, Relaxed);
            return Ok(());
        }
        let mut answers = Vec::new();
        while seen.next() < messages {
            let acknowledge = |frame: &Frame<'_>| {
                let packet_identifier = found.note(frame, sleeper, messages, seen)?;
                answers.extend(codec::acknowledgement(codec::PUBACK, packet_identifier));
                Ok(())
            };
            client.packets(acknowledge).await?;
            client.send(&answers).await?;
            answers.clear();
        }
        client.leave().await
    }

    async fn connect(&self, sleeper: u32, node: u32) -> anyhow::Result<Client> {
        let address = self.addresses[node as usize % self.addresses.len()];
        Client::connect(address, sleeper, &self.connect_packet(&format!("sleeper{sleeper}"), false)).await
    }

    fn connect_packet(&self, client_id: &str, is_clean: bool) -> Connect {
        let connect = Connect::new(client_id).keep_alive_s(0).clean_session(is_clean);
        match &self.login {
            Some(login) => connect.login(&login.username, &login.password),
            None => connect,
        }
    }

    /// Does `work` for the numbers below `count`, `at_once` at a time. `false`: `progress` has stood still for
    /// [`STALL`], and the rest was given up.
    fn for_each<Work: Future<Output = anyhow::Result<()>> + Send>(
        &self,
        count: u32,
        at_once: u32,
        progress: &AtomicU64,
        work: impl Fn(Arc<Self>, u32) -> Work + Clone + Send + 'static,
    ) -> anyhow::Result<bool> {
        let (sleepers, next) = (Arc::new(self.clone()), Arc::new(AtomicU32::new(0)));
        runtime()?.block_on(async {
            let mut workers = JoinSet::new();
            for _ in 0..at_once.min(count) {
                let (sleepers, next, work) = (Arc::clone(&sleepers), Arc::clone(&next), work.clone());
                workers.spawn(async move {
                    while let Some(number) = Some(next.fetch_add(1, Relaxed)).filter(|it| *it < count) {
                        work(Arc::clone(&sleepers), number).await?;
                    }
                    anyhow::Ok(())
                });
            }
            loop {
                let before = progress.load(Relaxed);
                match timeout(STALL, workers.join_next()).await {
                    Ok(Some(ended)) => ended??,
                    Ok(None) => return Ok(true),
                    Err(_) if progress.load(Relaxed) == before => return Ok(false),
                    Err(_) => {}
                }
            }
        })
    }
}

/// A client that publishes to some of the sleepers.
pub struct Publisher {
    client: Client,
    sleepers: Vec<u32>,
    sent: u64,
    is_incompressible: bool,
}

impl Publisher {
    /// Sends each of its sleepers the messages with these numbers, and counts the PUBACKs until all have come.
    pub async fn publish(&mut self, numbers: Range<u64>, acknowledged: &AtomicU64) -> anyhow::Result<()> {
        let Self { client, sleepers, sent, is_incompressible } = self;
        let count = sleepers.len() as u64;
        let mut messages = numbers.start * count..numbers.end * count;
        let (mut open, mut packets) = (0, Vec::new());
        loop {
            while open < WINDOW
                && let Some(message) = messages.next()
            {
                let (sleeper, sequence) = (sleepers[(message % count) as usize], message / count);
                let stamp = Stamp { publisher: sleeper, sequence, due_ns: 0 };
                packets.extend(packet(stamp, *sent));
                if *is_incompressible {
                    let behind_stamp = packets.len() - (PAYLOAD_BYTES - STAMP_BYTES);
                    fill_with_noise(&mut packets[behind_stamp..], stamp);
                }
                (open, *sent) = (open + 1, *sent + 1);
            }
            if open == 0 {
                return Ok(());
            }
            client.send(&packets).await?;
            packets.clear();
            let take = |frame: &Frame<'_>| {
                if frame.kind() != codec::PUBACK || open == 0 {
                    bail!("a packet of type {} came unasked", frame.kind());
                }
                open -= 1;
                acknowledged.fetch_add(1, Relaxed);
                Ok(())
            };
            client.packets(take).await?;
        }
    }
}

/// The PUBLISH that follows `sent` others. The stamp names the receiver in the place of the publisher.
fn packet(stamp: Stamp, sent: u64) -> Vec<u8> {
    let mut template = codec::publish_template(Version::V3, &topic(stamp.publisher), 1, &[], PAYLOAD_BYTES);
    let at = template.identifier_at.expect("QoS 1 has a packet identifier");
    let packet_identifier = (sent % u64::from(u16::MAX)) as u16 + 1;
    template.bytes[at..at + 2].copy_from_slice(&packet_identifier.to_be_bytes());
    stamp.write(&mut template.bytes[template.payload_at..]);
    template.bytes
}

/// Bytes that differ from message to message.
fn fill_with_noise(bytes: &mut [u8], stamp: Stamp) {
    let mut hasher = DefaultHasher::new();
    hasher.write_u32(stamp.publisher);
    for chunk in bytes.chunks_mut(8) {
        hasher.write_u64(stamp.sequence);
        chunk.copy_from_slice(&hasher.finish().to_le_bytes()[..chunk.len()]);
    }
}

fn topic(sleeper: u32) -> String {
    format!("sleepers/{sleeper}")
}

/// One thread, the caller's: the other core is the broker's.
pub fn runtime() -> anyhow::Result<Runtime> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn noise_repeats_neither_within_a_message_nor_between_messages() {
        let mut words = std::collections::HashSet::new();
        for (publisher, sequence) in [(0, 0), (0, 1), (1, 0)] {
            let mut bytes = [0; 84];
            fill_with_noise(&mut bytes, Stamp { publisher, sequence, due_ns: 0 });
            assert!(bytes.chunks(4).all(|word| words.insert(word.to_vec())));
        }
    }

    #[test]
    fn every_kind_of_wrong_arrival_is_a_fault() {
        let (found, mut seen) = (Found::default(), Sequence::default());
        let mut arrive = |sleeper, sequence, is_duplicate: bool| {
            let mut bytes = packet(Stamp { publisher: sleeper, sequence, due_ns: 0 }, sequence);
            bytes[0] |= u8::from(is_duplicate) << 3;
            found.note(&codec::split(&bytes).unwrap().unwrap(), 7, 4, &mut seen).unwrap();
        };
        arrive(7, 0, false);
        arrive(7, 0, true);
        assert_eq!(found.faults(1), [""; 0]);
        for (sleeper, sequence) in [(7, 2), (7, 1), (7, 1), (8, 3)] {
            arrive(sleeper, sequence, false);
        }
        let faults =
            ["1 messages lost", "1 messages out of order", "1 duplicates without DUP", "1 wrong messages"];
        assert_eq!(found.faults(4), faults);
    }
}
