//! Classifies the options of `mosquitto.conf` that have no place in a fleet file.
//!
//! Only options that are known to be harmless are ignored. An unknown option may be a restriction, so it is reported
//! like one.

/// What it means that an option is not imported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OptionEffect {
    /// Clients notice no difference.
    Harmless,
    /// Clients may notice a difference. Has the advice for the report.
    Differs(&'static str),
    /// Rookery may allow what Mosquitto rejected. Has the advice for the report.
    Widens(&'static str),
    /// Rookery allows more, unless this setting of the node gets this value.
    Limit(&'static str, u64),
}

use OptionEffect::{Differs, Harmless, Limit, Widens};

use crate::import::settings::PAYLOAD_BYTES_DEFAULT;

/// Logging, storage, and tuning of the process.
const HARMLESS: [&str; 25] = [
    "auth_plugin_deny_special_chars",
    "auto_id_prefix",
    "autosave_interval",
    "autosave_on_changes",
    "connection_messages",
    "dhparamfile",
    "listener_auto_id_prefix",
    "log_dest",
    "log_facility",
    "log_timestamp",
    "log_timestamp_format",
    "log_type",
    "packet_buffer_size",
    "persistence",
    "persistence_file",
    "persistence_location",
    "pid_file",
    "retain_expiry_interval",
    "retained_persistence",
    "retry_interval",
    "set_tcp_nodelay",
    "store_clean_interval",
    "user",
    "websockets_headers_size",
    "websockets_log_level",
];

/// The options of a bridge, besides those that start with `bridge_`. The report names the bridge's `connection` line.
const OF_A_BRIDGE: [&str; 24] = [
    "address",
    "addresses",
    "cleansession",
    "clientid",
    "idle_timeout",
    "keepalive_interval",
    "local_cleansession",
    "local_clientid",
    "local_password",
    "local_username",
    "notification_topic",
    "notifications",
    "notifications_local_only",
    "password",
    "remote_clientid",
    "remote_password",
    "remote_username",
    "restart_timeout",
    "round_robin",
    "start_type",
    "threshold",
    "topic",
    "try_private",
    "username",
];

/// Options with the value at which Mosquitto behaves like Rookery, or restricts nothing.
const NEUTRAL_VALUES: [(&str, &str); 27] = [
    ("allow_anonymous", "false"),
    ("allow_duplicate_messages", "false"),
    ("allow_zero_length_clientid", "true"),
    ("check_retain_source", "true"),
    ("disable_client_cert_date_checks", "false"),
    ("enable_control_api", "false"),
    ("global_max_clients", "-1"),
    ("global_max_connections", "-1"),
    ("listener_allow_anonymous", "false"),
    ("max_connections", "-1"),
    ("max_inflight_bytes", "0"),
    ("max_keepalive", "0"),
    ("max_keepalive", "65535"),
    ("max_qos", "2"),
    ("memory_limit", "0"),
    ("protocol", "mqtt"),
    ("proxy_protocol_v2_require_tls", "false"),
    ("queue_qos0_messages", "false"),
    ("require_certificate", "false"),
    ("retain_available", "true"),
    ("socket_domain", "ipv4"),
    ("sys_interval", "0"),
    ("tls_version", "tlsv1.2"),
    ("upgrade_outgoing_qos", "false"),
    ("use_identity_as_username", "false"),
    ("use_subject_as_username", "false"),
    ("use_username_as_clientid", "false"),
];

/// The printed `rookery serve` keeps each address, or the listener has its own warning.
const ADDRESS: &str =
    "addresses are set in `listen.mqtts`, or without TLS in `listen.mqtt`; see \"Listeners\"";

/// The effect of not importing an option that has this value.
pub(super) fn effect(option: &str, value: &str) -> OptionEffect {
    let first = value.split_whitespace().next().unwrap_or_default();
    let limit = first.parse::<u64>().ok().filter(|limit| *limit > 0);
    let is_harmless = HARMLESS.contains(&option)
        || OF_A_BRIDGE.contains(&option)
        || option.starts_with("bridge_")
        || NEUTRAL_VALUES.contains(&(option, first));
    match option {
        _ if is_harmless => Harmless,
        "listener" | "port" | "bind_address" | "bind_interface" | "socket_domain" => Differs(ADDRESS),
        "message_size_limit" | "max_packet_size" => match limit {
            Some(bytes @ ..PAYLOAD_BYTES_DEFAULT) => Limit("limits.payload_bytes_max", bytes),
            _ => Differs("Rookery limits the size of messages with `limits.payload_bytes_max`"),
        },
        "global_max_connections" | "global_max_clients" if let Some(count) = limit => {
            Limit("limits.connections_max", count)
        }
        "max_topic_alias" if let Ok(count @ ..10) = first.parse::<u64>() => {
            Limit("limits.topic_aliases_max", count)
        }
        "tls_version" if ["tlsv1", "tlsv1.1"].contains(&first) => Differs("Rookery needs TLS 1.2 or later"),
        "protocol" if first != "websockets" => Differs("this listener is not MQTT, so it was skipped"),
        _ => of_authentication(option)
            .or_else(|| of_messages(option))
            .unwrap_or(Widens("the import does not know this option; check whether it restricts clients")),
    }
}

/// The options that decide who may connect.
fn of_authentication(option: &str) -> Option<OptionEffect> {
    Some(match option {
        "allow_anonymous" | "listener_allow_anonymous" => Differs(
            "an import never turns anonymous access on, but prints the commands where Rookery can keep it",
        ),
        "certfile" | "keyfile" => Differs(
            "to keep the server certificate, so that clients need no new CA, set `security.tls_cert` and \
             `security.tls_key`",
        ),
        "cafile" | "capath" => Differs(
            "if this CA issues client certificates, add it with `rookery registry authority add`; otherwise nothing \
             is needed",
        ),
        "require_certificate" => Widens(
            "Rookery accepts either a password or a certificate and cannot require both, so an imported password \
             alone now connects; if a user must have a certificate, register it, and delete only that user's password",
        ),
        "use_identity_as_username" | "use_subject_as_username" | "disable_client_cert_date_checks" => {
            Differs("see \"Clients with certificates\"")
        }
        "crlfile" => Widens(
            "Rookery does not read this file itself; store it with the CA (`--crl-file`), and run `rookery registry \
             authority revoke` whenever it changes (docs/security/revocation.md)",
        ),
        "psk_file" | "psk_hint" => {
            Differs("TLS-PSK is not supported; give these clients passwords or certificates")
        }
        "tls_version" => {
            Widens("Rookery also accepts TLS 1.2; to require 1.3, terminate TLS at a load balancer")
        }
        "ciphers" | "ciphers_tls1.3" => Differs("Rookery has a fixed list of cipher suites"),
        "tls_engine" | "tls_engine_kpass_sha1" | "tls_keyform" => {
            Differs("Rookery reads the server's private key from the file in `security.tls_key`")
        }
        "allow_zero_length_clientid" => Differs("Rookery accepts an empty client ID"),
        "clientid_prefixes" => Widens("Rookery accepts any client ID"),
        "use_username_as_clientid" => Widens(
            "Rookery keeps the client's own ID, so one username can connect several times; a client still cannot take \
             over the session of another username",
        ),
        "accept_protocol_versions" => Differs("Rookery accepts MQTT 3.1, 3.1.1 and 5"),
        "websockets_origin" => Widens("Rookery accepts a valid password from web pages of any origin"),
        "max_connections" | "global_max_connections" | "global_max_clients" => {
            Widens("set `limits.connections_max`, which applies to all listeners of a node")
        }
        "proxy_protocol_v2_require_tls" => Widens("make the load balancer reject clients without TLS"),
        "enable_proxy_protocol" => Differs("list the load balancers in `listen.proxies`"),
        _ => return None,
    })
}

/// The options that affect connected clients.
fn of_messages(option: &str) -> Option<OptionEffect> {
    Some(match option {
        "connection" => Differs(
            "create an MQTT bridge with this connection's options; for `topic … both`, the other broker needs MQTT 5 \
             (docs/integrations/mqtt-bridge.md)",
        ),
        "protocol" => Differs("Rookery serves WebSocket on all its MQTT ports"),
        "http_dir" => Differs("Rookery serves no files; use a web server"),
        "enable_control_api" => Differs("Rookery has no `$CONTROL` topics; use its API"),
        "max_qos" => Differs("Rookery allows QoS 0, 1 and 2"),
        "retain_available" => Widens("a Rookery device may retain messages wherever it may publish"),
        "max_keepalive" => Differs("Rookery accepts any keep-alive"),
        "max_inflight_messages" | "max_inflight_bytes" => Differs("set `limits.in_flight_messages_max`"),
        "max_topic_alias" => Differs("Rookery offers at most 10 MQTT 5 topic aliases"),
        "max_topic_alias_broker" => Differs("Rookery sends no MQTT 5 topic aliases"),
        "memory_limit" => Differs("set `node.memory_bytes_max`"),
        "queue_qos0_messages" => {
            Differs("Rookery queues no QoS 0 messages for offline clients; publish and subscribe with QoS 1")
        }
        "upgrade_outgoing_qos" => {
            Differs("Rookery never raises a message's QoS; publish with the QoS that you need")
        }
        "allow_duplicate_messages" => {
            Differs("Rookery sends a message once to a session, even if several subscriptions match")
        }
        "check_retain_source" => {
            Differs("Rookery withholds a retained message once its publisher has lost the permission")
        }
        "sys_interval" => Differs("Rookery has no `$SYS` topics; use its Prometheus metrics"),
        "include_dir" => Differs("only the main file can include others, so this directory was not read"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_effect_depends_on_the_value() {
        for (line, expected) in [
            ("log_dest syslog", "harmless"),
            ("remote_password secret", "harmless"),
            ("require_certificate false", "harmless"),
            ("require_certificate true", "widens"),
            ("listener 1883", "differs"),
            ("listener 1883 0.0.0.0", "differs"),
            ("listener 1883 127.0.0.1", "differs"),
            ("listener 0 /run/mosquitto.sock", "differs"),
            ("tls_version tlsv1.2", "harmless"),
            ("tls_version tlsv1.3", "widens"),
            ("max_packet_size 1000000", "differs"),
            ("message_size_limit 0", "differs"),
            ("message_size_limit 1024", "widens"),
            ("max_qos 2", "harmless"),
            ("max_qos 1", "differs"),
            ("max_topic_alias 0", "widens"),
            ("option_of_a_later_release 1", "widens"),
        ] {
            let (option, value) = line.split_once(' ').unwrap();
            let found = match effect(option, value) {
                Harmless => "harmless",
                Differs(_) => "differs",
                Widens(_) | Limit(..) => "widens",
            };
            assert_eq!(found, expected, "{line}");
        }
    }
}
