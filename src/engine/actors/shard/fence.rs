//! Pauses a shard while its node has no lease, and closes connections whose session the catalog has ended.
//!
//! For an established connection, the lease is checked between reading a packet and handling it, and again between
//! buffering output and writing it. So a node acknowledges only what it handled as a member of its cluster, however
//! long the process was suspended in between.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use super::inbox::Control;
use super::link::ConnectionState;
use super::link::WriteMode;
use super::state::ShardState;
use crate::actors::address::slot::{LocalSlot, OutboxSlot};
use crate::actors::close::CloseReason;
use crate::domain::catalog::Catalog;
use crate::store::{EffectGuard, Lease};

impl ShardState {
    /// From now on the connections of the shard are served under `lease`.
    pub fn serve_under(&mut self, lease: &Lease) {
        self.lease.get_or_insert_with(|| lease.clone());
    }

    /// Replaces the lease, which a real node never does.
    #[cfg(test)]
    pub fn replace_lease(&mut self, lease: Lease) -> Option<Lease> {
        self.lease.replace(lease)
    }

    /// Checks whether the node may serve. If it may again, all connections resume.
    pub fn check_lease(&mut self) -> bool {
        let is_valid = self.lease.as_ref().is_none_or(Lease::is_valid);
        let was_fenced = std::mem::replace(&mut self.fenced, !is_valid);
        if was_fenced && is_valid {
            let tick = self.wheel.now();
            for outbox in &mut self.outboxes {
                let Some(link) = &outbox.link else { continue };
                if link.is_live.get() {
                    // Restart the keep-alive timer, because the client's packets may be waiting in the socket.
                    outbox.deadlines.last_read_tick = tick;
                }
                link.wake_for_tail();
            }
            // Connections with unwritten output are still in the dirty list.
            self.wake_flusher();
        } else if !was_fenced && !is_valid {
            self.await_lease();
        }
        is_valid
    }

    /// Wakes the flusher, which checks the lease, as soon as the node may serve again.
    #[cold]
    fn await_lease(&self) {
        let Some(lease) = self.lease.clone() else { return };
        let handle = Arc::clone(&self.shards[usize::from(self.number)]);
        actix_rt::spawn(async move {
            lease.until_valid().await;
            handle.control(Control::Continue);
        });
    }

    /// Whether the node could not serve at the last check: live clients are neither read nor written.
    pub fn is_fenced(&self) -> bool {
        self.fenced
    }

    /// Closes a connection whose session, opened in `epoch`, was ended by a Raft entry.
    pub(super) fn end_session(
        &mut self,
        target: LocalSlot,
        epoch: u64,
        reason: CloseReason,
        guard: &Arc<EffectGuard>,
    ) {
        let is_concerned = |link: &ConnectionState| link.epoch.get() == epoch;
        if let Some(link) = self.close_for(target, is_concerned, reason, guard) {
            link.is_ended.set(true);
        }
    }

    /// Keeps a connection only for the packets that its departed client has left. Nothing more is sent to the client,
    /// so the entries that have ended its session need not wait for the close.
    pub fn keep_for_remainder(&mut self, target: LocalSlot) {
        let Some(outbox) = self.get(target) else { return };
        let Some(link) = outbox.link.clone() else { return };
        link.write_mode.set(WriteMode::Unwritable);
        outbox.ended_by.clear();
        self.release_responses(target);
        self.mark_dirty(target.index);
        link.wake();
    }

    /// Closes the connections whose sessions a sweep has ended.
    pub(super) fn end_swept(&mut self, catalog: &Catalog, node: u32, guard: &Arc<EffectGuard>) {
        for (session, cause) in catalog.swept_connections(node, self.number) {
            if let Some(reason) = CloseReason::of_ended_session(cause) {
                self.end_session(OutboxSlot::from(session.id).into(), session.epoch, reason, guard);
            }
        }
    }

    /// Closes the established connections of the epochs before `next`, without waiting for a lease.
    pub(super) fn end_epochs_before(&self, next: u64) {
        for link in self.outboxes.iter().filter_map(|outbox| outbox.link.as_ref()) {
            if link.is_live.get() && link.epoch.get() < next {
                link.request_close(CloseReason::NodeGone);
            }
        }
    }

    /// After a snapshot is installed, closes the established connections that are not in `kept`. A connection whose
    /// session is still being opened learns the outcome from the response to its request.
    pub(super) fn keep_sessions(&mut self, kept: &BTreeMap<OutboxSlot, u64>, guard: &Arc<EffectGuard>) {
        for target in self.targets() {
            let slot = OutboxSlot { shard: self.number, index: target.index, generation: target.generation };
            let epoch = kept.get(&slot).copied();
            let is_concerned = |link: &ConnectionState| link.is_live.get() && Some(link.epoch.get()) != epoch;
            self.close_for(target, is_concerned, CloseReason::Behind, guard);
        }
    }

    /// Closes a connection on behalf of a Raft entry. `guard` keeps the entry from being in effect until it has closed.
    fn close_for(
        &mut self,
        target: LocalSlot,
        is_concerned: impl Fn(&ConnectionState) -> bool,
        reason: CloseReason,
        guard: &Arc<EffectGuard>,
    ) -> Option<Rc<ConnectionState>> {
        let outbox = self.get(target)?;
        let link = outbox.link.clone().filter(|link| is_concerned(link))?;
        outbox.ended_by.push(Arc::clone(guard));
        link.request_close(reason);
        Some(link)
    }
}
