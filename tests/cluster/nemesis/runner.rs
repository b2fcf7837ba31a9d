//! Runs a schedule of faults on a cluster.

use std::{
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use rookery_harness::cluster::{Cluster, disk::SmallDisk, holds_within, name};
use rookery_harness::runtime::{let_time_pass, run};
use serde_json::Value;

use super::schedule::{Fault, Limits, Part, REPLICAS, Step, Target, schedule};
use crate::{history::What, workload::Shared};

/// How long to look for the leader before a fixed node is chosen instead.
const LEADER_WAIT: Duration = Duration::from_secs(2);
/// The interval between comparisons of the nodes' states.
const STATE_PAUSE: Duration = Duration::from_secs(3);

/// A running nemesis: one thread that breaks nodes, one that breaks the network, one that moves replicas, and one that
/// compares states.
pub struct Nemesis {
    breaking: [JoinHandle<()>; 3],
    comparing: JoinHandle<()>,
    stop: Sender<()>,
}

impl Nemesis {
    /// Starts the schedule that a seed generates.
    pub fn start(shared: &Arc<Shared>, seed: u64, limits: Limits) -> Self {
        let (stop, stopped) = channel();
        let compared = Arc::clone(shared);
        let network = Arc::new(Mutex::new(()));
        Self {
            breaking: [Part::Nodes, Part::Network, Part::Replicas].map(|part| {
                let (steps, shared) = (schedule(seed, limits, part), Arc::clone(shared));
                let network = Arc::clone(&network);
                thread::spawn(move || Breaker { shared: &shared, network: &network }.run(&steps))
            }),
            comparing: thread::spawn(move || compare(&compared, &stopped)),
            stop,
        }
    }

    /// Waits for the last steps, then heals everything and waits until all nodes are ready.
    pub fn finish(self, shared: &Shared) {
        for part in self.breaking {
            part.join().expect("a fault can be made");
        }
        shared.recorder.note(What::Fault("heal".to_owned()));
        shared.cluster.heal();
        // Sending fails if the thread has panicked, which the next line reports.
        let _ = self.stop.send(());
        self.comparing.join().expect("states can be compared");
    }
}

/// Records the states of all nodes periodically.
fn compare(shared: &Shared, stopped: &Receiver<()>) {
    for turn in 0.. {
        if stopped.recv_timeout(STATE_PAUSE) != Err(RecvTimeoutError::Timeout) {
            return;
        }
        note_states(shared, turn % shared.cluster.size());
    }
}

/// Records the states of all nodes, as one node reports them.
fn note_states(shared: &Shared, asked: usize) {
    let Ok(status) = shared.cluster.status(asked) else { return };
    for node in 0..shared.cluster.size() {
        if let Some((hash, index)) = status.node(&name(node)).and_then(|row| row.state_hash.clone()) {
            shared.recorder.note(What::State { node, index, hash });
        }
    }
}

struct Breaker<'a> {
    shared: &'a Shared,
    /// Held during a network fault, and during steps that need a healthy network.
    network: &'a Mutex<()>,
}

impl Breaker<'_> {
    fn run(&self, steps: &[Step]) {
        for step in steps {
            run(let_time_pass(step.calm));
            let _broken = step.fault.is_of_network().then(|| self.hold_network());
            self.note(&step.to_string());
            let broken = self.apply(&step.fault);
            run(let_time_pass(step.lasts));
            self.note(&format!("end of {:?}", step.fault));
            self.end(&step.fault, broken);
        }
    }

    fn note(&self, text: &str) {
        let at = self.shared.recorder.note(What::Fault(text.to_owned()));
        eprintln!("{:7.2} s  {text}", Duration::from_nanos(at).as_secs_f64());
    }

    fn hold_network(&self) -> MutexGuard<'_, ()> {
        // If the other thread has panicked, it reports the cause itself.
        self.network.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn cluster(&self) -> &Cluster {
        &self.shared.cluster
    }

    fn find(&self, target: Target) -> usize {
        let Target::Node(node) = target else {
            let mut leader = 0;
            holds_within(LEADER_WAIT, || {
                let status = (0..self.cluster().size()).find_map(|node| self.cluster().status(node).ok());
                let name_of_leader = status.map(|status| status.leader).unwrap_or_default();
                let found = (0..self.cluster().size()).find(|node| name(*node) == name_of_leader);
                leader = found.unwrap_or(leader);
                found.is_some()
            });
            self.note(&format!("the leader is {}", name(leader)));
            return leader;
        };
        node
    }

    /// Injects the fault. Returns the affected node, if the fault affects a single one.
    fn apply(&self, fault: &Fault) -> usize {
        let (cluster, network) = (self.cluster(), self.cluster().network());
        match fault {
            Fault::Kill(target) | Fault::Pause(target) | Fault::Restart(target) => {
                let node = self.find(*target);
                match fault {
                    Fault::Kill(_) => cluster.kill(node),
                    Fault::Pause(_) => cluster.pause(node),
                    _ => cluster.stop(node),
                }
                node
            }
            Fault::KillAll => {
                (0..cluster.size()).for_each(|node| cluster.kill(node));
                0
            }
            Fault::Isolate(group) => {
                network.isolate(group);
                group[0]
            }
            Fault::Alone(target) => {
                let node = self.find(*target);
                network.isolate(&[node]);
                node
            }
            Fault::OneWay(from, to) => {
                network.cut(*from, *to);
                *from
            }
            Fault::Mute(target) => {
                let node = self.find(*target);
                (0..cluster.size()).filter(|other| *other != node).for_each(|other| network.cut(node, other));
                node
            }
            Fault::Pair(first, second) => {
                network.cut_both(*first, *second);
                *first
            }
            Fault::Sick(target, sickness) => sickness.begin(cluster, self.find(*target))[0],
            Fault::FillDisk(target) => {
                let node = self.find(*target);
                cluster.with_disk(node, |disk| disk.fill(0));
                node
            }
            Fault::PutBack(target) => {
                let node = self.find(*target);
                cluster.copy_volume(node);
                node
            }
            Fault::Leave(node) => {
                // A network fault could keep the node from learning of its removal.
                let _whole = self.hold_network();
                cluster.wait_until_all_ready();
                self.leave(*node);
                *node
            }
            Fault::Evacuate(node) => {
                self.evacuate(*node, &["--no-wait", "--duration", "60"]);
                *node
            }
        }
    }

    /// Runs `node leave` and kills the node. The harness interrupts a slow command, which can happen at any step.
    fn leave(&self, node: usize) {
        let cluster = self.cluster();
        let directory = cluster.data_directory(node).display().to_string();
        let left = cluster.command(node, &["node", "leave", "--timeout", "30", "--data-dir", &directory]);
        self.note(&format!("{} has left: {}", name(node), left.status.success()));
        cluster.kill(node);
    }

    /// Restarts a node after [`Self::leave`]. If the command was interrupted after the removal, it has not marked the
    /// data directory, and the manual says to run it again.
    fn rejoin(&self, node: usize) {
        let cluster = self.cluster();
        cluster.restart(node);
        cluster.wait_until(&format!("{} is ready or removed", name(node)), || {
            cluster.is_ready(node) || cluster.is_removed(node)
        });
        if cluster.is_removed(node) {
            self.leave(node);
            cluster.restart(node);
            cluster.wait_until_ready(node);
        }
    }

    /// Sends the command to the next node. Nothing happens if that node is down or has no quorum.
    fn evacuate(&self, node: usize, flags: &[&str]) {
        let (asked, name) = ((node + 1) % self.cluster().size(), name(node));
        if self.cluster().is_ready(asked) {
            self.cluster().command(asked, &[&["node", "evacuate", &name], flags].concat());
        }
    }

    /// Evacuations that were never canceled can leave replicas on only two nodes, which cannot survive a lost volume.
    fn has_all_replicas(&self, asked: usize) -> bool {
        let listed = || self.cluster().command(asked, &["partition", "list", "--format", "json"]).stdout;
        let is_short = |nodes: &Value| nodes.as_array().is_some_and(|it| (1..REPLICAS).contains(&it.len()));
        let partitions = || serde_json::from_slice::<Vec<Value>>(&listed()).unwrap_or_default();
        self.cluster().size() <= REPLICAS
            || !partitions().iter().any(|it| is_short(&it["replicas"]) || is_short(&it["wanted"]))
    }

    fn end(&self, fault: &Fault, node: usize) {
        let cluster = self.cluster();
        match fault {
            Fault::Kill(_) | Fault::Restart(_) => cluster.restart(node),
            Fault::KillAll => (0..cluster.size()).for_each(|node| cluster.restart(node)),
            Fault::Leave(_) => {
                let _whole = self.hold_network();
                self.rejoin(node);
            }
            Fault::Evacuate(_) => self.evacuate(node, &["--cancel"]),
            Fault::Sick(..) => cluster.machine(node).heal(),
            Fault::Pause(_) => cluster.resume(node),
            Fault::FillDisk(_) => {
                cluster.with_disk(node, SmallDisk::free);
            }
            Fault::PutBack(_) => {
                let _whole = self.hold_network();
                let has_copies = self.has_all_replicas(node);
                cluster.kill(node);
                match has_copies {
                    true => cluster.put_volume_back(node),
                    false => self.note("the volume stays: there are fewer than three replicas"),
                }
                cluster.restart(node);
                // The node must recover its lost state from the others before one of them fails: see
                // docs/reference/guarantees.md.
                cluster.wait_until_ready(node);
            }
            _ => cluster.network().heal_all(),
        }
    }
}
