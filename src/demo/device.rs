//! Simulated device firmware: applies configs, reports state and replies to commands, using only MQTT with a clean
//! session.

use std::collections::VecDeque;
use std::time::Duration;

use rookery_cli::arguments::mqtt::MqttConnection;
use rookery_cli::mqtt::connection::MqttSession;
use rookery_engine::mqtt::client_side::encode_pingreq;
use serde_json::{Map, Value as Json};
use tokio::time::{Instant, timeout_at};

use super::DemoError;
use super::site::DemoSite;
use super::story::{Incoming, WAIT_MAX, acknowledge, now, publish_packet, subscribe_packet};

const CONFIG: &str = "$me/device/config";
const COMMANDS: &str = "$me/device/commands/";
/// Length of a command ID, in hexadecimal digits.
const COMMAND_ID_DIGITS: usize = 16;
/// The largest `interval` that a device accepts, in seconds.
const INTERVAL_MAX_S: u64 = 24 * 60 * 60;
/// The firmware version that no device can run.
pub const BROKEN_FIRMWARE: &str = "2.0";

/// Device state that survives sleep.
#[derive(Clone)]
pub struct DeviceMemory {
    /// Seconds between two readings.
    pub interval_s: u64,
    /// The last reading.
    pub temperature: f64,
    /// The last config. Unknown keys are echoed in the state, so that users can experiment with any key.
    pub config: Map<String, Json>,
}

impl DeviceMemory {
    /// The state of a device that has not received a config yet.
    pub fn new(interval_s: u64, temperature: f64) -> Self {
        Self { interval_s, temperature, config: Map::new() }
    }

    /// The payload for the `state` topic.
    pub fn state(&self) -> String {
        let mut state = self.config.clone();
        state.insert("interval".to_owned(), self.interval_s.into());
        state.insert("temperature".to_owned(), ((self.temperature * 10.0).round() / 10.0).into());
        Json::Object(state).to_string()
    }

    /// Applies a config. An invalid interval is ignored, which leaves the twin out of sync. With
    /// [`BROKEN_FIRMWARE`], the device keeps its version and reports the new one as `rejected`.
    fn configure(&mut self, config: &str) {
        let installed = self.config.remove("firmware").unwrap_or_default();
        self.config = serde_json::from_str(config).unwrap_or_default();
        if self.config.get("firmware").and_then(Json::as_str) == Some(BROKEN_FIRMWARE) {
            self.config.insert("firmware".to_owned(), installed);
            self.config.insert("rejected".to_owned(), BROKEN_FIRMWARE.into());
        }
        let wanted = self.config.get("interval").and_then(Json::as_u64);
        self.interval_s = wanted.filter(|it| (1..=INTERVAL_MAX_S).contains(it)).unwrap_or(self.interval_s);
    }
}

/// A received message and the device's response to it.
pub struct Reaction {
    pub received: Incoming,
    /// Topic and payload of the response, if any.
    pub published: Option<(String, String)>,
}

/// A device that is connected.
pub struct AwakeDevice<'memory> {
    pub memory: &'memory mut DeviceMemory,
    session: MqttSession,
    /// Messages that arrived while the device waited for an acknowledgement.
    inbox: VecDeque<Incoming>,
}

impl<'memory> AwakeDevice<'memory> {
    /// Connects, and subscribes to its config and commands.
    pub async fn wake(
        site: &DemoSite,
        connection: &MqttConnection,
        memory: &'memory mut DeviceMemory,
    ) -> Result<Self, DemoError> {
        let mut device = Self { memory, session: site.open(connection).await?, inbox: VecDeque::new() };
        for filter in [CONFIG, &format!("{COMMANDS}#")] {
            device.exchange(&subscribe_packet(&device.session, filter)?, "SUBACK").await?;
        }
        Ok(device)
    }

    /// Publishes with QoS 1.
    pub async fn publish(&mut self, topic: &str, payload: &str) -> Result<(), DemoError> {
        self.exchange(&publish_packet(&self.session, topic, payload.as_bytes())?, "PUBACK").await
    }

    /// Publishes the device's state, and returns the topic and payload.
    pub async fn report(&mut self) -> Result<(String, String), DemoError> {
        let (topic, state) = ("$me/device/state", self.memory.state());
        self.publish(topic, &state).await?;
        Ok((topic.to_owned(), state))
    }

    /// Handles the next message; `None` if none arrives by `deadline`.
    pub async fn react(&mut self, deadline: Instant) -> Result<Option<Reaction>, DemoError> {
        let Some(received) = self.next_message(deadline).await? else { return Ok(None) };
        acknowledge(&mut self.session, &received).await?;
        let is_id = |it: &&str| it.len() == COMMAND_ID_DIGITS && it.bytes().all(|it| it.is_ascii_hexdigit());
        let published = if received.topic == CONFIG {
            self.memory.configure(&received.payload);
            Some(self.report().await?)
        } else if let Some(id) = received.topic.rsplit('/').next().filter(is_id) {
            let (topic, reply) = (format!("$me/device/events/replies/{id}"), "done");
            self.publish(&topic, reply).await?;
            Some((topic, reply.to_owned()))
        } else {
            None
        };
        Ok(Some(Reaction { received, published }))
    }

    /// Handles messages until none has arrived for `quiet`, then disconnects.
    pub async fn fall_asleep(mut self, quiet: Duration) -> Result<(), DemoError> {
        while self.react(now() + quiet).await?.is_some() {}
        Ok(self.session.close().await?)
    }

    async fn next_message(&mut self, deadline: Instant) -> Result<Option<Incoming>, DemoError> {
        while self.inbox.is_empty() && now() < deadline {
            let ping_at = now() + self.session.ping_interval();
            match timeout_at(deadline.min(ping_at), self.receive()).await {
                Ok(received) => _ = received?,
                Err(_) if ping_at < deadline => {
                    let mut ping = Vec::new();
                    encode_pingreq(&mut ping);
                    self.exchange(&ping, "PINGRESP").await?;
                }
                Err(_) => break,
            }
        }
        Ok(self.inbox.pop_front())
    }

    /// Sends a packet and waits for the response: the next packet that is not a PUBLISH.
    async fn exchange(&mut self, packet: &[u8], answer: &'static str) -> Result<(), DemoError> {
        self.session.send(packet).await?;
        let deadline = now() + WAIT_MAX;
        let late = |_| DemoError::NotDelivered(answer, WAIT_MAX.as_secs());
        while timeout_at(deadline, self.receive()).await.map_err(late)?? {}
        Ok(())
    }

    /// Reads a packet. Returns whether it was a message, which is now in the inbox.
    async fn receive(&mut self) -> Result<bool, DemoError> {
        let message = self.session.receive(|packet| Incoming::of(&packet)).await?;
        Ok(message.map(|message| self.inbox.push_back(message)).is_some())
    }
}
