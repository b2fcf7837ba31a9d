//! Spends the node's [memory budget](crate::budget), and makes work wait while there is no credit.
//!
//! A shard borrows credit in portions, and spends it in a plain field. It borrows nothing while work waits, so that
//! nothing overtakes the queue, and nothing once a turn has spent its limit, so that the flusher writes first.
//!
//! Small work needs credit only if its tenant's subscribers lag, because the catalog alone can keep a node short of
//! memory. Only a measurement finds that lag, so small work that has overdrawn the credit too far waits for the next.
//! A little spare credit keeps one tenant's backlog from stopping the others.
//! Each tick also serves one waiter without credit, so none waits forever.

use super::waiters::{ConnectionWork, CreditClaim, CreditWaiter, TURN_BYTES_MAX};
use crate::actors::address::slot::LocalSlot;
use crate::actors::shard::link::ConnectionState;
use crate::actors::shard::pause::PauseReason;
use crate::actors::shard::state::ShardState;
use crate::actors::space::traffic::TenantKey;
use crate::budget::MemoryPromise;
use crate::domain::memory::{DELIVERY_BYTES, SMALL_WORK_BYTES};

/// The most that a shard borrows at a time.
const LOAN_BYTES: usize = 256 << 10;
/// A waiting connection gets at least this much, so that it need not wait again after each small message.
const GRANT_BYTES_MIN: usize = 32 * 1024;
/// Shorter turns would cost too many writes.
const TURN_BYTES_MIN: usize = 2 << 20;

impl ShardState {
    /// Spends credit on work that does not wait.
    #[inline]
    pub fn charge(&mut self, bytes: usize) {
        self.credit.borrowed -= bytes.cast_signed();
        if self.credit.borrowed < 0 {
            self.borrow_credit();
        }
    }

    /// Pays the shard's debt, and borrows more if it may. Returns whether the shard then has credit.
    #[cold]
    fn borrow_credit(&mut self) -> bool {
        self.fit_receive_buffers();
        let (budget, credit) = (&self.shards[usize::from(self.number)].budget, &mut self.credit);
        let debt = credit.borrowed.unsigned_abs();
        let may_borrow = credit.waiters.is_empty() && credit.turn_bytes + debt < credit.turn_bytes_max;
        let share = budget.credit().saturating_sub(debt).div_ceil(self.shards.len());
        let loan = if may_borrow { share.min(LOAN_BYTES) } else { 0 };
        budget.charge(debt + loan);
        credit.turn_bytes += debt + loan;
        credit.borrowed = loan.cast_signed();
        loan > 0
    }

    /// Whether work may start now. The work may overdraw, because one broadcast can cost more than all credit.
    #[inline]
    pub fn has_credit(&mut self) -> bool {
        self.credit.borrowed > 0 || self.borrow_credit()
    }

    /// Whether the node's credit is exhausted, as opposed to this turn's.
    #[inline]
    pub fn is_short_of_memory(&self) -> bool {
        self.credit.borrowed <= 0 && self.handle().budget.credit() == 0
    }

    /// Whether the shard has no credit at hand, and the node has overdrawn its own.
    #[inline]
    pub(in crate::actors::shard) fn awaits_measurement(&self) -> bool {
        self.credit.borrowed <= 0 && self.handle().budget.is_overdrawn()
    }

    /// Whether the shard has credit at hand, so that small messages need no further check.
    #[inline]
    pub fn has_borrowed_credit(&self) -> bool {
        self.credit.borrowed > 0
    }

    /// Whether a connection may publish a message that costs at most [`SMALL_WORK_BYTES`]. If not, the connection is
    /// resumed when it may.
    #[cold]
    pub fn admit_small_message(&mut self, target: LocalSlot, bytes: usize) -> bool {
        let tenant = self.tenant_of(target);
        if self.credit.lagging_tenants.contains(&tenant)
            && (self.is_short_of_memory() || !self.credit.waiters.is_empty())
        {
            return self.may_spend(target, ConnectionWork::Publish, bytes);
        }
        let must_wait = self.awaits_measurement();
        if must_wait {
            self.handle().counters.memory_waits.add(1);
            self.credit.awaiting_measurement.push(target);
        }
        !must_wait
    }

    /// Whether a connection may start work that costs `bytes`. If not, the connection is woken when it may. The caller
    /// calls [`Self::spend`] once the work starts.
    #[inline]
    pub fn may_spend(&mut self, target: LocalSlot, work: ConnectionWork, bytes: usize) -> bool {
        self.credit.borrowed > 0 || self.claim_credit(target, work, bytes)
    }

    #[cold]
    fn claim_credit(&mut self, target: LocalSlot, work: ConnectionWork, bytes: usize) -> bool {
        let Some(link) = self.get(target).and_then(|outbox| outbox.link.clone()) else { return true };
        match link.claim(work).get() {
            CreditClaim::Granted(_) => true,
            CreditClaim::Waiting => false,
            CreditClaim::None if self.has_credit() => true,
            CreditClaim::None => {
                link.claim(work).set(CreditClaim::Waiting);
                self.enqueue_connection(target, CreditWaiter::Connection(target, work), bytes);
                false
            }
        }
    }

    /// Charges work that has started, to the connection's grant if it has one.
    #[inline]
    pub fn spend(&mut self, target: LocalSlot, work: ConnectionWork, bytes: usize) {
        self.credit.borrowed -= bytes.cast_signed();
        if self.credit.borrowed < 0 {
            self.spend_grant(target, work);
        }
    }

    #[cold]
    fn spend_grant(&mut self, target: LocalSlot, work: ConnectionWork) {
        if let Some(link) = self.get(target).and_then(|outbox| outbox.link.clone())
            && let CreditClaim::Granted(granted) = link.claim(work).get()
        {
            let debt = u32::try_from(self.credit.borrowed.unsigned_abs()).unwrap_or(u32::MAX);
            let left = granted.saturating_sub(debt);
            link.claim(work).set(if left > 0 { CreditClaim::Granted(left) } else { CreditClaim::None });
            self.credit.borrowed += (granted - left).cast_signed() as isize;
        }
        self.borrow_credit();
    }

    /// Charges a message of `bytes` that can wait where it is stored, if it may be sent now. Otherwise the backlog is
    /// woken later. A connection with nothing to write or acknowledge may send one small message without credit.
    pub(in crate::actors::shard) fn spend_on_backlog(&mut self, target: LocalSlot, bytes: usize) -> bool {
        let Some(outbox) = self.get(target) else { return true };
        let is_waiting = |link: &ConnectionState| link.is_waiting_for(ConnectionWork::Backlog);
        let is_exempt = bytes <= SMALL_WORK_BYTES
            && outbox.bytes() == outbox.held.as_ref().map_or(0, |held| held.bytes())
            && !outbox.link.as_deref().is_some_and(is_waiting);
        let may_send = is_exempt || self.may_spend(target, ConnectionWork::Backlog, bytes + DELIVERY_BYTES);
        if may_send {
            self.spend(target, ConnectionWork::Backlog, bytes + DELIVERY_BYTES);
        }
        may_send
    }

    /// Charges work that allocates `bytes` later, if there is credit. See also [`Self::promise_later`].
    pub fn promise_now(&mut self, bytes: usize) -> Option<MemoryPromise> {
        self.has_credit().then(|| {
            self.charge(bytes);
            self.handle().budget.promise(bytes)
        })
    }

    /// Calls `start` once `bytes` are charged for a tenant's work. The callback must not use the shard.
    pub fn promise_later(
        &mut self,
        tenant: TenantKey,
        bytes: usize,
        start: impl FnOnce(MemoryPromise) + 'static,
    ) {
        self.enqueue(tenant, CreditWaiter::Task(Box::new(start)), bytes);
    }

    pub(in crate::actors::shard) fn tenant_of(&mut self, target: LocalSlot) -> TenantKey {
        self.get(target).map(|outbox| outbox.tenant()).unwrap_or_default()
    }

    pub(in crate::actors::shard) fn enqueue_connection(
        &mut self,
        target: LocalSlot,
        waiter: CreditWaiter,
        bytes: usize,
    ) {
        let tenant = self.tenant_of(target);
        self.enqueue(tenant, waiter, bytes);
    }

    fn enqueue(&mut self, tenant: TenantKey, waiter: CreditWaiter, bytes: usize) {
        self.handle().counters.memory_waits.add(self.is_short_of_memory().into());
        self.credit.waiters.push(tenant, waiter, bytes);
        self.wake_flusher();
    }

    /// Voids the borrowed credit, because a new measurement includes everything that was spent.
    pub(in crate::actors::shard) fn renew_credit(&mut self, is_credit_withheld: bool) {
        let since_tick = self.credit.withheld_since_tick.unwrap_or(self.tick());
        self.credit.withheld_since_tick = is_credit_withheld.then_some(since_tick);
        self.credit.borrowed = 0;
        self.credit.turn_bytes_max = self.handle().budget.credit().clamp(TURN_BYTES_MIN, TURN_BYTES_MAX);
        let publishers = std::mem::take(&mut self.credit.awaiting_measurement);
        self.resume_each(publishers, PauseReason::Memory);
    }

    /// Ends a turn whose output is written. Returns whether another turn must follow, for work that has got credit.
    #[inline]
    pub(in crate::actors::shard) fn end_turn(&mut self) -> bool {
        self.credit.turn_bytes = 0;
        !self.credit.waiters.is_empty() && self.serve_waiters()
    }

    /// Takes only this shard's share at a time, so that the waiters of other shards get theirs.
    #[cold]
    fn serve_waiters(&mut self) -> bool {
        let share = self.handle().budget.credit().div_ceil(self.shards.len()).min(self.credit.turn_bytes_max);
        let mut granted = 0;
        while granted < share
            && let Some(bytes) = self.serve_next()
        {
            granted += bytes;
        }
        if share > 0 {
            return true;
        }
        self.handle().budget.request_measurement();
        while self.credit.spare_bytes > 0
            && let Some(bytes) = self.serve(true)
        {
            self.credit.spare_bytes = self.credit.spare_bytes.saturating_sub(bytes as u64);
            granted += bytes;
        }
        granted > 0
    }

    /// Lets the next waiter continue, with or without credit. Returns the bytes charged for it.
    pub(in crate::actors::shard) fn serve_next(&mut self) -> Option<usize> {
        self.serve(false)
    }

    fn serve(&mut self, skips_heavy_tenants: bool) -> Option<usize> {
        loop {
            let skipped = skips_heavy_tenants.then_some(&*self.credit.heavy_tenants);
            let granted = match self.credit.waiters.pop(skipped)? {
                (CreditWaiter::Reader(target) | CreditWaiter::NewReader(target), bytes) => {
                    self.admit_reader(target).then_some(bytes)
                }
                (CreditWaiter::Connection(target, work), bytes) => {
                    self.grant(target, work, bytes.max(GRANT_BYTES_MIN))
                }
                (CreditWaiter::Task(start), bytes) => {
                    start(self.handle().budget.promise(bytes));
                    Some(bytes)
                }
            };
            if let Some(bytes) = granted {
                self.handle().budget.charge(bytes);
                return granted;
            }
        }
    }

    /// Returns `None` if the connection has closed.
    fn grant(&mut self, target: LocalSlot, work: ConnectionWork, bytes: usize) -> Option<usize> {
        let link = self.get(target)?.link.clone()?;
        link.claim(work).set(CreditClaim::Granted(u32::try_from(bytes).unwrap_or(i32::MAX.cast_unsigned())));
        match work {
            ConnectionWork::Publish => link.resume(PauseReason::Memory),
            ConnectionWork::Backlog => {
                link.note_room();
                self.persistent_shared_subscriptions().mark_member_ready(target);
            }
            ConnectionWork::Write => self.mark_dirty(target.index),
        }
        Some(bytes)
    }
}
