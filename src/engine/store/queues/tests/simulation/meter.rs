//! A persistent session that publishes with QoS 2 and few packet IDs. It may disconnect at any step of an exchange,
//! even when only some partitions have a message, and then retransmits its open exchanges to another node.

use std::sync::Arc;

use bytes::Bytes;
use rand::RngExt as _;

use super::checker::{History, Name, payload};
use super::clients::{PARTITIONS, Receivers};
use super::connection::{Applied, Connection};
use super::world::{Safeguard, World};
use crate::domain::queue::command::{QueueChange, QueueCommand};
use crate::domain::queue::once::{Numbering, PublishTag, SerialStatus};
use crate::domain::queue::{QueueAddress, QueuedMessage};
use crate::mqtt::qos::QoS;

const IDENTIFIERS: u16 = 4;

/// The node's progress with one message.
enum Stage {
    /// The node has not received the PUBLISH or PUBREL yet.
    Sent,
    Numbering(u64, Applied),
    /// One entry for each partition that was given the message.
    Appending(Vec<Applied>),
    Releasing(u64, Applied),
}

struct Exchange {
    identifier: u16,
    name: Name,
    /// Whether the client has the PUBREC.
    is_received: bool,
    stage: Stage,
}

pub(super) struct Meter {
    pub(super) connection: Option<Connection>,
    author: u32,
    published: u32,
    exchanges: Vec<Exchange>,
    numbering: Option<Numbering>,
}

impl Meter {
    pub(super) fn new(author: u32) -> Self {
        Self { connection: None, author, published: 0, exchanges: Vec::new(), numbering: None }
    }

    pub(super) fn resume(&mut self, connection: Option<Connection>) {
        self.exchanges.iter_mut().for_each(|exchange| exchange.stage = Stage::Sent);
        (self.connection, self.numbering) = (connection, None);
    }

    pub(super) fn is_idle(&self) -> bool {
        self.exchanges.is_empty()
    }

    pub(super) fn step(
        &mut self,
        world: &mut World,
        receivers: &Receivers,
        history: &mut History,
        is_busy: bool,
    ) {
        let Some(mut connection) = self.connection.take().filter(|it| !it.is_lost(world)) else { return };
        if self.numbering.is_none() {
            // Freeze the clock, so that only the stored state keeps the serials unique.
            self.numbering =
                connection.fetch().map(|page| Numbering::new(page.exchanges.unwrap_or_default().serials, 0));
        }
        // Packet IDs wrap around to 1, so that some reserved IDs are used and others never are.
        let next = (self.published % u32::from(IDENTIFIERS)) as u16 + 1;
        let free = Some(next).filter(|free| self.exchanges.iter().all(|it| it.identifier != *free));
        if let Some(identifier) = free.filter(|_| is_busy && world.chance.random_ratio(1, 10)) {
            self.published += 1;
            let name = (self.author, self.published);
            self.exchanges.push(Exchange { identifier, name, is_received: false, stage: Stage::Sent });
        }
        if let Some(numbering) = &mut self.numbering {
            // Packets are handled in their order.
            let mut is_next = true;
            self.exchanges.retain_mut(|exchange| {
                let is_open = !is_next || exchange.advance(world, &connection, numbering, receivers);
                history.acknowledged.extend(exchange.is_received.then_some(exchange.name));
                is_next &= exchange.is_received
                    || matches!(&exchange.stage, Stage::Appending(it) if it.len() == usize::from(PARTITIONS));
                is_open
            });
        }
        match is_busy && world.chance.random_ratio(1, 60) {
            true => drop(connection.close(world)),
            false => self.connection = Some(connection),
        }
    }
}

impl Exchange {
    /// Takes one step. Returns whether the exchange is still open.
    fn advance(
        &mut self,
        world: &World,
        connection: &Connection,
        numbering: &mut Numbering,
        receivers: &Receivers,
    ) -> bool {
        let (identifier, attached) = (self.identifier, connection.attached);
        let numbered = if self.is_received { SerialStatus::Unassigned } else { numbering.find(identifier) };
        match (&mut self.stage, numbered) {
            (Stage::Sent, _) if self.is_received => {
                let release = QueueChange::Release { connection: attached, identifiers: vec![identifier] };
                let release = numbering.release(identifier).then_some(release);
                let reserved = numbering.reserve();
                let reservation = reserved.map(|(first_serial, next)| QueueChange::Receive {
                    connection: attached,
                    first_serial,
                    identifiers: vec![next],
                });
                let applied = connection.change(release.into_iter().chain(reservation).collect());
                self.stage = Stage::Releasing(reserved.map_or(0, |(serial, _)| serial + 1), applied);
            }
            (Stage::Sent, SerialStatus::Unassigned) => {
                let (first_serial, identifiers) = numbering.number([identifier].into_iter());
                let receive = QueueChange::Receive { connection: attached, first_serial, identifiers };
                self.stage = Stage::Numbering(first_serial + 1, connection.change(vec![receive]));
            }
            (Stage::Numbering(end, applied), _) if applied.is_done() => {
                numbering.recorded(*end);
                self.stage = Stage::Sent;
            }
            (Stage::Sent, SerialStatus::Pending) => {}
            (Stage::Sent, _) => self.stage = Stage::Appending(Vec::new()),
            (Stage::Appending(given), SerialStatus::Committed(serial, lowest))
                if given.len() < usize::from(PARTITIONS) =>
            {
                let session = world.catalog.persistent_session_of(connection.id).unwrap();
                let tag = PublishTag { publisher: QueueAddress::of(session).unwrap(), serial, lowest };
                let (partition, payload) = (given.len() as u16, payload(self.name, 0));
                let message =
                    QueuedMessage::new(world.now(), "live".into(), QoS::ExactlyOnce, Bytes::new(), payload);
                let once = (!world.lacks(Safeguard::Serials)).then_some(QueueCommand::Once(tag, 2));
                let commands =
                    once.into_iter().chain(receivers.appends(partition, self.name.0, &Arc::new(message)));
                given.push(connection.submit(partition, commands.collect()));
            }
            (Stage::Appending(given), _) if given.iter().all(Applied::is_done) => {
                (self.is_received, self.stage) = (true, Stage::Sent);
            }
            (Stage::Releasing(end, applied), _) if applied.is_done() => {
                numbering.recorded(*end);
                return false;
            }
            (Stage::Numbering(..) | Stage::Appending(_) | Stage::Releasing(..), _) => {}
        }
        true
    }
}
