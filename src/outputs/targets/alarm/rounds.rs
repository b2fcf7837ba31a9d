//! Runs the work of a rule that no message starts: its timers and reviews.
//!
//! What the catalog shows proves nothing by itself, because the message that changes an alarm may still be in the spool
//! or in the queue. So a *round* first waits until the rule has finished the messages of its partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::queue::{QueueAddress, QueueReport};
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::draft::AlarmDraft;
use super::writer::{AlarmWriteError, AlarmWriter};
use super::{review, timers};
use crate::pace::now;
use crate::record::Renderer;

const DUE_POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How many reviews of a rule may hold results that they have yet to store.
const REVIEWS_MAX: usize = 4;

/// Runs at most one round of each kind for each partition, so that one that lags delays no other. Never completes.
pub(super) async fn run(writer: &AlarmWriter, renderer: &Arc<Renderer>) {
    let (writing, scanning) = (&Mutex::new(()), &Semaphore::new(REVIEWS_MAX));
    let (mut timer_rounds, mut busy_timers) = (FuturesUnordered::new(), 0_u64);
    let (mut review_rounds, mut busy_reviews) = (FuturesUnordered::new(), 0_u64);
    // Since when each partition's review has been due.
    let mut waiting = BTreeMap::<u16, Instant>::new();
    let status = writer.health.alarms.review_status();
    let mut polls = interval(DUE_POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some::<u16>(partition) = timer_rounds.next() => busy_timers &= !(1_u64 << partition),
            Some::<(u16, bool)>((partition, is_finished)) = review_rounds.next() => {
                busy_reviews &= !(1_u64 << partition);
                waiting.retain(|own, _| *own != partition || !is_finished);
            }
            _ = polls.tick() => {
                let led = writer.led();
                waiting.retain(|partition, _| led.contains_key(partition));
                let rounds = |busy: u64| {
                    let idle = led.iter().filter(move |(partition, _)| busy >> **partition & 1 == 0);
                    let round = |(&partition, &led_since)| AlarmRound { writer, writing, partition, led_since };
                    idle.map(round).collect::<Vec<_>>()
                };
                for (round, until) in timers::due(writer, rounds(busy_timers)) {
                    busy_timers |= 1 << round.partition;
                    timer_rounds.push(timers::run(round, until));
                }
                for (round, due) in review::due(writer, rounds(busy_reviews)) {
                    let partition = round.partition;
                    busy_reviews |= 1 << partition;
                    waiting.entry(partition).or_insert_with(now);
                    let reviewing = review::run(round, due, renderer, scanning);
                    review_rounds.push(reviewing.map(move |end| (partition, end.is_some())));
                }
                status.set_due_since(waiting.values().min().copied());
            }
        }
    }
}

/// One round for one partition. After a failure or a change of leader, the next round starts over.
pub(super) struct AlarmRound<'a> {
    pub writer: &'a AlarmWriter,
    /// Rounds queue for the writer one at a time, which leaves every other turn to messages.
    writing: &'a Mutex<()>,
    pub partition: u16,
    pub led_since: Instant,
}

impl AlarmRound<'_> {
    /// `None` if the node no longer leads the partition.
    pub async fn write<T>(
        &self,
        fill: impl Fn(&mut AlarmDraft<'_>) -> T,
    ) -> Option<Result<T, AlarmWriteError>> {
        let _turn = self.writing.lock().await;
        self.is_led().then_some(())?;
        Some(self.writer.write(fill).await)
    }

    /// Waits until the rule has finished every message of the partition that is stored by now.
    pub async fn until_messages_finished(&self) -> Option<()> {
        let environment = &self.writer.host.environment;
        let catalog = &environment.catalog;
        catalog.catch_up(None).await.ok()?;
        let newest = catalog.read(Catalog::newest_spooled);
        while catalog
            .read(|it| it.first_unconsumed(self.partition))
            .is_some_and(|first| Some(first) <= newest)
        {
            self.pause().await?;
        }
        environment.queues.catch_up(self.partition, environment.lease.epoch()?).await.ok()?;
        let mut queue = self.describe().await?;
        let end = queue.end_number;
        // The queue of a recreated partition can end before the noted position.
        while queue.head_number < end.min(queue.end_number) {
            self.pause().await?;
            queue = self.describe().await?;
        }
        Some(())
    }

    async fn describe(&self) -> Option<QueueReport> {
        let address = QueueAddress { partition: self.partition, queue: self.writer.output.id };
        self.writer.host.environment.queues.describe(&[address]).await.ok()?.pop()
    }

    /// `None` if the node no longer leads the partition.
    pub async fn pause(&self) -> Option<()> {
        sleep(PROGRESS_POLL_INTERVAL).await;
        self.is_led().then_some(())
    }

    fn is_led(&self) -> bool {
        self.writer.led().get(&self.partition) == Some(&self.led_since)
    }
}
