//! Faults that begin at random and overlap.

use std::time::Duration;

use rand::RngExt as _;
use rookery_cluster::partitions::simulation::MemoryDisk;

use super::world::{Line, NODES, World};

#[derive(Default)]
pub(super) struct Nemesis {
    next_at: Duration,
    /// The nodes that have a fault, with when it ends.
    ending: Vec<(Duration, u32)>,
    /// A copy of a node's volume.
    copy: Option<(u32, MemoryDisk)>,
    /// One disk in a run may lose what it has confirmed. Two could take a majority with them.
    has_lost_disk: bool,
}

impl Nemesis {
    pub(super) fn step(&mut self, world: &mut World) {
        let now = world.elapsed();
        self.ending.extract_if(.., |(at, _)| *at <= now).for_each(|(_, id)| mend(world, id));
        if now < self.next_at {
            return;
        }
        if self.next_at.is_zero() {
            self.next_at = Duration::from_secs(1);
            return;
        }
        (2..=3).for_each(|id| world.node(id).is_candidate |= now < Duration::from_secs(2));
        self.next_at = now + Duration::from_millis(world.chance.random_range(500..3000));
        let id = world.chance.random_range(1..=NODES);
        let until = now + Duration::from_millis(world.chance.random_range(100..4000));
        self.ending.push((until, id));
        match world.chance.random_range(0..12) {
            0 | 1 => world.crash(id),
            2 => {
                (1..=NODES).for_each(|id| world.crash(id));
                self.ending.extend(
                    (1..=NODES)
                        .map(|id| (now + Duration::from_millis(world.chance.random_range(0..900)), id)),
                );
            }
            3 => world.node(id).line = Line::Lossy,
            4 => world.node(id).line = Line::Cut,
            5 | 6 => world.node(id).line = Line::Held,
            7 => world.node(id).is_slow = true,
            8 => {
                let operations = world.chance.random_range(0..20);
                world.node(id).disk.fail_after(Some(operations));
                world
                    .node(id)
                    .process
                    .iter()
                    .for_each(|process| process.port.lock().is_full = operations < 10);
            }
            9 => (1..NODES).for_each(|other| world.node(other).is_candidate = other != id),
            _ => self.lose_disk(world, id),
        }
    }

    /// First takes a copy of a volume; the next time puts it back, or damages the disk.
    fn lose_disk(&mut self, world: &mut World, id: u32) {
        let is_replicated = world.catalog.placements().iter().all(|it| it.is_settled && it.voters.len() == 3);
        if self.has_lost_disk || !is_replicated {
            return;
        }
        let Some((id, copy)) = self.copy.take() else {
            self.copy = Some((id, world.node(id).disk.crash(0)));
            return;
        };
        self.has_lost_disk = true;
        world.crash(id);
        if world.chance.random() {
            world.node(id).disk = copy;
        } else {
            let disk = &world.node(id).disk;
            disk.open()
                .0
                .list()
                .unwrap()
                .into_iter()
                .for_each(|segment| disk.tamper(segment, |bytes| bytes.fill(1)));
        }
        world.start(id);
    }

    pub(super) fn heal(&mut self, world: &mut World) {
        (1..=NODES).for_each(|id| mend(world, id));
    }
}

fn mend(world: &mut World, id: u32) {
    world.start(id);
    let node = world.node(id);
    (node.line, node.is_slow) = (Line::Good, false);
    node.disk.fail_after(None);
    node.process.iter().for_each(|process| process.port.lock().is_full = false);
}
