//! Generates long random logs of a small fleet, for the replay oracle (`store::tests::oracle`).
//!
//! The generator applies its own commands, so that most commands refer to something that exists. [`resources`]
//! generates the changes of operators, [`clients`] those of clients and leaders, and [`rollouts`] those of rollouts.
//!
//! From format 7 on, [`scenarios`] adds scripted sequences and more random commands. They come from [`applications`],
//! [`certificates`], [`identities`], [`reconnects`] and [`silence`]. From format 8 on, a log also has [`unusual`]
//! records.

mod applications;
mod certificates;
mod clients;
mod identities;
mod reconnects;
mod resources;
mod rollouts;
mod scenarios;
mod silence;
mod unusual;

pub(crate) use certificates::revival_probes;

use crate::domain::catalog::{Catalog, Command, LogPosition};
use crate::domain::timestamp::Timestamp;

/// Enough devices for the trees to split.
const DEVICES: usize = 200;
const REGISTRIES: [&str; 2] = ["r1", "r2"];

/// The users and services that random commands refer to.
const USERS: [&str; 3] = ["u0", "u1", "u2"];
const APPLICATIONS: [&str; 5] = ["u0", "u1", "u2", "v0", "v1"];

/// The time at which every log begins.
pub(crate) const START: Timestamp = Timestamp::from_nanoseconds(0).plus_seconds(1_800_000_000);

/// One entry of a generated log.
pub(crate) struct HistoryEntry {
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) content: EntryContent,
}

pub(crate) enum EntryContent {
    /// Commands, and the data format to encode them in.
    Commands(Vec<Command>, u32),
    /// A node begins an epoch, or is evicted.
    Node(u32, Option<u64>),
}

/// The kind of log to generate.
#[derive(Clone, Copy)]
pub(crate) struct HistoryPlan {
    pub(crate) seed: u64,
    /// The data format of the first half and of the second half.
    pub(crate) formats: [u32; 2],
    /// Whether one node gets enough connections for a mass disconnect.
    pub(crate) has_crowd: bool,
}

/// Generates a log with at least this many commands.
pub(crate) fn generate_history(plan: HistoryPlan, commands: usize) -> Vec<HistoryEntry> {
    let mut generator = Generator {
        catalog: Catalog::new(),
        entries: Vec::new(),
        random: plan.seed,
        term: 1,
        format: plan.formats[0],
        now: START,
        commands: 0,
        serial: 0,
        scenario_devices: 0,
    };
    generator.set_up();
    if plan.formats[0] >= 7 {
        generator.begin_format_7();
    }
    if plan.formats[0] >= 8 {
        generator.begin_format_8();
    }
    generator.mix_until(commands / 2);
    generator.format = plan.formats[1];
    if plan.formats[0] < 7 && plan.formats[1] >= 7 {
        generator.begin_format_7();
    }
    if plan.formats[0] < 8 && plan.formats[1] >= 8 {
        generator.begin_format_8();
    }
    if plan.has_crowd {
        let before = generator.commands;
        generator.crowd();
        generator.mix_until(generator.commands + commands - before);
    }
    generator.mix_until(commands);
    if plan.formats[1] >= 9 {
        generator.end_format_9();
    }
    generator.entries
}

/// The IDs of all devices. The first three sort differently from their topics.
pub(crate) fn device_ids() -> impl Iterator<Item = String> {
    (0..DEVICES).map(device_id)
}

fn device_id(number: usize) -> String {
    ["pump", "pump-1", "pump.1"].get(number).map_or_else(|| format!("d{number}"), |id| (*id).to_owned())
}

fn device_name(id: &str) -> String {
    format!("name-{}", id.replace('.', "_"))
}

/// The ID of a device that a scenario creates for itself.
fn scenario_device_id(number: usize) -> String {
    format!("s{number}")
}

struct Generator {
    catalog: Catalog,
    entries: Vec<HistoryEntry>,
    random: u64,
    term: u64,
    format: u32,
    now: Timestamp,
    commands: usize,
    serial: u32,
    /// How many devices the scenarios have created.
    scenario_devices: usize,
}

impl Generator {
    fn mix_until(&mut self, commands: usize) {
        while self.commands < commands {
            let seconds = self.below(3) as u64;
            self.now = self.now.plus_seconds(seconds);
            self.term += u64::from(self.one_in(150));
            if self.one_in(120) {
                let (node, is_evicted) = (1 + self.below(3) as u32, self.one_in(4));
                self.change_node(node, !is_evicted);
                continue;
            }
            if self.format >= 7 && self.one_in(40) {
                self.any_scenario();
                continue;
            }
            if self.format >= 8 && self.one_in(4) {
                self.format_8_step();
                continue;
            }
            let size = 1 + self.below(4);
            let commands = (0..size).filter_map(|_| self.any_command()).collect();
            self.append(commands);
        }
    }

    fn any_command(&mut self) -> Option<Command> {
        if self.format >= 7 && self.one_in(3) {
            return self.format_7_command();
        }
        match self.below(100) {
            0..14 => Some(self.resource_change()),
            14..28 => self.rollout_change().filter(|_| self.format >= 5),
            _ => self.client_command(),
        }
    }

    fn append(&mut self, commands: Vec<Command>) {
        if commands.is_empty() {
            return;
        }
        let index = self.next_index();
        self.catalog.enter(self.term, index);
        self.catalog.enter_format(self.format);
        for (offset, command) in (0..).zip(&commands) {
            // Rejections are part of the history.
            let _ = self.catalog.apply(LogPosition { index, offset }, command.clone(), &mut Vec::new());
        }
        self.commands += commands.len();
        let content = EntryContent::Commands(commands, self.format);
        self.entries.push(HistoryEntry { term: self.term, index, content });
    }

    fn change_node(&mut self, node: u32, serves: bool) {
        let index = self.next_index();
        let epoch = serves.then_some(index);
        self.catalog.enter(self.term, index);
        self.catalog.node_changed(index, node, epoch, &mut Vec::new());
        self.entries.push(HistoryEntry { term: self.term, index, content: EntryContent::Node(node, epoch) });
    }

    /// Some entries of a real log do not reach the catalog.
    fn next_index(&mut self) -> u64 {
        self.catalog.applied_index() + 1 + u64::from(self.one_in(20))
    }

    fn next_serial(&mut self) -> u32 {
        self.serial += 1;
        self.serial
    }

    /// Usually one of a few devices, so that their commands interact.
    fn any_device(&mut self) -> String {
        let among = if self.one_in(4) { DEVICES } else { 12 };
        device_id(self.below(among))
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    fn pick_if_any<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        (!items.is_empty()).then(|| self.pick(items))
    }

    fn one_in(&mut self, odds: usize) -> bool {
        self.below(odds) == 0
    }

    /// A linear congruential generator, because the domain may not depend on `rand`.
    fn below(&mut self, end: usize) -> usize {
        self.random =
            self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % end
    }
}
