//! The replay oracle: stored logs must give the results, events and state that they gave when they were stored.
//!
//! Nodes of two releases apply the same log during a rolling upgrade, so any difference makes their catalogs diverge.
//! If this test fails, put the new behaviour behind a data format. **Never replace a stored log or its digests.**
//! To add a log, add it to [`LOGS`], and run `ADD_LOGS=1 ./tests/run --package engine oracle::every_log_is_stored`.
//!
//! [`stored_log`] reads and writes the files. [`description`] defines what a digest covers, and [`derived`] what it
//! also covers from format 7 on. [`coverage`] checks a new log before it is stored.

mod coverage;
mod derived;
mod description;
mod stored_log;

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_cluster::{NodeChange, Replica as _};

use super::sample;
use crate::domain::catalog::tests::history::{EntryContent, HistoryPlan, generate_history};
use crate::domain::catalog::{Catalog, Event};
use crate::store::features::{FORMAT_7, FORMAT_8};
use crate::store::hashing::state_hash;
use crate::store::replica::{ApplyObserver, CatalogReplica};
use crate::store::{FORMATS, wire};
use description::Description;
use stored_log::{LoggedChange, LoggedEntry};

const COMMANDS_PER_LOG: usize = 3_000;

/// The distance between the entries whose digests also cover the whole state.
const CHECKPOINT_ENTRIES: usize = 50;

/// The name of each log, its formats before and after the middle, and whether it has a mass disconnect.
const LOGS: [(&str, [u32; 2], bool); 16] = [
    ("format-3", [3, 3], false),
    ("format-3-to-4", [3, 4], false),
    ("format-4", [4, 4], false),
    ("format-4-to-5", [4, 5], false),
    ("format-5-crowd", [5, 5], true),
    ("format-5-to-6", [5, 6], false),
    ("format-6-a", [6, 6], false),
    ("format-6-b", [6, 6], false),
    ("format-6-crowd-a", [6, 6], true),
    ("format-6-crowd-b", [6, 6], true),
    ("format-6-to-7", [6, 7], false),
    ("format-7", [7, 7], false),
    ("format-7-crowd", [7, 7], true),
    ("format-7-to-8", [7, 8], false),
    ("format-8-to-9", [8, 9], false),
    ("format-9", [9, 9], false),
];

/// The log of `sample::history`, which has every command of format 1.
const SAMPLE_LOG: &str = "format-1-sample";

/// Views of the catalog must not change, and change how a record is updated: by a copy instead of in place.
#[test]
fn stored_logs_replay_unchanged_while_views_are_held() {
    replay_all(|| {
        let mut views = Vec::new();
        move |replay: &mut Replay, is_last| {
            let view = replay.replica.read(Catalog::clone);
            views.push((state_hash(&view), view));
            if is_last {
                assert!(views.iter().all(|(hash, view)| state_hash(view) == *hash), "a view has changed");
            }
        }
    });
}

#[test]
fn stored_logs_replay_unchanged_across_snapshots() {
    replay_all(|| |replay: &mut Replay, _| replay.reload());
}

#[test]
fn stored_logs_replay_unchanged() {
    replay_all(|| |_: &mut Replay, _| ());
}

/// The generator's commands may be rejected, and would then protect nothing.
#[test]
fn the_log_of_format_9_stores_unusual_records() {
    let _normal = rookery_thresholds::select_on_this_thread(false);
    let (mut replay, mut found) = (Replay::new(), BTreeSet::new());
    for (number, entry) in (1_usize..).zip(&stored_log::read("format-9")) {
        replay.apply(entry, false);
        if number.is_multiple_of(CHECKPOINT_ENTRIES) {
            replay
                .replica
                .read(|catalog| found.extend(catalog.records().filter_map(|it| coverage::unusual_kind(&it))));
        }
    }
    assert_eq!(Vec::from_iter(found), coverage::UNUSUAL_KINDS);
}

#[test]
fn every_log_is_stored() {
    if std::env::var_os("ADD_LOGS").is_some() {
        add_missing_logs();
    }
    for (name, ..) in LOGS {
        assert!(stored_log::exists(name), "the log {name} is missing: run this test with ADD_LOGS=1");
    }
}

/// Replays every log. `new_action` makes what to do at each checkpoint of one log.
fn replay_all<A: FnMut(&mut Replay, bool)>(new_action: impl Fn() -> A) {
    let _normal = rookery_thresholds::select_on_this_thread(false);
    for name in LOGS.map(|(name, ..)| name).into_iter().chain([SAMPLE_LOG]) {
        let (log, mut replay, mut at_checkpoint) = (stored_log::read(name), Replay::new(), new_action());
        for (number, entry) in (1..).zip(&log) {
            let description = replay.apply(entry, is_checkpoint(number, &log));
            assert!(description.digest() == entry.digest, "{name}, index {}:\n{description}", entry.index);
            if is_checkpoint(number, &log) {
                at_checkpoint(&mut replay, number == log.len());
            }
        }
    }
}

fn is_checkpoint(number: usize, log: &[LoggedEntry]) -> bool {
    number.is_multiple_of(CHECKPOINT_ENTRIES) || number == log.len()
}

fn add_missing_logs() {
    let _normal = rookery_thresholds::select_on_this_thread(false);
    let sample = (1..).zip(sample::history()).map(|(index, command)| {
        LoggedEntry::new(1, index, LoggedChange::Commands(vec![wire::encode_command(&command, 1)]))
    });
    add_if_missing(SAMPLE_LOG, sample.collect());
    for (seed, (name, formats, has_crowd)) in (1..).zip(LOGS) {
        if stored_log::exists(name) {
            continue;
        }
        let history = generate_history(HistoryPlan { seed, formats, has_crowd }, COMMANDS_PER_LOG);
        let encoded = history.into_iter().map(|entry| {
            let change = match entry.content {
                EntryContent::Commands(commands, format) => LoggedChange::Commands(
                    commands.iter().map(|it| wire::encode_command(it, format)).collect(),
                ),
                EntryContent::Node(node, epoch) => LoggedChange::Node(node.into(), epoch),
            };
            LoggedEntry::new(entry.term, entry.index, change)
        });
        add_if_missing(name, encoded.collect());
    }
}

fn add_if_missing(name: &str, mut log: Vec<LoggedEntry>) {
    if stored_log::exists(name) {
        return;
    }
    let (mut replay, mut text) = (Replay::new(), String::new());
    for position in 0..log.len() {
        let description = replay.apply(&log[position], is_checkpoint(position + 1, &log));
        log[position].digest = description.digest();
        text.push_str(&description.to_string());
    }
    if replay.format >= FORMAT_7 {
        coverage::check(name, &log, &text);
    }
    stored_log::write(name, &log);
}

#[derive(Default)]
struct EventRecorder(Mutex<Vec<Event>>);

impl ApplyObserver for EventRecorder {
    fn applied(&self, _catalog: &Catalog, _index: u64, event: &Event) {
        self.0.lock().push(event.clone());
    }
}

struct Replay {
    replica: CatalogReplica,
    events: Arc<EventRecorder>,
    /// The format of the latest command.
    format: u32,
}

impl Replay {
    fn new() -> Self {
        let events = Arc::new(EventRecorder::default());
        Self { replica: CatalogReplica::new(events.clone(), FORMATS), events, format: 1 }
    }

    fn apply(&mut self, entry: &LoggedEntry, is_checkpoint: bool) -> Description {
        let mut description = Description::default();
        self.replica.begin_entry(entry.term, entry.index);
        match entry.change {
            LoggedChange::Commands(ref commands) => {
                self.format = wire::decode_command(commands[0].clone(), FORMATS.newest()).unwrap().1;
                for result in self.replica.apply(entry.index, commands) {
                    description.result(&result);
                    if self.format >= FORMAT_7 {
                        description.rejection_cause(&result);
                    }
                }
            }
            LoggedChange::Node(node_id, Some(epoch)) => {
                self.replica.node_changed(entry.index, NodeChange::Registered { node_id, epoch });
            }
            LoggedChange::Node(node_id, None) => {
                self.replica.node_changed(entry.index, NodeChange::Evicted { node_id, epoch: 0 });
            }
        }
        let events = std::mem::take(&mut *self.events.0.lock());
        events.iter().for_each(|event| description.event(event));
        self.replica.read(|catalog| {
            description.weight(catalog);
            if is_checkpoint {
                description.state(catalog);
            }
            if self.format >= FORMAT_7 {
                description.affected_devices(catalog, &events);
                if is_checkpoint {
                    description.derived_state(catalog);
                }
            }
            if self.format >= FORMAT_8 && is_checkpoint {
                description.certificate_order(catalog);
            }
        });
        description
    }

    /// Continues on a new replica that has loaded a snapshot.
    fn reload(&mut self) {
        let mut snapshot = Vec::new();
        self.replica.view(self.format).write(&mut snapshot).unwrap();
        self.replica = CatalogReplica::new(self.events.clone(), FORMATS);
        self.replica.restore(&mut snapshot.as_slice()).unwrap();
    }
}
