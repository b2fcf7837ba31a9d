//! Generates the fault schedule: kinds, start times and durations. No I/O.

use std::{fmt, time::Duration};

use rand::{
    RngExt, SeedableRng as _,
    rngs::StdRng,
    seq::{IndexedRandom as _, SliceRandom as _},
};

use super::sickness::Sickness;

/// A fault's target: a fixed node, or the leader at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The leader.
    Leader,
    /// A node by number.
    Node(usize),
}

/// Something that breaks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL, then a start.
    Kill(Target),
    /// SIGKILL of all nodes at once, then a start.
    KillAll,
    /// SIGSTOP, then SIGCONT.
    Pause(Target),
    /// SIGTERM, then a start.
    Restart(Target),
    /// Some nodes are cut off from all others.
    Isolate(Vec<usize>),
    /// The target is cut off from all others.
    Alone(Target),
    /// Nothing that the first sends arrives at the second.
    OneWay(usize, usize),
    /// Nothing that the target sends arrives anywhere.
    Mute(Target),
    /// Two cannot reach each other, all others can reach both.
    Pair(usize, usize),
    /// The disk or the clock misbehaves.
    Sick(Target, Sickness),
    /// The disk is full.
    FillDisk(Target),
    /// The volume is copied; at the end, the node is killed and starts with the copy.
    PutBack(Target),
    /// The node leaves the cluster, and then joins as a new one.
    Leave(usize),
    /// The node's replicas are told to move away, and then to come back.
    Evacuate(usize),
}

impl Fault {
    /// Whether it breaks what lies between nodes.
    pub fn is_of_network(&self) -> bool {
        matches!(
            self,
            Fault::Isolate(_) | Fault::Alone(_) | Fault::OneWay(..) | Fault::Mute(_) | Fault::Pair(..)
        )
    }
}

/// A fault and its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// Time without a fault before it.
    pub calm: Duration,
    /// What breaks.
    pub fault: Fault,
    /// How long it stays so.
    pub lasts: Duration,
}

/// The category of a fault. Faults of different categories may overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Processes and disks.
    Nodes,
    /// The network between nodes.
    Network,
    /// Where the queues are, if there are more nodes than replicas. So the other faults hit moves at any stage.
    Replicas,
}

/// Constraints on a generated schedule.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Nodes.
    pub nodes: usize,
    /// Sum of all times.
    pub total: Duration,
    /// Whether disks can be filled.
    pub disks: bool,
    /// Whether disks and clocks may misbehave.
    pub machines: bool,
}

/// Replicas per partition.
pub const REPLICAS: usize = 3;
/// Longest fault, the end of SIGSTOP's range.
const FAULT_MAX_MS: u64 = 40_000;
/// Longest time between two faults.
const CALM_MAX_MS: u64 = 8_000;
/// Longest time of each of the first steps, which take every kind of fault once.
const FIRST_STEP_MAX_MS: u64 = 6_000;
/// Shortest time of either.
const TIME_MIN_MS: u64 = 300;

/// The schedule of a seed for one part.
pub fn schedule(seed: u64, limits: Limits, part: Part) -> Vec<Step> {
    let mut random = StdRng::seed_from_u64(seed ^ (part as u64) << 32);
    let mut left = u64::try_from(limits.total.as_millis()).expect("a run ends");
    // No single fault takes more than a third, so that short runs see several.
    let fault_max_ms = FAULT_MAX_MS.min(left / 3).max(TIME_MIN_MS + 1);
    let calm_max_ms = CALM_MAX_MS.min(left / 15).max(TIME_MIN_MS + 1);
    let mut steps = Vec::new();
    if part == Part::Replicas && limits.nodes <= REPLICAS {
        return steps;
    }
    if part == Part::Nodes {
        steps = each_kind_once(&mut random, limits, left);
        left -= steps.iter().map(|step| (step.calm + step.lasts).as_millis() as u64).sum::<u64>();
    }
    loop {
        let calm = random.random_range(TIME_MIN_MS..calm_max_ms);
        // Short ones are more frequent: the square of an even number.
        let share = random.random::<f64>().powi(2);
        let fault = fault(&mut random, limits, part);
        let long = Duration::from_millis(fault_max_ms - TIME_MIN_MS).mul_f64(share);
        // Whole milliseconds, as the rest is counted in them.
        let lasts = TIME_MIN_MS + u64::try_from(long.as_millis()).expect("short");
        let Some(rest) = left.checked_sub(calm + lasts) else {
            return steps;
        };
        left = rest;
        steps.push(Step { calm: Duration::from_millis(calm), fault, lasts: Duration::from_millis(lasts) });
    }
}

/// Every kind of a node's fault in a random order, so that a short run misses none.
fn each_kind_once(random: &mut StdRng, limits: Limits, total_ms: u64) -> Vec<Step> {
    let sickness = *Sickness::of_machines().choose(random).expect("the list is not empty");
    let mut any = || {
        let node = random.random_range(0..limits.nodes);
        target(random, node)
    };
    let mut faults = vec![
        Fault::Kill(any()),
        Fault::KillAll,
        Fault::Pause(any()),
        Fault::Restart(any()),
        Fault::PutBack(any()),
    ];
    faults.extend(limits.disks.then(|| Fault::FillDisk(any())));
    faults.extend(limits.machines.then(|| Fault::Sick(any(), sickness)));
    faults.shuffle(random);
    let each = Duration::from_millis(FIRST_STEP_MAX_MS.min(total_ms / faults.len() as u64) / 4 * 4);
    faults.into_iter().map(|fault| Step { calm: each / 4, fault, lasts: each / 4 * 3 }).collect()
}

fn target(random: &mut StdRng, node: usize) -> Target {
    if random.random_bool(0.4) { Target::Leader } else { Target::Node(node) }
}

fn fault(random: &mut StdRng, limits: Limits, part: Part) -> Fault {
    let nodes = limits.nodes;
    let (first, second) = pair(random, nodes);
    let target = target(random, first);
    match part {
        Part::Replicas => Fault::Evacuate(first),
        Part::Nodes if nodes > REPLICAS && random.random_bool(0.2) => Fault::Leave(first),
        Part::Nodes if limits.machines && random.random_bool(0.3) => {
            Fault::Sick(target, *Sickness::of_machines().choose(random).expect("the list is not empty"))
        }
        Part::Nodes => match random.random_range(0..if limits.disks { 9 } else { 8 }) {
            0 | 1 => Fault::Kill(target),
            2 => Fault::KillAll,
            3 | 4 => Fault::Pause(target),
            5 => Fault::Restart(target),
            6 | 7 => Fault::PutBack(target),
            _ => Fault::FillDisk(target),
        },
        Part::Network => match random.random_range(0..6) {
            0 => Fault::Isolate(group(random, nodes)),
            1 | 2 => Fault::Alone(target),
            3 => Fault::OneWay(first, second),
            4 => Fault::Mute(target),
            _ => Fault::Pair(first, second),
        },
    }
}

fn pair(random: &mut impl RngExt, nodes: usize) -> (usize, usize) {
    let first = random.random_range(0..nodes);
    let second = (first + random.random_range(1..nodes)) % nodes;
    (first, second)
}

/// A part of the nodes, neither none nor all.
fn group(random: &mut StdRng, nodes: usize) -> Vec<usize> {
    let mut all: Vec<_> = (0..nodes).collect();
    all.shuffle(random);
    all.truncate(random.random_range(1..nodes));
    all.sort_unstable();
    all
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:?} for {:.1} s", self.fault, self.lasts.as_secs_f32())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    fn limits(seconds: u64) -> Limits {
        Limits { nodes: 3, total: Duration::from_secs(seconds), disks: true, machines: true }
    }

    #[test]
    fn the_schedule_is_determined_by_its_seed() {
        let of = |seed| schedule(seed, limits(600), Part::Nodes);
        assert_eq!(of(7), of(7));
        assert_ne!(of(7), of(8));
    }

    #[test]
    fn a_schedule_ends_in_time_and_is_not_empty() {
        for seed in 0..200 {
            let steps = schedule(seed, limits(60), Part::Network);
            let total: Duration = steps.iter().map(|step| step.calm + step.lasts).sum();
            assert!(!steps.is_empty() && total <= Duration::from_secs(60), "seed {seed}: {steps:?}");
        }
    }

    /// The run of CI never paused or restarted a node, filled a disk or killed all nodes.
    #[test]
    fn a_short_run_has_each_fault_of_a_node() {
        for seed in 0..50 {
            let steps = schedule(seed, limits(30), Part::Nodes);
            let kind = |step: &Step| format!("{:?}", step.fault).split('(').next().map(str::to_owned);
            let mut kinds: Vec<_> = steps.iter().filter_map(kind).collect();
            kinds.sort();
            assert_eq!(kinds, ["FillDisk", "Kill", "KillAll", "Pause", "PutBack", "Restart", "Sick"]);
        }
    }

    #[test]
    fn every_kind_of_fault_occurs_and_names_nodes_that_exist() {
        let parts = |seed| [Part::Nodes, Part::Network].map(|part| schedule(seed, limits(600), part));
        let steps: Vec<_> = (0..50).flat_map(parts).flatten().collect();
        let kinds: HashSet<_> = steps.iter().map(|step| std::mem::discriminant(&step.fault)).collect();
        assert_eq!(kinds.len(), 12);
        let of_five = |part| schedule(1, Limits { nodes: 5, ..limits(600) }, part);
        assert!(of_five(Part::Nodes).iter().any(|step| matches!(step.fault, Fault::Leave(_))));
        assert!(!of_five(Part::Replicas).is_empty() && schedule(1, limits(600), Part::Replicas).is_empty());
        for step in &steps {
            match &step.fault {
                Fault::Isolate(group) => assert!((1..3).contains(&group.len()), "{step}"),
                Fault::OneWay(first, second) | Fault::Pair(first, second) => {
                    assert!(first != second && *first < 3 && *second < 3, "{step}");
                }
                _ => {}
            }
        }
        let pauses = steps.iter().filter(|step| matches!(step.fault, Fault::Pause(_)));
        assert!(
            pauses.max_by_key(|step| step.lasts).is_some_and(|step| step.lasts > Duration::from_secs(20))
        );
    }
}
