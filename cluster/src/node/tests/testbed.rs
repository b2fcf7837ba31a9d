//! A three-node test cluster in one process, over loopback and real TLS. Identities are created directly, without
//! joining.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use tempfile::TempDir;
use tokio::time::{Instant, interval, timeout};
use zeroize::Zeroizing;

use super::ClusterNode;
use crate::entries::raft::{Raft, RaftMember};
use crate::interface::disk_space::{DiskProbe, DiskSpace};
use crate::interface::effects::Effects;
use crate::interface::options::NodeOptions;
use crate::interface::options::{PeerOptions, SharedSecret};
use crate::interface::peer::BoxFuture;
use crate::interface::peer::LinkSource;
use crate::interface::peer::PeerService;
use crate::interface::replica::Replica;
use crate::interface::replica::{NodeChange, RestoreError, SnapshotView};
use crate::node::starting;
use crate::pki::PeerCredentials;
use crate::pki::{ClusterAuthority, NodeKey, PeerIdentity};
use crate::storage::identity::DataDir;
use crate::transport::test_ports;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;

pub(super) const CLUSTER: &str = "0123456789abcdef0123456789abcdef";
/// The timeout of every wait, generous enough for a busy machine.
pub(super) const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A replica that records each command's proposer and number in log order.
#[derive(Default)]
pub(super) struct Journal {
    entries: Mutex<Vec<(u64, u64)>>,
    /// How long it takes to install a snapshot.
    restore_time: Duration,
}

struct Frozen(Vec<(u64, u64)>, usize);

/// A command of `bytes` bytes.
pub(super) fn command(proposer: u64, number: u64, bytes: usize) -> Bytes {
    let mut command = [proposer.to_le_bytes(), number.to_le_bytes()].concat();
    command.resize(bytes.max(16), b'x');
    command.into()
}

impl Journal {
    pub(super) fn entries(&self) -> Vec<(u64, u64)> {
        self.entries.lock().clone()
    }

    /// The numbers of one proposer in the order in which they were applied.
    pub(super) fn of(&self, proposer: u64) -> Vec<u64> {
        self.entries.lock().iter().filter(|(who, _)| *who == proposer).map(|(_, number)| *number).collect()
    }
}

impl Replica for Journal {
    /// How many commands were applied before.
    type Response = usize;

    fn node_changed(&self, _index: u64, _change: NodeChange) {}

    fn apply(&self, _index: u64, commands: &[Bytes]) -> Vec<usize> {
        let mut entries = self.entries.lock();
        let number = |bytes: &[u8]| u64::from_le_bytes(bytes.try_into().unwrap());
        let apply = |command: &Bytes| {
            entries.push((number(&command[..8]), number(&command[8..16])));
            entries.len() - 1
        };
        commands.iter().map(apply).collect()
    }

    fn view(&self, _format: u32) -> Box<dyn SnapshotView> {
        // Padded, so that the transfer takes several chunks.
        Box::new(Frozen(self.entries(), 3 * 1024 * 1024))
    }

    fn restore(&self, source: &mut dyn Read) -> Result<(), RestoreError> {
        let mut bytes = Vec::new();
        source.read_to_end(&mut bytes)?;
        let count = u64::from_le_bytes(bytes[..8].try_into().unwrap()) as usize;
        let number =
            |place: usize| u64::from_le_bytes(bytes[8 + place * 8..16 + place * 8].try_into().unwrap());
        std::thread::sleep(self.restore_time);
        *self.entries.lock() = (0..count).map(|entry| (number(entry * 2), number(entry * 2 + 1))).collect();
        Ok(())
    }
}

impl SnapshotView for Frozen {
    fn write(&self, sink: &mut dyn Write) -> std::io::Result<()> {
        sink.write_all(&(self.0.len() as u64).to_le_bytes())?;
        for (proposer, number) in &self.0 {
            sink.write_all(&[proposer.to_le_bytes(), number.to_le_bytes()].concat())?;
        }
        sink.write_all(&vec![b'x'; self.1])
    }
}

/// Responds with the request followed by the caller's ID.
struct Echo;

impl PeerService for Echo {
    fn deliver(&self, _from: LinkSource, _chunk: Bytes) -> BoxFuture<()> {
        Box::pin(std::future::ready(()))
    }

    fn acknowledged(&self, _node_id: u64, _sequence: u64) {}

    fn link_ended(&self, _node_id: u64) {}

    fn link_changed(&self, _node_id: u64) {}

    fn answer(&self, from: u64, question: Bytes) -> BoxFuture<Result<Bytes, String>> {
        let answer = match question.as_ref() {
            b"refuse" => Err("not this".to_owned()),
            _ => Ok(Bytes::from([question.as_ref(), &[from as u8]].concat())),
        };
        Box::pin(std::future::ready(answer))
    }
}

/// Binds a listener, retrying while the previous node still holds the port.
pub(super) fn bind(address: &str) -> TcpListener {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        match TcpListener::bind(address) {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse && Instant::now() < deadline => {
                std::thread::park_timeout(Duration::from_millis(50));
            }
            bound => return bound.unwrap(),
        }
    }
}

/// Peer settings on a listener of `address`.
pub(super) fn peers(address: &str) -> PeerOptions {
    PeerOptions {
        listener: bind(address),
        advertise: String::new(),
        join: Vec::new(),
        expect_voters: None,
        voters: None,
        never_votes: false,
        join_secret: SharedSecret::new(Zeroizing::new(b"0123456789abcdef".to_vec())),
        founding_veto: None,
        lease: Some(Duration::from_secs(5)),
    }
}

/// The credentials of another node of the cluster of `founder`.
pub(super) fn certify(founder: &PeerCredentials, cluster_id: &str, node_id: u64) -> PeerCredentials {
    let authority = founder.authority();
    let authority = ClusterAuthority::from_pem(authority.certificate_pem(), authority.key_pem()).unwrap();
    let key = NodeKey::generate().unwrap();
    let identity = PeerIdentity { cluster_id: cluster_id.to_owned(), node_id };
    let certificate = authority.certify(&key.request().unwrap(), &identity).unwrap();
    PeerCredentials::new(authority, &certificate, key.pem()).unwrap()
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let copied = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy(&entry.path(), &copied),
            false => drop(std::fs::copy(entry.path(), copied).unwrap()),
        }
    }
}

/// A disk probe whose free space the test controls.
#[derive(Clone)]
struct FakeDisk(Arc<AtomicU64>);

impl DiskProbe for FakeDisk {
    fn measure(&self, _path: &Path) -> std::io::Result<DiskSpace> {
        Ok(DiskSpace { free_bytes: self.0.load(Ordering::SeqCst), total_bytes: u64::MAX })
    }
}

pub(super) struct Machines {
    dir: TempDir,
    disks: BTreeMap<u64, FakeDisk>,
    pub(super) founder: PeerCredentials,
    addresses: BTreeMap<u64, String>,
    running: BTreeMap<u64, (ClusterNode<Journal>, Arc<Journal>)>,
    pub(super) kept_entries: u64,
    /// The time that nodes started from now on take to install a snapshot.
    pub(super) restore_time: Duration,
    /// The node whose fsyncs do not return, or 0.
    pub(super) hanging: Arc<AtomicU64>,
}

impl Machines {
    /// Nodes 1, 2 and 3, all voters, with a leader.
    pub(super) async fn three() -> Machines {
        Machines::three_that_keep(256).await
    }

    /// Like [`Self::three`], with a custom [`NodeOptions::kept_entries`].
    pub(super) async fn three_that_keep(kept_entries: u64) -> Machines {
        let founder =
            PeerCredentials::found(&PeerIdentity { cluster_id: CLUSTER.to_owned(), node_id: 1 }).unwrap();
        let dir = tempfile::tempdir().unwrap();
        let (addresses, running) = (BTreeMap::new(), BTreeMap::new());
        let disks = BTreeMap::new();
        let mut machines = Machines {
            dir,
            disks,
            founder,
            addresses,
            running,
            kept_entries,
            restore_time: Duration::ZERO,
            hanging: Arc::default(),
        };
        for node_id in 1..=3 {
            let credentials = certify(&machines.founder, CLUSTER, node_id);
            let data_dir = DataDir::lock(&machines.dir.path().join(node_id.to_string())).unwrap();
            starting::settle(&data_dir, &credentials).unwrap();
            drop(data_dir);
            machines.addresses.insert(node_id, test_ports::listener().1);
            machines.start(node_id).await;
        }
        let raft = machines.raft(1);
        for node_id in 2..=3 {
            let peer = RaftMember {
                name: format!("n{node_id}"),
                address: machines.addresses[&node_id].clone(),
                ..RaftMember::default()
            };
            raft.add_learner(node_id, peer, true).await.unwrap();
        }
        // Retry, because the membership controller may complete the joint configuration concurrently.
        while raft.change_membership([1, 2, 3], false).await.is_err() {}
        machines
    }

    /// Starts a stopped node at its previous address.
    pub(super) async fn start(&mut self, node_id: u64) {
        let mut options = NodeOptions::new(self.dir.path().join(node_id.to_string()));
        options.reserve_bytes = Some(1024);
        let disk = self.disks.entry(node_id).or_insert_with(|| FakeDisk(Arc::new(AtomicU64::new(u64::MAX))));
        options.disk_probe = Arc::new(disk.clone());
        options.node_name = format!("n{node_id}");
        options.kept_entries = self.kept_entries;
        let hanging = Arc::downgrade(&self.hanging);
        options.sync_observer = Arc::new(move |_time| {
            while hanging.upgrade().is_some_and(|hanging| hanging.load(Ordering::SeqCst) == node_id) {
                std::thread::park_timeout(Duration::from_millis(10));
            }
        });
        options.peers = Some(peers(&self.addresses[&node_id]));
        let journal = Arc::new(Journal { restore_time: self.restore_time, ..Journal::default() });
        let node =
            ClusterNode::start(options, Arc::clone(&journal), Effects::new(), Arc::new(Echo)).await.unwrap();
        self.addresses.insert(node_id, node.peer_address().unwrap().to_string());
        self.running.insert(node_id, (node, journal));
    }

    /// Sets a node's simulated free disk space.
    pub(super) fn set_free(&self, node_id: u64, bytes: u64) {
        self.disks[&node_id].0.store(bytes, Ordering::SeqCst);
    }

    /// Copies the directory of a node, which may run but must not be writing.
    pub(super) fn copy(&self, node_id: u64) -> TempDir {
        let copy = tempfile::tempdir().unwrap();
        copy_files(&self.dir.path().join(node_id.to_string()), copy.path());
        copy
    }

    /// Replaces the directory of a stopped node with a copy.
    pub(super) fn put_back(&self, node_id: u64, copy: &TempDir) {
        let directory = self.dir.path().join(node_id.to_string());
        std::fs::remove_dir_all(&directory).unwrap();
        std::fs::create_dir(&directory).unwrap();
        copy_files(copy.path(), &directory);
    }

    /// Rotates the addresses of stopped nodes: each gets the address of another.
    pub(super) fn rotate_addresses(&mut self) {
        let mut addresses: Vec<String> = self.addresses.values().cloned().collect();
        addresses.rotate_left(1);
        self.addresses = self.addresses.keys().copied().zip(addresses).collect();
    }

    pub(super) async fn kill(&mut self, node_id: u64) {
        let (node, _) = self.running.remove(&node_id).unwrap();
        node.die().await;
    }

    /// Shuts a node down cleanly.
    pub(super) async fn stop(&mut self, node_id: u64) {
        let (node, _) = self.running.remove(&node_id).unwrap();
        node.shutdown().await;
    }

    /// Copies a running node's files, to capture the state that a crash would leave.
    pub(super) fn copy_files(&self, node_id: u64) {
        copy(&self.dir.path().join(node_id.to_string()), &self.dir.path().join("copy"));
    }

    /// Replaces a stopped node's files with the result of [`Self::copy_files`].
    pub(super) fn use_copy(&self, node_id: u64) {
        let own = self.dir.path().join(node_id.to_string());
        std::fs::remove_dir_all(&own).unwrap();
        std::fs::rename(self.dir.path().join("copy"), own).unwrap();
    }

    pub(super) async fn shutdown(&mut self) {
        for (node, _) in std::mem::take(&mut self.running).into_values() {
            node.shutdown().await;
        }
    }

    pub(super) fn node(&self, node_id: u64) -> &ClusterNode<Journal> {
        &self.running[&node_id].0
    }

    pub(super) fn journal(&self, node_id: u64) -> Arc<Journal> {
        Arc::clone(&self.running[&node_id].1)
    }

    pub(super) fn address(&self, node_id: u64) -> &str {
        &self.addresses[&node_id]
    }

    pub(super) fn raft(&self, node_id: u64) -> Raft {
        self.node(node_id).shared.raft.borrow().clone().unwrap()
    }

    /// Waits until one of the running nodes leads and all of them follow it.
    pub(super) async fn leader(&self) -> u64 {
        let agreed = || {
            let mut leaders = self.running.keys().map(|node_id| {
                let metrics = self.raft(*node_id).metrics().borrow_watched().clone();
                let leads = metrics.state == ServerState::Leader;
                metrics.current_leader.filter(|leader| leads == (leader == node_id))
            });
            let first = leaders.next().flatten()?;
            (leaders.all(|leader| leader == Some(first)) && self.running.contains_key(&first))
                .then_some(first)
        };
        until("a leader that all follow", agreed).await
    }

    /// Waits until all running nodes have applied the same commands, at least `count`, and returns them.
    pub(super) async fn agreed(&self, count: usize) -> Vec<(u64, u64)> {
        let agreed = || {
            let mut journals = self.running.values().map(|(_, journal)| journal.entries());
            let first = journals.next()?;
            (first.len() >= count && journals.all(|other| other == first)).then_some(first)
        };
        until("equal replicas", agreed).await
    }

    /// Retries a command until it is acknowledged, and returns the number of attempts.
    pub(super) async fn write(&self, node_id: u64, number: u64) -> usize {
        for attempt in 1.. {
            if self.node(node_id).propose(command(node_id, number, 16)).await.is_ok() {
                return attempt;
            }
        }
        unreachable!()
    }
}

/// Copies files before subdirectories, because `log.mark` must not be newer than the log.
pub(super) fn copy_files(from: &Path, to: &Path) {
    let mut entries: Vec<_> = std::fs::read_dir(from).unwrap().map(Result::unwrap).collect();
    entries.sort_by_key(|entry| entry.path().is_dir());
    for entry in entries {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            std::fs::create_dir(&target).unwrap();
            copy_files(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

/// Polls for a condition.
pub(super) async fn until<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let mut poll = interval(Duration::from_millis(20));
    loop {
        if let Some(met) = condition() {
            return met;
        }
        assert!(Instant::now() < deadline, "no {what} in time");
        poll.tick().await;
    }
}

/// Awaits `future`, and panics after [`WAIT_TIMEOUT`].
pub(super) async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    timeout(WAIT_TIMEOUT, future).await.expect("it comes in time")
}
