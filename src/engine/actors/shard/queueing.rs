//! From a shard to the partitions: commands are collected during a turn, and each partition gets one batch at its end.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::batches::{PartitionBatch, Queueing};
use super::inbox::Control;
use super::state::ShardState;
use crate::actors::address::slot::{OutboxSlot, PendingSlot};
use crate::actors::close::CloseReason;
use crate::domain::queue::command::{QueueChange, QueueCommand};
use crate::domain::queue::copies::QueueCopy;
use crate::domain::queue::feed::FeedProgress;
use crate::domain::queue::{QueueAddress, QueuedMessage};
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;
use crate::store::queues::{PartitionLoad, Queues};

/// A batch is submitted before the end of the turn when its messages have this many bytes.
const BATCH_BYTES: usize = 128 * 1024;
/// Acknowledgements wait this long for more, because each batch is an entry of a log. So many may be lost with a node.
const PROGRESS_WAIT: Duration = Duration::from_millis(100);

impl ShardState {
    /// From now on messages for persistent sessions go to `queues`.
    pub fn use_queues(&mut self, queues: &Queues) {
        self.queueing.queues.get_or_insert_with(|| queues.clone());
    }

    fn batch(&mut self, partition: u16, epoch: u64) -> &mut PartitionBatch {
        if self.queueing.epoch != epoch {
            self.submit_batches();
            self.queueing.epoch = epoch;
        }
        self.wake_flusher();
        self.queueing.batches.entry(partition).or_default()
    }

    /// Adds a message of the client of `origin` to queues, which are known at `stamp`. Returns how many times `pending`
    /// will be settled.
    pub fn queue_message(
        &mut self,
        (copies, stamp): (&[QueueCopy], Stamp),
        (message, origin): (&Arc<QueuedMessage>, Option<SessionId>),
        pending: PendingSlot,
        epoch: u64,
    ) -> u16 {
        let mut partitions = 0_u64;
        for of_partition in copies.chunk_by(|one, other| one.partition == other.partition) {
            let partition = of_partition[0].partition;
            let mut appends = of_partition.iter().filter_map(|copy| copy.append(message, origin)).peekable();
            while let Some(append) = appends.next() {
                let batch = self.batch(partition, epoch);
                batch.batch.stamp = batch.batch.stamp.max(stamp);
                batch.bytes += append.bytes();
                batch.batch.commands.push(append);
                batch.pending.extend(appends.peek().is_none().then_some(pending));
                partitions |= 1 << partition;
                if batch.bytes >= BATCH_BYTES {
                    self.submit_batch(partition);
                }
            }
        }
        if let Some(outbox) = self.get(pending.target) {
            let state = outbox.acknowledgements();
            state.partitions = partitions | state.awaited_partitions();
        }
        partitions.count_ones() as u16
    }

    /// Has `pending` settled when the messages of its connection are in their queues. Returns how many times.
    pub fn after_queued(&mut self, pending: PendingSlot) -> u16 {
        let Some(outbox) = self.get(pending.target) else { return 0 };
        let epoch = outbox.link.as_ref().map_or(0, |link| link.epoch.get());
        let partitions = outbox.acknowledgements.as_ref().map_or(0, |state| state.awaited_partitions());
        for partition in (0..u64::BITS as u16).filter(|partition| partitions >> partition & 1 == 1) {
            self.batch(partition, epoch).pending.push(pending);
        }
        partitions.count_ones() as u16
    }

    /// Whether messages of a connection may not be in their queues yet. If so, it is resumed when that may have
    /// changed.
    pub(super) fn waits_for_queues(&mut self, slot: OutboxSlot) -> bool {
        let Some(state) = self.get(slot.into()).and_then(|outbox| outbox.acknowledgements.as_mut()) else {
            return false;
        };
        state.partitions = state.awaited_partitions();
        let waits = state.partitions != 0;
        if waits {
            self.wait_for_partitions(slot);
        }
        waits
    }

    /// The connection is not read until a batch of this shard is applied, or until the next tick.
    pub fn wait_for_partitions(&mut self, slot: OutboxSlot) {
        self.queueing.paused.push(slot.into());
    }

    /// Messages of the connection for queues are neither taken nor answered from now on. When the partition has room
    /// again, the connection is closed, so that the client repeats them.
    pub fn withhold(&mut self, slot: OutboxSlot, partition: u16) {
        self.queueing.withheld.insert(slot.into(), partition);
    }

    /// Whether [`Self::withhold`] was called for the connection.
    pub fn is_withheld(&self, slot: OutboxSlot) -> bool {
        self.queueing.withheld.contains_key(&slot.into())
    }

    /// Notes how far a client has acknowledged.
    pub(super) fn note_progress(&mut self, address: QueueAddress, epoch: u64, progress: FeedProgress) {
        self.queueing.progress.insert(address, (epoch, progress.head));
        if progress.is_urgent {
            self.report_progress_of(address);
        } else if !mem::replace(&mut self.queueing.is_progress_timed, true) {
            let handle = Arc::clone(&self.shards[usize::from(self.number)]);
            actix_rt::spawn(async move {
                tokio::time::sleep(PROGRESS_WAIT).await;
                handle.control(Control::ReportProgress);
            });
        }
    }

    pub(super) fn report_progress_of(&mut self, address: QueueAddress) {
        if let Some((epoch, head)) = self.queueing.progress.remove(&address) {
            self.change_queue(address, epoch, QueueChange::Progress(head));
        }
    }

    pub(super) fn report_progress(&mut self) {
        self.queueing.is_progress_timed = false;
        for (address, (epoch, head)) in mem::take(&mut self.queueing.progress) {
            self.change_queue(address, epoch, QueueChange::Progress(head));
        }
    }

    pub(super) fn change_queue(&mut self, address: QueueAddress, epoch: u64, change: QueueChange) {
        self.batch(address.partition, epoch).batch.commands.push(QueueCommand::Change(address.queue, change));
    }

    #[inline(never)]
    pub(super) fn submit_batches(&mut self) {
        while let Some(&partition) = self.queueing.batches.keys().next() {
            self.submit_batch(partition);
        }
    }

    fn submit_batch(&mut self, partition: u16) {
        let Queueing { queues, epoch, batches, .. } = &mut self.queueing;
        let (Some(PartitionBatch { batch, pending, .. }), Some(queues)) =
            (batches.remove(&partition), queues)
        else {
            return;
        };
        if pending.is_empty() {
            return queues.submit(partition, *epoch, &batch);
        }
        let handle = Arc::clone(&self.shards[usize::from(self.number)]);
        queues.submit_awaited(partition, *epoch, &batch, move || handle.control(Control::Queued(pending)));
    }

    /// A batch is applied.
    pub(super) fn queued(&mut self, pending: Vec<PendingSlot>) {
        pending.into_iter().for_each(|pending| self.settle(pending));
        self.resume_paused();
    }

    fn resume_paused(&mut self) {
        for target in mem::take(&mut self.queueing.paused) {
            self.get(target)
                .and_then(|outbox| outbox.link.as_ref())
                .into_iter()
                .for_each(|link| link.resume());
        }
    }

    /// Looks again at the connections that wait for partitions.
    pub(super) fn tick_queueing(&mut self) {
        self.resume_paused();
        for (target, partition) in mem::take(&mut self.queueing.withheld) {
            let is_full =
                self.queueing.queues.as_ref().is_some_and(|it| it.load(partition) == PartitionLoad::Full);
            let Some(link) = self.get(target).and_then(|outbox| outbox.link.clone()) else { continue };
            self.queueing.withheld.insert(target, partition);
            if !is_full {
                link.request_close(CloseReason::NotStored("the disk of a queue was full".to_owned()));
            }
        }
    }
}
