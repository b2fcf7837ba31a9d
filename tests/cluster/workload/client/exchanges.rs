//! A workload client's QoS 2 state across connections, and the steps at which it disconnects.

use std::sync::atomic::Ordering;

use rookery_harness::packet::{self, Message, PUBCOMP, PUBREC, PUBREL};

use super::Session;
use crate::history::{Deed, MessageNumber};

/// Where in an exchange a client vanishes. What it has read last is lost with the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Breakpoint {
    PublishSent,
    PubrecRead,
    PubrelSent,
    PubcompRead,
    PublishRead,
    PubrecSent,
    PubrelRead,
    PubcompSent,
}

impl Breakpoint {
    pub const OF_PUBLISHERS: [Self; 4] =
        [Self::PublishSent, Self::PubrecRead, Self::PubrelSent, Self::PubcompRead];
    pub const OF_SUBSCRIBERS: [Self; 4] =
        [Self::PublishRead, Self::PubrecSent, Self::PubrelRead, Self::PubcompSent];
}

/// A message of QoS 2 whose PUBCOMP has not come.
#[derive(Clone, Debug)]
pub struct Exchange {
    number: MessageNumber,
    message: Message,
    has_pubrec: bool,
}

impl Exchange {
    pub fn identifier(&self) -> u16 {
        self.message.packet_identifier
    }
}

impl Session<'_> {
    /// Sends a new message. It takes the lowest free identifier, so a server that forgets a PUBREL loses the next one.
    pub(super) async fn begin_exchange(
        &mut self,
        number: MessageNumber,
        message: Message,
    ) -> Result<(), Deed> {
        self.next_identifier = 1;
        let message = Message { packet_identifier: self.identifier(), ..message };
        let bytes = message.encode();
        self.memory.exchanges.push(Exchange { number, message, has_pubrec: false });
        self.shared.unacknowledged.fetch_add(1, Ordering::Relaxed);
        self.send(&bytes).await?;
        self.pass(Breakpoint::PublishSent)
    }

    /// Repeats the last packet of each open exchange, in their order (MQTT-4.4.0-1).
    pub(super) async fn resume_exchanges(&mut self) -> Result<(), Deed> {
        for Exchange { number, message, has_pubrec } in self.memory.exchanges.clone() {
            if has_pubrec {
                self.send(&packet::acknowledgement(PUBREL, message.packet_identifier)).await?;
            } else {
                self.note(Deed::Repeating(number));
                self.send(&Message { duplicate: true, ..message }.encode()).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn take_pubrec(&mut self, identifier: u16) -> Result<(), Deed> {
        self.pass(Breakpoint::PubrecRead)?;
        let place = self.place_of(identifier, false);
        self.memory.exchanges[place].has_pubrec = true;
        self.note(Deed::Acknowledged(self.memory.exchanges[place].number));
        self.send(&packet::acknowledgement(PUBREL, identifier)).await?;
        self.pass(Breakpoint::PubrelSent)
    }

    pub(super) fn take_pubcomp(&mut self, identifier: u16) -> Result<(), Deed> {
        self.pass(Breakpoint::PubcompRead)?;
        self.end_exchange(identifier, true);
        Ok(())
    }

    /// By PUBCOMP, or before any PUBREC by a refusal.
    pub(super) fn end_exchange(&mut self, identifier: u16, has_pubrec: bool) {
        let place = self.place_of(identifier, has_pubrec);
        self.memory.exchanges.remove(place);
        self.shared.unacknowledged.fetch_sub(1, Ordering::Relaxed);
    }

    pub(super) async fn send_pubrec(&mut self, identifier: u16) -> Result<(), Deed> {
        self.send(&packet::acknowledgement(PUBREC, identifier)).await?;
        self.pass(Breakpoint::PubrecSent)
    }

    pub(super) async fn take_pubrel(&mut self, identifier: u16) -> Result<(), Deed> {
        self.pass(Breakpoint::PubrelRead)?;
        self.note(Deed::Released(identifier));
        self.send(&packet::acknowledgement(PUBCOMP, identifier)).await?;
        self.pass(Breakpoint::PubcompSent)
    }

    fn place_of(&self, identifier: u16, has_pubrec: bool) -> usize {
        let is_meant =
            |exchange: &Exchange| (exchange.identifier(), exchange.has_pubrec) == (identifier, has_pubrec);
        let place = self.memory.exchanges.iter().position(is_meant);
        place.unwrap_or_else(|| panic!("{} expects no such answer for {identifier}", self.script.client_id))
    }
}
