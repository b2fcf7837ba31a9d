//! Validates the configuration.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rookery_engine::domain::placement::StorageSettings;
use rookery_engine::domain::plain_text;
use rookery_engine::domain::quota::CatalogLimits;
use rookery_engine::input::file::expand;
use rookery_engine::input::host::hosts;
use rookery_engine::input::log_filter;
use tracing_subscriber::EnvFilter;

use super::settings::{Limits, Raw, RawCluster, RawQuotas};
use super::{
    AnonymousAccess, Cluster, Config, Log, LogFormat, NODE_NAME_BYTES_MAX, NodeConfig, OutputConfig, Problem,
    Problems, QueueConfig, Security,
};

const DISPLAY_NAME_CHARACTERS_MAX: usize = 63;

/// Below this, an empty node would refuse clients. Such a value usually lacks its unit.
const MEMORY_BYTES_MIN: u64 = 64 << 20;

const ANONYMOUS_ADDRESSES: &str = "security.anonymous_addresses";
const ANONYMOUS_ANY_USERNAME: &str = "security.anonymous_any_username";
const ANONYMOUS_ORIGINS: &str = "security.anonymous_origins";

/// Converts the raw configuration to the typed one, or reports all of its errors.
pub fn validate(raw: &Raw) -> Result<Config, Problems> {
    let mut found = ProblemList { problems: raw.check(), notes: Vec::new() };
    let mut config = Config {
        node: NodeConfig {
            name: raw.node.name.as_deref().map(|name| found.node_name(name)),
            data_dir: found.path("node.data_dir", &raw.node.data_dir),
            connection_threads: connection_threads(raw.node.connection_threads),
            grace_period: Duration::from_secs(raw.node.grace_period_s),
            drain_rate: raw.node.drain_rate,
            memory_bytes_max: found.memory_limit(raw.node.memory_bytes_max),
        },
        listen: found.listen(&raw.listen),
        cluster: found.cluster(&raw.cluster),
        security: found.security(raw),
        limits: found.limits(&raw.limits),
        quotas: quotas(&raw.quotas),
        quota_keys: raw.quota_keys.clone(),
        queues: found.queues(raw),
        outputs: OutputConfig {
            allow_networks: found.networks("outputs.allow_networks", &raw.outputs.allow_networks),
            memory_bytes_max: raw.outputs.memory_bytes_max,
        },
        log: Log { format: found.log_format(&raw.log.format), filter: found.log_filter(&raw.log.filter) },
        notes: Vec::new(),
    };
    found.cluster_needs_peers(&config);
    found.note_anonymous(&config);
    config.notes = found.notes;
    if found.problems.is_empty() { Ok(config) } else { Err(Problems(found.problems)) }
}

/// One core is left to Raft, handshakes and the kernel's share of the network, so that busy connection threads do not
/// delay a leader's heartbeats.
fn connection_threads(configured: u16) -> u16 {
    if configured > 0 {
        return configured;
    }
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    u16::try_from(cores).unwrap_or(u16::MAX).saturating_sub(1).max(1)
}

/// Whether a string is a valid node or zone name.
fn is_label(text: &str) -> bool {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    text.len() <= NODE_NAME_BYTES_MAX && text.chars().all(fits)
}

pub(super) struct ProblemList {
    problems: Vec<Problem>,
    notes: Vec<String>,
}

impl ProblemList {
    pub(super) fn add(&mut self, key: &str, value: impl std::fmt::Display, rule: impl Into<String>) {
        self.problems.push(Problem::new(key, value.to_string(), rule.into()));
    }

    fn display_name(&mut self, name: &str) -> String {
        let name = name.trim();
        if name.chars().count() > DISPLAY_NAME_CHARACTERS_MAX || !name.chars().all(plain_text::is_plain) {
            let rule = format!("must have at most {DISPLAY_NAME_CHARACTERS_MAX} printable characters");
            self.add("cluster.display_name", plain_text::one_line(name), rule);
        }
        name.into()
    }

    fn node_name(&mut self, name: &str) -> String {
        if name.is_empty() || !is_label(name) {
            self.add("node.name", name, "must have 1 to 63 characters of [a-zA-Z0-9._-]");
        }
        name.into()
    }

    fn queues(&mut self, Raw { queues, cluster, .. }: &Raw) -> QueueConfig {
        if queues.replicas == 4 {
            self.add("queues.replicas", 4, "must be 3 or 5");
        }
        if !is_label(&queues.zone) {
            self.add("queues.zone", &queues.zone, "must have at most 63 characters of [a-zA-Z0-9._-]");
        }
        let storage = StorageSettings {
            stores: queues.store.unwrap_or(cluster.vote),
            zone: queues.zone.as_str().into(),
            replicas: queues.replicas,
            replace_after_s: queues.replace_after_s,
        };
        let move_bytes_per_second = queues.move_bytes_per_second_max;
        let verify_interval =
            (queues.verify_interval_s > 0).then(|| Duration::from_secs(queues.verify_interval_s));
        let commit_interval = queues
            .commit_interval_ms
            .map(|ms| Duration::from_millis(self.between("queues.commit_interval_ms", ms, 0..=50)));
        QueueConfig {
            partitions: queues.partitions,
            storage,
            disk_reserve_bytes: Some(queues.disk_reserve_bytes).filter(|bytes| *bytes > 0),
            commit_interval,
            move_bytes_per_second,
            verify_interval,
            scrub_interval: Duration::from_secs(queues.scrub_interval_s),
        }
    }

    fn memory_limit(&mut self, bytes: u64) -> Option<u64> {
        if (1..MEMORY_BYTES_MIN).contains(&bytes) {
            self.add("node.memory_bytes_max", bytes, "must be 0, or at least 64 MiB");
        }
        (bytes > 0).then_some(bytes)
    }

    fn path(&mut self, key: &str, value: &str) -> PathBuf {
        if value.is_empty() {
            self.add(key, "\"\"", "must not be empty");
        }
        expand(Path::new(value))
    }

    fn cluster(&mut self, raw: &RawCluster) -> Cluster {
        if let Some(address) = &raw.advertise_peer {
            self.peer_address("cluster.advertise_peer", address);
        }
        let join: Vec<String> = raw.join.iter().filter(|address| !address.is_empty()).cloned().collect();
        for address in &join {
            self.peer_address("cluster.join", address);
        }
        if join.len() > JOIN_ADDRESSES_MAX {
            self.add("cluster.join", join.len(), format!("must have at most {JOIN_ADDRESSES_MAX} addresses"));
        }
        let expect_voters = raw.expect_voters.map(|voters| match voters {
            1 => 1,
            3 => 3,
            5 => 5,
            other => {
                self.add("cluster.expect_voters", other, "must be 1, 3 or 5");
                1
            }
        });
        let voters = raw.voters.map(|voters| match voters {
            3 => 3,
            5 => 5,
            other => {
                self.add("cluster.voters", other, "must be 3 or 5");
                3
            }
        });
        if !raw.vote && (join.is_empty() || expect_voters.is_some()) {
            let rule = "needs cluster.join, and cluster.expect_voters must not be set: a non-voting node cannot create \
                 a cluster";
            self.add("cluster.vote", raw.vote, rule);
        }
        let join_secret_file =
            raw.join_secret_file.as_ref().map(|file| self.file("cluster.join_secret_file", file));
        let lease = raw.lease_ms.map(|lease| self.between("cluster.lease_ms", lease, LEASE_MS));
        Cluster {
            display_name: self.display_name(&raw.display_name),
            kubernetes_record: raw
                .kubernetes_record
                .as_ref()
                .map(|record| self.kubernetes_record(record, &join)),
            advertise: raw.advertise_peer.clone(),
            join,
            expect_voters,
            voters,
            vote: raw.vote,
            join_secret_file,
            lease: lease.map(Duration::from_millis),
            fenced_drop: Duration::from_secs(raw.fenced_drop_s),
            rebalance_rate: raw.rebalance_rate,
            rebalance_interval: Duration::from_secs(raw.rebalance_interval_s),
            hold_format: raw.hold_format,
        }
    }

    fn kubernetes_record(&mut self, record: &str, join: &[String]) -> (String, String) {
        let (config_map, key) = record.split_once('/').unwrap_or_default();
        let is_name = |name: &str| {
            !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
        };
        if !is_name(config_map) || !is_name(key) {
            self.add("cluster.kubernetes_record", record, "must be CONFIGMAP/KEY");
        } else if join.is_empty() {
            self.add("cluster.kubernetes_record", record, "needs cluster.join");
        }
        (config_map.to_owned(), key.to_owned())
    }

    /// Validates a `host:port` address that other nodes dial.
    fn peer_address(&mut self, key: &str, value: &str) {
        let host_and_port = value.rsplit_once(':');
        let is_valid = host_and_port.is_some_and(|(host, port)| {
            let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | ':' | '[' | ']');
            let is_bracketed = host.starts_with('[') == host.ends_with(']');
            let has_port = port.parse::<u16>().is_ok_and(|port| port != 0);
            !host.is_empty() && host.chars().all(fits) && is_bracketed && has_port
        });
        if !is_valid {
            self.add(key, value, "must be HOST:PORT, such as node-1.example.com:8550 or [2001:db8::1]:8550");
        }
    }

    fn cluster_needs_peers(&mut self, config: &Config) {
        if config.listen.peer.is_none() && !config.cluster.founds_alone() {
            self.add("listen.peer", "off", "must be on for a node of a cluster");
        }
    }

    fn between(&mut self, key: &str, value: u64, range: RangeInclusive<u64>) -> u64 {
        if !range.contains(&value) {
            self.add(key, value, format!("must be {} to {}", range.start(), range.end()));
        }
        value
    }

    /// The files in the settings `{prefix}_cert` and `{prefix}_key`, which must be set together.
    fn certificate_and_key(
        &mut self,
        prefix: &str,
        certificate: Option<&str>,
        key: Option<&str>,
    ) -> Option<(PathBuf, PathBuf)> {
        let (certificate_setting, key_setting) = (format!("{prefix}_cert"), format!("{prefix}_key"));
        match (certificate, key) {
            (Some(certificate), Some(key)) => {
                return Some((self.file(&certificate_setting, certificate), self.file(&key_setting, key)));
            }
            (None, None) => {}
            (Some(certificate), None) => {
                self.add(&certificate_setting, certificate, format!("needs {key_setting} too"))
            }
            (None, Some(key)) => self.add(&key_setting, key, format!("needs {certificate_setting} too")),
        }
        None
    }

    fn security(&mut self, raw: &Raw) -> Security {
        let security = &raw.security;
        let tls = self.certificate_and_key(
            "security.tls",
            security.tls_cert.as_deref(),
            security.tls_key.as_deref(),
        );
        let tls_rsa = self.certificate_and_key(
            "security.tls_rsa",
            security.tls_rsa_cert.as_deref(),
            security.tls_rsa_key.as_deref(),
        );
        let admin_token_file =
            raw.security.admin_token_file.as_ref().map(|file| self.file("security.admin_token_file", file));
        let tls_names =
            raw.security.tls_names.iter().flat_map(|text| hosts(text)).map(str::to_owned).collect();
        Security {
            tls,
            tls_rsa,
            tls13_session_tickets: security.tls13_session_tickets,
            tls_names,
            admin_token_file,
            anonymous: self.anonymous(raw),
        }
    }

    fn anonymous(&mut self, raw: &Raw) -> Option<AnonymousAccess> {
        const USERNAME: &str = "security.anonymous_username";
        const PASSWORD_FILE: &str = "security.anonymous_password_file";
        let (username, file) = match (&raw.security.anonymous_username, &raw.security.anonymous_password_file)
        {
            (Some(username), Some(file)) => (username, file),
            (None, None) => {
                for (key, value) in [
                    (ANONYMOUS_ADDRESSES, raw.security.anonymous_addresses.iter().next()),
                    (ANONYMOUS_ANY_USERNAME, raw.security.anonymous_any_username.then_some("true")),
                    (ANONYMOUS_ORIGINS, raw.security.anonymous_origins.iter().next()),
                ] {
                    if let Some(value) = value {
                        self.add(key, value, format!("needs {USERNAME} too"));
                    }
                }
                return None;
            }
            (Some(username), None) => {
                self.add(USERNAME, username, format!("needs {PASSWORD_FILE} too"));
                return None;
            }
            (None, Some(file)) => {
                self.add(PASSWORD_FILE, file, format!("needs {USERNAME} too"));
                return None;
            }
        };
        if username.is_empty() {
            self.add(USERNAME, "\"\"", "must be the ID of a broker namespace, device or registry");
        }
        let access = AnonymousAccess {
            username: username.clone(),
            password_file: expand(Path::new(file)),
            addresses: self.anonymous_addresses(raw),
            accepts_any_username: raw.security.anonymous_any_username,
            origins: self.origins(ANONYMOUS_ORIGINS, &raw.security.anonymous_origins),
        };
        if let Err(error) = access.read_password() {
            self.add(PASSWORD_FILE, file, format!("cannot be used: {error}"));
        }
        Some(access)
    }

    /// An address that the node does not listen on is an error, because the operator meant another one.
    fn anonymous_addresses(&mut self, raw: &Raw) -> Vec<SocketAddr> {
        let listened: Vec<SocketAddr> = raw.listen.mqtt.iter().filter_map(|text| text.parse().ok()).collect();
        let checked = raw.security.anonymous_addresses.iter().filter_map(|text| {
            let address = text.parse().ok().filter(|address| listened.contains(address));
            if address.is_none() {
                self.add(ANONYMOUS_ADDRESSES, text, "must be one of the addresses in listen.mqtt");
            }
            address
        });
        checked.collect()
    }

    /// Says that anonymous access is on, in the startup log and in `rookery doctor`.
    fn note_anonymous(&mut self, config: &Config) {
        let Some(access) = &config.security.anonymous else { return };
        if config.listen.mqtt.is_empty() {
            self.notes
                .push("security.anonymous_username has no effect, because listen.mqtt is off".to_owned());
            return;
        }
        let AnonymousAccess { username, addresses, accepts_any_username, origins, .. } = access;
        let place = match addresses.is_empty() {
            true => "listen.mqtt".to_owned(),
            false => addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or "),
        };
        self.notes.push(format!(
            "anonymous access is on: anyone who can reach {place} logs in as {username:?} without credentials"
        ));
        if *accepts_any_username {
            self.notes.push(format!(
                "{ANONYMOUS_ANY_USERNAME} is on: clients with unknown usernames, including deleted devices, are \
                 anonymous too"
            ));
        }
        if !origins.is_empty() {
            let sites = match origins.iter().any(|origin| origin == "*") {
                true => "any website".to_owned(),
                false => origins.join(" or "),
            };
            self.notes.push(format!(
                "{ANONYMOUS_ORIGINS} is set: pages from {sites}, and all WebSocket clients other than browsers, can \
                 log in anonymously"
            ));
        }
    }

    fn file(&mut self, key: &str, value: &str) -> PathBuf {
        let path = expand(Path::new(value));
        if let Err(error) = std::fs::File::open(&path) {
            let error = super::confinement::explain_read(&path, error);
            self.add(key, value, format!("must name a file that can be read: {error}"));
        } else if !path.is_file() {
            self.add(key, value, "must name a file, not a directory");
        }
        path
    }

    fn log_format(&mut self, value: &str) -> LogFormat {
        match value {
            "text" => LogFormat::Text,
            "json" => LogFormat::Json,
            other => {
                self.add("log.format", other, "must be text or json");
                LogFormat::Text
            }
        }
    }

    fn log_filter(&mut self, value: &str) -> String {
        let filter = log_filter::normalize(value).unwrap_or_else(|error| {
            self.add("log.filter", value, error.to_string());
            String::new()
        });
        if let Err(error) = EnvFilter::try_new(&filter) {
            self.add(
                "log.filter",
                value,
                format!("must be a filter such as info,rookery::api=debug: {error}"),
            );
        }
        filter
    }

    /// Rules between several limits.
    fn limits(&mut self, limits: &Limits) -> Limits {
        for (key, bytes) in
            [("queue_bytes_max", limits.queue_bytes_max), ("outbox_bytes_max", limits.outbox_bytes_max)]
        {
            if bytes < limits.payload_bytes_max.saturating_add(TOPIC_BYTES_LARGEST) {
                let rule = "must hold one message: payload_bytes_max and 64 KiB for the topic";
                self.add(&format!("limits.{key}"), bytes, rule);
            }
        }
        limits.clone()
    }
}

fn quotas(raw: &RawQuotas) -> CatalogLimits {
    let unlimited = |value: u64| (value > 0).then_some(value);
    CatalogLimits {
        registries_max: unlimited(raw.registries_max),
        devices_max: unlimited(raw.devices_max),
        brokers_max: unlimited(raw.brokers_max),
        clients_per_broker_max: unlimited(raw.clients_per_broker_max),
        certificates_per_entity_max: raw.certificates_per_entity_max,
        passwords_per_entity_max: raw.passwords_per_entity_max,
        permanent_topics_per_entity_max: raw.permanent_topics_per_entity_max,
        sessions_per_device_max: raw.sessions_per_device_max,
        sessions_per_login_max: raw.sessions_per_login_max,
        outputs_per_space_max: raw.outputs_per_space_max,
        outputs_max: raw.outputs_max,
        output_queue_bytes_max: raw.output_queue_bytes_max,
        commands_per_device_max: raw.commands_per_device_max,
        command_bytes_max: raw.command_bytes_max,
        rollout_records_max: raw.rollout_records_max,
        retained_topics_per_device_max: raw.retained_topics_per_device_max,
        permanent_bytes_max: raw.permanent_bytes_max,
        tokens_max: raw.tokens_max,
        operations_per_resource_max: raw.operations_per_resource_max,
        operations_max: raw.operations_max,
        ..CatalogLimits::default()
    }
}

/// Maximum addresses in `cluster.join`.
const JOIN_ADDRESSES_MAX: usize = 64;

/// Bounds of the lease, in milliseconds. Shorter leases would expire in a brief load spike.
const LEASE_MS: RangeInclusive<u64> = 1500..=60_000;

/// Bytes that a delivered topic name may take in addition to the payload.
const TOPIC_BYTES_LARGEST: usize = 64 * 1024;
