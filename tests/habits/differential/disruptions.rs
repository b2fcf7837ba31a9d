//! Adds bursts, immediate reconnects, restarts and slow fsyncs to a script, without making its outcome a race.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::script::{Burst, Publication, Script, Step, Visit};
use crate::connection::Transport;

const SLOW_FSYNC_MS: u64 = 40;

pub fn disrupt(mut script: Script) -> Script {
    let mut chance = StdRng::seed_from_u64(!script.seed);
    let count = script.visits.len();
    let mut follows_at_once = false;
    for (number, visit) in (1..).zip(&mut script.visits) {
        visit.conditions.fsync_ms = chance.random_ratio(1, 3).then_some(SLOW_FSYNC_MS);
        if follows_at_once {
            visit.before.clear();
        } else {
            let restarts = number > 1 && chance.random_ratio(1, 4);
            visit.conditions.restart = restarts.then(|| chance.random_range(0..3));
            if chance.random_ratio(1, 4) {
                visit.before.extend(backlog(number));
            }
        }
        if chance.random_ratio(2, 3) {
            add_burst(visit, number, &mut chance);
        }
        follows_at_once = number < count && chance.random_ratio(1, 4);
        if follows_at_once {
            return_at_once(visit);
        }
    }
    script
}

/// More messages than a resumed session gets in its first packets.
fn backlog(visit: usize) -> impl Iterator<Item = Publication> {
    (0..25).map(move |number| Publication {
        topic: "in/a".to_owned(),
        payload: format!("{visit}-backlog-{number}"),
        quality: 1,
        retain: false,
    })
}

/// A large burst of stored messages exceeds the store window of 2 MiB, and so pauses the device.
fn add_burst(visit: &mut Visit, number: usize, chance: &mut StdRng) {
    let is_large = chance.random_ratio(1, 3);
    if is_large {
        visit.transport = Transport::Tcp;
        visit.conditions.closes_patiently = true;
    }
    let burst = Burst {
        visit: number,
        count: if is_large { 60 } else { chance.random_range(20..200) },
        bytes: if is_large { 50_000 } else { 0 },
        quality: chance.random_range(0..2),
        retain: chance.random(),
    };
    visit.steps.insert(chance.random_range(0..=visit.steps.len()), Step::Burst(burst));
}

/// A takeover may discard unread packets and publish a last will, so the device leaves neither behind.
fn return_at_once(visit: &mut Visit) {
    visit.conditions.returns_at_once = true;
    visit.conditions.closes_patiently = false;
    visit.will = None;
    visit.steps.extend([Step::Ping, Step::Wait]);
}
