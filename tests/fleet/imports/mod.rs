//! Imports that are applied: devices have the rights that they had, and a second import ends as its source says.
//!
//! Generated cases have fixed seeds, which a failure names. `ROOKERY_IMPORT_SEEDS=1000` tries more of them.

mod again;
mod aws;
mod aws_evaluator;
mod delivery;
mod listeners;
mod mosquitto;
mod sessions;
mod shell;

use std::ops::Range;
use std::sync::OnceLock;

use rookery_harness::api::Api;
use rookery_harness::janitor;
use rookery_harness::node::Node;
use rookery_harness::runtime::run;
use rookery_proto::rookery::fleet::v1 as pb;

use crate::{binary, told};

/// Made by `mosquitto_passwd` 2.0 of [`crate::PASSWORD`].
const HASH: &str = "$7$101$IgM73Ov+X2GyYJJm$D8/95J4Dq+4+IAT/EUCzufZAAJp3kcxqqUtHf+iiq+vlGEHHMqMp4ZLeiz4xQ8nzOn5k5hIFjUMa7dOszp/W0A==";

fn node() -> &'static Node {
    static NODE: OnceLock<Node> = OnceLock::new();
    NODE.get_or_init(|| Node::start(binary()))
}

fn seeds(usual: u64) -> Range<u64> {
    0..std::env::var("ROOKERY_IMPORT_SEEDS").map_or(usual, |count| count.parse().expect("it is a number"))
}

/// Files in a directory, and a folder of the shared node.
struct Migration {
    directory: std::path::PathBuf,
    folder_id: String,
}

impl Migration {
    fn new(folder_id: &str) -> Self {
        Self { directory: janitor::new_directory("import-"), folder_id: folder_id.to_owned() }
    }

    fn write(&self, name: &str, text: &str) {
        let path = self.directory.join(name);
        std::fs::create_dir_all(path.parent().expect("it is in the directory"))
            .expect("the directory is writable");
        std::fs::write(path, text).expect("the directory is writable");
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.directory.join(name)).expect("the file is there")
    }

    /// Exit code, standard output and standard error of a command, whose words are separated by spaces.
    fn run(&self, line: &str) -> (i32, String, String) {
        let mut command = std::process::Command::new(binary());
        command.args(line.split(' ')).env_clear().current_dir(&self.directory);
        command
            .env("ROOKERY_ENDPOINT", node().address("api").to_string())
            .env("ROOKERY_FOLDER_ID", &self.folder_id);
        told(&command.env("ROOKERY_DATA_DIR", node().data_directory()).output().expect("the program starts"))
    }

    fn must(&self, line: &str) -> String {
        let (code, said, complaint) = self.run(line);
        assert_eq!(code, 0, "{line}: {complaint}");
        said
    }

    /// Imports into `fleet` and applies that. Returns the report.
    fn import(&self, source: &str) -> String {
        self.must(&format!("import {source} --overwrite"));
        self.must("apply -f fleet");
        self.read("fleet/report.md")
    }

    /// The devices of the first registry, as the server exports them.
    fn devices(&self) -> Vec<serde_json::Value> {
        let fleet = self.must(&format!("export --format json --only-folder {}", self.folder_id));
        let fleet: serde_json::Value = serde_json::from_str(&fleet).expect("it is JSON");
        fleet["registries"][0]["devices"].as_array().cloned().unwrap_or_default()
    }
}

/// What the server's rules give a device whose client ID is `c`.
fn rights(device_id: &str) -> pb::Rights {
    static API: OnceLock<Api> = OnceLock::new();
    let request =
        pb::GetRightsRequest { device_id: device_id.to_owned(), client_id: "c".into(), question: None };
    let answer =
        run(async { API.get_or_init(|| Api::connect(node())).rule_service().get_rights(request).await });
    answer.expect("the device exists").into_inner()
}

/// Section 4.7 of the standard.
fn selects(filter: &str, topic: &str) -> bool {
    let mut levels = topic.split('/');
    for level in filter.split('/') {
        if level == "#" {
            return true;
        }
        if !levels.next().is_some_and(|found| level == "+" || level == found) {
            return false;
        }
    }
    levels.next().is_none()
}

/// All topics of one to three of these levels.
fn topics_of(levels: &[&str]) -> Vec<String> {
    let longer = |topics: &[String]| -> Vec<String> {
        topics.iter().flat_map(|topic| levels.iter().map(move |level| format!("{topic}/{level}"))).collect()
    };
    let one: Vec<String> = levels.iter().map(|level| (*level).to_owned()).collect();
    let two = longer(&one);
    let three = longer(&two);
    [one, two, three].concat()
}

/// One action of one device here, to be compared with the source.
struct Comparison {
    granted: Vec<pb::Right>,
    /// The filters for which the report names the device.
    reported: Vec<String>,
    title: String,
}

/// How many rights of the source were kept, and how many reported. A conversion that reports all would be sound, too.
#[derive(Debug, Default)]
struct Tally {
    kept: usize,
    reported: usize,
}

impl Comparison {
    /// Those of publishing and of reading. `values` are the placeholders of the device; the first is its name.
    fn of(device_id: &str, values: &[(&str, &str)], report: &str, case: &str) -> [Self; 2] {
        let pb::Rights { publish, subscribe, .. } = rights(device_id);
        let name = values[0].1;
        [("publish", publish), ("subscribe", subscribe)].map(|(action, granted)| {
            let section = report.split("### Topics that no rule allows").nth(1).unwrap_or_default();
            let entries = section.lines().take_while(|line| !line.starts_with('#'));
            let reported = entries.filter_map(|line| {
                let (actions, rest) = line.strip_prefix("- ")?.split_once('`')?;
                let (pattern, rest) = rest.split_once('`')?;
                let whose = rest.split_once(" of ")?.1.split(": ").next()?;
                let is_named = whose == "every device" || whose.contains(&format!("`{name}`"));
                let filter =
                    values.iter().fold(pattern.to_owned(), |text, (key, value)| text.replace(key, value));
                (is_named && actions.contains(action)).then_some(filter)
            });

            Self { granted, reported: reported.collect(), title: format!("{action} of {name} in {case}") }
        })
    }

    /// The source allows the topic in all circumstances (`always`), or in some (`ever`).
    fn check(&self, topic: &str, always: bool, ever: bool, tally: &mut Tally) {
        let Self { granted, reported, title } = self;
        let is_excepted = |right: &pb::Right| right.exceptions.iter().any(|filter| selects(filter, topic));
        if granted.iter().any(|right| selects(&right.pattern, topic) && !is_excepted(right)) {
            assert!(always, "wider: {topic} by {granted:?}: {title}");
            tally.kept += 1;
        } else if ever {
            let is_named = reported.iter().any(|filter| selects(filter, topic));
            assert!(is_named, "lost in silence: {topic}, not in {granted:?} or {reported:?}: {title}");
            tally.reported += 1;
        }
    }
}
