//! Submits a shard's commands to the partitions, as one batch per partition at the end of each turn.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use rookery_thresholds::Threshold;

use super::batches::{PartitionBatch, QueueShortage, Queueing};
use super::frame::SharedPayload;
use super::inbox::{Control, Recorded};
use super::outbox::Outbox;
use super::pause::PauseReason;
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, OutboxSlot, PendingSlot};
use crate::actors::close::CloseReason;
use crate::actors::message::route::QueuedRoute;
use crate::domain::queue::command::{QueueChange, QueueCommand, appended_bytes};
use crate::domain::queue::copies::{appends, each_partition, of_outputs, partitions_of};
use crate::domain::queue::ledger::DropReason;
use crate::domain::queue::once::PublishTag;
use crate::domain::queue::{QueueAddress, QueueId, QueuedMessage};
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;
use crate::store::Urgency;
use crate::store::queues::{PartitionLoad, Queues};

/// A batch is submitted before the end of the turn when its messages have this many bytes.
const BATCH_BYTES: Threshold = Threshold::new(128 * 1024, 512);
/// A batch of this size is worth a commit of its own.
const DEFERRED_BYTES_MAX: Threshold = Threshold::new(16 * 1024, 128);
/// Acknowledgements are batched for this long, because each batch is a log entry. If the node fails, the messages
/// acknowledged in this time are redelivered.
const PROGRESS_WAIT: Duration = Duration::from_millis(100);
/// At most this many withheld connections are closed per tick, so that a fleet does not reconnect all at once.
const RELEASED_PER_TICK: usize = 500;

/// The publisher of a queued message.
#[derive(Debug, Clone, Copy)]
pub struct QueuePublisher<'a> {
    /// The partition in which shared subscriptions and outputs get the message.
    pub home: u16,
    /// The epoch of this node.
    pub epoch: u64,
    /// The publisher's persistent session, and when the connection attached to the session.
    pub session: Option<(SessionId, Stamp)>,
    /// The deduplication tag of a QoS 2 message that the client may resend.
    pub tag: Option<&'a PublishTag>,
}

impl ShardState {
    /// From now on messages for persistent sessions go to `queues`.
    pub fn use_queues(&mut self, queues: &Queues) {
        self.queueing.queues.get_or_insert_with(|| queues.clone());
    }

    /// Schedules [`Self::finish_queueing`] for the end of the turn.
    pub(super) fn wake_queueing(&mut self) {
        self.queueing.is_due = true;
        self.wake_flusher();
    }

    pub(super) fn batch(&mut self, partition: u16, epoch: u64, urgency: Urgency) -> &mut PartitionBatch {
        if self.queueing.epoch != epoch {
            self.submit_batches();
            self.queueing.epoch = epoch;
            // The barriers of an earlier epoch never complete.
            self.queueing.draining = 0;
        }
        self.wake_queueing();
        let batch = self.queueing.batches.entry(partition).or_default();
        batch.urgency = batch.urgency.max(urgency);
        batch
    }

    /// Counts a connection's queued or stored message, and returns how soon the message must be committed.
    pub fn publish_urgency(&mut self, publisher: LocalSlot) -> Urgency {
        let now = self.time();
        self.get(publisher).map_or(Urgency::Immediate, |outbox| outbox.pace.urgency(now))
    }

    /// Adds a message to the queues of its route. Returns how many times `pending` will be settled.
    pub fn queue_message(
        &mut self,
        route: &QueuedRoute,
        message: &Arc<QueuedMessage>,
        publisher: &QueuePublisher<'_>,
        pending: PendingSlot,
    ) -> u16 {
        let QueuePublisher { home, epoch, session, tag } = *publisher;
        let (origin, attached) = session.unzip();
        let urgency = self.publish_urgency(pending.target);
        let mut partitions = 0_u64;
        for partition in each_partition(partitions_of(&route.copies, home)) {
            let mut appends = appends(&route.copies, partition, home, message, origin).peekable();
            if appends.peek().is_none() {
                continue;
            }
            let PartitionBatch { batch, bytes, pending: awaited, .. } = self.batch(partition, epoch, urgency);
            // The partition keeps the publisher's serials for as long as the catalog has the publisher's session.
            batch.stamp = batch.stamp.max(route.stamp).max(attached.unwrap_or_default());
            let first = batch.commands.len();
            batch.commands.extend(appends);
            *bytes += appended_bytes(&batch.commands[first..]);
            route.allowance.charge(message.bytes());
            if let Some(tag) = tag {
                batch.commands.insert(first, QueueCommand::Once(*tag, (batch.commands.len() - first) as u32));
            }
            awaited.push(pending);
            partitions |= 1 << partition;
            if *bytes >= BATCH_BYTES.get() {
                self.submit_batch(partition);
            }
        }
        if let Some(outbox) = self.get(pending.target) {
            let state = outbox.acknowledgements();
            state.partitions = partitions | state.awaited_partitions();
        }
        partitions.count_ones() as u16
    }

    /// Adds a message to the queues of the outputs on its route, without waiting for the commit.
    pub fn queue_for_outputs(
        &mut self,
        route: &QueuedRoute,
        message: &Arc<QueuedMessage>,
        home: u16,
        epoch: u64,
    ) {
        let PartitionBatch { batch, bytes, .. } = self.batch(home, epoch, Urgency::Deferrable);
        batch.stamp = batch.stamp.max(route.stamp);
        batch.commands.extend(appends(of_outputs(&route.copies), home, home, message, None));
        route.allowance.skip_full_outputs(&mut batch.commands);
        *bytes += message.bytes();
        route.allowance.charge(message.bytes());
        if *bytes >= BATCH_BYTES.get() {
            self.submit_batch(home);
        }
    }

    /// Adds a rejected message to the queues of these alarm rules, without waiting for the commit.
    pub fn queue_for_alarm_rules(
        &mut self,
        route: &QueuedRoute,
        rules: Vec<QueueId>,
        message: Arc<QueuedMessage>,
        (home, epoch): (u16, u64),
    ) {
        let PartitionBatch { batch, bytes, .. } = self.batch(home, epoch, Urgency::Deferrable);
        batch.stamp = batch.stamp.max(route.stamp);
        *bytes += message.bytes();
        route.allowance.charge(message.bytes());
        batch.commands.push(QueueCommand::Append(rules, message));
        if *bytes >= BATCH_BYTES.get() {
            self.submit_batch(home);
        }
    }

    /// Makes `pending` wait until the earlier messages of its connection are committed. Returns how many times
    /// `pending` will be settled.
    pub fn after_queued(&mut self, pending: PendingSlot) -> u16 {
        let Some(outbox) = self.get(pending.target) else { return 0 };
        let epoch = outbox.link.as_ref().map_or(0, |link| link.epoch.get());
        let partitions = outbox.acknowledgements.as_ref().map_or(0, |state| state.awaited_partitions());
        for partition in each_partition(partitions) {
            self.batch(partition, epoch, Urgency::Immediate).pending.push(pending);
        }
        partitions.count_ones() as u16
    }

    /// Whether a connection has messages that may not be committed yet. If so, it is resumed once they are.
    pub(super) fn waits_for_queues(&mut self, slot: OutboxSlot) -> bool {
        let Some(Outbox { acknowledgements: Some(state), link: Some(link), .. }) = self.get(slot.into())
        else {
            return false;
        };
        state.partitions = state.awaited_partitions();
        let (partitions, end, epoch) = (state.partitions, state.next_pending(), link.epoch.get());
        for partition in each_partition(partitions) {
            self.batch(partition, epoch, Urgency::Immediate)
                .recorded
                .push((slot.into(), Recorded::Messages { partition, end }));
        }
        partitions != 0
    }

    /// Ends one partition's part of [`Self::waits_for_queues`], unless the connection has published since.
    fn messages_committed(&mut self, target: LocalSlot, partition: u16, end: u32) {
        if let Some(Outbox { acknowledgements: Some(state), link: Some(link), .. }) = self.get(target)
            && state.next_pending() == end
        {
            state.partitions &= !(1 << partition);
            if state.partitions == 0 {
                link.resume(PauseReason::EarlierMessages);
            }
        }
    }

    /// Resumes a paused connection when a batch of this shard is applied. The congestion may come from other shards, so
    /// an empty batch waits behind their commands. A space that is only over its rate is resumed by the next tick.
    pub fn wait_for_partition(&mut self, slot: OutboxSlot, partition: u16, epoch: u64) {
        self.queueing.paused.push(slot.into());
        let is_congested =
            self.queueing.queues.as_ref().is_some_and(|it| it.load(partition) == PartitionLoad::Congested);
        if is_congested && (self.queueing.draining >> partition & 1 == 0 || self.queueing.epoch != epoch) {
            self.batch(partition, epoch, Urgency::Immediate)
                .recorded
                .push((slot.into(), Recorded::Drained(partition)));
            self.queueing.draining |= 1 << partition;
        }
    }

    /// Stops accepting and acknowledging the connection's messages for queues. When the shortage is over,
    /// the connection is closed, so that the client resends those messages.
    pub fn withhold(&mut self, slot: OutboxSlot, shortage: QueueShortage) {
        self.queueing.withheld.insert(slot.into(), shortage);
    }

    /// Whether [`Self::withhold`] was called for the connection.
    pub fn is_withheld(&self, slot: OutboxSlot) -> bool {
        self.queueing.withheld.contains_key(&slot.into())
    }

    /// Whether the connection is withheld because an output was full.
    pub fn is_withheld_for_output(&self, slot: OutboxSlot) -> bool {
        self.queueing.withheld.get(&slot.into()).is_some_and(|shortage| shortage.output.is_some())
    }

    /// Sends a queued message with QoS 0.
    ///
    /// # Errors
    /// [`DropReason::TooLarge`] if the packet exceeds the client's Maximum Packet Size.
    pub fn deliver_queued_plain(
        &mut self,
        target: LocalSlot,
        head: &[u8],
        payload: &SharedPayload,
    ) -> Result<(), DropReason> {
        self.check_packet_size(target, head.len() + payload.as_ref().map_or(0, |payload| payload.len()))?;
        self.deliver_plain(target, head, payload);
        Ok(())
    }

    pub(super) fn check_packet_size(&mut self, target: LocalSlot, bytes: usize) -> Result<(), DropReason> {
        let fits = self.get(target).is_none_or(|outbox| bytes <= outbox.packet_bytes_max as usize);
        if fits {
            return Ok(());
        }
        self.trace_too_large(target, bytes);
        Err(DropReason::TooLarge)
    }

    /// Counts a queued message that is dropped instead of sent. With a ledger, the leader updates the queue metrics.
    #[cold]
    pub(super) fn count_unsent(&self, reason: DropReason, has_ledger: bool) {
        let counters = &self.handle().counters;
        counters.messages_dropped_expired.add(u64::from(reason == DropReason::Expired));
        counters.messages_dropped_too_large.add(u64::from(reason == DropReason::TooLarge));
        if let Some(queues) = self.queueing.queues.as_ref().filter(|_| !has_ledger) {
            queues.metrics().count_drop(reason, 1);
        }
    }

    /// Counts a queued message as dropped, before its PUBACK or PUBREC with an error code is handled.
    #[cold]
    pub fn reject_queued(&mut self, target: LocalSlot, packet_identifier: u16) {
        let now = self.time();
        if let Some(fed) = self.get(target).and_then(|outbox| outbox.feed.as_mut()) {
            fed.feed.reject(packet_identifier, now);
        }
        self.persistent_shared_subscriptions().reject(target, packet_identifier);
    }

    /// Schedules [`Self::report_progress`] after [`PROGRESS_WAIT`].
    pub(super) fn schedule_progress_report(&mut self) {
        if !mem::replace(&mut self.queueing.is_progress_timed, true) {
            let handle = Arc::clone(&self.shards[usize::from(self.number)]);
            actix_rt::spawn(async move {
                tokio::time::sleep(PROGRESS_WAIT).await;
                handle.control(Control::ReportProgress);
            });
        }
    }

    /// Reports the acknowledgements of all clients to their queues.
    pub(super) fn report_progress(&mut self) {
        self.queueing.is_progress_timed = false;
        mem::take(&mut self.queueing.progress)
            .into_iter()
            .for_each(|target| self.feeds().report(target, Urgency::Background));
        self.feeds().send_cancellations();
        self.persistent_shared_subscriptions().report();
    }

    /// Serves the shared subscriptions and submits all batches, at the end of the turn.
    #[inline(never)]
    pub(super) fn finish_queueing(&mut self) {
        self.persistent_shared_subscriptions().serve();
        mem::take(&mut self.queueing.urgent)
            .into_iter()
            .for_each(|target| self.feeds().report(target, Urgency::Immediate));
        self.submit_batches();
        self.queueing.is_due = !self.groups.due.is_empty();
    }

    pub(super) fn change_queue(
        &mut self,
        address: QueueAddress,
        epoch: u64,
        change: QueueChange,
        urgency: Urgency,
    ) {
        let command = QueueCommand::Change(address.queue, change);
        self.batch(address.partition, epoch, urgency).batch.commands.push(command);
    }

    fn submit_batches(&mut self) {
        while let Some(&partition) = self.queueing.batches.keys().next() {
            self.submit_batch(partition);
        }
    }

    fn submit_batch(&mut self, partition: u16) {
        let Queueing { queues, epoch, batches, .. } = &mut self.queueing;
        let (Some(PartitionBatch { batch, bytes, urgency, pending, recorded }), Some(queues)) =
            (batches.remove(&partition), queues)
        else {
            return;
        };
        let urgency = if bytes >= DEFERRED_BYTES_MAX.get() { Urgency::Immediate } else { urgency };
        if pending.is_empty() && recorded.is_empty() {
            return queues.submit(partition, *epoch, &batch, urgency);
        }
        let handle = Arc::clone(&self.shards[usize::from(self.number)]);
        queues.submit_awaited(partition, *epoch, &batch, urgency, move || {
            handle.control(Control::Queued(pending, recorded))
        });
    }

    /// Completes everything that waited for a batch that is now applied.
    pub(super) fn queued(&mut self, pending: Vec<PendingSlot>, recorded: Vec<(LocalSlot, Recorded)>) {
        for (target, recorded) in recorded {
            match recorded {
                Recorded::Report(report) => self.feeds().send_releases(target, report),
                Recorded::Serials(end) => self.serials().serials_recorded(target, end),
                Recorded::Refusal(serial) => self.serials().refusal_recorded(target, serial),
                Recorded::Messages { partition, end } => self.messages_committed(target, partition, end),
                Recorded::Drained(partition) => self.queueing.draining &= !(1 << partition),
            }
        }
        pending.into_iter().for_each(|pending| self.settle(pending));
        self.resume_paused();
    }

    fn resume_paused(&mut self) {
        let paused = mem::take(&mut self.queueing.paused);
        self.resume_each(paused, PauseReason::Partition);
    }

    /// Rechecks the connections that wait for partitions.
    pub(super) fn tick_queueing(&mut self) {
        self.resume_paused();
        let mut withheld = mem::take(&mut self.queueing.withheld);
        let mut released = 0;
        withheld.retain(|target, shortage| {
            let lasts = self.queueing.queues.as_ref().is_some_and(|queues| shortage.lasts(queues));
            let Some(link) = self.get(*target).and_then(|outbox| outbox.link.as_ref()) else { return false };
            if !lasts && released < RELEASED_PER_TICK {
                let what = if shortage.output.is_some() {
                    "the backlog of an output"
                } else {
                    "the disk of a queue"
                };
                released +=
                    usize::from(link.request_close(CloseReason::NotStored(format!("{what} was full"))));
            }
            true
        });
        self.queueing.withheld = withheld;
    }
}
