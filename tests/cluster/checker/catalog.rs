//! Checks that acknowledged catalog writes are readable on every node, immediately and after the run.
//!
//! Each key has one sequential writer. An unanswered write may take effect at any later time. An acknowledged write
//! supersedes all earlier writes except the unanswered ones.

use std::collections::{BTreeMap, BTreeSet};

use super::{Rule, Violation};
use crate::history::{History, Key, What};

/// A key's value as read from one node after the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    /// Which node.
    pub node: usize,
    /// Which key.
    pub key: Key,
    /// `None` if the key is absent.
    pub value: Option<u64>,
}

#[derive(Default)]
struct Register {
    /// The last value that was acknowledged.
    acknowledged: Option<u64>,
    /// Values without an answer.
    open: BTreeSet<u64>,
}

impl Register {
    /// Checks a read made while no write was in progress.
    fn violation(&self, Reading { node, key, value }: Reading) -> Option<Violation> {
        let is_open = value.is_some_and(|value| self.open.contains(&value));
        if value == self.acknowledged || is_open {
            return None;
        }
        let acknowledged = self.acknowledged;
        let text =
            format!("node {node} has {value:?} for key {key}, but {acknowledged:?} was acknowledged last");
        Some(Violation { rule: Rule::Lost, text, sessions: Vec::new(), messages: Vec::new() })
    }
}

/// Compares what was read on the way, and what each of `nodes` nodes has in the end, with what was written.
pub fn check(history: &History, nodes: usize, readings: &[Reading]) -> Vec<Violation> {
    let mut registers: BTreeMap<Key, Register> = BTreeMap::new();
    let mut violations = Vec::new();
    for event in &history.events {
        match event.what {
            What::Writing { key, value } => {
                registers.entry(key).or_default().open.insert(value);
            }
            What::Written { key, value } => {
                let register = registers.entry(key).or_default();
                register.open.remove(&value);
                register.acknowledged = Some(value);
            }
            What::Read { key, node, value } => {
                let register = registers.entry(key).or_default();
                violations.extend(register.violation(Reading { node, key, value }));
            }
            _ => {}
        }
    }
    let found: BTreeMap<_, _> =
        readings.iter().map(|reading| ((reading.key, reading.node), reading.value)).collect();
    for (key, register) in &registers {
        for node in 0..nodes {
            let value = found.get(&(*key, node)).copied().flatten();
            violations.extend(register.violation(Reading { node, key: *key, value }));
        }
    }
    violations
}
