//! Reading the sources into one tree of plain values.

use std::path::PathBuf;

use figment::Figment;
use figment::providers::{Env, Format, Serialized};
use figment::value::{Dict, Value};
use rookery_engine::input;
use serde::de::DeserializeOwned;

use super::Problem;
use super::settings::{Raw, Texts};

/// How the variables of the environment begin.
const PREFIX: &str = "ROOKERY_";

/// In place of figment's own, which brings a whole editor for TOML into the build.
struct Toml;

impl Format for Toml {
    type Error = toml::de::Error;

    const NAME: &'static str = "TOML";

    fn from_str<T: DeserializeOwned>(text: &str) -> Result<T, Self::Error> {
        toml::from_str(text)
    }
}

/// Where the configuration comes from.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// The file given with `--config`.
    pub file: Option<PathBuf>,
    /// The flags.
    pub flags: Flags,
    /// Whether the environment counts; off in tests.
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

/// Reads all sources. The problems are those of keys and types; the tree is without the keys that have one, so that
/// the rules can be applied to the others.
pub fn read(sources: &Sources) -> (Raw, Vec<Problem>) {
    let mut problems = Vec::new();
    let mut figment = Figment::from(Serialized::defaults(Raw::default()));
    if let Some(file) = &sources.file {
        match input::file::text(file) {
            Ok(text) => figment = figment.merge(Toml::string(&text)),
            Err(error) => problems.push(Problem {
                key: "--config".into(),
                value: file.display().to_string(),
                rule: format!("must name a file that can be read: {error}"),
            }),
        }
    }
    if sources.environment {
        // Variables without a section, such as ROOKERY_ENDPOINT, belong to the client commands.
        figment = figment.merge(Env::prefixed(PREFIX).filter(|key| key.as_str().contains("__")).split("__"));
    }
    let mut raw = typed(&figment).unwrap_or_else(|error| {
        let (raw, more) = all_problems(&figment, &error);
        problems.extend(more);
        raw
    });
    apply_flags(&mut raw, &sources.flags);
    (raw, problems)
}

/// By way of plain values: `Figment::extract` would compile the reading of each section several times.
fn typed(figment: &Figment) -> Result<Raw, Box<figment::Error>> {
    Ok(Value::from(figment.extract::<Dict>()?).deserialize()?)
}

/// Everything that is wrong with the values, not only the first thing: each key is tried alone. The tree has the keys
/// that are right.
fn all_problems(figment: &Figment, first: &figment::Error) -> (Raw, Vec<Problem>) {
    let Ok(sections) = figment.extract::<Dict>() else {
        return (Raw::default(), vec![problem(figment, None, first)]);
    };
    let mut problems = Vec::new();
    let mut right = Figment::from(Serialized::defaults(Raw::default()));
    for (section, value) in sections {
        let keys = match &value {
            Value::Dict(_, keys) => keys.clone(),
            other => Dict::from([(String::new(), other.clone())]),
        };
        for (key, value) in keys {
            let path = [section.as_str(), key.as_str()].join(".");
            let path = path.trim_end_matches('.');
            let alone = Figment::from(Serialized::defaults(Raw::default())).merge((path, value.clone()));
            match typed(&alone) {
                Ok(_) => right = right.merge((path, value)),
                Err(error) => problems.push(problem(figment, Some(path), &error)),
            }
        }
    }
    if problems.is_empty() {
        problems.push(problem(figment, None, first));
    }
    (typed(&right).unwrap_or_default(), problems)
}

/// What to say about a variable that would be one of the configuration if it had one underscore more.
pub fn unread_variable(name: &str) -> Option<String> {
    let written = name.strip_prefix(PREFIX)?.to_ascii_lowercase();
    let sections = Figment::from(Serialized::defaults(Raw::default())).extract::<Dict>().ok()?;
    sections.iter().find_map(|(section, keys)| {
        let key = written.strip_prefix(section.as_str())?.strip_prefix('_')?;
        let meant = format!("{PREFIX}{section}__{key}").to_ascii_uppercase();
        let is_key = keys.as_dict()?.contains_key(key);
        is_key.then(|| format!("{name} is not read: {meant} is, with two underscores behind the section"))
    })
}

fn problem(figment: &Figment, path: Option<&str>, error: &figment::Error) -> Problem {
    let key = match path {
        Some(path) => path.into(),
        None if error.path.is_empty() => "configuration".into(),
        None => error.path.join("."),
    };
    let metadata = path.and_then(|path| figment.find_metadata(path)).or(error.metadata.as_ref());
    let source = metadata.map_or("the configuration".into(), |metadata| match &*metadata.name {
        "TOML source string" => "the configuration file".to_owned(),
        name => name.to_owned(),
    });
    Problem { key, value: format!("in {source}"), rule: error.kind.to_string() }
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
