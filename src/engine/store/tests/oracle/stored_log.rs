//! The files of the oracle: compressed text with one line per entry.
//!
//! A line is `DIGEST TERM INDEX commands BASE64…`, `DIGEST TERM INDEX registered NODE EPOCH` or
//! `DIGEST TERM INDEX evicted NODE`.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

pub(super) struct LoggedEntry {
    pub(super) digest: String,
    pub(super) term: u64,
    pub(super) index: u64,
    pub(super) change: LoggedChange,
}

pub(super) enum LoggedChange {
    Commands(Vec<Bytes>),
    /// A node begins an epoch, or is evicted.
    Node(u64, Option<u64>),
}

impl LoggedEntry {
    pub(super) fn new(term: u64, index: u64, change: LoggedChange) -> Self {
        Self { digest: String::new(), term, index, change }
    }

    fn parse(line: &str) -> Self {
        let words: Vec<_> = line.split(' ').collect();
        let number = |position: usize| words[position].parse().unwrap();
        let change = match words[3] {
            "commands" => LoggedChange::Commands(
                words[4..].iter().map(|it| STANDARD.decode(it).unwrap().into()).collect(),
            ),
            "registered" => LoggedChange::Node(number(4), Some(number(5))),
            "evicted" => LoggedChange::Node(number(4), None),
            other => panic!("unknown kind of entry {other:?}"),
        };
        Self { digest: words[0].to_owned(), term: number(1), index: number(2), change }
    }

    fn line(&self) -> String {
        let change = match &self.change {
            LoggedChange::Commands(commands) => {
                format!(
                    "commands {}",
                    commands.iter().map(|it| STANDARD.encode(it)).collect::<Vec<_>>().join(" ")
                )
            }
            LoggedChange::Node(node, Some(epoch)) => format!("registered {node} {epoch}"),
            LoggedChange::Node(node, None) => format!("evicted {node}"),
        };
        format!("{} {} {} {change}", self.digest, self.term, self.index)
    }
}

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../../tests/releases/logs/{name}.gz"))
}

pub(super) fn exists(name: &str) -> bool {
    path(name).exists()
}

pub(super) fn read(name: &str) -> Vec<LoggedEntry> {
    let file = File::open(path(name)).unwrap_or_else(|error| panic!("cannot open the log {name}: {error}"));
    BufReader::new(GzDecoder::new(file)).lines().map(|line| LoggedEntry::parse(&line.unwrap())).collect()
}

pub(super) fn write(name: &str, log: &[LoggedEntry]) {
    let mut file = GzEncoder::new(File::create_new(path(name)).unwrap(), Compression::best());
    log.iter().for_each(|entry| writeln!(file, "{}", entry.line()).unwrap());
    file.finish().unwrap();
}
