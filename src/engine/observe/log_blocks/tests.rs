//! Queries must return the same records as a reading of every line, however the files grow and are rotated.

use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::*;
use crate::observe::audit_log::{AuditLog, AuditQuery, AuditRecord};
use crate::observe::connection_log::{ConnectionLog, ConnectionRecord, Level, Query};

const ROUNDS: u64 = 60;
const NAMES: [&str; 6] = ["pump", "Pump", "pump-1", "fan", "plant/fan", "a \"b\" é"];

fn seeded() -> StdRng {
    StdRng::seed_from_u64(std::env::var("ROOKERY_TEST_SEED").map_or(1, |seed| seed.parse().unwrap()))
}

fn name(random: &mut StdRng) -> String {
    NAMES[random.random_range(0..NAMES.len())].to_owned()
}

fn path(directory: &Path, serial: u64) -> PathBuf {
    directory.join(format!("{serial:010}.log"))
}

/// Appends records to the newest of three files, sometimes after a rotation or with a torn line at the end.
fn grow(directory: &Path, round: u64, records: &[impl Serialize], random: &mut StdRng) {
    let newest = path(directory, round / 8 + 3);
    drop(fs::remove_file(path(directory, round / 8)));
    match random.random_range(0..12) {
        0 => drop(fs::remove_file(&newest)),
        1 => fs::write(&newest, "").unwrap(),
        _ => {}
    }
    let mut text: Vec<u8> = records
        .iter()
        .flat_map(|it| format!("\n{}\n", serde_json::to_string(it).unwrap()).into_bytes())
        .collect();
    if random.random_ratio(1, 4) {
        text.truncate(text.len() - random.random_range(0..20));
    }
    OpenOptions::new().create(true).append(true).open(newest).unwrap().write_all(&text).unwrap();
}

fn all_records<R: DeserializeOwned>(directory: &Path) -> Vec<R> {
    let files = (0..ROUNDS).filter_map(|serial| fs::read(path(directory, serial)).ok());
    let parse = |bytes: Vec<u8>| -> Vec<R> {
        String::from_utf8_lossy(&bytes).lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    };
    files.flat_map(parse).collect()
}

fn newest<R>(mut records: Vec<R>, limit: usize) -> Vec<R> {
    records.split_off(records.len().saturating_sub(limit))
}

#[test]
fn connection_queries_equal_a_plain_reading() {
    let _tiny = rookery_thresholds::select_on_this_thread(true);
    let (directory, mut random) = (tempfile::tempdir().unwrap(), seeded());
    let log = ConnectionLog::open(directory.path()).unwrap();
    for round in 0..ROUNDS {
        let record = |number: u64| ConnectionRecord {
            at_ns: round * 100 + number,
            level: Level::Info,
            entity: name(&mut random),
            folder: None,
            message: format!(r#"of "e":"{}""#, name(&mut random)),
            code: "".into(),
            subject: String::new(),
        };
        let records: Vec<_> = (0..12).map(record).collect();
        grow(directory.path(), round, &records, &mut random);
        let all: Vec<ConnectionRecord> = all_records(directory.path());
        for limit in [0, 1, 7, 1000] {
            let (entity, since_ns) = (name(&mut random), random.random_range(0..=round * 100));
            let fits = |it: &&ConnectionRecord| it.entity == entity && it.at_ns >= since_ns;
            let expected = newest(all.iter().filter(fits).cloned().collect(), limit);
            let query = Query { entity, folder: None, since_ns, until_ns: None, levels: Vec::new(), limit };
            assert_eq!(log.read(&query).unwrap(), expected, "round {round}: {query:?}");
            let last = all.iter().rfind(|it| it.entity == query.entity && it.message.ends_with("fan\""));
            assert_eq!(log.last_ending_with(&query.entity, "fan\"").unwrap().as_ref(), last);
        }
    }
}

#[test]
fn audit_queries_equal_a_plain_reading() {
    let _tiny = rookery_thresholds::select_on_this_thread(true);
    let (directory, mut random) = (tempfile::tempdir().unwrap(), seeded());
    let log = AuditLog::open(directory.path()).unwrap();
    for round in 0..ROUNDS {
        let record = |_| AuditRecord {
            // Times repeat, and the clock is set back.
            at_ns: round * 4 + random.random_range(0..if round.is_multiple_of(7) { 100 } else { 6 }),
            event_type: ["CreateDevice", "DeleteDevice"][random.random_range(0..2)].to_owned(),
            subject_name: name(&mut random),
            resource_name: name(&mut random),
            code: random.random_range(0..2),
            request_id: format!("{:x}", random.random::<u32>()),
            ..AuditRecord::default()
        };
        let records: Vec<_> = (0..12).map(record).collect();
        grow(directory.path(), round, &records, &mut random);
        let mut all: Vec<AuditRecord> = all_records(directory.path());
        all.sort_by_key(|it| it.at_ns);
        for limit in [0, 1, 7, 7, 30, 1000] {
            let [subject_id, resource_id] =
                [(); 2].map(|()| if random.random_ratio(1, 3) { name(&mut random) } else { String::new() });
            let query = AuditQuery {
                since_ns: random.random_range(0..=round * 3),
                until_ns: random.random_ratio(1, 2).then(|| random.random_range(round * 3..=round * 4)),
                subject_id,
                resource_id,
                event_type: if random.random_ratio(1, 4) { "deleteD".to_owned() } else { String::new() },
                only_failed: random.random_ratio(1, 4),
                limit,
                ..AuditQuery::default()
            };
            let is = |wanted: &str, text: &str| wanted.is_empty() || wanted.eq_ignore_ascii_case(text);
            let fits = |it: &&AuditRecord| {
                (query.since_ns..query.until_ns.unwrap_or(u64::MAX)).contains(&it.at_ns)
                    && is(&query.subject_id, &it.subject_name)
                    && [it.resource_name.as_str(), it.resource_name.trim_start_matches("plant/")]
                        .iter()
                        .any(|text| is(&query.resource_id, text))
                    && (query.event_type.is_empty() || it.event_type == "DeleteDevice")
                    && (!query.only_failed || it.code != 0)
            };
            let expected = newest(all.iter().filter(fits).cloned().collect(), limit);
            assert_eq!(log.read(&query).unwrap(), expected, "round {round}: {query:?}");
        }
    }
}

#[derive(Default)]
struct HasMark(bool);

impl BlockSummary for HasMark {
    fn add(&mut self, line: &[u8]) {
        self.0 |= line == b"mark";
    }
}

/// `device why` read the whole log for each call.
#[test]
fn a_query_reads_only_the_blocks_that_may_fit() {
    let _tiny = rookery_thresholds::select_on_this_thread(true);
    let (directory, index) = (tempfile::tempdir().unwrap(), BlockIndex::<HasMark>::default());
    let (file, filler) = (path(directory.path(), 1), "another\n".repeat(BLOCK_BYTES.get()));
    let marks_and_bytes = || {
        let (mut reader, mut marks, mut bytes) = (index.reader(vec![(1, file.clone())]), 0, 0);
        while let Some(block) = reader.previous(|summary| summary.0).unwrap() {
            marks += lines_with(block, &Finder::new("mark")).len();
            bytes += block.len();
        }
        (marks, bytes)
    };
    fs::write(&file, format!("{filler}mark\n{filler}")).unwrap();
    let (marks, bytes) = marks_and_bytes();
    assert!(marks == 1 && bytes < 2 * BLOCK_BYTES.get(), "{marks} marks in {bytes} bytes");
    // A crash can leave more than a block of zeros.
    let zeros = "\0".repeat(2 * BLOCK_BYTES.get());
    fs::write(&file, format!("{filler}mark\n{filler}{zeros}\nmark\n{filler}")).unwrap();
    assert_eq!(marks_and_bytes().0, 2);
    index.reader(Vec::new());
    assert!(index.0.lock().is_empty());
}
