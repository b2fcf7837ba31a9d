//! A member of a persistent shared subscription, and its node's consumer. It joins, leaves, and sometimes stalls.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use rand::RngExt as _;

use super::checker::{History, Name, name};
use super::clients::PARTITIONS;
use super::world::World;
use crate::domain::queue::QueueId;
use crate::domain::queue::command::{QueueBatch, QueueCommand};
use crate::domain::queue::feed::QueuePage;
use crate::domain::queue::shared_subscription_feed::{SharedQueuePosition, SharedSubscriptionFeed};
use crate::domain::stamp::Stamp;
use crate::store::Urgency;
use crate::store::queues::PendingRequest;

const IN_FLIGHT_MAX: usize = 8;

pub(super) struct Worker {
    node: u32,
    group: QueueId,
    feed: SharedSubscriptionFeed,
    requests: BTreeMap<u16, PendingRequest>,
    pages: Arc<Mutex<Vec<(u16, u64, QueuePage)>>>,
    in_flight: VecDeque<(SharedQueuePosition, Name)>,
    is_stalled: bool,
    has_left: bool,
}

impl Worker {
    pub(super) fn new(world: &mut World, node: u32, group: QueueId) -> Option<Self> {
        let epoch = world.serving(node)?.1;
        let feed = SharedSubscriptionFeed::new(group, PARTITIONS, world.chance.random(), epoch);
        let (requests, pages, in_flight) = Default::default();
        Some(Self { node, group, feed, requests, pages, in_flight, is_stalled: false, has_left: false })
    }

    /// Returns whether the worker is still active.
    pub(super) fn step(&mut self, world: &mut World, history: &mut History, is_busy: bool) -> bool {
        let epoch = self.feed.epoch();
        let serving = world.serving(self.node).filter(|(_, serving)| *serving == epoch);
        let Some(queues) = serving.map(|(process, _)| process.queues.clone()) else { return false };
        self.pages
            .lock()
            .drain(..)
            .for_each(|(partition, sequence, page)| self.feed.take(partition, sequence, page));
        self.is_stalled = is_busy && self.is_stalled != world.chance.random_ratio(1, 300);
        self.has_left |= is_busy && world.chance.random_ratio(1, 500);
        // A message is done only once the worker acknowledges it, which happens in random order.
        let done = (!self.is_stalled).then(|| world.chance.random_range(0..=self.in_flight.len()));
        if let Some((place, name)) = done.and_then(|position| self.in_flight.remove(position)) {
            history.worked.insert(name);
            self.feed.acknowledge(place);
        }
        if self.has_left {
            self.in_flight.drain(..).for_each(|(place, _)| self.feed.give_back(place));
        }
        while let Some((place, message)) =
            (!self.has_left && self.in_flight.len() < IN_FLIGHT_MAX).then(|| self.feed.pop()).flatten()
        {
            self.in_flight.push_back((place, name(&message.payload)));
        }
        if world.chance.random_ratio(1, 25) {
            self.feed.return_waiting();
            for (partition, change) in self.feed.report() {
                let commands = vec![QueueCommand::Change(self.group, change)];
                queues.submit(
                    partition,
                    epoch,
                    &QueueBatch { stamp: Stamp::default(), commands },
                    Urgency::Background,
                );
            }
        }
        let room = (!self.has_left).then_some(IN_FLIGHT_MAX - self.in_flight.len());
        for (partition, take) in self.feed.requests(room, false) {
            let (pages, sequence) = (Arc::clone(&self.pages), take.sequence);
            let on_page =
                move |page: Option<QueuePage>| pages.lock().push((partition, sequence, page.unwrap()));
            self.requests.insert(partition, queues.take(partition, take, on_page));
        }
        !self.has_left || !self.feed.is_settled()
    }
}
