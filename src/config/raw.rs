//! Reading the sources into one tree of plain values.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use rookery_engine::input;
use serde::Deserialize as _;
use serde::de::Error as _;
use serde_json::{Value, json};

use super::settings::{Raw, Texts};
use super::{Problem, environment};

/// Where the configuration comes from.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// The file given with `--config`.
    pub file: Option<PathBuf>,
    /// The flags.
    pub flags: Flags,
    /// Whether the environment is read; off in tests.
    pub environment: bool,
}

/// The flags of `rookery serve`; only those that were given.
#[derive(Debug, Clone, Default)]
pub struct Flags {
    /// `--data-dir`
    pub data_dir: Option<String>,
    /// `--node-name`
    pub node_name: Option<String>,
    /// `--mqtts`
    pub mqtts: Option<String>,
    /// `--mqtt`
    pub mqtt: Option<String>,
    /// `--api`
    pub api: Option<String>,
    /// `--ops`
    pub ops: Option<String>,
    /// `--admin-token-file`
    pub admin_token_file: Option<String>,
    /// `--tls-cert`
    pub tls_cert: Option<String>,
    /// `--tls-key`
    pub tls_key: Option<String>,
    /// `--tls-names`
    pub tls_names: Option<Vec<String>>,
    /// `--peer`
    pub peer: Option<String>,
    /// `--advertise-peer`
    pub advertise_peer: Option<String>,
    /// `--join`
    pub join: Option<Vec<String>>,
    /// `--expect-voters`
    pub expect_voters: Option<u32>,
    /// `--join-secret-file`
    pub join_secret_file: Option<String>,
}

/// The value of one key, from the source with the highest precedence.
struct GivenValue {
    /// What it may mean. The first that has the type of the key is taken.
    readings: Vec<Value>,
    source: String,
}

/// By section and key.
type GivenValues = BTreeMap<(String, String), GivenValue>;

const FILE: &str = "the configuration file";

/// Reads all sources. The problems are those of keys and types; keys with a problem are left out of the tree, so that
/// the rules can be applied to the others.
pub fn read(sources: &Sources, variables: &[(String, String)]) -> (Raw, Vec<Problem>) {
    let (mut given, mut problems) = (GivenValues::new(), Vec::new());
    if let Some(file) = &sources.file {
        read_file(file, &mut given, &mut problems);
    }
    for (name, text) in variables {
        if let Some(key) = environment::key(name) {
            let source = format!("the environment variable {name}");
            given.insert(key, GivenValue { readings: environment::readings(text), source });
        }
    }
    // Each key is tried alone, so that all mistakes are found and not only the first.
    let mut tree = json!({});
    for ((section, key), GivenValue { readings, source }) in &given {
        let check = |value: &Value| Raw::deserialize(&json!({ section: { key: value } }));
        if let Some(value) = readings.iter().find(|value| check(value).is_ok()) {
            tree[section][key] = value.clone();
        } else if let Some(Err(error)) = readings.first().map(check) {
            problems.push(problem(&format!("{section}.{key}"), source, &error));
        }
    }
    let mut raw = Raw::deserialize(&tree).expect("each key was checked");
    apply_flags(&mut raw, &sources.flags);
    (raw, problems)
}

fn read_file(file: &Path, given: &mut GivenValues, problems: &mut Vec<Problem>) {
    let sections: Value = match input::file::text(file).map(|text| toml::from_str(&text)) {
        Ok(Ok(sections)) => sections,
        Ok(Err(error)) => return problems.push(problem("configuration", FILE, &error)),
        Err(error) => {
            return problems.push(Problem {
                key: "--config".into(),
                value: file.display().to_string(),
                rule: format!("must name a file that can be read: {error}"),
            });
        }
    };
    for (section, content) in sections.as_object().into_iter().flatten() {
        if let Some(keys) = content.as_object().filter(|keys| !keys.is_empty()) {
            for (key, value) in keys {
                // TOML has no null. These become one, and would pass for an optional key that is not set.
                if value.is_null() {
                    let error = serde_json::Error::custom("must not be nan or inf");
                    problems.push(problem(&format!("{section}.{key}"), FILE, &error));
                    continue;
                }
                let value = GivenValue { readings: vec![value.clone()], source: FILE.into() };
                given.insert((section.clone(), key.clone()), value);
            }
        } else if let Err(error) = Raw::deserialize(&json!({ section: content })) {
            problems.push(problem(section, FILE, &error));
        }
    }
}

fn problem(key: &str, source: &str, error: &dyn std::error::Error) -> Problem {
    Problem { key: key.into(), value: format!("in {source}"), rule: error.to_string() }
}

fn apply_flags(raw: &mut Raw, flags: &Flags) {
    let set = |target: &mut String, flag: &Option<String>| {
        if let Some(value) = flag {
            target.clone_from(value);
        }
    };
    set(&mut raw.node.data_dir, &flags.data_dir);
    for (target, flag) in [(&mut raw.listen.mqtts, &flags.mqtts), (&mut raw.listen.mqtt, &flags.mqtt)] {
        if let Some(addresses) = flag {
            *target = Texts::One(addresses.clone());
        }
    }
    set(&mut raw.listen.api, &flags.api);
    set(&mut raw.listen.ops, &flags.ops);
    let set_optional = |target: &mut Option<String>, flag: &Option<String>| {
        if flag.is_some() {
            target.clone_from(flag);
        }
    };
    set_optional(&mut raw.node.name, &flags.node_name);
    set_optional(&mut raw.security.admin_token_file, &flags.admin_token_file);
    set_optional(&mut raw.security.tls_cert, &flags.tls_cert);
    set_optional(&mut raw.security.tls_key, &flags.tls_key);
    set_optional(&mut raw.listen.peer, &flags.peer);
    set_optional(&mut raw.cluster.advertise_peer, &flags.advertise_peer);
    set_optional(&mut raw.cluster.join_secret_file, &flags.join_secret_file);
    if let Some(names) = &flags.tls_names {
        raw.security.tls_names.clone_from(names);
    }
    if let Some(join) = &flags.join {
        raw.cluster.join.clone_from(join);
    }
    raw.cluster.expect_voters = flags.expect_voters.or(raw.cluster.expect_voters);
}
