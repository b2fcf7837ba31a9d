//! Checks liveness: devices that use CONNECT, their queues, commands and an output through given nodes.
//!
//! Each device has one attempt under way, and starts another one after any error. Whatever was acknowledged in a failed
//! attempt must still arrive before the device's round ends, so the probe checks that nothing is lost as well.

use std::{
    cell::Cell,
    collections::BTreeSet,
    net::SocketAddr,
    time::{Duration, Instant},
};

use futures::future::join_all;
use rookery_harness::{
    api::{Api, Entity},
    cluster::{Cluster, name},
    fixture::{PASSWORD, unique_client_id},
    packet::{self, Connect, Message, Packet},
    runtime::{WAIT, holds_within, let_time_pass},
    webhook::Webhook,
    wire::Wire,
};
use rookery_proto::rookery::devices::v1::{SendCommandRequest, command_service_client::CommandServiceClient};

/// Sessions and output queues together are then in about three quarters of the partitions.
const DEVICES: usize = 16;
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// A registry with devices and an output.
pub struct Probe<'a> {
    cluster: &'a Cluster,
    registry: Entity,
    devices: Vec<Entity>,
    webhook: Webhook,
    /// The payload that [`Probe::leave_backlog`] has queued for every device, until the next round.
    backlog: Cell<Option<String>>,
}

/// How far one device has come in a round.
#[derive(Debug, Default)]
struct Progress {
    step: &'static str,
    /// Payloads of the acknowledged messages and commands for the device.
    owed: BTreeSet<String>,
    received: BTreeSet<String>,
    /// Payloads of the device's acknowledged events.
    events: Vec<String>,
}

impl<'a> Probe<'a> {
    /// Creates the resources, and completes a first round through all nodes.
    pub async fn create(cluster: &'a Cluster) -> Self {
        let api = cluster.api(0);
        let registry = api.create_registry().await.expect("a registry is created");
        let mut devices = Vec::new();
        for _ in 0..DEVICES {
            devices.push(Entity::Device(
                api.create_device(&registry, &[]).await.expect("a device is created").id,
            ));
        }
        for entity in devices.iter().chain([&registry]) {
            api.add_password(entity, PASSWORD).await.expect("a password is added");
        }
        // The address by which the nodes know this process, also from a network namespace.
        let connection = std::net::TcpStream::connect(cluster.node(0).address("ops"));
        let host = connection.and_then(|it| it.local_addr()).expect("the node listens").ip();
        let webhook = Webhook::start(SocketAddr::new(host, 0)).await;
        let target =
            ["--registry-id", registry.id(), "--topics", "$devices/+/events", "--http", &webhook.url()];
        cluster.run(0, &[&["output", "create", "probe"], &target[..]].concat());
        let probe = Self { cluster, registry, devices, webhook, backlog: Cell::default() };
        for node in 0..cluster.size() {
            probe.round(&[node], WAIT).await;
        }
        probe
    }

    /// Queues one message of about `bytes` for each device, which is offline between rounds. The next round demands it.
    pub async fn leave_backlog(&self, node: usize, bytes: usize) {
        let payload = format!("(backlog {})", unique_client_id());
        let padded = payload.clone() + &" ".repeat(bytes);
        let publish = async |device: &Entity| {
            let (mut progress, address) = (Progress::default(), self.cluster.node(node).address("mqtt"));
            let mut backend =
                progress.connect(address, Connect::new("").login(self.registry.id(), PASSWORD)).await?;
            progress.publish(&mut backend, &format!("$devices/{}/commands", device.id()), &padded).await
        };
        let all = join_all(self.devices.iter().map(async |device| {
            while publish(device).await.is_none() {
                let_time_pass(RETRY_DELAY).await;
            }
        }));
        tokio::time::timeout(WAIT, all).await.expect("the backlog is acknowledged");
        self.backlog.set(Some(payload));
    }

    /// Spreads the devices over `nodes`, and returns how long it took to serve all of them. Panics after `limit`.
    pub async fn round(&self, nodes: &[usize], limit: Duration) -> Duration {
        let started = Instant::now();
        let apis: Vec<_> = nodes.iter().map(|&node| (node, self.cluster.api(node))).collect();
        let backlog = self.backlog.take();
        let rounds = self.devices.iter().zip(apis.iter().cycle()).map(async |(device, (node, api))| {
            let mut progress = Progress { owed: backlog.iter().cloned().collect(), ..Progress::default() };
            let attempts = async {
                while self.attempt(device, *node, api, &mut progress).await.is_none() {
                    let_time_pass(RETRY_DELAY).await;
                }
            };
            let is_late = tokio::time::timeout(limit, attempts).await.is_err();
            is_late.then(|| format!("{} at {}: {progress:?}", device.id(), name(*node)))
        });
        let late: Vec<_> = join_all(rounds).await.into_iter().flatten().collect();
        assert!(late.is_empty(), "not served within {limit:?}:\n{}", late.join("\n"));
        started.elapsed()
    }

    async fn attempt(&self, device: &Entity, node: usize, api: &Api, progress: &mut Progress) -> Option<()> {
        let address = self.cluster.node(node).address("mqtt");
        let topic = |kind: &str| format!("$devices/{}/{kind}", device.id());
        let [message, command, event] =
            ["message", "command", "event"].map(|kind| format!("({kind} {})", unique_client_id()));

        progress.step = "connect";
        let session = Connect::new("probe").login(device.id(), PASSWORD).clean_session(false);
        let mut client = progress.connect(address, session).await?;
        let mut backend =
            progress.connect(address, Connect::new("").login(self.registry.id(), PASSWORD)).await?;
        progress.step = "subscribe";
        let answer =
            progress.request(&mut client, &packet::subscribe(1, &[(&topic("commands/#"), 1)])).await?;
        matches!(answer, Packet::SubAck { codes, .. } if codes == [1]).then_some(())?;

        progress.step = "publish to the session";
        progress.publish(&mut backend, &topic("commands"), &message).await?;
        progress.owed.insert(message);
        progress.step = "publish to the output";
        progress.publish(&mut client, &topic("events"), &event).await?;
        progress.events.push(event);
        progress.step = "send a command";
        let (channel, bearer) = api.parts();
        let request = SendCommandRequest {
            device_id: device.id().into(),
            payload: command.clone().into(),
            ..Default::default()
        };
        CommandServiceClient::with_interceptor(channel, bearer).send(request).await.ok()?;
        progress.owed.insert(command);

        progress.step = "receive";
        while !progress.owed.is_subset(&progress.received) {
            progress.next(&mut client).await?;
        }
        progress.step = "wait for the webhook";
        holds_within(WAIT, || progress.events.iter().all(|event| self.webhook.has_received(event)))
            .await
            .then_some(())
    }
}

impl Progress {
    async fn connect(&mut self, address: SocketAddr, connect: Connect) -> Option<Wire> {
        let mut wire = Wire::tcp(address).await.ok()?;
        let answer = self.request(&mut wire, &connect.keep_alive_s(0).encode()).await?;
        matches!(answer, Packet::ConnAck { code: 0, .. }).then_some(wire)
    }

    async fn publish(&mut self, wire: &mut Wire, topic: &str, payload: &str) -> Option<()> {
        let message = Message { packet_identifier: 2, ..Message::new(topic, payload.as_bytes(), 1) };
        (self.request(wire, &message.encode()).await? == Packet::PubAck(2)).then_some(())
    }

    /// Sends a packet, and returns the next packet that is not a message.
    async fn request(&mut self, wire: &mut Wire, packet: &[u8]) -> Option<Packet> {
        wire.send(packet).await.ok()?;
        loop {
            match self.next(wire).await? {
                Packet::Publish(_) => {}
                answer => return Some(answer),
            }
        }
    }

    async fn next(&mut self, wire: &mut Wire) -> Option<Packet> {
        let packet = wire.next().await?;
        if let Packet::Publish(message) = &packet {
            self.received.insert(message.text().trim_end().to_owned());
            wire.send(&packet::puback(message.packet_identifier)).await.ok()?;
        }
        Some(packet)
    }
}
