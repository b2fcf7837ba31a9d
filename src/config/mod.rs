//! The configuration: one typed tree, read once, validated as a whole before anything is bound.
//!
//! Precedence: defaults, then the file (TOML), then the environment (`ROOKERY_SECTION__KEY`), then flags.
//! Every problem names its key, its value and the rule, and all of them are reported together. No other module reads
//! the environment.
//!
//! Reading order: [`settings`] declares the keys. `file` and [`environment`] read the sources, `value` converts each
//! value to its key's type, and [`raw`] merges them. [`validate`] and [`listen`] check the result.
//! [`anonymous`] reads the password of anonymous clients. [`confinement`] explains errors under systemd, and
//! [`file_system`] those on an unsuitable file system.

mod anonymous;
mod confinement;
mod environment;
mod file;
mod file_system;
mod listen;
mod raw;
mod settings;
mod validate;
mod value;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

pub use anonymous::AnonymousAccess;
pub use confinement::Confinement;
pub use file_system::unsupported_file_system;
use ipnet::IpNet;
pub use raw::{Flags, Sources};
use rookery_engine::domain::placement::StorageSettings;
use rookery_engine::domain::quota::{CatalogLimits, QuotaKeys};
pub use settings::Limits;

/// One configuration error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The key, as in the file: `listen.mqtts`. Empty for a syntax error.
    pub key: String,
    /// The violated rule.
    pub rule: String,
    /// The value, if it has the type of its key.
    pub value: Option<String>,
    /// The location of a value that could not be parsed: a file and line, or an environment variable.
    pub source: Option<String>,
}

impl Problem {
    /// A value that breaks a rule.
    fn new(key: &str, value: String, rule: String) -> Self {
        Self { key: key.into(), rule, value: Some(value), source: None }
    }

    /// A key or value that cannot be parsed.
    fn at(key: &str, source: String, rule: String) -> Self {
        Self { key: key.into(), rule, value: None, source: Some(source) }
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut places = self.source.iter().chain([&self.key]).filter(|part| !part.is_empty());
        places.try_for_each(|part| write!(f, "{part}: "))?;
        f.write_str(&self.rule)?;
        self.value.iter().try_for_each(|value| write!(f, " (got {value})"))
    }
}

/// All errors in a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problems(pub Vec<Problem>);

impl std::fmt::Display for Problems {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let count = self.0.len();
        write!(f, "the configuration has {count} error{}:", if count == 1 { "" } else { "s" })?;
        self.0.iter().try_for_each(|problem| write!(f, "\n  {problem}"))
    }
}

impl std::error::Error for Problems {}

/// The validated configuration.
#[derive(Debug, Clone)]
pub struct Config {
    pub node: NodeConfig,
    pub listen: Listen,
    /// The server certificate and the admin token.
    pub security: Security,
    /// Every limit of the message path. Each has a policy at the limit.
    pub limits: Limits,
    pub cluster: Cluster,
    /// Catalog limits. They are replicated, so that every node enforces the same values.
    pub quotas: CatalogLimits,
    /// The quotas that are set explicitly, even if to their defaults.
    pub quota_keys: QuotaKeys,
    pub queues: QueueConfig,
    pub outputs: OutputConfig,
    pub log: Log,
    /// Warnings about suspicious settings, logged at startup.
    pub notes: Vec<String>,
}

/// The `[node]` section.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The node name: 1 to 63 characters of `[a-zA-Z0-9._-]`. If `None`, a new node uses the host name, and an existing
    /// node keeps its name.
    pub name: Option<String>,
    /// Default: `./rookery-data`.
    pub data_dir: PathBuf,
    /// Default: one fewer than the number of cores, and at least one.
    pub connection_threads: u16,
    /// How long SIGTERM waits for connections to end. Default: 10 s.
    pub grace_period: Duration,
    /// Sessions ended per second while the node drains. Default: 500.
    pub drain_rate: u32,
    /// Replaces the detected memory limit.
    pub memory_bytes_max: Option<u64>,
}

/// The `[listen]` section. A listener without an address is off. Port 0 picks a free port, printed at startup.
#[derive(Debug, Clone)]
pub struct Listen {
    /// MQTT and MQTT over WebSocket, with TLS. Default: `0.0.0.0:8883`.
    pub mqtts: Vec<SocketAddr>,
    /// The same without TLS. Default: off.
    pub mqtt: Vec<SocketAddr>,
    /// Load balancers, whose connections to these listeners begin with a PROXY header. Default: none.
    pub proxies: Vec<IpNet>,
    /// Origins of web pages that may log in with only a certificate; `*`: all. Default: none.
    pub websocket_origins: Vec<String>,
    /// gRPC over TLS. Default: `127.0.0.1:8443`.
    pub api: Option<SocketAddr>,
    /// Metrics and health over HTTP. Default: `127.0.0.1:8080`.
    pub ops: Option<SocketAddr>,
    /// Traffic between nodes. Default: `127.0.0.1:8550`.
    pub peer: Option<SocketAddr>,
    /// Whether `peer` was given explicitly; then binding it must succeed.
    pub peer_is_given: bool,
}

impl Listen {
    /// Whether an IPv6 address must leave IPv4 to another MQTT listener on the same port.
    pub fn is_only_v6(&self, address: SocketAddr) -> bool {
        let mut others = self.mqtts.iter().chain(&self.mqtt);
        address.port() != 0 && others.any(|other| other.is_ipv4() && other.port() == address.port())
    }
}

/// The `[cluster]` section.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// The name that the console and the CLI show; empty if there is none. It is not replicated, so that a cluster
    /// restored from a backup does not inherit it.
    pub display_name: String,
    /// The `host:port` at which other nodes reach this node. `None`: the peer listener's address.
    pub advertise: Option<String>,
    /// Nodes of the cluster to join, `host:port`. Used on the first start only.
    pub join: Vec<String>,
    /// The initial number of voters in a new cluster: 1, 3 or 5. Used only on the first start. If `None`, the node
    /// bootstraps its own cluster when `join` is empty, and otherwise joins an existing one.
    pub expect_voters: Option<u8>,
    /// How many voters the cluster promotes automatically: 3 or 5. `None`: 3, or `expect_voters`. Should be the same on
    /// all nodes.
    pub voters: Option<u8>,
    /// Whether the node may become a voter. Otherwise it remains a learner that serves clients.
    pub vote: bool,
    /// The join secret. `None`: generated on the first start.
    pub join_secret_file: Option<PathBuf>,
    /// The ConfigMap and key that record that the cluster exists, which prevents a second bootstrap.
    pub kubernetes_record: Option<(String, String)>,
    /// A node stops serving after this long without contact with a quorum. A new cluster stores this value in its log;
    /// `None` means 2 s. While the cluster writes data format 1, the value must be the same on all nodes, and `None`
    /// means 5 s.
    pub lease: Option<Duration>,
    /// A fenced node disconnects its clients after this long, so that they try another node. Default: 30 s.
    pub fenced_drop: Duration,
    /// Clients disconnected per second to fill emptier nodes; 0: no automatic rebalancing.
    pub rebalance_rate: u32,
    /// The pause between two rounds of automatic rebalancing.
    pub rebalance_interval: Duration,
    /// The node announces no newer format than this, so that all nodes can be rolled back to the previous release.
    /// `None`: the newest that it can write.
    pub hold_format: Option<u32>,
}

impl Cluster {
    /// Whether this configuration founds a cluster of one node, if the data directory is empty.
    pub fn founds_alone(&self) -> bool {
        self.vote && self.join.is_empty() && self.expect_voters.is_none_or(|voters| voters == 1)
    }
}

/// The `[queues]` section.
#[derive(Debug, Clone)]
pub struct QueueConfig {
    /// The number of partitions, if the cluster's first persistent session or output is made through this node.
    pub partitions: u16,
    /// The settings that decide which replicas this node stores.
    pub storage: StorageSettings,
    /// The free disk space below which the node has no room for queued messages; `None` computes it.
    pub disk_reserve_bytes: Option<u64>,
    /// The rate limit for incoming replica transfers.
    pub move_bytes_per_second: u64,
    /// How long a busy node collects messages for one commit; `None` lets the node choose.
    pub commit_interval: Option<Duration>,
    /// The pause between two comparisons of the replicas of a partition; `None` compares only on request.
    pub verify_interval: Option<Duration>,
    /// The pause between two checks of the files for damage.
    pub scrub_interval: Duration,
}

/// The `[outputs]` section.
#[derive(Debug, Clone)]
pub struct OutputConfig {
    /// Private networks in which any editor may configure targets.
    pub allow_networks: Vec<IpNet>,
    /// The memory limit for all outputs together.
    pub memory_bytes_max: usize,
}

/// Certificates and tokens.
#[derive(Debug, Clone)]
pub struct Security {
    /// The server certificate chain and its key, both PEM; without them the node makes its own.
    pub tls: Option<(PathBuf, PathBuf)>,
    /// An additional RSA certificate chain and its key.
    pub tls_rsa: Option<(PathBuf, PathBuf)>,
    /// Whether MQTT clients get session tickets with TLS 1.3.
    pub tls13_session_tickets: bool,
    /// Additional host names and addresses for a generated certificate.
    pub tls_names: Vec<String>,
    /// The admin token. `None`: generated on the first start.
    pub admin_token_file: Option<PathBuf>,
    /// `None`: clients without credentials are rejected.
    pub anonymous: Option<AnonymousAccess>,
}

/// Logging.
#[derive(Debug, Clone)]
pub struct Log {
    /// `text` or `json`. Default: text.
    pub format: LogFormat,
    /// A filter such as `info` or `info,rookery::api=debug`. Default: [`DEFAULT_LOG_FILTER`].
    pub filter: String,
}

/// The default filter: `info`, but only warnings or errors from the Raft and storage libraries.
pub const DEFAULT_LOG_FILTER: &str = "info,openraft=error,openraft::replication=off,fjall=warn,lsm_tree=warn";

/// The form of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Maximum length of a node name.
pub const NODE_NAME_BYTES_MAX: usize = 63;

/// Reads, merges and validates the configuration.
///
/// # Errors
/// [`Problems`], all at once.
pub fn load(sources: &Sources) -> Result<Config, Problems> {
    let variables = if sources.environment { environment::variables() } else { Vec::new() };
    let (raw, mut problems) = raw::read(sources, &variables);
    match validate::validate(&raw) {
        Ok(mut config) if problems.is_empty() => {
            config.notes.extend(variables.iter().filter_map(|(name, _)| environment::unread_variable(name)));
            return Ok(config);
        }
        Ok(_) => {}
        Err(Problems(more)) => problems.extend(more),
    }
    Err(Problems(problems))
}

/// Whether a trace collector is configured (`OTEL_EXPORTER_OTLP_ENDPOINT` or its traces-only variant). The exporter
/// library reads the other OpenTelemetry variables itself.
pub fn collector_is_named() -> bool {
    let names = ["OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT"];
    names.iter().any(|name| std::env::var_os(name).is_some())
}

/// Whether this process runs in the container image.
pub fn is_container() -> bool {
    environment::is_container(&environment::variables())
}

/// How long a supervisor's hook drains the node before the stop signal. This is not a setting, so that a chart can pass
/// it to earlier releases too.
pub fn pre_stop_time() -> Duration {
    let seconds = std::env::var("ROOKERY_PRE_STOP_S").ok().and_then(|text| text.trim().parse::<u32>().ok());
    Duration::from_secs(seconds.unwrap_or_default().into())
}

/// `DEVICE:INODE` of the journal stream, if systemd started this process or one of its ancestors.
pub fn journal_stream() -> Option<String> {
    std::env::var("JOURNAL_STREAM").ok()
}

#[cfg(test)]
mod tests;
