//! `rookery mqtt`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use rookery_engine::mqtt::packet::subscribe::RetainHandling;
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::mqtt::version::Version;

use crate::session_settings::seconds;

/// Help heading for the flags that require MQTT 5.
const ONLY_IN_5: &str = "MQTT 5";

/// Publish and subscribe with the built-in MQTT client
#[derive(Subcommand, Clone, Debug)]
pub enum MqttCommand {
    /// Publish messages
    #[command(after_help = "Examples:\n  \
        rookery mqtt publish --cert pump.pem --key pump.key -t '$me/device/events' -m '{\"t\":21}' -q 1\n  \
        sensor | rookery mqtt publish -u <id> -P <password> -t '$me/device/events' --stdin\n  \
        rookery mqtt publish -u <id> -t '$devices/<id>/commands' -m status --response-topic '$devices/<id>/events/reply'")]
    Publish(Box<PublishArguments>),
    /// Subscribe and print the messages that arrive, until interrupted
    #[command(after_help = "Examples:\n  \
        rookery mqtt subscribe --cert registry.pem --key registry.key -t '$devices/+/events/#' --details\n  \
        rookery mqtt subscribe -u <id> -t '$devices/+/events/#' --client-id archive --persistent")]
    Subscribe(Box<SubscribeArguments>),
}

/// Server address, credentials and session options of an MQTT client.
#[derive(Args, Clone)]
pub struct MqttConnection {
    /// Address of the MQTT listener
    #[arg(
        help_heading = "MQTT connection",
        long,
        env = "ROOKERY_MQTT_ADDRESS",
        value_name = "HOST:PORT",
        default_value = "127.0.0.1:8883",
        hide_env_values = true
    )]
    pub server: String,
    /// Connect without TLS, to the `--mqtt` listener. Client certificates require TLS
    #[arg(help_heading = "MQTT connection", long, conflicts_with_all = ["cert", "key"])]
    pub plain: bool,
    /// Client certificate (PEM)
    #[arg(help_heading = "MQTT connection", long, value_name = "PATH", requires = "key")]
    pub cert: Option<PathBuf>,
    /// Private key of the client certificate (PEM)
    #[arg(help_heading = "MQTT connection", long, value_name = "PATH", requires = "cert")]
    pub key: Option<PathBuf>,
    /// Username: the ID of a registry, device or broker. A name also works if the API is reachable
    #[arg(help_heading = "MQTT connection", short = 'u', long, value_name = "NAME|ID")]
    pub username: Option<String>,
    /// Password. You are prompted if you give a username without a password or certificate
    #[arg(help_heading = "MQTT connection", short = 'P', long, value_name = "TEXT", requires = "username")]
    pub password: Option<String>,
    /// MQTT client ID [default: a random one, so that several commands can run side by side]
    #[arg(help_heading = "MQTT connection", long, value_name = "TEXT")]
    pub client_id: Option<String>,
    /// Use a persistent session, which keeps subscriptions and queues messages while you are offline. Without this
    /// flag, any existing session with this client ID is discarded
    #[arg(help_heading = "MQTT connection", short = 'c', long, requires = "client_id")]
    pub persistent: bool,
    /// Session expiry interval, such as 90s or 12h; requires MQTT 5 [default: as long as the server allows]
    #[arg(help_heading = "MQTT connection", short = 'x', long = "session-expiry", value_name = "TIME",
          requires = "persistent", value_parser = seconds)]
    pub session_expiry_s: Option<u32>,
    /// Protocol version [default: 5, or 3.1.1 if the server does not speak it]
    #[arg(help_heading = "MQTT connection", long, value_name = "VERSION", value_enum)]
    pub mqtt_version: Option<MqttVersion>,
}

/// Values of `--mqtt-version`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum MqttVersion {
    #[value(name = "3.1.1")]
    V3_1_1,
    #[value(name = "5")]
    V5,
}

impl From<MqttVersion> for Version {
    fn from(version: MqttVersion) -> Self {
        match version {
            MqttVersion::V3_1_1 => Self::V3_1_1,
            MqttVersion::V5 => Self::V5,
        }
    }
}

impl std::fmt::Debug for MqttConnection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MqttConnection")
            .field("server", &self.server)
            .field("username", &self.username)
            .finish_non_exhaustive()
    }
}

/// Messages to publish.
#[derive(Args, Clone, Debug)]
pub struct PublishArguments {
    #[command(flatten)]
    pub connection: MqttConnection,
    /// Topic
    #[arg(short, long)]
    pub topic: String,
    /// Quality of service: 0 (at-most-once), 1 (at-least-once) or 2 (exactly-once)
    #[arg(short, long, default_value = "0", value_parser = parse_any_qos)]
    pub qos: QoS,
    /// Retain the message for future subscribers; an empty payload clears it. Events and commands are never retained
    #[arg(short, long)]
    pub retain: bool,
    #[command(flatten)]
    pub properties: PropertyArguments,
    #[command(flatten)]
    pub source: MessageSource,
}

/// MQTT 5 properties of published messages.
#[derive(Args, Clone, Debug, Default)]
pub struct PropertyArguments {
    /// Content type, such as application/json
    #[arg(help_heading = ONLY_IN_5, long, value_name = "TEXT")]
    pub content_type: Option<String>,
    /// Topic for responses
    #[arg(help_heading = ONLY_IN_5, long, value_name = "TOPIC")]
    pub response_topic: Option<String>,
    /// Correlation data for the responder to send back
    #[arg(help_heading = ONLY_IN_5, long, value_name = "TEXT")]
    pub correlation_data: Option<String>,
    /// User property; can be repeated
    #[arg(help_heading = ONLY_IN_5, long = "user-property", value_name = "NAME=VALUE", value_parser = parse_user_property)]
    pub user_properties: Vec<(String, String)>,
    /// Message expiry interval
    #[arg(help_heading = ONLY_IN_5, long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    pub expiry: Option<u32>,
}

/// Where the messages come from.
#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
pub struct MessageSource {
    /// Payload
    #[arg(short, long, value_name = "TEXT")]
    pub message: Option<String>,
    /// Read the payload from a file
    #[arg(short, long, value_name = "PATH")]
    pub file: Option<PathBuf>,
    /// Publish each line of standard input as a message
    #[arg(short = 'l', long)]
    pub stdin: bool,
}

/// Arguments of `mqtt subscribe`.
#[derive(Args, Clone, Debug)]
pub struct SubscribeArguments {
    #[command(flatten)]
    pub connection: MqttConnection,
    /// Topic filter; can be repeated
    #[arg(short, long = "topic", required = true, value_name = "FILTER")]
    pub topics: Vec<String>,
    /// Quality of service: 0 (at-most-once), 1 (at-least-once) or 2 (exactly-once). Defaults to 1 with --persistent,
    /// because QoS 0 messages are not queued
    #[arg(short, long, default_value = "0", default_value_if("persistent", "true", "1"), value_parser = parse_any_qos)]
    pub qos: QoS,
    /// Print topic, QoS, message ID and properties with each message
    #[arg(long)]
    pub details: bool,
    /// Exit after this many messages
    #[arg(long, value_name = "N")]
    pub count: Option<u64>,
    /// Do not receive this client's own messages
    #[arg(help_heading = ONLY_IN_5, long)]
    pub no_local: bool,
    /// Keep the publisher's retain flag on live messages
    #[arg(help_heading = ONLY_IN_5, long)]
    pub retain_as_published: bool,
    /// When to receive retained messages: 0 (always), 1 (only for a new subscription) or 2 (never)
    #[arg(help_heading = ONLY_IN_5, long, value_name = "0|1|2", value_parser = parse_retain_handling)]
    pub retain_handling: Option<RetainHandling>,
    /// Subscription identifier
    #[arg(help_heading = ONLY_IN_5, long, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=SUBSCRIPTION_IDENTIFIER_MAX))]
    pub identifier: Option<u32>,
}

/// The largest variable byte integer.
const SUBSCRIPTION_IDENTIFIER_MAX: i64 = 268_435_455;

fn parse_retain_handling(text: &str) -> Result<RetainHandling, String> {
    match text {
        "0" => Ok(RetainHandling::Send),
        "1" => Ok(RetainHandling::SendIfNew),
        "2" => Ok(RetainHandling::DoNotSend),
        _ => Err("must be 0, 1 or 2".to_owned()),
    }
}

pub(super) fn parse_user_property(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("must be NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Parses QoS 0, 1 or 2, by number or name.
fn parse_any_qos(text: &str) -> Result<QoS, String> {
    match text {
        "2" | "exactly-once" => Ok(QoS::ExactlyOnce),
        other => parse_qos(other).map_err(|_| {
            format!("must be 0, 1, 2, at-most-once, at-least-once or exactly-once (got {other:?})")
        }),
    }
}

/// Parses QoS 0 or 1, the levels that the API supports, by number or name.
pub(super) fn parse_qos(text: &str) -> Result<QoS, String> {
    match text {
        "0" | "at-most-once" => Ok(QoS::AtMostOnce),
        "1" | "at-least-once" => Ok(QoS::AtLeastOnce),
        other => Err(format!("must be 0, 1, at-most-once or at-least-once (got {other:?})")),
    }
}
