//! Keeps a stored message that has waited in a node from replacing a later write.
//!
//! Writes of a topic are ordered by the cluster time at which a node received them. That also orders a client's own
//! messages, and two bursts that wait on different nodes. The log index only guards against a step of that time.

use super::write_order::{Delay, Moment, YieldsTo};
use crate::domain::catalog::command::{LogPosition, SetPermanent};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::mqtt::qos::QoS;

impl Catalog {
    /// Stores a message with the time of its arrival, unless it yields to a later write.
    pub(in crate::domain::catalog) fn store_delayed(
        &mut self,
        position: LogPosition,
        message: SetPermanent,
        Delay { arrival, yields_to }: Delay,
        events: &mut Vec<Event>,
    ) -> Result<(), Rejection> {
        let last_write = || match self.messages.get(&message.space, &message.topic) {
            Some(stored) => (yields_to == YieldsTo::Any || stored.qos != QoS::AtMostOnce)
                .then_some(Moment { index: stored.index, at: stored.at }),
            None => self.messages.cleared.last_write(&message.space, &message.topic),
        };
        if yields_to != YieldsTo::Nothing
            && let Some(written) = last_write()
            && written.at > arrival.at
            && written.index > arrival.index
        {
            return Err(Rejection::OtherVersion { given: arrival.index, current: written.index });
        }
        self.set_permanent_as_of(position, arrival.at, message, events)
    }
}
