//! A QoS 2 subscriber that may disconnect at any step of an exchange, and reconnects to other nodes.

use std::collections::{BTreeSet, VecDeque};

use rand::RngExt as _;

use super::checker::{Receipt, name};
use super::connection::{Applied, Connection};
use super::world::{Safeguard, World};
use crate::domain::queue::feed::FeedStep;
use crate::domain::window::Answer;
use crate::mqtt::qos::QoS;

const IN_FLIGHT_MAX: usize = 50;

#[derive(Default)]
pub(super) struct Consumer {
    pub(super) connection: Option<Connection>,
    /// Client session state that survives reconnects: the packet IDs that await a PUBREL.
    unreleased: BTreeSet<u16>,
    /// Acknowledgements in flight to the node.
    answers: VecDeque<(u16, Answer)>,
    reports: VecDeque<(u64, Applied)>,
}

impl Consumer {
    pub(super) fn resume(&mut self, connection: Option<Connection>) {
        (self.connection, self.answers, self.reports) = (connection, VecDeque::new(), VecDeque::new());
    }

    pub(super) fn is_idle(&self) -> bool {
        self.connection
            .as_ref()
            .is_some_and(|it| it.feed.in_flight_messages() == 0 && !it.feed.has_unreported())
            && self.unreleased.is_empty()
    }

    pub(super) fn step(&mut self, world: &mut World, receipts: &mut Vec<Receipt>, is_busy: bool) {
        let Some(mut connection) = self.connection.take().filter(|it| !it.is_lost(world)) else { return };
        connection.fetch().into_iter().for_each(|page| connection.feed.take(page));
        let mut released = Vec::new();
        let is_recorded =
            |(_, applied): &mut (u64, Applied)| applied.is_done() || world.lacks(Safeguard::Receipt);
        while let Some((report, _)) = self.reports.pop_front_if(is_recorded) {
            released.extend(connection.feed.recorded(report));
        }
        while let Some(step) = connection.feed.step(IN_FLIGHT_MAX) {
            let next = match step {
                FeedStep::Publish(next) => next,
                FeedStep::Release(identifier) => {
                    released.push(identifier);
                    continue;
                }
            };
            connection.feed.advance(&next, true);
            let (identifier, is_exactly_once) =
                (next.packet_identifier, next.message.qos == QoS::ExactlyOnce);
            if !is_exactly_once || self.unreleased.insert(identifier) {
                let (number, name) = (connection.feed.sent_below() - 1, name(&next.message.payload));
                receipts.push(Receipt { number, name, is_repeated: next.is_repeated, is_exactly_once });
            }
            self.answers.push_back((
                identifier,
                if is_exactly_once { Answer::Received } else { Answer::Acknowledged },
            ));
        }
        for identifier in released {
            self.unreleased.remove(&identifier);
            self.answers.push_back((identifier, Answer::Completed));
        }
        for (identifier, answer) in self.answers.drain(..world.chance.random_range(0..=self.answers.len())) {
            assert_eq!(connection.feed.answered(identifier, answer), Ok(false));
        }
        if is_busy && world.chance.random_ratio(1, 400) {
            connection.close(world);
            return;
        }
        if connection.feed.is_urgent() || connection.feed.has_unreported() && world.chance.random_ratio(1, 25)
        {
            let report = connection.feed.report();
            let applied = connection.change(report.changes);
            self.reports.extend(report.awaited.map(|report| (report, applied)));
        }
        self.connection = Some(connection);
    }
}
