//! Tests fencing, eviction and recovery of real nodes after crashes, network partitions and shutdowns.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use tempfile::TempDir;

use super::proxies::{Proxies, home};
use super::testbed::{
    CLUSTER, Journal, WAIT_TIMEOUT, bind, certify, command, copy_files, peers, until, with_timeout,
};
use super::*;
use crate::entries::raft::RaftMember;
use crate::interface::events::ClusterEventKind;
use crate::interface::lease::LeaseState;
use crate::interface::options::PeerOptions;
use crate::interface::peer::NoPeers;
use crate::node::starting;
use crate::pki::{PeerCredentials, PeerIdentity};
use crate::reader::NoIndex;
use crate::storage::identity::DataDir;
use crate::transport::test_ports;

struct Running {
    node: ClusterNode<Journal>,
    effects: Arc<Effects>,
}

/// Three serving nodes, each behind a proxy.
struct Cluster {
    dir: TempDir,
    proxies: Proxies,
    targets: BTreeMap<u64, SocketAddr>,
    running: BTreeMap<u64, Running>,
    reports: JoinHandle<()>,
}

impl Cluster {
    async fn three(lease: Duration) -> Cluster {
        let dir = tempfile::tempdir().unwrap();
        let founder =
            PeerCredentials::found(&PeerIdentity { cluster_id: CLUSTER.to_owned(), node_id: 1 }).unwrap();
        let mut listeners = BTreeMap::new();
        for node_id in 1..=3 {
            listeners.insert(node_id, test_ports::listener_at(home(node_id)));
        }
        let targets: BTreeMap<u64, SocketAddr> =
            listeners.iter().map(|(node_id, listener)| (*node_id, listener.local_addr().unwrap())).collect();
        let proxies = Proxies::before(&targets).await;
        let mut running = BTreeMap::new();
        for (node_id, listener) in listeners {
            let path = dir.path().join(node_id.to_string());
            let data_dir = DataDir::lock(&path).unwrap();
            starting::settle(&data_dir, &certify(&founder, CLUSTER, node_id)).unwrap();
            drop(data_dir);
            let settings = PeerOptions {
                listener,
                advertise: proxies.address(node_id),
                lease: Some(lease),
                ..peers("127.0.0.1:0")
            };
            running.insert(node_id, start(&path, settings, Effects::new()).await);
        }
        let reports = tokio::spawn(carry_reports(&running));
        let cluster = Cluster { dir, proxies, targets, running, reports };
        let raft = cluster.node(1).shared.raft.borrow().clone().unwrap();
        for node_id in 2..=3 {
            let peer = RaftMember {
                name: format!("n{node_id}"),
                address: cluster.proxies.address(node_id),
                ..RaftMember::default()
            };
            raft.add_learner(node_id, peer, true).await.unwrap();
        }
        // Retry, because the membership controller may complete the joint configuration concurrently.
        while raft.change_membership([1, 2, 3], false).await.is_err() {}
        cluster.all_serve().await;
        cluster
    }

    fn node(&self, node_id: u64) -> &ClusterNode<Journal> {
        &self.running[&node_id].node
    }

    fn epoch(&self, node_id: u64) -> Option<u64> {
        self.node(node_id).lease().epoch()
    }

    /// Waits until all nodes serve and agree on each other's epochs.
    async fn all_serve(&self) -> BTreeMap<u64, u64> {
        let serve = || {
            let epochs: BTreeMap<u64, u64> =
                self.running.keys().filter_map(|node_id| Some((*node_id, self.epoch(*node_id)?))).collect();
            let known = |node_id: &u64| {
                let nodes = self.node(*node_id).shared.machine.nodes();
                epochs.iter().all(|(other, epoch)| nodes.epoch(*other) == Some(*epoch))
            };
            (epochs.len() == self.running.len() && epochs.keys().all(known)).then_some(epochs)
        };
        until("epoch of everybody", serve).await
    }

    async fn leader(&self) -> u64 {
        let leads = |node_id: &&u64| self.node(**node_id).status().borrow().state == NodeState::Leader;
        until("leader", || self.running.keys().find(leads).copied()).await
    }

    /// Waits until `node_id` sees `subject` evicted after `epoch`, and returns the text for operators.
    async fn evicted(&self, node_id: u64, subject: u64, epoch: u64) -> String {
        let events = self.node(node_id).events();
        let is_it = |event: &&Arc<crate::ClusterEvent>| {
            event.kind == ClusterEventKind::NodeEvicted
                && event.node_id == subject
                && event.index > Some(epoch)
        };
        until("end of the epoch", || events.since(0).iter().find(is_it).map(|event| event.text.clone())).await
    }

    /// Waits until the node is fenced for a reason that contains `part`.
    async fn fenced(&self, node_id: u64, part: &str) -> String {
        let state = self.node(node_id).lease().state();
        let reason = || match &*state.borrow() {
            LeaseState::Fenced { reason, .. } if reason.contains(part) => Some(reason.clone()),
            _ => None,
        };
        until(&format!("fence of node {node_id} with '{part}'"), reason).await
    }

    /// Waits until the node serves in a later epoch.
    async fn serves_again(&self, node_id: u64, after: u64) -> u64 {
        until("later epoch", || self.epoch(node_id).filter(|epoch| *epoch > after)).await
    }

    /// Forces `node_id` to report `other` as unreachable, until the returned future is awaited.
    fn insist(&self, node_id: u64, other: u64) -> impl Future<Output = ()> + use<> {
        let said = self.node(node_id).shared.liveness.unreachable().clone();
        let saying = said.clone();
        let task = tokio::spawn(async move {
            let mut changes = saying.subscribe();
            loop {
                saying.send_if_modified(|unreachable| unreachable.insert(other));
                changes.changed().await.unwrap();
            }
        });
        async move {
            task.abort();
            let _aborted = task.await;
            said.send_replace(BTreeSet::new());
        }
    }

    async fn shutdown(self) {
        for running in self.running.values() {
            running.node.shutdown().await;
        }
        self.reports.abort();
    }
}

async fn start(path: &std::path::Path, peers: PeerOptions, effects: Arc<Effects>) -> Running {
    let mut options = NodeOptions::new(path);
    options.reserve_bytes = Some(0);
    options.release.version = "test".to_owned();
    options.peers = Some(peers);
    let started = ClusterNode::start(options, Arc::default(), Arc::clone(&effects), Arc::new(NoPeers));
    Running { node: started.await.unwrap(), effects }
}

/// Forwards effective indices between the nodes, as the links do.
fn carry_reports(running: &BTreeMap<u64, Running>) -> impl Future<Output = ()> + use<> {
    let nodes: Vec<_> = running
        .iter()
        .map(|(node_id, running)| (*node_id, Arc::clone(&running.effects), running.node.barrier()))
        .collect();
    async move {
        let mut poll = tokio::time::interval(Duration::from_millis(10));
        loop {
            poll.tick().await;
            for (node_id, effects, _) in &nodes {
                nodes.iter().for_each(|(_, _, barrier)| barrier.report(*node_id, effects.effective()));
            }
        }
    }
}

/// A flag that is set when the node's barrier passes `index`.
fn waiter(node: &ClusterNode<Journal>, index: u64) -> Arc<AtomicBool> {
    let passed = Arc::new(AtomicBool::new(false));
    let passing = Arc::clone(&passed);
    node.barrier().wait(index, move || passing.store(true, Ordering::SeqCst));
    passed
}

const SHORT: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn when_the_leader_dies_the_others_wait_for_its_lease_and_serve_on() {
    let mut cluster = Cluster::three(Duration::from_secs(5)).await;
    let epochs = cluster.all_serve().await;
    let leader = cluster.leader().await;
    let survivor = leader % 3 + 1;
    let dead = cluster.running.remove(&leader).unwrap();
    let dead_lease = dead.node.lease();
    dead.node.die().await;
    // Committed by the survivors; the dead node cannot have it in effect, and it sends no reports.
    cluster.node(survivor).propose(command(1, 1, 16)).await.unwrap();
    let index = cluster.node(survivor).shared.machine.applied_index().unwrap();
    let passed = waiter(cluster.node(survivor), index);
    let evicted_under_lease = {
        let lease = dead_lease.clone();
        let mut nodes = cluster.node(survivor).shared.machine.watch_nodes();
        nodes.wait_for(|nodes| nodes.epoch(leader).is_none()).await.unwrap();
        lease.is_valid()
    };
    assert!(!evicted_under_lease);
    until("passage of the barrier", || passed.load(Ordering::SeqCst).then_some(())).await;
    assert!(cluster.evicted(survivor, leader, epochs[&leader]).await.contains("did not renew its lease"));
    let now = cluster.all_serve().await;
    assert!(now.iter().all(|(node_id, epoch)| epochs[node_id] == *epoch), "the others were never evicted");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_that_is_cut_off_is_fenced_and_comes_back_in_a_new_epoch() {
    let cluster = Cluster::three(SHORT).await;
    let epochs = cluster.all_serve().await;
    let lonely = cluster.leader().await % 3 + 1;
    let other = (1..=3).find(|node_id| *node_id != lonely).unwrap();
    let own = cluster.node(lonely);
    let passed = waiter(own, u64::MAX - 1);
    cluster.proxies.isolate(lonely);
    cluster.fenced(lonely, "no leader heard for").await;
    assert!(!own.lease().is_valid());
    assert_eq!(own.liveness().epoch, Some(epochs[&lonely]), "it does not know yet that it was evicted");
    assert!(!passed.load(Ordering::SeqCst));
    cluster.evicted(other, lonely, epochs[&lonely]).await;
    assert!(!own.lease().is_valid());
    // The node must not register again while a side effect of its last epoch is pending.
    let held = cluster.running[&lonely].effects.hold(own.shared.machine.applied_index().unwrap() + 1);
    cluster.proxies.heal();
    cluster.fenced(lonely, "still being closed").await;
    assert!(passed.load(Ordering::SeqCst), "nobody waits on behalf of a node that was evicted");
    assert_eq!(own.liveness().epoch, None);
    drop(held);
    cluster.serves_again(lonely, epochs[&lonely]).await;
    let kinds: BTreeSet<_> = own.events().since(0).iter().map(|event| event.kind.as_str()).collect();
    assert!(kinds.is_superset(&BTreeSet::from(["fenced", "unfenced", "node given up", "node registered"])));
    let epochs = cluster.all_serve().await;
    assert_eq!(epochs.len(), 3);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_follower_that_was_cut_off_does_not_depose_the_leader_when_it_returns() {
    let cluster = Cluster::three(SHORT).await;
    cluster.all_serve().await;
    let leader = cluster.leader().await;
    let (cut_off, other) = (cluster.node(leader % 3 + 1), cluster.node((leader + 1) % 3 + 1));
    until("leader everywhere", || (cut_off.status().borrow().leader_id == Some(leader)).then_some(())).await;
    let written = cut_off.propose(command(1, 1, 16)).await.unwrap();
    let term = cut_off.status().borrow().term;
    cluster.proxies.isolate(cut_off.status().borrow().node_id);
    // Stay isolated for longer than an election timeout.
    until("end of the leader", || cut_off.status().borrow().leader_id.is_none().then_some(())).await;
    assert_eq!(cut_off.status().borrow().term, term);
    let led = other.status().borrow().leader_id;
    cluster.proxies.heal();
    until("a leader again", || cut_off.status().borrow().leader_id.is_some().then_some(())).await;
    assert!(cut_off.propose(command(1, 2, 16)).await.unwrap() > written);
    assert_eq!(cut_off.status().borrow().leader_id, led);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_that_cannot_send_to_the_leader_is_fenced() {
    let cluster = Cluster::three(SHORT).await;
    let epochs = cluster.all_serve().await;
    let leader = cluster.leader().await;
    let mute = leader % 3 + 1;
    cluster.proxies.cut(mute, leader);
    cluster.evicted(leader, mute, epochs[&mute]).await;
    assert!(!cluster.node(mute).lease().is_valid());
    // Replication still works, so the node applies its own eviction.
    cluster.fenced(mute, "evicted by the cluster at index").await;
    assert_eq!(cluster.epoch(leader), Some(epochs[&leader]));
    cluster.proxies.heal();
    cluster.serves_again(mute, epochs[&mute]).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_leader_without_a_quorum_fences_itself() {
    let cluster = Cluster::three(SHORT).await;
    let epochs = cluster.all_serve().await;
    let leader = cluster.leader().await;
    let other = leader % 3 + 1;
    cluster.proxies.isolate(leader);
    let reason = cluster.fenced(leader, "no").await;
    assert!(reason.contains("quorum") || reason.contains("no leader heard"), "{reason}");
    let text = cluster.evicted(other, leader, epochs[&leader]).await;
    assert!(text.contains("did not renew its lease"), "{text}");
    cluster.proxies.heal();
    cluster.serves_again(leader, epochs[&leader]).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_broken_link_keeps_one_node_evicted_until_it_recovers() {
    let cluster = Cluster::three(SHORT).await;
    let epochs = cluster.all_serve().await;
    let leader = cluster.leader().await;
    let pair: Vec<u64> = (1..=3).filter(|node_id| *node_id != leader).collect();
    let first_misses_second = cluster.insist(pair[0], pair[1]);
    let second_misses_first = cluster.insist(pair[1], pair[0]);
    let text = cluster.evicted(leader, pair[1], epochs[&pair[1]]).await;
    assert!(text.contains("cannot reach each other"), "{text}");
    second_misses_first.await;
    let reason = cluster.fenced(pair[1], "joining again").await;
    assert!(cluster.epoch(pair[1]).is_none(), "the other still cannot reach it: {reason}");
    assert_eq!(cluster.epoch(pair[0]), Some(epochs[&pair[0]]));
    let reported = || {
        let mut rows = cluster.running.values().flat_map(|running| running.node.liveness().nodes);
        rows.find(|row| {
            row.node_id == pair[0] && row.is_reachable && row.unreachable == BTreeSet::from([pair[1]])
        })
    };
    let row = until("report of the node that stays", reported).await;
    assert_eq!(row.formats, Some(crate::Release::default().formats));
    assert!(row.version == "test" && row.epoch == Some(epochs[&pair[0]]));
    first_misses_second.await;
    cluster.serves_again(pair[1], epochs[&pair[1]]).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_node_that_makes_no_progress_is_evicted() {
    let cluster = Cluster::three(SHORT).await;
    let epochs = cluster.all_serve().await;
    let leader = cluster.leader().await;
    let stuck = leader % 3 + 1;
    let next = cluster.node(stuck).shared.machine.applied_index().unwrap() + 1;
    let held = cluster.running[&stuck].effects.hold(next);
    cluster.node(leader).propose(command(1, 1, 16)).await.unwrap();
    let passed = waiter(cluster.node(leader), cluster.node(leader).shared.machine.applied_index().unwrap());
    let text = cluster.evicted(leader, stuck, epochs[&stuck]).await;
    assert!(text.contains("makes no progress"), "{text}");
    until("passage of the barrier", || passed.load(Ordering::SeqCst).then_some(())).await;
    drop(held);
    cluster.serves_again(stuck, epochs[&stuck]).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_clean_shutdown_ends_the_epoch_immediately() {
    // Far longer than the test could wait.
    let mut cluster = Cluster::three(Duration::from_hours(1)).await;
    let epochs = cluster.all_serve().await;
    let leaving = cluster.leader().await % 3 + 1;
    let other = (1..=3).find(|node_id| *node_id != leaving).unwrap();
    let ended = cluster.running.remove(&leaving).unwrap();
    ended.node.shutdown().await;
    assert!(!ended.node.lease().is_valid());
    let text = cluster.evicted(other, leaving, epochs[&leaving]).await;
    assert!(text.contains("shut down cleanly"), "{text}");
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_restart_ends_the_previous_epoch_immediately() {
    // Far longer than the test could wait.
    let lease = Duration::from_hours(1);
    let mut cluster = Cluster::three(lease).await;
    let epochs = cluster.all_serve().await;
    let killed = cluster.leader().await % 3 + 1;
    let other = (1..=3).find(|node_id| *node_id != killed).unwrap();
    cluster.running.remove(&killed).unwrap().node.die().await;
    let listener = bind(&cluster.targets[&killed].to_string());
    let advertise = cluster.proxies.address(killed);
    let settings = PeerOptions { listener, advertise, lease: Some(lease), ..peers("127.0.0.1:0") };
    // The previous incarnation's epoch ends even though the new process cannot serve yet.
    let effects = Effects::new();
    let held = effects.hold(1);
    let back = start(&cluster.dir.path().join(killed.to_string()), settings, effects).await;
    let text = cluster.evicted(other, killed, epochs[&killed]).await;
    assert!(text.contains("process was restarted"), "{text}");
    assert_eq!(back.node.lease().epoch(), None);
    drop(held);
    cluster.running.insert(killed, back);
    cluster.serves_again(killed, epochs[&killed]).await;
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_isolated_leader_serves_no_stale_reads() {
    let cluster = Cluster::three(SHORT).await;
    let leader = cluster.leader().await;
    let other = leader % 3 + 1;
    let old = cluster.node(leader).reader();
    cluster.proxies.isolate(leader);
    // The isolated node still considers itself the leader.
    assert_eq!(old.catch_up(Some(Duration::from_millis(100))).await, Err(crate::ReadError::NoLeader));
    while cluster.node(other).propose(command(1, 1, 16)).await.is_err() {}
    let written = cluster.node(other).shared.machine.applied_index();
    cluster.node(other).reader().catch_up(Some(WAIT_TIMEOUT)).await.unwrap();
    assert_eq!(old.catch_up(Some(Duration::from_millis(100))).await, Err(crate::ReadError::NoLeader));
    cluster.proxies.heal();
    old.catch_up(Some(WAIT_TIMEOUT)).await.unwrap();
    assert!(cluster.node(leader).shared.machine.applied_index() >= written);
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn an_old_volume_gives_no_quorum_to_a_leader_that_it_has_helped_to_replace() {
    let mut cluster = Cluster::three(SHORT).await;
    let replaced = cluster.leader().await;
    let copies = tempfile::tempdir().unwrap();
    copy_files(cluster.dir.path(), copies.path());
    cluster.proxies.isolate(replaced);
    let leads = |id: &u64| *id != replaced && cluster.node(*id).status().borrow().state == NodeState::Leader;
    let leader = until("next leader", || (1..=3).find(leads)).await;
    let forgetful = (1..=3).find(|id| ![replaced, leader].contains(id)).unwrap();
    cluster.running.remove(&forgetful).unwrap().node.die().await;

    // Only the deposed leader can reach the restored node.
    cluster.proxies.cut(leader, forgetful);
    cluster.proxies.mend(replaced, forgetful);
    cluster.proxies.mend(forgetful, replaced);
    let listener = bind(&cluster.targets[&forgetful].to_string());
    let advertise = cluster.proxies.address(forgetful);
    let settings = PeerOptions { listener, advertise, lease: Some(SHORT), ..peers("127.0.0.1:0") };
    let back = start(&copies.path().join(forgetful.to_string()), settings, Effects::new()).await;
    cluster.running.insert(forgetful, back);
    with_timeout(async {
        loop {
            match cluster.node(replaced).shared.read_index.get().await {
                Ok(index) => panic!("the replaced leader is confirmed at index {index}"),
                Err(NoIndex::NoQuorum) => tokio::task::yield_now().await,
                Err(NoIndex::NotLeader) => break,
            }
        }
    })
    .await;
    cluster.proxies.heal();
    cluster.all_serve().await;
    cluster.shutdown().await;
}

/// A node that is reported as unreachable may not serve, so a report must not outlast its cause.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn reopened_storage_keeps_no_outdated_report_of_unreachable_nodes() {
    let cluster = Cluster::three(SHORT).await;
    let leader = cluster.leader().await;
    let reporter = cluster.node(leader % 3 + 1);
    let reported = reporter.shared.liveness.unreachable();
    reported.send_replace(BTreeSet::from([9]));
    reporter.fail_next_write().await;
    while reporter.propose(command(1, 1, 16)).await.is_ok() {}
    until("end of the report", || reported.borrow().is_empty().then_some(())).await;
    cluster.shutdown().await;
}
