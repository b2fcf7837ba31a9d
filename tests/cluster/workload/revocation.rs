//! A device with several connections, whose permission for a topic is removed and granted again.
//!
//! The connections move between nodes, and use clean and persistent sessions with QoS 0 and 1. None may receive a
//! message that was published after the removal was confirmed.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use rookery_harness::{
    api::Entity,
    cluster::Cluster,
    fixture::PASSWORD,
    packet::{self, Connect, Message, Packet},
    rules::Rule,
    runtime::let_time_pass,
    wire::Wire,
};
use tokio::{sync::watch, time::timeout};

use super::requests::{Ending, PATIENCE, connect, request};

/// The client ID of each connection, whether its session is persistent, and the QoS of its subscription.
const CONNECTIONS: [(&str, bool, u8); 3] = [("kept-0", true, 0), ("kept-1", true, 1), ("", false, 1)];
const SECRET: &str = "site/secret";
/// Stays permitted, and follows the other messages.
const MARKER: &str = "site/marker";
const ROUND_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Revocation {
    cluster: Arc<Cluster>,
    registry: Entity,
    device: Entity,
}

impl Revocation {
    pub(super) async fn create(cluster: &Arc<Cluster>) -> Self {
        let api = cluster.api(0);
        let registry = api.create_registry().await.expect("a registry is created");
        let device = Entity::Device(api.create_device(&registry, &[]).await.expect("a device is created").id);
        for entity in [&registry, &device] {
            api.add_password(entity, PASSWORD).await.expect("a password is added");
        }
        Self { cluster: Arc::clone(cluster), registry, device }
    }

    /// Returns the number of removals that were checked.
    pub(super) async fn live(self, is_ending: watch::Receiver<bool>) -> usize {
        let mut checked = 0;
        let mut ending = Ending::new(is_ending);
        for round in 0.. {
            if ending.is_due(checked) {
                break;
            }
            checked += usize::from(timeout(2 * PATIENCE, self.round(round)).await == Ok(Some(())));
            let_time_pass(ROUND_INTERVAL).await;
        }
        checked
    }

    /// `None` if a fault got in the way.
    async fn round(&self, round: usize) -> Option<()> {
        let node = |offset: usize| (round + offset) % self.cluster.size();
        self.permit(node(0), "site/#").await?;
        let subscribing = (0..).zip(CONNECTIONS).map(|(offset, it)| self.subscribe(node(offset), it));
        let mut connections: Vec<Wire> = join_all(subscribing).await.into_iter().collect::<Option<_>>()?;
        let login = Connect::new("").login(self.registry.id(), PASSWORD);
        let (mut backend, _) = connect(&self.cluster, node(round / 3), &login).await?;
        // The grant must have reached the index, or the removal would have nothing to undo.
        let_time_pass(ROUND_INTERVAL / 2).await;
        self.permit(node(1), MARKER).await?;
        let payload = round.to_string();
        backend.send(&Message::new(SECRET, payload.as_bytes(), 0).encode()).await.ok()?;
        for topic in [SECRET, MARKER] {
            let message = Message { packet_identifier: 1, ..Message::new(topic, payload.as_bytes(), 1) };
            request(&mut backend, &message.encode(), drop).await?;
        }
        for (wire, connection) in connections.iter_mut().zip(CONNECTIONS) {
            loop {
                let Packet::Publish(message) = wire.next().await? else { continue };
                if message.quality > 0 {
                    wire.send(&packet::puback(message.packet_identifier)).await.ok()?;
                }
                if message.text() == payload {
                    assert_eq!(message.topic, MARKER, "{connection:?} has read past its permission");
                    break;
                }
            }
        }
        Some(())
    }

    async fn permit(&self, node: usize, pattern: &str) -> Option<()> {
        self.cluster.node(node).is_listening().then_some(())?;
        self.cluster.api(node).set_rules(&self.registry, &[Rule::new(&[], &[pattern])]).await.ok().map(drop)
    }

    async fn subscribe(&self, node: usize, connection: (&str, bool, u8)) -> Option<Wire> {
        let (client_id, is_persistent, quality) = connection;
        let login = Connect::new(client_id).login(self.device.id(), PASSWORD).clean_session(!is_persistent);
        let (mut wire, _) = connect(&self.cluster, node, &login).await?;
        let answer = request(&mut wire, &packet::subscribe(1, &[("site/#", quality)]), drop).await?;
        matches!(answer, Packet::SubAck { codes, .. } if codes == [quality]).then_some(wire)
    }
}
