//! `rookery message`.

use clap::{ArgGroup, Args, Subcommand};
use rookery_engine::mqtt::qos::QoS;

use super::LimitArgument;
use super::cluster::Confirmed;
use super::mqtt::{MessageSource, PropertyArguments, parse_qos};

/// Publish, follow and list messages through the API
#[derive(Subcommand, Clone, Debug)]
pub enum MessageCommand {
    /// Publish messages on behalf of a registry, device or broker
    #[command(after_help = "Example:\n  \
        rookery message publish plant-7 -t '$devices/pump-1/commands' -m reboot")]
    Publish(PublishMessages),
    /// List stored messages: retained messages, and the last state and config of each device
    List {
        #[command(flatten)]
        stored: StoredMessages,
        #[command(flatten)]
        limit: LimitArgument,
    },
    /// Delete stored messages; subscribers get an empty one for each
    #[command(group(ArgGroup::new("which").args(["topic", "stored_by"]).required(true).multiple(true)))]
    #[command(after_help = "Examples:\n  \
        rookery message delete plant-7 -t 'homeassistant/#'\n  \
        rookery message delete plant-7 --stored-by pump-1")]
    Delete {
        #[command(flatten)]
        stored: StoredMessages,
        #[command(flatten)]
        confirmed: Confirmed,
    },
    /// Stream the messages of a registry or broker, or those sent to a device, until interrupted
    #[command(after_help = "Examples:\n  rookery message follow plant-7 -t '$devices/+/events/#'\n  \
        rookery message follow pump-1 --details\n\n\
        Following a device does not mark it as online or its commands as delivered.\n\
        Up to 500 new messages per second are shown; the rest are counted. Publishers are never slowed down.")]
    Follow(FollowMessages),
}

/// Arguments of `message publish`.
#[derive(Args, Clone, Debug)]
pub struct PublishMessages {
    /// The registry, device or broker that publishes
    #[arg(value_name = "NAME|ID")]
    pub publisher: String,
    /// Topic
    #[arg(short, long)]
    pub topic: String,
    /// Quality of service: 0 (at-most-once) or 1 (at-least-once)
    #[arg(short, long, default_value = "1", value_parser = parse_qos)]
    pub qos: QoS,
    /// Retain the message for future subscribers; an empty payload clears it. Events and commands are never retained
    #[arg(short, long)]
    pub retain: bool,
    #[command(flatten)]
    pub properties: PropertyArguments,
    #[command(flatten)]
    pub source: MessageSource,
}

/// Selects stored messages.
#[derive(Args, Clone, Debug)]
pub struct StoredMessages {
    /// Registry, broker or device that the messages belong to
    #[arg(value_name = "NAME|ID")]
    pub space: String,
    /// Filter by full topic name (aliases are not expanded)
    #[arg(short, long, value_name = "FILTER")]
    pub topic: Option<String>,
    /// Only messages that this registry, device or broker retained, or that are on its state and config topics
    #[arg(long, value_name = "NAME|ID")]
    pub stored_by: Option<String>,
}

/// Arguments of `message follow`.
#[derive(Args, Clone, Debug)]
pub struct FollowMessages {
    /// The registry, broker or device
    #[arg(value_name = "NAME|ID")]
    pub space: String,
    /// Topic filter. Optional for a device, where it defaults to the device's commands and config
    #[arg(short, long, value_name = "FILTER")]
    pub topic: Option<String>,
    /// Only messages from this registry, device or broker
    #[arg(long, value_name = "NAME|ID")]
    pub publisher: Option<String>,
    /// Only messages from clients with exactly this client ID
    #[arg(long, value_name = "ID")]
    pub client_id: Option<String>,
    /// Print topic, publisher, QoS and properties with each message
    #[arg(long)]
    pub details: bool,
    /// Exit after this many messages
    #[arg(long, value_name = "N")]
    pub count: Option<u64>,
}
