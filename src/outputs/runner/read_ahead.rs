//! Decides how much each lane reads, within the memory for the output's messages.
//!
//! A lane that waits for messages reserves only a page of the output's own share, so idle outputs leave most of their
//! memory in the pool. A lane with a backlog borrows for larger pages, up to those of an output that is alone.

use std::sync::Arc;

use rookery_engine::domain::queue::feed::QueuePage;

use crate::memory_pool::{MemoryAccount, MemoryPool, PoolCharge};
use crate::overdraft::{Overdraft, OverdraftCharge};

/// The memory overhead per buffered message.
pub(super) const MESSAGE_OVERHEAD_BYTES: usize = 320;
/// Maximum bytes per read from a queue.
const PAGE_BYTES_MAX: usize = 256 * 1024;
/// A lane may hold one page in a batch, and read one ahead.
const PAGES_PER_LANE: usize = 2;

/// The limits of one read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PageLimits {
    /// The memory for the page. Half is for message content, and half for the per-message overhead.
    weight: usize,
    /// Whether the read waits for a message if the queue has none.
    pub waits: bool,
    /// Whether the lane has an overdraft for the page.
    pub is_overdrawn: bool,
}

/// The result of a read, on its way to the runner.
pub(super) struct ArrivingPage {
    /// `None` if the read has failed, or the page was dropped.
    pub page: Option<QueuePage>,
    /// The memory for the page, even if it was dropped.
    pub weight: usize,
    _excess: Option<OverdraftCharge>,
}

impl ArrivingPage {
    /// Drops a page that exceeds its reservation if `overdraft` has no room. One message can reach every lane of every
    /// output before any runner is scheduled.
    pub fn new(page: Option<QueuePage>, limits: PageLimits, overdraft: &Arc<Overdraft>) -> Self {
        let weight =
            page.as_ref().map_or(0, |page| page.bytes() + page.messages.len() * MESSAGE_OVERHEAD_BYTES);
        if weight <= limits.weight || limits.is_overdrawn {
            return Self { page, weight, _excess: None };
        }
        let excess = overdraft.try_take(weight - limits.weight);
        Self { page: page.filter(|_| excess.is_some()), weight, _excess: excess }
    }

    /// Whether the runner must take the page at once: it may begin a backlog, or hold memory that others need.
    pub fn is_urgent(&self, limits: PageLimits) -> bool {
        !limits.waits || self.page.as_ref().is_none_or(|page| limits.is_reached_by(page))
    }
}

impl PageLimits {
    pub fn new(weight: usize, waits: bool) -> Self {
        Self { weight, waits, is_overdrawn: false }
    }

    pub fn bytes_max(self) -> usize {
        (self.weight / 2).max(1)
    }

    pub fn messages_max(self) -> usize {
        (self.bytes_max() / MESSAGE_OVERHEAD_BYTES).max(1)
    }

    fn is_reached_by(self, page: &QueuePage) -> bool {
        page.messages.len() >= self.messages_max() || page.bytes() >= self.bytes_max()
    }
}

/// The reads of one lane.
#[derive(Default)]
pub(super) struct LaneReads {
    in_flight: Option<PageLimits>,
    /// Whether the last page was full.
    has_backlog: bool,
    /// The lane's part of [`PageMemory::charge`]. Only an overdrawn lane holds more.
    charged: usize,
    /// For the rest.
    overdraft: Option<OverdraftCharge>,
    /// The weight of the last page, which an overdrawn lane may have to read again.
    page_weight: usize,
}

impl LaneReads {
    pub fn is_reading(&self) -> bool {
        self.in_flight.is_some()
    }

    pub fn has_backlog(&self) -> bool {
        self.has_backlog
    }

    /// Whether the lane's messages, which have this weight, are charged in full.
    pub fn covers(&self, weight: usize) -> bool {
        weight <= self.charged
    }

    pub fn is_overdrawn(&self) -> bool {
        self.overdraft.is_some()
    }

    /// Completes the read in flight.
    pub fn finish(&mut self, arrived: &ArrivingPage) {
        self.page_weight = arrived.weight;
        let read = self.in_flight.take().zip(arrived.page.as_ref());
        self.has_backlog = read.is_some_and(|(limits, page)| limits.is_reached_by(page));
    }
}

/// The memory for the messages of one output.
pub(super) struct PageMemory {
    pub account: Arc<MemoryAccount>,
    charge: PoolCharge,
    /// The weight of a page within the guarantee.
    own_page: usize,
    /// The weight of the largest page that the output may borrow for.
    largest_page: usize,
    /// The size of an overdraft that a lane was refused.
    pub wanted_bytes: Option<usize>,
    /// The overdraft that the runner has waited for.
    pub granted: Option<OverdraftCharge>,
}

impl PageMemory {
    pub fn new(pool: &Arc<MemoryPool>) -> Self {
        let account = pool.account();
        Self {
            charge: account.charge(),
            account,
            own_page: 0,
            largest_page: 0,
            wanted_bytes: None,
            granted: None,
        }
    }

    pub fn set_terms(&mut self, guarantee: usize, may_borrow: bool, lanes: usize) {
        self.account.set_terms(guarantee, may_borrow);
        let page = |bytes: usize| (bytes / lanes.max(1) / PAGES_PER_LANE).min(2 * PAGE_BYTES_MAX);
        self.own_page = page(guarantee);
        self.largest_page = if may_borrow { page(self.account.lone_guarantee()) } else { self.own_page };
    }

    /// Returns the memory of finished messages and reads to the pool. Takes all lanes, each with its messages' weight.
    pub fn release<'a>(&mut self, lanes: impl Iterator<Item = (&'a mut LaneReads, usize)>) {
        let mut total = 0;
        for (lane, weight) in lanes {
            // A read can wait for days, and outlast the share that it began with.
            let reserved =
                |read: PageLimits| if read.waits { read.weight.min(self.own_page) } else { read.weight };
            lane.charged = lane.charged.min(weight + lane.in_flight.map_or(0, reserved));
            total += lane.charged;
            if lane.covers(weight) && !lane.is_reading() {
                lane.overdraft = None;
            }
        }
        self.charge.shrink_to(total);
    }

    /// Reserves the next page of a lane whose messages have this weight, unless the lane is reading or full. The caller
    /// must start the read.
    pub fn begin(&mut self, lane: &mut LaneReads, weight: usize) -> Option<PageLimits> {
        if lane.is_reading() {
            return None;
        }
        let before = self.charge.bytes();
        let limits = self.borrowed_page(lane, weight).or_else(|| self.guaranteed_page(lane, weight))?;
        lane.charged += self.charge.bytes() - before;
        lane.in_flight = Some(limits);
        Some(limits)
    }

    /// Charges a lane whose messages have this weight in full, if the pool has room. A page ends with the message that
    /// reaches its size, so it can exceed its reservation.
    pub fn cover(&mut self, lane: &mut LaneReads, weight: usize) -> bool {
        let (before, missing) = (self.charge.bytes(), weight.saturating_sub(lane.charged));
        if missing > 0 && self.charge.grow(missing) < missing {
            self.charge.shrink_to(before);
            return false;
        }
        lane.charged += missing;
        true
    }

    /// Lets a lane keep its last page beyond the pool. Returns false if other outputs must finish first.
    pub fn overdraw(&mut self, lane: &mut LaneReads) -> bool {
        if lane.overdraft.is_none() {
            lane.overdraft =
                self.granted.take().or_else(|| self.account.pool.pages.try_take(lane.page_weight));
        }
        if lane.overdraft.is_none() {
            self.wanted_bytes = Some(lane.page_weight);
        }
        lane.is_overdrawn()
    }

    fn borrowed_page(&mut self, lane: &LaneReads, weight: usize) -> Option<PageLimits> {
        let needs_loan = lane.has_backlog || !has_room(weight, self.own_page);
        if !needs_loan || self.largest_page <= self.own_page || !has_room(weight, self.largest_page) {
            return None;
        }
        let before = self.charge.bytes();
        let granted = self.charge.grow(if lane.has_backlog { self.largest_page } else { self.own_page });
        if granted < self.own_page.max(1) {
            self.charge.shrink_to(before);
            return None;
        }
        Some(PageLimits::new(granted, !lane.has_backlog))
    }

    fn guaranteed_page(&mut self, lane: &LaneReads, weight: usize) -> Option<PageLimits> {
        if !has_room(weight, self.own_page) {
            return None;
        }
        let before = self.charge.bytes();
        let wanted = self.own_page.min((PAGES_PER_LANE * self.own_page).saturating_sub(lane.charged));
        let granted = self.charge.grow_within_guarantee(wanted);
        if granted == wanted {
            return Some(PageLimits::new(self.own_page, true));
        }
        // Until the loans of other outputs are repaid, an empty lane still reads at least one message.
        if weight == 0 {
            return Some(PageLimits::new(granted, true));
        }
        self.charge.shrink_to(before);
        None
    }
}

/// Whether a lane with this weight may read another page.
fn has_room(weight: usize, page: usize) -> bool {
    weight < page + MESSAGE_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOTAL: usize = 64 << 20;
    const LANES: usize = 24;

    fn output(pool: &Arc<MemoryPool>, outputs: usize, may_borrow: bool) -> PageMemory {
        let mut memory = PageMemory::new(pool);
        memory.set_terms(TOTAL / outputs / 2, may_borrow, LANES);
        memory
    }

    fn with_backlog() -> LaneReads {
        LaneReads { has_backlog: true, ..LaneReads::default() }
    }

    /// The memory used to be divided equally, so that a page had one message beside 999 idle outputs.
    #[test]
    fn beside_idle_outputs_every_lane_reads_the_pages_of_a_lone_output() {
        let alone = output(&MemoryPool::new(TOTAL), 1, true).begin(&mut with_backlog(), 0).unwrap();
        let pool = MemoryPool::new(TOTAL);
        let mut outputs: Vec<_> = (0..1000).map(|_| output(&pool, 1000, true)).collect();
        for idle in &mut outputs[1..] {
            assert!((0..LANES).all(|_| idle.begin(&mut LaneReads::default(), 0).unwrap().waits));
            assert!(!idle.account.has_loan());
        }
        for weight in [0, alone.weight].repeat(LANES) {
            assert_eq!(
                outputs[0].begin(&mut with_backlog(), weight),
                Some(PageLimits { waits: false, ..alone })
            );
        }
        assert_eq!(outputs[0].begin(&mut with_backlog(), 2 * alone.weight), None);
        assert_eq!(output(&pool, 1000, false).begin(&mut with_backlog(), 0).unwrap().messages_max(), 1);
    }

    #[test]
    fn a_waiting_read_keeps_only_the_current_share() {
        let pool = MemoryPool::new(TOTAL);
        let mut first = output(&pool, 1, true);
        let mut lanes: Vec<_> = (0..LANES).map(|_| LaneReads::default()).collect();
        assert!(lanes.iter_mut().all(|lane| first.begin(lane, 0).is_some()));
        first.set_terms(TOTAL / 1000 / 2, true, LANES);
        assert!(first.account.has_loan());
        first.release(lanes.iter_mut().map(|lane| (lane, 0)));
        assert!(!first.account.has_loan());
    }

    #[test]
    fn an_exhausted_pool_grants_one_message_to_an_empty_lane() {
        let pool = MemoryPool::new(TOTAL);
        let mut others = pool.account().charge();
        others.grow_within_guarantee(TOTAL);
        let mut memory = output(&pool, 10, true);
        assert_eq!(memory.begin(&mut with_backlog(), 0).map(PageLimits::messages_max), Some(1));
        assert_eq!(memory.begin(&mut with_backlog(), 400), None);
    }
}
