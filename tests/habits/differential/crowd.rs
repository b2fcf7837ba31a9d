//! A crowd of clients that report their presence, and whose connections are all reset at once.
//!
//! Each client has the last will `offline`, and publishes `online` after it connects. Whatever client IDs and nodes the
//! clients use, every observer must see them online in the end.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use rookery_harness::{
    client::Client,
    packet::{Message, Packet},
};

use super::{
    player::{Broker, read_to_marker},
    script::ClientId,
};

/// The connections of each client. All but the last are reset.
const ROUNDS: usize = 3;

#[derive(Debug)]
pub struct Crowd {
    seed: u64,
    members: Vec<Member>,
}

#[derive(Debug)]
struct Member {
    client_id: ClientId,
    is_persistent: bool,
    /// The node of each connection. Only a client ID tells another node that the previous connection is over.
    nodes: [usize; ROUNDS],
    /// Whether the client has a second connection, without a last will.
    has_companion: bool,
    quality: u8,
    retain: bool,
}

/// The last payload on each topic.
type Statuses = BTreeMap<String, String>;

#[derive(Debug, PartialEq, Eq)]
pub struct Presence {
    live: Statuses,
    queued: Statuses,
    retained: Statuses,
}

impl Crowd {
    pub fn generate(seed: u64) -> Self {
        let mut chance = StdRng::seed_from_u64(seed);
        let home = chance.random_range(0..3);
        let count = chance.random_range(4..=10);
        let member = |_| {
            let client_id = *ClientId::ALL.choose(&mut chance).expect("there are choices");
            let is_fixed = client_id == ClientId::Fixed;
            Member {
                client_id,
                is_persistent: is_fixed && chance.random(),
                nodes: [(); ROUNDS].map(|()| if is_fixed { chance.random_range(0..3) } else { home }),
                has_companion: chance.random_ratio(1, 4),
                quality: chance.random_range(0..2),
                retain: chance.random_ratio(2, 3),
            }
        };
        Self { seed, members: (0..count).map(member).collect() }
    }

    fn topic(&self, member: usize) -> String {
        format!("crowd-{}/status/{member}", self.seed)
    }

    pub async fn play(&self, broker: Broker<'_>) -> Presence {
        let name = |role: &str| format!("crowd-{}-{role}", self.seed);
        let (all, end) = (format!("crowd-{}/#", self.seed), format!("crowd-{}/end", self.seed));
        let mut archive = broker.client(0, &name("archive"), true).await;
        archive.subscribe(&[(&all, 1)]).await;
        archive.disconnect().await;
        let mut observer = broker.client(1, &name("observer"), false).await;
        observer.subscribe(&[(&all, 1)]).await;
        let mut connections = Vec::new();
        for round in 0..ROUNDS {
            join_all(connections.drain(..).map(Client::hang_up)).await;
            let connecting = (0..self.members.len()).map(|member| self.connect(broker, member, round));
            connections.extend(join_all(connecting).await.into_iter().flatten());
        }
        let live = self.observe(&mut observer, |_| true).await;
        let mut archive = broker.client(0, &name("archive"), true).await;
        let queued = self.observe(&mut archive, |member| member.quality > 0).await;
        let mut late = broker.client(2, &name("late"), false).await;
        late.subscribe(&[(&all, 1)]).await;
        observer.publish(&end, b"").await;
        let retained = read_to_marker(&mut late, &end).await.into_iter().filter(|it| it.retain);
        let retained = retained.map(|it| (it.topic.clone(), it.text())).collect();
        join_all(connections.into_iter().map(Client::disconnect)).await;
        Presence { live, queued, retained }
    }

    async fn connect(&self, broker: Broker<'_>, number: usize, round: usize) -> Vec<Client> {
        let (member, topic) = (&self.members[number], self.topic(number));
        let name = format!("crowd-{}-{number}", self.seed);
        let mut connections = Vec::new();
        if member.has_companion {
            connections.push(broker.client(round % 3, &format!("{name}-companion-{round}"), false).await);
        }
        let connect = broker.connect(&member.client_id.of(&name, round), member.is_persistent);
        let will = format!("offline {round}");
        let connect = connect.will(&topic, will.as_bytes(), member.quality, member.retain);
        let mut client = Client::tcp(broker.address(member.nodes[round])).await;
        assert_eq!(client.connect(&connect).await, 0, "CONNACK of {name}");
        let online = Message::new(&topic, format!("online {round}").as_bytes(), member.quality);
        let online = Message { retain: member.retain, packet_identifier: 1, ..online };
        client.send(&online.encode()).await;
        if member.quality > 0 {
            assert_eq!(client.next().await, Some(Packet::PubAck(1)));
        }
        connections.push(client);
        connections
    }

    /// Reads until the selected members' messages and wills have arrived. A client that returns with its client ID may
    /// withdraw its will.
    async fn observe(&self, observer: &mut Client, is_selected: impl Fn(&Member) -> bool) -> Statuses {
        let mut awaited = BTreeSet::new();
        for (number, member) in self.members.iter().enumerate().filter(|(_, member)| is_selected(member)) {
            let wills = if member.client_id == ClientId::Fixed { 0 } else { ROUNDS - 1 };
            awaited.extend((0..wills).map(|round| (self.topic(number), format!("offline {round}"))));
            awaited.insert((self.topic(number), format!("online {}", ROUNDS - 1)));
        }
        let topics: BTreeSet<_> = awaited.iter().map(|(topic, _)| topic.clone()).collect();
        let mut statuses = Statuses::new();
        while !awaited.is_empty() {
            let message = observer.receive().await;
            awaited.remove(&(message.topic.clone(), message.text()));
            if topics.contains(&message.topic) {
                statuses.insert(message.topic.clone(), message.text());
            }
        }
        statuses
    }
}
