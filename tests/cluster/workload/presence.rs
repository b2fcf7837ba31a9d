//! Clients of a broker namespace with random or empty client IDs, whose connections are all reset at once.
//!
//! Each client has the retained will `offline N` and publishes a retained `online N`, where N counts its connections.
//! If a node has closed a connection and then accepts the next one, the old will must not overwrite the new status.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use rookery_harness::{
    api::Entity,
    cluster::Cluster,
    fixture::PASSWORD,
    packet::{self, Connect, Message, Packet},
    runtime::let_time_pass,
    wire::Wire,
};
use tokio::{sync::watch, time::timeout};

use super::requests::{Ending, PATIENCE, connect, request};

const CLIENTS: usize = 8;
/// Long enough for the ticks that publish the wills.
const SETTLING: Duration = Duration::from_millis(1500);
/// A slower CONNACK may have used up the wait for an earlier will.
const QUICK: Duration = Duration::from_secs(2);

pub(super) struct Presence {
    cluster: Arc<Cluster>,
    broker: Entity,
}

impl Presence {
    pub(super) async fn create(cluster: &Arc<Cluster>) -> Self {
        let api = cluster.api(0);
        let broker = api.create_broker().await.expect("a broker is created");
        api.add_password(&broker, PASSWORD).await.expect("a password is added");
        Self { cluster: Arc::clone(cluster), broker }
    }

    /// Returns the number of statuses that were checked.
    pub(super) async fn live(self, is_ending: watch::Receiver<bool>) -> usize {
        let mut checked = 0;
        let mut ending = Ending::new(is_ending);
        for round in 0.. {
            if ending.is_due(checked) {
                break;
            }
            let node = round % self.cluster.size();
            let first = (0..CLIENTS).map(|client| self.come_online(node, client, 2 * round));
            let first = join_all(first).await;
            let reconnect = async |(client, wire): (usize, Option<Wire>)| {
                timeout(PATIENCE, self.reconnect(wire?, node, client, 2 * round + 1)).await.ok()?
            };
            let again = first.into_iter().enumerate().map(&reconnect);
            checked += join_all(again).await.into_iter().flatten().count();
            let_time_pass(SETTLING).await;
        }
        checked
    }

    async fn come_online(&self, node: usize, client: usize, number: usize) -> Option<Wire> {
        let topic = format!("status/{client}");
        let client_id = if client.is_multiple_of(2) { String::new() } else { format!("c{client}-{number}") };
        let will = format!("offline {number}");
        let login = Connect::new(&client_id).login(self.broker.id(), PASSWORD);
        let login = login.will(&topic, will.as_bytes(), 1, true);
        let (mut wire, _) = timeout(QUICK, connect(&self.cluster, node, &login)).await.ok()??;
        let online = Message::new(&topic, format!("online {number}").as_bytes(), 1);
        let online = Message { retain: true, packet_identifier: 1, ..online }.encode();
        let answer = timeout(PATIENCE, request(&mut wire, &online, drop)).await.ok()??;
        (answer == Packet::PubAck(1)).then_some(wire)
    }

    /// `None` if a fault got in the way.
    async fn reconnect(&self, mut old: Wire, node: usize, client: usize, number: usize) -> Option<()> {
        let began = Instant::now();
        old.end_of_input().await;
        while old.next().await.is_some() {}
        (began.elapsed() < QUICK).then_some(())?;
        let mut wire = self.come_online(node, client, number).await?;
        let_time_pass(SETTLING).await;
        wire.send(&packet::subscribe(2, &[(&format!("status/{client}"), 0)])).await.ok()?;
        let status = loop {
            if let Packet::Publish(message) = wire.next().await? {
                break message.text();
            }
        };
        assert_ne!(status, format!("offline {}", number - 1), "a will has overtaken connection {number}");
        wire.send(&packet::DISCONNECT).await.ok()
    }
}
