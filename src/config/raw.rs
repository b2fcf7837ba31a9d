//! Merges the file, the environment and the flags into one unvalidated configuration.

use std::path::PathBuf;

use rookery_engine::input::document::TextEncoding;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::settings::Raw;
use super::value::{GivenValue, GivenValues};
use super::{Problem, environment, file};

/// Where the configuration comes from.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// The file given with `--config`.
    pub file: Option<PathBuf>,
    /// The encoding of that file, from `--encoding`.
    pub encoding: Option<TextEncoding>,
    /// The flags.
    pub flags: Flags,
    /// Whether the environment is read; off in tests.
    pub environment: bool,
}

/// The settings that flags of `rookery serve` have given.
#[derive(Debug, Clone, Default)]
pub struct Flags(GivenValues);

impl Flags {
    /// Adds the value of a setting, such as `listen.api`. `None` stands for a flag that was not given.
    #[must_use]
    pub fn with(mut self, setting: &str, value: impl Into<Value>) -> Self {
        let (section, key) = setting.split_once('.').expect("a setting has a section and a key");
        let value = value.into();
        if !value.is_null() {
            let given = GivenValue { readings: vec![value], source: "the command line".to_owned() };
            self.0.insert((section.to_owned(), key.to_owned()), given);
        }
        self
    }
}

/// Reads all sources, and reports unknown keys and wrong types. Such keys are omitted from the result, so that the
/// remaining keys can still be validated.
pub fn read(sources: &Sources, variables: &[(String, String)]) -> (Raw, Vec<Problem>) {
    let (mut given, mut problems) = (GivenValues::new(), Vec::new());
    if let Some(path) = &sources.file {
        problems = file::read(path, sources.encoding, &mut given);
    }
    for (name, text) in variables {
        if let Some(key) = environment::key(name) {
            let source = format!("the environment variable {name}");
            given.insert(key, GivenValue { readings: environment::readings(text), source });
        }
    }
    // Check each key separately, to find all errors rather than only the first.
    let mut tree = json!({});
    if environment::is_container(variables) {
        // A published port cannot reach the container's loopback. Every other source overrides these defaults.
        tree["listen"] = json!({ "api": "0.0.0.0:8443", "ops": "0.0.0.0:8080" });
    }
    for ((section, key), value) in given.iter().chain(&sources.flags.0) {
        match value.typed(section, key) {
            Ok(value) => tree[section][key] = value,
            Err(problem) => problems.push(problem),
        }
    }
    let mut raw = Raw::deserialize(&tree).expect("each key was checked");
    raw.quota_keys = tree["quotas"].as_object().into_iter().flatten().map(|(key, _)| key.clone()).collect();
    // A limit that an operator has set for all clients also holds for backends.
    let is_given = |key: &str| !tree["limits"][key].is_null();
    if is_given("subscriptions_max") && !is_given("backend_subscriptions_max") {
        raw.limits.backend_subscriptions_max = raw.limits.subscriptions_max.max(1);
    }
    // Likewise, an explicit window also applies to QoS 2. A value out of range is reported only under its own key.
    if is_given("in_flight_messages_max") && !is_given("qos2_in_flight_messages_max") {
        raw.limits.qos2_in_flight_messages_max = raw.limits.in_flight_messages_max.clamp(1, 65_535) as usize;
    }
    (raw, problems)
}
