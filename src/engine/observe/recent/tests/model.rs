//! Random lives of three nodes, compared with a full log of all messages.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;
use crate::observe::recent::account::AdoptedPolicy;

const DEVICES: [&str; 4] = ["a1.pump", "a1.valve", "a2.pump", "b1.pump"];

/// A message of the full log. Its topic starts with its position in the log, which no truncation reaches.
struct Logged {
    device: usize,
    node: usize,
    direction: MessageDirection,
    at: Timestamp,
    payload_bytes: usize,
    /// The [`RecentPolicy::since`] of the node when it handled the message.
    since: Timestamp,
    may_keep_payload: bool,
}

struct Life {
    random: StdRng,
    fleet: Fleet,
    budget_bytes: usize,
    nodes: [Node; 3],
    /// The device of each connection.
    connected: [Vec<usize>; 3],
    log: Vec<Logged>,
    causes: Vec<GapCause>,
}

impl Life {
    fn step(&mut self) {
        self.fleet.pass([1, 20, 700][self.random.random_range(0..3)] * MS);
        let (node, device) = (self.random.random_range(0..3), self.random.random_range(0..DEVICES.len()));
        let open = self.connected[node].len();
        match self.random.random_range(0..1000) {
            0..130 => {
                // One username gets more clients than are recorded.
                let device = if open > 6 { 0 } else { device };
                self.nodes[node].connect(&self.fleet, DEVICES[device]);
                self.connected[node].push(device);
            }
            130..200 if open > 0 => {
                let connection = self.random.random_range(0..open);
                self.nodes[node].close(&self.fleet, connection);
                self.connected[node].swap_remove(connection);
            }
            200..760 if open > 0 => {
                let connection = self.random.random_range(0..open);
                self.exchange(node, Some(connection), self.connected[node][connection]);
            }
            760..820 => self.exchange(node, None, device),
            820..940 => self.nodes[node].keep_up(&self.fleet),
            940..950 => {
                let used_bytes =
                    FREE_MEMORY.limit_bytes / 100 * [0, 0, 0, 80, 90][self.random.random_range(0..5)];
                self.nodes[node].memory.used_bytes = used_bytes;
            }
            950..956 => {
                let kept = [KeptMessages::None, KeptMessages::Reports, KeptMessages::All, KeptMessages::All];
                self.fleet.set(kept[self.random.random_range(0..4)]);
            }
            956..970 => self.restart(node, true),
            970..974 => self.restart(node, false),
            _ => {}
        }
    }

    /// One read or write of a connection, or one publish through the API.
    fn exchange(&mut self, node: usize, connection: Option<usize>, device: usize) {
        let direction = connection.map_or(In, |_| MessageDirection::BOTH[self.random.random_range(0..2)]);
        let count = connection.map_or(1, |_| [1, 1, 1, 2, 5, 130][self.random.random_range(0..6)]);
        let payload_bytes = [0, 30, 200, 3000][self.random.random_range(0..4)];
        let topics: Vec<_> = (self.log.len()..self.log.len() + count).map(usize::to_be_bytes).collect();
        let payload = vec![7; payload_bytes];
        let messages: Vec<_> =
            topics.iter().map(|topic| RecentMessage { topic, ..message(&payload) }).collect();
        let at = match connection {
            Some(connection) => self.nodes[node].handle(&self.fleet, connection, direction, &messages),
            None => {
                let (owner, at) =
                    (self.nodes[node].owner(&self.fleet, DEVICES[device]), self.fleet.moment().1);
                self.nodes[node].table.add(&owner, RecentMessage { at, ..messages[0] });
                at
            }
        };
        let registry = RegistryId::new(&DEVICES[device][..2]);
        let policy = self.nodes[node].table.account(&registry, AdoptedPolicy::default()).adopted().policy;
        let (since, may_keep_payload) = (policy.since, direction == In || policy.kept == KeptMessages::All);
        let logged = |_| Logged { device, node, direction, at, payload_bytes, since, may_keep_payload };
        self.log.extend((0..count).map(logged));
    }

    /// A graceful restart carries over what the node's file has.
    fn restart(&mut self, node: usize, is_graceful: bool) {
        while self.connected[node].pop().is_some() {
            self.nodes[node].close(&self.fleet, 0);
        }
        let old = std::mem::replace(&mut self.nodes[node], Node::new(Some(self.budget_bytes))).table;
        let new = &self.nodes[node].table;
        new.set_restart_until(if is_graceful { old.restart_until() } else { self.fleet.moment().1 });
        if is_graceful {
            old.accounts().iter().for_each(|it| new.account(&it.id, it.adopted()).note_loss(it.lost_until()));
            let copied = old.try_for_each::<()>(|owner, rings| {
                let account = new.account(&owner.account.id, AdoptedPolicy::default());
                let owner = ListOwner { account, ..owner.clone() };
                for (direction, ring) in MessageDirection::BOTH.into_iter().zip(rings) {
                    new.restore(&owner, direction, &ring.entries().collect::<Vec<_>>());
                }
                Ok(())
            });
            assert_eq!(copied, Ok(true));
        }
        old.clear();
        assert_eq!(old.used_bytes(), 0, "every charge is refunded");
    }

    fn check(&mut self, device: usize) -> Result<(), String> {
        let Self { fleet, nodes, log, causes, .. } = self;
        with_timeline(fleet, &nodes.each_ref(), DEVICES[device], |timeline| {
            causes.extend(timeline.gaps.iter().map(|it| it.gap.cause));
            MessageDirection::BOTH
                .into_iter()
                .try_for_each(|direction| compare(log, fleet, (device, direction), timeline))
        })
    }
}

fn compare(
    log: &[Logged],
    fleet: &Fleet,
    (device, direction): (usize, MessageDirection),
    timeline: &DeviceTimeline<'_>,
) -> Result<(), String> {
    let node_name = |logged: &Logged| ["n1", "n2", "n3"][logged.node];
    let mut listed = Vec::new();
    for found in timeline.messages.iter().filter(|it| it.direction == direction) {
        let position = usize::from_be_bytes(found.message.topic.try_into().expect("the topic is whole"));
        let logged = &log[position];
        let is_true = (logged.device, logged.direction, node_name(logged)) == (device, direction, found.node)
            && found.message.payload_bytes as usize == logged.payload_bytes
            && found.message.payload.iter().all(|byte| *byte == 7);
        let is_allowed = logged.since == fleet.policy.since
            && (logged.may_keep_payload || found.message.payload.is_empty());
        if !is_true || !is_allowed || listed.last() >= Some(&position) || listed.len() == MESSAGES_MAX {
            return Err(format!("message {position} must not follow {listed:?}"));
        }
        listed.push(position);
    }
    // A full list vouches for everything after its oldest message.
    let first = if listed.len() == MESSAGES_MAX { listed[0] } else { 0 };
    let own =
        log.iter().enumerate().skip(first).filter(|(_, it)| (it.device, it.direction) == (device, direction));
    for (position, logged) in own.filter(|(position, _)| !listed.contains(position)) {
        let is_in_gap = timeline.gaps.iter().any(|it| {
            (it.node == node_name(logged) || it.gap.cause == GapCause::Off)
                && it.direction.is_none_or(|it| it == direction)
                && it.gap.until >= logged.at
        });
        if !is_in_gap {
            return Err(format!(
                "message {position} of {:?} is missing from {listed:?}: {:?}",
                logged.at, timeline.gaps
            ));
        }
    }
    Ok(())
}

#[test]
fn listed_messages_are_true_and_in_order_and_each_missing_one_lies_in_a_gap() {
    let mut causes = Vec::new();
    for seed in 0..60 {
        let budget_bytes = [1500, 20_000, 1 << 20][seed as usize % 3];
        let mut life = Life {
            random: StdRng::seed_from_u64(seed),
            fleet: Fleet::new(),
            budget_bytes,
            nodes: [(); 3].map(|()| Node::new(Some(budget_bytes))),
            connected: Default::default(),
            log: Vec::new(),
            causes: Vec::new(),
        };
        for step in 0..1000 {
            life.step();
            if step % 5 == 0 && life.fleet.policy.kept != KeptMessages::None {
                let device = life.random.random_range(0..DEVICES.len());
                assert_eq!(life.check(device), Ok(()), "seed {seed}, step {step}");
            }
        }
        causes.append(&mut life.causes);
    }
    for cause in [GapCause::Rate, GapCause::Memory, GapCause::Restart, GapCause::Off] {
        assert!(causes.contains(&cause), "no life has had a gap of the cause {cause:?}");
    }
}
