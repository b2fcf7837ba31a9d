//! Raises the pending alarms whose devices have sent nothing that ends them.
//!
//! A deadline alone proves nothing, because the message that ends the alarm may still be in the spool or in the queue.
//! So a *round* takes a time, waits until the rule has finished every message of one partition that was stored by
//! then, and only then raises what was due at that time.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::queue::{QueueAddress, QueueReport};
use rookery_engine::domain::timestamp::Timestamp;
use tokio::sync::Mutex;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::writer::AlarmWriter;
use crate::pace::now;

/// How long a message may take to be stored, and a node to resend its messages to a partition's new leader.
const ARRIVAL_WAIT: Duration = Duration::from_secs(3);
const DUE_POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs at most one round for each partition, so that one that lags delays no other. Never completes.
pub(super) async fn run(writer: &AlarmWriter) {
    // Rounds queue for the writer one at a time, which leaves every other turn to messages.
    let writing = Mutex::new(());
    let (mut rounds, mut busy) = (FuturesUnordered::new(), 0_u64);
    let mut polls = interval(DUE_POLL_INTERVAL);
    polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            Some::<u16>(partition) = rounds.next() => busy &= !(1_u64 << partition),
            _ = polls.tick() => {
                for round in due_rounds(writer, busy) {
                    busy |= 1 << round.partition;
                    rounds.push(round.run(&writing));
                }
            }
        }
    }
}

fn due_rounds(writer: &AlarmWriter, busy: u64) -> Vec<TimerRound<'_>> {
    let (catalog, at) = (&writer.host.environment.catalog, clock::now());
    let until = Timestamp::from_nanoseconds(at.nanoseconds.saturating_sub(ARRIVAL_WAIT.as_nanos() as u64));
    let mut led = writer.led();
    led.retain(|partition, since| busy >> partition & 1 == 0 && *since + ARRIVAL_WAIT <= now());
    if !catalog.may_expire() {
        return Vec::new();
    }
    catalog.read(|catalog| {
        led.retain(|partition, _| !catalog.due_alarms(&writer.output, *partition, (until, at), 1).is_empty());
    });
    led.into_iter().map(|(partition, led_since)| TimerRound { writer, partition, led_since, until }).collect()
}

struct TimerRound<'a> {
    writer: &'a AlarmWriter,
    partition: u16,
    led_since: Instant,
    /// The round raises the alarms that were due at this time.
    until: Timestamp,
}

impl TimerRound<'_> {
    /// Returns the partition. After a failure or a change of leader, the next round starts over.
    async fn run(self, writing: &Mutex<()>) -> u16 {
        let mut has_more = self.until_messages_finished().await.is_some();
        while has_more {
            let _turn = writing.lock().await;
            has_more = self.is_led()
                && self.writer.write(|draft| draft.add_timers(self.partition, self.until)).await == Ok(true);
        }
        self.partition
    }

    async fn until_messages_finished(&self) -> Option<()> {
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

    async fn pause(&self) -> Option<()> {
        sleep(PROGRESS_POLL_INTERVAL).await;
        self.is_led().then_some(())
    }

    fn is_led(&self) -> bool {
        self.writer.led().get(&self.partition) == Some(&self.led_since)
    }
}
