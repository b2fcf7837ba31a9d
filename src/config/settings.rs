//! Declares every configuration key once, with its type, default and range, and the behaviour at its limit.
//!
//! The unit is the last part of a name: `_s`, `_ms`, `_bytes`. Rules between several keys are in `validate`. A test
//! compares the tables of `docs/reference/configuration.md` with this file.

use std::ops::RangeInclusive;
use std::time::Duration;

use rookery_engine::domain::placement::{PARTITIONS, PARTITIONS_MAX, StorageSettings};
use rookery_engine::domain::quota::{CatalogLimits, QuotaKeys};
use rookery_engine::domain::rate::Rate;
use serde::{Deserialize, Serialize};

use super::Problem;

/// Any number but 0.
const POSITIVE: RangeInclusive<u64> = 1..=u64::MAX;

/// Includes 0, which means *never* or *no limit* for some keys.
const ANY: RangeInclusive<u64> = 0..=u64::MAX;

/// The valid queue size limits.
const QUEUE_BYTES: RangeInclusive<u64> = 64 * 1024..=u64::MAX;

/// The valid limits for bytes in flight to another node. The minimum fits a few chunks, each of which holds up to 64
/// KiB plus one message.
const BACKLOG_BYTES: RangeInclusive<u64> = 2 * 1024 * 1024..=u64::MAX;

/// The maximum is bounded because a stored message must fit in one snapshot item.
const PAYLOAD_BYTES: RangeInclusive<u64> = 1..=4 * 1024 * 1024;

macro_rules! settings {
    ($($(#[$about:meta])* $name:ident $section:literal {
        $($(#[$meaning:meta])* $key:ident: $kind:ty = $default:expr $(, $range:expr)?;)+
    })+) => {
        $(
            $(#[$about])*
            #[derive(Debug, Clone, Serialize, Deserialize)]
            #[serde(default, deny_unknown_fields)]
            pub struct $name { $($(#[$meaning])* pub $key: $kind,)+ }

            impl Default for $name {
                fn default() -> Self {
                    Self { $($key: $default,)+ }
                }
            }

            impl $name {
                /// Reports the values that are out of range.
                fn check(&self) -> Vec<Problem> {
                    let found: Vec<Option<Problem>> =
                        vec![$($(outside(concat!($section, ".", stringify!($key)), self.$key, $range),)?)+];
                    found.into_iter().flatten().collect()
                }
            }
        )+

        /// All keys by section, and the ranges of those that are plain numbers.
        #[cfg(test)]
        pub const KEYS: &[(&str, &[(&str, Option<RangeInclusive<u64>>)])] = &[
            $(($section, &[$((stringify!($key), range!($($range)?)),)+]),)+
        ];
    };
}

#[cfg(test)]
macro_rules! range {
    () => {
        None
    };
    ($range:expr) => {
        Some($range)
    };
}

settings! {
    /// General node settings.
    RawNode "node" {
        /// Node name. None: the host name for a new node; an existing node keeps its name.
        name: Option<String> = None;
        /// Directory for the node's data.
        data_dir: String = "rookery-data".into();
        /// Connection threads; 0: one less than the number of cores, at least one.
        connection_threads: u16 = 0, 0..=65_535;
        /// How long SIGTERM waits for connections to end.
        grace_period_s: u64 = 10, ANY;
        /// Clients disconnected per second while the node drains.
        drain_rate: u32 = 500, 1..=100_000;
        /// Memory that the node stays within; 0: the limit of its cgroup, or the memory of the machine.
        memory_bytes_max: u64 = 0, ANY;
    }

    /// Addresses, or `off`. Port 0 takes a free port, printed at start.
    RawListen "listen" {
        /// MQTT and MQTT over WebSocket, with TLS. One address or several.
        mqtts: Texts = Texts::One("0.0.0.0:8883".into());
        /// The same without TLS.
        mqtt: Texts = Texts::One("off".into());
        /// Console, REST and gRPC, over TLS.
        api: String = "127.0.0.1:8443".into();
        /// Metrics and health over HTTP.
        ops: String = "127.0.0.1:8080".into();
        /// Traffic between nodes. None: the default address, which may be taken.
        peer: Option<String> = None;
        /// Networks of load balancers, whose connections to the MQTT listeners begin with a PROXY header.
        proxies: Texts = Texts::More(Vec::new());
        /// Origins of web pages that may authenticate with a client certificate alone.
        websocket_origins: Texts = Texts::More(Vec::new());
    }

    /// Certificates, tokens and passwords, each as the path of its file.
    RawSecurity "security" {
        /// Server certificate chain. None: generated.
        tls_cert: Option<String> = None;
        /// Private key of the server certificate.
        tls_key: Option<String> = None;
        /// An additional RSA certificate chain, for clients that do not support the main certificate.
        tls_rsa_cert: Option<String> = None;
        /// Private key of the RSA certificate.
        tls_rsa_key: Option<String> = None;
        /// Whether MQTT clients get session tickets with TLS 1.3.
        tls13_session_tickets: bool = true;
        /// Additional host names and addresses for a generated certificate.
        tls_names: Vec<String> = Vec::new();
        /// Admin token. None: generated.
        admin_token_file: Option<String> = None;
        /// The username with which clients without credentials log in on `listen.mqtt`. None: they are rejected.
        anonymous_username: Option<String> = None;
        /// The password of that username.
        anonymous_password_file: Option<String> = None;
        /// The addresses of `listen.mqtt` that admit clients without credentials. Empty: all of them.
        anonymous_addresses: Texts = Texts::More(Vec::new());
        /// Whether clients with unknown usernames are anonymous too on those addresses, whatever their password.
        anonymous_any_username: bool = false;
        /// Origins of web pages that may be anonymous on those addresses. Empty: WebSocket needs credentials.
        anonymous_origins: Texts = Texts::More(Vec::new());
    }

    /// Limits of the message path.
    Limits "limits" {
        /// Open MQTT connections. Further ones replace a slow TLS handshake, or are closed at once.
        connections_max: usize = 1_000_000, POSITIVE;
        /// Concurrent TLS handshakes. Additional ones wait, and the oldest unfinished ones are closed to make room.
        handshakes_max: usize = 8192, POSITIVE;
        /// Time from the TCP connection to the end of the TLS handshake.
        handshake_timeout_s: u64 = 60, POSITIVE;
        /// Time from the TLS handshake to a complete CONNECT (U-M8).
        connect_timeout_s: u64 = 30, POSITIVE;
        /// Size of a CONNECT packet; a larger one ends the connection.
        connect_bytes_max: usize = 16 * 1024, 1024..=u64::MAX;
        /// Payload of a message; a larger one ends the connection (U-M10).
        payload_bytes_max: usize = 262_144, PAYLOAD_BYTES;
        /// MQTT 5 properties of a message, excluding the length field; more closes the connection.
        properties_bytes_max: usize = 8 * 1024, 0..=16 * 1024;
        /// Subscriptions of a device's session, and shared subscriptions of any session; further ones get 0x80 (U-M12).
        subscriptions_max: usize = 1000, POSITIVE;
        /// Subscriptions of a registry's or broker's session. If only `subscriptions_max` is set, that value applies.
        backend_subscriptions_max: usize = 20_000, POSITIVE;
        /// Messages sent with QoS 1 and not acknowledged; further ones wait. There are 65,535 packet identifiers.
        in_flight_messages_max: u32 = 1000, 1..=65_535;
        /// Open QoS 2 exchanges toward a persistent session before MQTT 5; further messages wait. If only
        /// `in_flight_messages_max` is set, that value applies.
        qos2_in_flight_messages_max: usize = 20, 1..=65_535;
        /// In-flight and queued QoS 1 messages per session; more closes the session.
        queue_messages_max: usize = 65_536, POSITIVE;
        /// Bytes of in-flight and queued QoS 1 messages per session; more closes the session.
        queue_bytes_max: usize = 16 * 1024 * 1024, QUEUE_BYTES;
        /// Unwritten bytes of a connection above which QoS 0 messages for it are dropped.
        outbox_bytes_max: usize = 8 * 1024 * 1024, QUEUE_BYTES;
        /// Bytes in all outboxes of the node above which each may only hold 64 KiB.
        outboxes_bytes_max: usize = 1024 * 1024 * 1024, QUEUE_BYTES;
        /// An unacknowledged QoS 1 message is sent again after this time; 0: never.
        redelivery_interval_s: u64 = 20, ANY;
        /// QoS 1 publishes of one connection that wait for the disk or for other nodes; above it the socket is not
        /// read.
        storing_messages_max: usize = 1000, POSITIVE;
        /// MQTT 5 topic aliases that a client is offered. None: 10, but 0 if the client may resend its messages on
        /// another connection.
        topic_aliases_max: Option<u16> = None;
        /// Bytes in flight to one other node above which its publishers are not read; QoS 0 messages are dropped for a
        /// node that cannot be reached.
        node_backlog_bytes_max: usize = 32 * 1024 * 1024, BACKLOG_BYTES;
        /// Stored messages sent for one SUBSCRIBE. Further ones are left out. Unset: all are sent.
        stored_messages_per_subscribe_max: Option<usize> = None;
        /// Memory for the recent messages of devices. Unset: 1/32 of the memory limit, and at most 256 MiB.
        recent_messages_bytes_max: Option<usize> = None;
        /// Publish rate per device connection (U-M11). Excess QoS 0 is dropped, and QoS 1 is delayed. 0: no limit.
        device_messages_per_second_max: u32 = 0, ANY;
        /// Publish rate per broker namespace on one node, enforced in the same way. 0: no limit.
        broker_messages_per_second_max: u32 = 0, ANY;
        /// Whether a wildcard in the kind position covers permanent topics too (U-T8).
        kind_wildcard_covers_permanent: bool = true;
        /// RETAIN on messages from storage (U-T19).
        retain_flag_on_stored: bool = true;
    }

    /// Catalog limits, with defaults from `domain::quota`. 0 means unlimited for the keys that support it.
    RawQuotas "quotas" {
        /// Registries of the cluster.
        registries_max: u64 = CatalogLimits::default().registries_max.unwrap_or(0), ANY;
        /// Devices of the cluster.
        devices_max: u64 = CatalogLimits::default().devices_max.unwrap_or(0), ANY;
        /// Brokers of the cluster.
        brokers_max: u64 = CatalogLimits::default().brokers_max.unwrap_or(0), ANY;
        /// Sessions of one broker on all nodes.
        clients_per_broker_max: u64 = CatalogLimits::default().clients_per_broker_max.unwrap_or(0), ANY;
        /// Certificates of one registry, device or broker.
        certificates_per_entity_max: u64 = CatalogLimits::default().certificates_per_entity_max, POSITIVE;
        /// Passwords of one registry, device or broker.
        passwords_per_entity_max: u64 = CatalogLimits::default().passwords_per_entity_max, POSITIVE;
        /// Permanent topics per device or registry.
        permanent_topics_per_entity_max: u64 = CatalogLimits::default().permanent_topics_per_entity_max, ANY;
        /// Retained messages on custom topics per device.
        retained_topics_per_device_max: Option<u64> = None;
        /// Persistent sessions of one device.
        sessions_per_device_max: u64 = CatalogLimits::default().sessions_per_device_max, POSITIVE;
        /// Persistent sessions per registry backend or broker namespace.
        sessions_per_login_max: u64 = CatalogLimits::default().sessions_per_login_max, POSITIVE;
        /// Outputs of one registry or broker.
        outputs_per_space_max: Option<u64> = None;
        /// Outputs of the cluster.
        outputs_max: u64 = CatalogLimits::default().outputs_max, ANY;
        /// Largest queue size that an output may configure.
        output_queue_bytes_max: u64 = CatalogLimits::default().output_queue_bytes_max, QUEUE_BYTES;
        /// Pending commands per device.
        commands_per_device_max: u64 = CatalogLimits::default().commands_per_device_max, 0..=10_000;
        /// Bytes of all commands.
        command_bytes_max: u64 = CatalogLimits::default().command_bytes_max, ANY;
        /// Device records of all rollouts.
        rollout_records_max: u64 = CatalogLimits::default().rollout_records_max, ANY;
        /// Bytes of all stored messages.
        permanent_bytes_max: u64 = CatalogLimits::default().permanent_bytes_max, ANY;
        /// API tokens.
        tokens_max: u64 = CatalogLimits::default().tokens_max, POSITIVE;
        /// Operations kept for one resource.
        operations_per_resource_max: u64 = CatalogLimits::default().operations_per_resource_max, POSITIVE;
        /// Operations kept altogether.
        operations_max: u64 = CatalogLimits::default().operations_max, POSITIVE;
    }

    /// The queues of persistent sessions.
    RawQueues "queues" {
        /// Whether the node holds replicas. None: the same as `cluster.vote`.
        store: Option<bool> = None;
        /// The node's failure domain. A partition's replicas are spread across zones.
        zone: String = String::new();
        /// Replicas per partition, 3 or 5. The highest value of any node applies.
        replicas: u8 = StorageSettings::default().replicas, 3..=5;
        /// Rebuild the node's replicas elsewhere after it has been offline for this long; 0: never.
        replace_after_s: u64 = StorageSettings::default().replace_after_s, ANY;
        /// The free disk space below which the node has no room for queued messages; 0: what the node needs.
        disk_reserve_bytes: u64 = 0, ANY;
        /// Rate limit for incoming replica transfers. The minimum lets a chunk arrive before its request times out.
        move_bytes_per_second_max: u64 = 50 * 1024 * 1024, 1024 * 1024..=u64::MAX;
        /// How long a busy node collects queued and stored messages for one commit; 0: never wait.
        /// Without a value, that is 17 ms, or 12 ms and only from a higher rate in a cluster on fast disks.
        commit_interval_ms: Option<u64> = None;
        /// The pause between two comparisons of the replicas of a partition; 0: compare only on request.
        verify_interval_s: u64 = 6 * 3600, ANY;
        /// The pause between two checks of the queue files and the newest catalog snapshot for damage.
        scrub_interval_s: u64 = 86_400, 1..=365 * 86_400;
        /// Number of partitions, for tests and benchmarks. Fixed once the first persistent session or output exists.
        partitions: u16 = PARTITIONS, 1..=PARTITIONS_MAX as u64;
    }

    /// Outputs.
    RawOutputs "outputs" {
        /// Private networks in which any editor may configure targets.
        allow_networks: Texts = Texts::More(Vec::new());
        /// Memory for the messages of all outputs, up to a sixteenth of the node's. At the limit, reading pauses.
        memory_bytes_max: usize = 64 * 1024 * 1024, 1024 * 1024..=u64::MAX;
    }

    /// Cluster membership.
    RawCluster "cluster" {
        /// The cluster's name in the console and in the CLI's prompts. Empty: none.
        display_name: String = String::new();
        /// Address at which other nodes reach this node. None: the peer listener's address.
        advertise_peer: Option<String> = None;
        /// Nodes of the cluster to join. Used only on the first start.
        join: Vec<String> = Vec::new();
        /// Initial number of voters in a new cluster. Used only on the first start.
        expect_voters: Option<u32> = None;
        /// Number of voters that the cluster promotes automatically.
        voters: Option<u32> = None;
        /// Whether the node may become a voter.
        vote: bool = true;
        /// Secret that nodes need to join. None: generated.
        join_secret_file: Option<String> = None;
        /// `CONFIGMAP/KEY` that records in Kubernetes that the cluster exists.
        kubernetes_record: Option<String> = None;
        /// Lease duration for a new cluster. None: the default.
        lease_ms: Option<u64> = None;
        /// A fenced node disconnects its clients after this long.
        fenced_drop_s: u64 = 30, 0..=3600;
        /// Clients disconnected per second to fill emptier nodes; 0: no automatic rebalancing.
        rebalance_rate: u32 = 0, 0..=100_000;
        /// Pause between two rounds of automatic rebalancing.
        rebalance_interval_s: u64 = 30, 1..=3600;
        /// Newest data format that the node may write. None: the newest that it supports.
        hold_format: Option<u32> = None;
    }

    /// Logging.
    RawLog "log" {
        /// `text` or `json`.
        format: String = "text".into();
        /// `tracing` filter directives.
        filter: String = super::DEFAULT_LOG_FILTER.into();
    }
}

/// A string or a list of strings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Texts {
    /// A string with one or more comma-separated values, as in flags and environment variables.
    One(String),
    More(Vec<String>),
}

impl Texts {
    /// The individual values.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        let (one, more) = match self {
            Self::One(text) => (Some(text.split(',').map(str::trim)), None),
            Self::More(texts) => (None, Some(texts.iter().map(String::as_str))),
        };
        one.into_iter().flatten().chain(more.into_iter().flatten())
    }
}

/// The unvalidated configuration. Addresses and enums are still strings, so that all errors can be reported together.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Raw {
    pub node: RawNode,
    pub listen: RawListen,
    pub security: RawSecurity,
    pub limits: Limits,
    pub quotas: RawQuotas,
    /// The keys of `quotas` that a source has given.
    #[serde(skip)]
    pub quota_keys: QuotaKeys,
    pub queues: RawQueues,
    pub outputs: RawOutputs,
    pub cluster: RawCluster,
    pub log: RawLog,
}

impl Raw {
    /// Reports the values that are out of range.
    pub fn check(&self) -> Vec<Problem> {
        [
            self.node.check(),
            self.listen.check(),
            self.security.check(),
            self.limits.check(),
            self.limits.check_optional(),
            self.quotas.check(),
            self.queues.check(),
            self.outputs.check(),
            self.cluster.check(),
            self.log.check(),
        ]
        .concat()
    }
}

impl Limits {
    /// Reports the stated values of optional keys that are out of range.
    fn check_optional(&self) -> Vec<Problem> {
        let aliases = self.topic_aliases_max.and_then(|max| outside("limits.topic_aliases_max", max, 0..=10));
        aliases.into_iter().collect()
    }

    /// Time from the TCP connection to the end of the TLS handshake.
    pub fn handshake_timeout(&self) -> Duration {
        Duration::from_secs(self.handshake_timeout_s)
    }

    /// Time from the TLS handshake to a complete CONNECT.
    pub fn connect_timeout(&self) -> Duration {
        Duration::from_secs(self.connect_timeout_s)
    }

    /// An unacknowledged QoS 1 message is sent again after this time; 0: never.
    pub fn redelivery_interval(&self) -> Duration {
        Duration::from_secs(self.redelivery_interval_s)
    }

    /// How often one connection of a device may publish.
    pub fn device_rate(&self) -> Option<Rate> {
        Rate::per_second(self.device_messages_per_second_max)
    }

    /// How often all clients of a broker together may publish on one node.
    pub fn broker_rate(&self) -> Option<Rate> {
        Rate::per_second(self.broker_messages_per_second_max)
    }
}

fn outside(key: &str, value: impl TryInto<u64>, range: RangeInclusive<u64>) -> Option<Problem> {
    let value = value.try_into().unwrap_or(u64::MAX);
    let rule = match (range.start(), range.end()) {
        (least, &u64::MAX) => format!("must be at least {least}"),
        (least, largest) => format!("must be {least} to {largest}"),
    };
    (!range.contains(&value)).then(|| Problem::new(key, value.to_string(), rule))
}
