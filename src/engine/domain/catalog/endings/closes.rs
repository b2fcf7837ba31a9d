//! Applies a node's report that a connection has closed, or only marks the session if many connections close at once.
//!
//! Nodes could hold their reports back instead. But the catalog would then take a returning client for a takeover, and
//! its last will would wait behind all other reports.

use rookery_thresholds::Threshold;

use super::ending_table::DeferredClose;
use crate::domain::catalog::command::{CloseSession, LogPosition};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::queues::spool_table::SPOOL_BYTES_MAX;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::domain::connection_event::End;
use crate::domain::session::{CloseCause, Session, SessionId};

/// Closes are deferred from this command of an entry on. Entries get this long only if commands are piling up.
const DEFERRED_FROM_OFFSET: Threshold<u32> = Threshold::new(128, 1);

impl Catalog {
    pub(in crate::domain::catalog) fn close_session(
        &mut self,
        position: LogPosition,
        input: &CloseSession,
        events: &mut Vec<Event>,
    ) {
        let will = (input.id, input.epoch);
        if let Some(session) = self.sessions.get(input.id).filter(|it| it.epoch == input.epoch).cloned() {
            let is_evicted = self.sessions.epoch(input.id.node) != Some(input.epoch);
            if is_evicted || self.endings.close_of(&session).is_some() {
                return;
            }
            if let Some((id, asked_s)) = self.persistent_session_of(input.id).zip(input.expiry_s) {
                let expiry_s = self.granted_expiry_s(&session.principal.space(), asked_s);
                self.persistent.change(id, |it| it.expiry_s = expiry_s);
            }
            let reason = input.reason.unwrap_or(End::Unnamed);
            if self.defers_close(&session, position) {
                self.endings.insert_close(&session, DeferredClose { at: input.at, reason });
                if !input.publishes_will {
                    self.withdraw_will(will, events);
                }
                return;
            }
            self.end_session_because(input.id, (CloseCause::Closed, reason), Some(input.at), events);
        }
        self.report_will(will, input.publishes_will, (position, input.at), events);
    }

    fn defers_close(&self, session: &Session, position: LogPosition) -> bool {
        let is_crowded = position.offset >= DEFERRED_FROM_OFFSET.get()
            || self.spool.bytes > SPOOL_BYTES_MAX
            || self.endings.closes.contains_key(&session.principal.space());
        // A member of a shared subscription would keep its turns.
        let is_member = |it: &Session| it.subscriptions.shared().next().is_some();
        self.has(Gate::PACED_DISCONNECTS)
            && is_crowded
            && !self.subscriber_of(session.id).is_some_and(|it| is_member(it))
    }

    /// Restores a deferred close from a snapshot.
    pub(in crate::domain::catalog) fn insert_deferred_close(
        &mut self,
        id: SessionId,
        close: DeferredClose,
    ) -> Result<(), Rejection> {
        let session = self.sessions.get(id).ok_or(Rejection::SessionOver { id })?;
        self.endings.insert_close(session, close);
        Ok(())
    }
}
