//! Compiles the fuzz targets without libFuzzer, and runs each on its seeds, whole and truncated at up to 256 offsets.

mod address;
mod chunk;
mod codec;
mod crl;
mod identity_response;
mod identity_settings;
mod jwt;
mod kafka_response;
mod oauth_response;
mod payload;
mod property;
mod silent_after;
mod snapshot;
mod topic_filter;
mod websocket;

use std::fs;
use std::path::{Path, PathBuf};

type Target = fn(&[u8]);

const TARGETS: [(&str, Target); 15] = [
    ("address", |input| address::fuzz(&String::from_utf8_lossy(input))),
    ("chunk", chunk::fuzz),
    ("codec", codec::fuzz),
    ("crl", crl::fuzz),
    ("identity_response", identity_response::fuzz),
    ("identity_settings", identity_settings::fuzz),
    ("jwt", jwt::fuzz),
    ("kafka_response", kafka_response::fuzz),
    ("oauth_response", oauth_response::fuzz),
    ("payload", payload::fuzz),
    ("property", property::fuzz),
    ("silent_after", |input| silent_after::fuzz(&String::from_utf8_lossy(input))),
    ("snapshot", snapshot::fuzz),
    ("topic_filter", |input| topic_filter::fuzz(&String::from_utf8_lossy(input))),
    ("websocket", websocket::fuzz),
];

fn entries(folder: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz").join(folder);
    let listed = fs::read_dir(&folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    let mut paths: Vec<_> = listed.map(|entry| entry.expect("it can be listed").path()).collect();
    paths.sort();
    paths
}

#[test]
fn every_target_takes_its_seeds() {
    for (name, target) in TARGETS {
        let seeds = entries(&format!("seeds/{name}"));
        assert!(!seeds.is_empty(), "{name} has no seeds");
        for path in seeds {
            println!("{}", path.display());
            let seed = fs::read(path).expect("a seed can be read");
            (0..=seed.len()).rev().step_by(seed.len() / 256 + 1).for_each(|length| target(&seed[..length]));
        }
    }
}

#[test]
fn every_target_is_replayed() {
    let files = entries("fuzz_targets");
    let names = files.iter().filter_map(|path| path.file_stem()?.to_str()).filter(|name| *name != "replay");
    assert_eq!(names.collect::<Vec<_>>(), TARGETS.map(|(name, _)| name));
}
