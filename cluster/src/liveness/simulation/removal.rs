//! Simulates the removal of a running node, and the confirmation that ends its epoch early.

use rand::RngExt;

use super::properties::NO_FAULTS;
use super::{Ballot, FaultRates, LEASE, MS, Message, STEP, World};
use crate::entries::command::{RemoveNode, SystemChange, SystemCommand};
use crate::entries::nodes::Nodes;

impl World {
    /// The node table that a process has applied, if it leads.
    pub(super) fn nodes_of_leader(&self, index: usize) -> Option<Nodes> {
        self.processes[index].leading.as_ref().map(|leading| self.nodes(leading.applied))
    }

    pub(super) fn remove_at_random(&mut self, leader_index: usize) {
        if self.chance(self.faults.removals) && self.nodes(self.committed.len()).removed().is_empty() {
            self.remove_follower(self.processes[leader_index].ballot);
        }
    }

    /// Proposes the removal of a random node other than the leader, and returns its ID.
    fn remove_follower(&mut self, leader: Ballot) -> u64 {
        let count = self.processes.len() as u64;
        let node_id = (leader.1 + self.rng.random_range(0..count - 1)) % count + 1;
        let change = SystemChange::Remove(RemoveNode { node_id, is_dead: false });
        self.propose(leader, SystemCommand { change: Some(change) });
        node_id
    }

    pub(super) fn fence(&mut self, node_id: u64, leader: Ballot) {
        let process = &mut self.processes[node_id as usize - 1];
        (process.is_fenced, process.lease_until) = (true, 0);
        let epoch = process.lease_epoch;
        self.send(Message::Fenced { to: leader, node_id, epoch }, false);
    }

    pub(super) fn evict_fenced(&mut self, leader: Ballot, node_id: u64, epoch: u64) {
        let nodes = self.nodes_of_leader(leader.1 as usize - 1);
        if let Some(eviction) = nodes.and_then(|nodes| nodes.eviction_after_fencing(node_id, epoch)) {
            self.propose(leader, SystemCommand { change: Some(SystemChange::Evict(eviction)) });
        }
    }
}

/// The time from a removal to the end of the node's epoch, for several seeds. `disturb` runs after each step, with the
/// index of the first leader.
fn eviction_delays(disturb: impl Fn(&mut World, usize)) -> impl Iterator<Item = u64> {
    (0..8).map(move |seed| {
        let mut world = World::new(seed, 5, FaultRates { delay_max: 20 * MS, commits: 1000, ..NO_FAULTS });
        world.run(15_000 * MS);
        let (leader, removed_at) = (world.elections.last().unwrap().1, world.now);
        let node_id = world.remove_follower(leader);
        while world.now < removed_at + 30_000 * MS {
            world.run(world.now + STEP);
            assert_eq!(world.fault, None);
            if let Some((evicted_at, _)) = world.evicted.iter().find(|(_, evicted)| *evicted == node_id) {
                return evicted_at - removed_at;
            }
            disturb(&mut world, leader.1 as usize - 1);
        }
        panic!("seed {seed}: the epoch did not end");
    })
}

#[test]
fn a_confirmation_ends_the_epoch_at_once() {
    assert!(eviction_delays(|_, _| ()).all(|delay| delay <= 4 * STEP));
}

#[test]
fn a_lost_request_or_confirmation_means_waiting_for_the_lease() {
    let losses: [fn(&Message) -> bool; 2] =
        [|it| matches!(it, Message::Fence { .. }), |it| matches!(it, Message::Fenced { .. })];
    for is_lost in losses {
        for delay in eviction_delays(|world, _| world.messages.retain(|(_, message)| !is_lost(message))) {
            assert!((LEASE - 1_000 * MS..LEASE + 1_500 * MS).contains(&delay), "{} ms", delay / MS);
        }
    }
}

#[test]
fn a_new_leader_without_the_confirmation_waits_for_the_lease() {
    for delay in eviction_delays(|world, leader| world.processes[leader].crash()) {
        assert!(delay >= LEASE - 1_000 * MS, "{} ms", delay / MS);
    }
}
