//! The workloads. Each does the same work in every round; what their names mean stands beside them.

use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use rookery_cluster::{LinkSource, PeerService as _};
use rookery_engine::actors::forward::wire::ChunkWriter;
use rookery_engine::domain::id::BrokerId;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::recent_messages::KeptMessages;
use rookery_engine::mqtt::properties::Properties;
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::mqtt::version::Version;

use crate::client::{Client, PAYLOAD, publish};
use crate::world::{OTHER_NODE, REGISTRY, World};

/// A boxed future of this thread.
type Local<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A workload that is ready to run.
pub trait Round {
    /// Does the work once; what it leaves behind is what it found.
    fn round(&mut self) -> Local<'_, anyhow::Result<()>>;
}

/// Makes a workload ready on a new node.
type Prepare = fn(World) -> Local<'static, anyhow::Result<Box<dyn Round>>>;

/// One workload.
pub struct Workload {
    /// What it is asked for by.
    pub name: &'static str,
    /// Messages delivered (or forwarded) in one round.
    pub messages: usize,
    /// Makes it ready on a new node.
    pub prepare: Prepare,
}

const V3_1_1: Version = Version::V3_1_1;
const V5: Version = Version::V5;

/// All workloads.
pub const WORKLOADS: &[Workload] = &[
    // Full buffers from one publisher to one subscriber of the same thread.
    Workload {
        name: "pair-qos0",
        messages: 20_000,
        prepare: |world| Box::pin(exchange(world, V3_1_1, QoS::AtMostOnce, 1, 400, 50)),
    },
    // The same between clients of MQTT 5, without properties.
    Workload {
        name: "pair-qos0-v5",
        messages: 20_000,
        prepare: |world| Box::pin(exchange(world, V5, QoS::AtMostOnce, 1, 400, 50)),
    },
    // From MQTT 5 to 3.1.1: each message is decoded and encoded.
    Workload { name: "pair-qos0-encoded", messages: 2000, prepare: |world| Box::pin(encoded(world)) },
    // One pair with a window of 20 on both sides.
    Workload {
        name: "pair-qos1",
        messages: 2000,
        prepare: |world| Box::pin(exchange(world, V3_1_1, QoS::AtLeastOnce, 1, 100, 20)),
    },
    // The same with twice as many packets.
    Workload {
        name: "pair-qos2",
        messages: 2000,
        prepare: |world| Box::pin(exchange(world, V3_1_1, QoS::ExactlyOnce, 1, 100, 20)),
    },
    // One message at a time: nothing to batch, as with real devices.
    Workload {
        name: "one-by-one-qos1",
        messages: 500,
        prepare: |world| Box::pin(exchange(world, V3_1_1, QoS::AtLeastOnce, 1, 500, 1)),
    },
    // One message to many subscribers.
    Workload {
        name: "fan-out-qos0",
        messages: 50_000,
        prepare: |world| Box::pin(exchange(world, V3_1_1, QoS::AtMostOnce, 50, 50, 20)),
    },
    Workload {
        name: "fan-out-qos1",
        messages: 5000,
        prepare: |world| Box::pin(exchange(world, V3_1_1, QoS::AtLeastOnce, 50, 5, 20)),
    },
    Workload {
        name: "fan-out-qos1-v5",
        messages: 5000,
        prepare: |world| Box::pin(exchange(world, V5, QoS::AtLeastOnce, 50, 5, 20)),
    },
    // Every message to a topic that nobody has published to since the last change of subscriptions.
    Workload { name: "new-topics", messages: 1000, prepare: |world| Box::pin(new_topics(world)) },
    // To a subscriber on another node.
    Workload { name: "forward-qos1", messages: 2000, prepare: |world| Box::pin(forward(world)) },
    // From another node to a subscriber here.
    Workload { name: "from-node-qos0", messages: 2000, prepare: |world| Box::pin(from_node(world)) },
    // Four of the above between devices and their backend, each with recent messages and without.
    Workload {
        name: "device-pair-qos0",
        messages: 20_000,
        prepare: |world| Box::pin(from_device(world, KeptMessages::Reports, QoS::AtMostOnce, 400, 50)),
    },
    Workload {
        name: "device-pair-qos0-none",
        messages: 20_000,
        prepare: |world| Box::pin(from_device(world, KeptMessages::None, QoS::AtMostOnce, 400, 50)),
    },
    Workload {
        name: "device-pair-qos1",
        messages: 2000,
        prepare: |world| Box::pin(from_device(world, KeptMessages::Reports, QoS::AtLeastOnce, 100, 20)),
    },
    Workload {
        name: "device-pair-qos1-none",
        messages: 2000,
        prepare: |world| Box::pin(from_device(world, KeptMessages::None, QoS::AtLeastOnce, 100, 20)),
    },
    Workload {
        name: "device-one-by-one-qos1",
        messages: 500,
        prepare: |world| Box::pin(from_device(world, KeptMessages::Reports, QoS::AtLeastOnce, 500, 1)),
    },
    Workload {
        name: "device-one-by-one-qos1-none",
        messages: 500,
        prepare: |world| Box::pin(from_device(world, KeptMessages::None, QoS::AtLeastOnce, 500, 1)),
    },
    Workload {
        name: "device-fan-out-qos0",
        messages: 20_000,
        prepare: |world| Box::pin(to_devices(world, KeptMessages::Reports)),
    },
    Workload {
        name: "device-fan-out-qos0-none",
        messages: 20_000,
        prepare: |world| Box::pin(to_devices(world, KeptMessages::None)),
    },
];

/// A publisher and its subscribers.
struct Exchange {
    world: World,
    topic: String,
    qos: QoS,
    publisher: Client,
    subscribers: Vec<Client>,
    /// Bursts in a round.
    repeats: usize,
    /// Messages in a burst.
    at_once: u16,
    packets: Vec<u8>,
    /// Their size as a subscriber gets them.
    delivered_bytes: usize,
}

const TOPIC: &str = "plant/7/line/3/state";

async fn exchange(
    world: World,
    version: Version,
    qos: QoS,
    subscribers: usize,
    repeats: usize,
    at_once: u16,
) -> anyhow::Result<Box<dyn Round>> {
    let publisher = world.client(version).await?;
    let mut connected = Vec::new();
    for _ in 0..subscribers {
        connected.push(world.subscriber(version, TOPIC, qos).await?);
    }
    let packets = publish(version, TOPIC, qos, at_once)?;
    Ok(Box::new(Exchange {
        world,
        topic: TOPIC.to_owned(),
        qos,
        publisher,
        subscribers: connected,
        repeats,
        at_once,
        delivered_bytes: packets.len(),
        packets,
    }))
}

async fn encoded(world: World) -> anyhow::Result<Box<dyn Round>> {
    let (qos, at_once) = (QoS::AtMostOnce, 50);
    Ok(Box::new(Exchange {
        qos,
        publisher: world.client(V5).await?,
        subscribers: vec![world.subscriber(V3_1_1, TOPIC, qos).await?],
        repeats: 40,
        at_once,
        packets: publish(V5, TOPIC, qos, at_once)?,
        delivered_bytes: publish(V3_1_1, TOPIC, qos, at_once)?.len(),
        topic: TOPIC.to_owned(),
        world,
    }))
}

async fn from_device(
    world: World,
    kept: KeptMessages,
    qos: QoS,
    repeats: usize,
    at_once: u16,
) -> anyhow::Result<Box<dyn Round>> {
    let (topic, mut backend) = ("$devices/d0/events".to_owned(), world.backend(kept).await?);
    let publisher = world.device(0).await?;
    backend.subscribe(&topic, qos).await?;
    let packets = publish(V3_1_1, &topic, qos, at_once)?;
    let (subscribers, delivered_bytes) = (vec![backend], packets.len());
    Exchange { world, topic, qos, publisher, subscribers, repeats, at_once, packets, delivered_bytes }
        .flooding(kept)
        .await
}

async fn to_devices(world: World, kept: KeptMessages) -> anyhow::Result<Box<dyn Round>> {
    let (topic, qos, repeats, at_once) =
        (format!("$registries/{REGISTRY}/commands"), QoS::AtMostOnce, 20, 20);
    let (publisher, mut subscribers) = (world.backend(kept).await?, Vec::new());
    for number in 0..50 {
        let mut device = world.device(number).await?;
        device.subscribe(&topic, qos).await?;
        subscribers.push(device);
    }
    let packets = publish(V3_1_1, &topic, qos, at_once)?;
    let delivered_bytes = packets.len();
    Exchange { world, topic, qos, publisher, subscribers, repeats, at_once, packets, delivered_bytes }
        .flooding(kept)
        .await
}

impl Exchange {
    /// Uses up the devices' allowance for recent messages, and checks that the registry's setting has its effect.
    async fn flooding(mut self, kept: KeptMessages) -> anyhow::Result<Box<dyn Round>> {
        self.run().await?;
        let bytes = self.world.recent_bytes();
        anyhow::ensure!((bytes > 0) == (kept != KeptMessages::None), "recent messages take {bytes} bytes");
        Ok(Box::new(self))
    }

    async fn run(&mut self) -> anyhow::Result<()> {
        for _ in 0..self.repeats {
            self.publisher.send(&self.packets).await?;
            for subscriber in &mut self.subscribers {
                if self.qos == QoS::AtMostOnce {
                    subscriber.receive(self.delivered_bytes).await?;
                } else {
                    subscriber.receive_and_acknowledge(&self.topic, self.qos, self.at_once).await?;
                }
            }
            if self.qos != QoS::AtMostOnce {
                self.publisher.finish_publish(self.qos, self.at_once).await?;
            }
        }
        Ok(())
    }
}

impl Round for Exchange {
    fn round(&mut self) -> Local<'_, anyhow::Result<()>> {
        Box::pin(self.run())
    }
}

/// Publishes to many topics, each of them new to the node, among many other subscriptions.
struct NewTopics {
    _world: World,
    publisher: Client,
    subscriber: Client,
    _others: Client,
    rounds: usize,
}

/// Subscriptions that match nothing of what is published, on other topics.
const OTHER_FILTERS: usize = 100;

async fn new_topics(world: World) -> anyhow::Result<Box<dyn Round>> {
    let publisher = world.client(V3_1_1).await?;
    let subscriber = world.subscriber(V3_1_1, "plant/+/line/#", QoS::AtMostOnce).await?;
    let mut others = world.client(V3_1_1).await?;
    for number in 0..OTHER_FILTERS {
        others.subscribe(&format!("other/{number}/+"), QoS::AtMostOnce).await?;
    }
    Ok(Box::new(NewTopics { _world: world, publisher, subscriber, _others: others, rounds: 0 }))
}

impl NewTopics {
    async fn run(&mut self) -> anyhow::Result<()> {
        self.rounds += 1;
        let mut packets = Vec::new();
        for part in 0..10 {
            packets.clear();
            for number in 0..100 {
                let topic = format!("plant/{}-{part}-{number:02}/line/3", self.rounds);
                packets.extend(publish(V3_1_1, &topic, QoS::AtMostOnce, 1)?);
            }
            self.publisher.send(&packets).await?;
            self.subscriber.receive(packets.len()).await?;
        }
        Ok(())
    }
}

impl Round for NewTopics {
    fn round(&mut self) -> Local<'_, anyhow::Result<()>> {
        Box::pin(self.run())
    }
}

/// Publishes to a subscriber on another node.
struct Forward {
    world: World,
    publisher: Client,
    packets: Vec<u8>,
}

async fn forward(world: World) -> anyhow::Result<Box<dyn Round>> {
    world.subscribe_elsewhere(TOPIC, QoS::AtLeastOnce)?;
    let publisher = world.client(V3_1_1).await?;
    Ok(Box::new(Forward { world, publisher, packets: publish(V3_1_1, TOPIC, QoS::AtLeastOnce, 20)? }))
}

impl Forward {
    async fn run(&mut self) -> anyhow::Result<()> {
        let before = self.world.messages_forwarded();
        for _ in 0..100 {
            self.publisher.send(&self.packets).await?;
            self.publisher.finish_publish(QoS::AtLeastOnce, 20).await?;
        }
        let forwarded = self.world.messages_forwarded() - before;
        anyhow::ensure!(forwarded == 2000, "{forwarded} of 2,000 messages were forwarded");
        Ok(())
    }
}

impl Round for Forward {
    fn round(&mut self) -> Local<'_, anyhow::Result<()>> {
        Box::pin(self.run())
    }
}

/// Takes chunks of another node for a subscriber here.
struct FromNode {
    world: World,
    subscriber: Client,
    chunk: Bytes,
    bytes: usize,
}

async fn from_node(world: World) -> anyhow::Result<Box<dyn Round>> {
    let subscriber = world.subscriber(V3_1_1, TOPIC, QoS::AtMostOnce).await?;
    let mut chunk = ChunkWriter::default();
    let number = chunk.topic(&SpaceId::Broker(BrokerId::new("broker")), TOPIC);
    for _ in 0..50 {
        chunk.message(number, QoS::AtMostOnce, Properties::EMPTY, &PAYLOAD);
    }
    let bytes = publish(V3_1_1, TOPIC, QoS::AtMostOnce, 50)?.len();
    Ok(Box::new(FromNode { world, subscriber, chunk: chunk.take().into(), bytes }))
}

impl FromNode {
    async fn run(&mut self) -> anyhow::Result<()> {
        let source = LinkSource { node_id: OTHER_NODE, epoch: 1 };
        for _ in 0..40 {
            self.world.peers.deliver(source, self.chunk.clone()).await;
            self.subscriber.receive(self.bytes).await?;
        }
        Ok(())
    }
}

impl Round for FromNode {
    fn round(&mut self) -> Local<'_, anyhow::Result<()>> {
        Box::pin(self.run())
    }
}
