//! Records the messages of one device connection, and samples floods.

use std::sync::Arc;

use super::entry::{MessageDirection, RecentMessage};
use super::list::{MessageList, RingPair};
use super::table::{LentList, ListLoan, ListOwner, RecentTable};
use crate::domain::recent_messages::KeptMessages;
use crate::domain::session::SessionId;
use crate::domain::timestamp::Timestamp;

/// The most messages of a flood that are recorded at once, in each direction.
pub const ALLOWANCE_MAX: u32 = 200;
/// The allowance grows by one message in this time: by 20 a second.
const REFILL_NS: u64 = 50_000_000;

/// A connection that has found no room for a list asks again after this time.
const RETRY_S: u64 = 1;

/// The messages of one read or write get successive nanoseconds, so that times alone give their order and that of the
/// gaps. A clock that is further back than this has been set.
const SAME_BATCH_NS: u64 = 1_000_000;

/// How many more messages of one direction may be recorded.
#[derive(Debug)]
struct SamplingAllowance {
    messages: u32,
    /// The shard's tick at the last refill. Comparing ticks is cheaper than dividing times.
    tick: u32,
    refilled_at: Timestamp,
    /// The time of the last entry.
    last_at: Timestamp,
}

impl SamplingAllowance {
    #[cold]
    fn refill(&mut self, tick: u32, now: Timestamp) {
        let elapsed_ns = now.nanoseconds.saturating_sub(self.refilled_at.nanoseconds);
        self.messages = (u64::from(self.messages) + elapsed_ns / REFILL_NS).min(ALLOWANCE_MAX.into()) as u32;
        self.refilled_at = Timestamp::from_nanoseconds(now.nanoseconds - elapsed_ns % REFILL_NS);
        self.tick = tick;
    }
}

#[derive(Debug)]
pub struct MessageRecorder {
    table: Arc<RecentTable>,
    owner: ListOwner,
    connection: SessionId,
    /// The registry's revision when `kept` was read.
    revision: u32,
    kept: KeptMessages,
    /// Borrowed with the first message.
    lent: Option<Box<LentList>>,
    /// The table is not asked for a list before this time.
    retry_at: Timestamp,
    allowances: [SamplingAllowance; 2],
}

/// A connection's list, for the messages of one direction and time.
pub struct Recording<'a> {
    list: &'a mut MessageList,
    allowance: &'a mut SamplingAllowance,
    direction: MessageDirection,
    keeps_payloads: bool,
    now: Timestamp,
}

impl MessageRecorder {
    pub fn new(
        table: &Arc<RecentTable>,
        owner: ListOwner,
        connection: SessionId,
        (tick, now): (u32, Timestamp),
    ) -> Self {
        let full = || SamplingAllowance {
            messages: ALLOWANCE_MAX,
            tick,
            refilled_at: now,
            last_at: Timestamp::default(),
        };
        Self {
            table: Arc::clone(table),
            revision: owner.account.revision(),
            kept: owner.account.adopted().policy.kept,
            owner,
            connection,
            lent: None,
            retry_at: Timestamp::default(),
            allowances: [full(), full()],
        }
    }

    #[inline(always)]
    fn is_recalled(&self) -> bool {
        self.revision != self.owner.account.revision()
    }

    /// Whether the registry keeps nothing.
    #[inline(always)]
    pub fn is_off(&self) -> bool {
        self.kept == KeptMessages::None && !self.is_recalled()
    }

    /// `None` if the registry keeps nothing, or the device has no list. `tick` must change at least once a second.
    #[inline(always)]
    pub fn begin(&mut self, direction: MessageDirection, tick: u32, now: Timestamp) -> Option<Recording<'_>> {
        if self.lent.is_none() || self.is_recalled() {
            self.borrow_list(now);
        }
        let (lent, allowance) = (self.lent.as_deref_mut()?, &mut self.allowances[direction as usize]);
        if allowance.tick != tick {
            allowance.refill(tick, now);
        }
        let keeps_payloads = direction == MessageDirection::In || lent.policy.kept == KeptMessages::All;
        Some(Recording { list: &mut lent.list, allowance, direction, keeps_payloads, now })
    }

    /// Counts a message from the device, if the previous one of the read at `now` was only counted too. This is the
    /// cheap path of a flood.
    #[inline(always)]
    pub fn skip_another(&mut self, now: Timestamp) -> bool {
        let allowance = &self.allowances[MessageDirection::In as usize];
        allowance.messages == 0
            && allowance.last_at >= now
            && self.lent.as_deref_mut().is_some_and(|lent| lent.list.skip_another(MessageDirection::In))
    }

    #[cold]
    #[inline(never)]
    fn borrow_list(&mut self, now: Timestamp) {
        self.return_if_recalled(now);
        let retry_at = now.plus_seconds(RETRY_S);
        // The second condition ends the wait if the clock has gone back.
        if self.kept != KeptMessages::None && (now >= self.retry_at || retry_at < self.retry_at) {
            self.lent = self.table.lend(&self.owner, self.connection, retry_at).map(Box::new);
            self.retry_at = if self.lent.is_some() { Timestamp::default() } else { retry_at };
        }
    }

    /// Returns the list to the table if the registry has recalled its lists.
    pub fn return_if_recalled(&mut self, now: Timestamp) {
        if self.is_recalled() {
            self.revision = self.owner.account.revision();
            self.kept = self.owner.account.adopted().policy.kept;
            self.retry_at = Timestamp::default();
            self.return_list(now);
        }
    }

    pub fn return_list(&mut self, now: Timestamp) {
        if let Some(lent) = self.lent.take() {
            self.table.take_back(&self.owner, *lent, now);
        }
    }

    /// A copy of the rings, unless they have been returned.
    pub fn copy(&self, loan: ListLoan) -> Option<RingPair> {
        self.lent.as_ref().filter(|lent| lent.loan == loan).map(|lent| lent.list.rings().clone())
    }
}

impl Recording<'_> {
    #[inline(always)]
    pub fn reborrow(&mut self) -> Recording<'_> {
        let (direction, keeps_payloads, now) = (self.direction, self.keeps_payloads, self.now);
        Recording { list: &mut *self.list, allowance: &mut *self.allowance, direction, keeps_payloads, now }
    }

    /// Whether the next message is within the allowance.
    #[inline(always)]
    pub fn has_allowance(&self) -> bool {
        self.allowance.messages > 0
    }

    #[inline(always)]
    fn next_time(&mut self) -> Timestamp {
        let last_ns = self.allowance.last_at.nanoseconds;
        let is_same_batch = last_ns.wrapping_sub(self.now.nanoseconds) < SAME_BATCH_NS;
        self.allowance.last_at =
            if is_same_batch { Timestamp::from_nanoseconds(last_ns + 1) } else { self.now };
        self.allowance.last_at
    }

    /// Counts messages that are not recorded. `count` must not be 0.
    #[inline(always)]
    pub fn skip(&mut self, count: u32) {
        let at = self.next_time();
        self.list.skip(self.direction, count, at);
    }

    /// Records a message at the current time, even without allowance.
    #[inline(always)]
    pub fn push(&mut self, message: RecentMessage<'_>) {
        self.allowance.messages = self.allowance.messages.saturating_sub(1);
        let (at, payload) = (self.next_time(), if self.keeps_payloads { message.payload } else { &[] });
        self.list.push(self.direction, RecentMessage { at, payload, ..message });
    }
}
