//! `rookery message`.

use clap::{ArgGroup, Args, Subcommand};
use rookery_engine::mqtt::qos::QoS;

use super::LimitArgument;
use super::cluster::Confirmed;
use super::mqtt::{MessageSource, PropertyArguments, parse_qos};

/// Messages, with a token instead of a password: publish, follow, and see what is stored
#[derive(Subcommand, Clone, Debug)]
pub enum MessageCommand {
    /// Publish messages on behalf of a registry, device or broker
    #[command(after_help = "Example:\n  \
        rookery message publish plant-7 -t '$devices/<id>/commands' -m reboot")]
    Publish(PublishMessages),
    /// List stored messages: the last one of each permanent topic (state, config), and retained ones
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
    /// Print the messages of a registry or broker, or those to a device, as they come from all nodes, until interrupted
    #[command(after_help = "Examples:\n  rookery message follow plant-7 -t '$devices/+/events/#'\n  \
        rookery message follow pump-1 --details\n\n\
        The view of a device reads as that device, but the device does not count as online, and no command as received.\n\
        At most 500 messages a second are shown, and the others counted. Nobody waits for the view.")]
    Follow(FollowMessages),
}

/// What to publish, and as whom.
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
    /// Retain the message for later subscribers; an empty one clears it. Events and commands are never retained
    #[arg(short, long)]
    pub retain: bool,
    #[command(flatten)]
    pub properties: PropertyArguments,
    #[command(flatten)]
    pub source: MessageSource,
}

/// Which stored messages.
#[derive(Args, Clone, Debug)]
pub struct StoredMessages {
    /// The registry or broker that they are in, or the device that they count for
    #[arg(value_name = "NAME|ID")]
    pub space: String,
    /// Only those of these topics, by their full names
    #[arg(short, long, value_name = "FILTER")]
    pub topic: Option<String>,
    /// Only those that count for a registry, device or broker: of its permanent topics, or published by it
    #[arg(long, value_name = "NAME|ID")]
    pub stored_by: Option<String>,
}

/// What to follow.
#[derive(Args, Clone, Debug)]
pub struct FollowMessages {
    /// The registry, broker or device
    #[arg(value_name = "NAME|ID")]
    pub space: String,
    /// Topic or topic filter; required, but for a device, whose commands and config are shown without it
    #[arg(short, long, value_name = "FILTER")]
    pub topic: Option<String>,
    /// Print topic, QoS and properties with each message
    #[arg(long)]
    pub details: bool,
    /// End after this many messages
    #[arg(long, value_name = "N")]
    pub count: Option<u64>,
}
