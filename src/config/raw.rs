//! Merges the file, the environment and the flags into one unvalidated configuration.

use std::path::PathBuf;

use rookery_engine::input::document::TextEncoding;
use serde::Deserialize as _;
use serde_json::json;

use super::settings::{Raw, Texts};
use super::value::{GivenValue, GivenValues};
use super::{Problem, environment, file};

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
    /// `--encoding`, for the configuration file
    pub encoding: Option<TextEncoding>,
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
    /// `--anonymous-username`
    pub anonymous_username: Option<String>,
    /// `--anonymous-password-file`
    pub anonymous_password_file: Option<String>,
    /// `--anonymous-addresses`
    pub anonymous_addresses: Option<String>,
    /// `--anonymous-any-username`
    pub anonymous_any_username: bool,
    /// `--anonymous-origins`
    pub anonymous_origins: Option<String>,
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

/// Reads all sources, and reports unknown keys and wrong types. Such keys are omitted from the result, so that the
/// remaining keys can still be validated.
pub fn read(sources: &Sources, variables: &[(String, String)]) -> (Raw, Vec<Problem>) {
    let (mut given, mut problems) = (GivenValues::new(), Vec::new());
    if let Some(path) = &sources.file {
        problems = file::read(path, sources.flags.encoding, &mut given);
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
    for ((section, key), value) in &given {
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
    apply_flags(&mut raw, &sources.flags);
    (raw, problems)
}

fn apply_flags(raw: &mut Raw, flags: &Flags) {
    let set = |target: &mut String, flag: &Option<String>| {
        if let Some(value) = flag {
            target.clone_from(value);
        }
    };
    set(&mut raw.node.data_dir, &flags.data_dir);
    for (target, flag) in [
        (&mut raw.listen.mqtts, &flags.mqtts),
        (&mut raw.listen.mqtt, &flags.mqtt),
        (&mut raw.security.anonymous_addresses, &flags.anonymous_addresses),
        (&mut raw.security.anonymous_origins, &flags.anonymous_origins),
    ] {
        if let Some(list) = flag {
            *target = Texts::One(list.clone());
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
    set_optional(&mut raw.security.anonymous_username, &flags.anonymous_username);
    set_optional(&mut raw.security.anonymous_password_file, &flags.anonymous_password_file);
    set_optional(&mut raw.security.tls_cert, &flags.tls_cert);
    set_optional(&mut raw.security.tls_key, &flags.tls_key);
    set_optional(&mut raw.listen.peer, &flags.peer);
    set_optional(&mut raw.cluster.advertise_peer, &flags.advertise_peer);
    set_optional(&mut raw.cluster.join_secret_file, &flags.join_secret_file);
    raw.security.anonymous_any_username |= flags.anonymous_any_username;
    if let Some(names) = &flags.tls_names {
        raw.security.tls_names.clone_from(names);
    }
    if let Some(join) = &flags.join {
        raw.cluster.join.clone_from(join);
    }
    raw.cluster.expect_voters = flags.expect_voters.or(raw.cluster.expect_voters);
}
