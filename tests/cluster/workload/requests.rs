//! What the clients that check their own histories share. A request returns `None` if a fault gets in its way.

use std::{
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use rookery_harness::{
    cluster::Cluster,
    packet::{self, Connect, Message, Packet},
    webhook::Webhook,
    wire::Wire,
};
use tokio::sync::watch;

/// How long a client waits before it blames a fault and starts over.
pub(super) const PATIENCE: Duration = Duration::from_secs(8);

/// Decides when a client stops. If faults have spoiled all its rounds, the client gets a few more on the healed
/// cluster.
pub(super) struct Ending {
    is_requested: watch::Receiver<bool>,
    extra_rounds: u32,
}

impl Ending {
    pub(super) fn new(is_requested: watch::Receiver<bool>) -> Self {
        Self { is_requested, extra_rounds: 10 }
    }

    pub(super) fn is_due(&mut self, checks: usize) -> bool {
        let is_requested = *self.is_requested.borrow();
        self.extra_rounds -= u32::from(is_requested);
        is_requested && (checks > 0 || self.extra_rounds == 0)
    }
}

/// Returns a connection to a node, and whether its session was present.
pub(super) async fn connect(cluster: &Cluster, node: usize, connect: &Connect) -> Option<(Wire, bool)> {
    let node = cluster.node(node);
    let mut wire = Wire::tcp(node.is_listening().then(|| node.address("mqtt"))?).await.ok()?;
    wire.send(&connect.encode()).await.ok()?;
    let Packet::ConnAck { session_present, code: 0 } = wire.next().await? else { return None };
    Some((wire, session_present))
}

/// Sends a packet, and returns the next packet that is not a message.
pub(super) async fn request(
    wire: &mut Wire,
    packet: &[u8],
    mut on_message: impl FnMut(Message),
) -> Option<Packet> {
    wire.send(packet).await.ok()?;
    loop {
        match wire.next().await? {
            Packet::Publish(message) => {
                let acknowledgement =
                    (message.quality > 0).then(|| packet::puback(message.packet_identifier));
                on_message(message);
                if let Some(acknowledgement) = acknowledgement {
                    wire.send(&acknowledgement).await.ok()?;
                }
            }
            answer => return Some(answer),
        }
    }
}

/// Starts a webhook that the nodes can reach.
pub(super) async fn start_webhook(cluster: &Cluster) -> Webhook {
    // The address by which the nodes know this process, also from a network namespace.
    let connection = TcpStream::connect(cluster.node(0).address("ops"));
    let host = connection.and_then(|it| it.local_addr()).expect("the node listens").ip();
    Webhook::start(SocketAddr::new(host, 0)).await
}
