//! Applies a lowered session expiry to the persistent sessions that exist.
//!
//! Rewriting a large fleet's sessions in one log entry would stall every node for longer than its lease. So the change
//! only records an [`ExpiryCap`], and each following tick rewrites a bounded number of sessions. The cap is replicated
//! state, so any leader continues the work. Until a session is rewritten, readers apply the cap themselves.

use std::borrow::Cow;

use rookery_thresholds::Threshold;

use super::persistent_table::ExpiryCap;
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::state::Catalog;
use crate::domain::principal::SpaceId;
use crate::domain::session::{Persistence, SessionId};

/// The number of sessions that one command visits for a cap.
pub(in crate::domain::catalog) const CAPPED_AT_ONCE: Threshold = Threshold::new(2_000, 2);

/// The maximum number of unfinished caps of a space. Caps accumulate only if the setting is repeatedly raised and
/// lowered again. Beyond the limit, the oldest cap is finished at once.
const CAPS_PER_SPACE_MAX: usize = 16;

impl Catalog {
    /// As [`Self::persistence`], with an expiry that includes the caps that have not reached the session yet.
    pub fn capped_persistence(&self, id: SessionId) -> Option<Cow<'_, Persistence>> {
        let mut state = self.persistence(id)?;
        if self.has_expiry_caps() {
            let caps = self.persistent.caps.get(&self.persistent.row(id)?.principal().space());
            for cap in caps.into_iter().flatten() {
                cap.apply_to(state.to_mut());
            }
        }
        Some(state)
    }

    /// Writes all caps to their sessions, however many there are. Commands of formats before 5 have this effect.
    pub fn finish_expiry_caps(&mut self) {
        while let Some((space, _)) = self.persistent.caps.get_min().cloned() {
            for cap in self.persistent.caps.remove(&space).unwrap_or_default() {
                self.cap_all_sessions(&space, cap);
            }
        }
    }

    pub(in crate::domain::catalog) fn has_expiry_caps(&self) -> bool {
        !self.persistent.caps.is_empty()
    }

    /// Limits the expiry of the sessions that a space has now.
    pub(in crate::domain::catalog) fn cap_expiry(&mut self, space: &SpaceId, expiry_s: u32) {
        let cap = ExpiryCap { expiry_s, since: self.stamp, next: SessionId::first_of(0) };
        if self.persistent_sessions_of_space_count(space) <= CAPPED_AT_ONCE.get() as u64 {
            return self.cap_all_sessions(space, cap);
        }
        let caps = self.persistent.caps.entry(space.clone()).or_default();
        // The new cap covers all sessions of the earlier ones.
        caps.retain(|earlier| earlier.expiry_s < expiry_s);
        caps.push(cap);
        if caps.len() > CAPS_PER_SPACE_MAX {
            let oldest = caps.remove(0);
            self.cap_all_sessions(space, oldest);
        }
    }

    /// Writes the first unfinished cap to the next sessions. This walks the sessions of all spaces by ID, because the
    /// order of the index by space may differ between nodes.
    pub(super) fn advance_expiry_caps(&mut self) {
        let Some((space, mut caps)) = self.persistent.caps.get_min().cloned() else { return };
        let cap = caps.remove(0);
        let mut later = self.persistent.rows(cap.next, SessionId::last_of(0));
        let of_space = later.by_ref().take(CAPPED_AT_ONCE.get()).filter(|it| it.principal().space() == space);
        let ids: Vec<SessionId> = of_space.map(|session| session.id()).collect();
        if let Some(session) = later.next() {
            caps.insert(0, ExpiryCap { next: session.id(), ..cap });
        }
        drop(later);
        for id in ids {
            self.persistent.change(id, |state| cap.apply_to(state));
        }
        if caps.is_empty() {
            self.persistent.caps.remove(&space);
        } else {
            self.persistent.caps.insert(space, caps);
        }
    }

    fn cap_all_sessions(&mut self, space: &SpaceId, cap: ExpiryCap) {
        for id in self.persistent.of_space(space) {
            self.persistent.change(id, |state| cap.apply_to(state));
        }
    }
}

impl ExpiryCap {
    fn apply_to(self, state: &mut Persistence) {
        if state.attached <= self.since {
            state.expiry_s = state.expiry_s.min(self.expiry_s);
        }
    }
}
