//! Remembers when the packets that wait in a paused connection were read, so that a stored message among them does not
//! replace a later write. See "Delayed messages" in `src/engine/DESIGN.md`.

use super::session::LiveSession;
use super::{ConnectionActor, Phase};
use crate::clock;
use crate::domain::catalog::{Catalog, Delay, Moment, YieldsTo};
use crate::mqtt::qos::QoS;

impl ConnectionActor {
    pub(super) fn present_moment(&self) -> Moment {
        // The time comes first, because the catalog may be locked.
        Moment { at: clock::now(), index: self.environment.catalog.read(Catalog::applied_index) }
    }

    /// When the packets that are handled next were read, if they have waited.
    pub(super) fn arrival(&self) -> Option<Moment> {
        let Phase::Live(session) = &self.phase else { return None };
        session.arrival.as_deref().copied()
    }

    /// The packets that are handled next were read at `arrival`, or just now.
    #[inline]
    pub(super) fn set_arrival(&mut self, arrival: Option<Moment>) {
        let Phase::Live(session) = &mut self.phase else { return };
        match (&mut session.arrival, arrival) {
            // A correction of the cluster time must not reorder the client's own messages.
            (Some(known), Some(arrival)) => **known = Moment { at: arrival.at.max(known.at), ..arrival },
            (known, arrival) => *known = arrival.map(Box::new),
        }
    }

    /// The rest of the bytes that were read must wait.
    #[cold]
    pub(super) fn note_delay(&mut self) {
        if self.arrival().is_none() {
            self.set_arrival(Some(self.present_moment()));
        }
    }
}

impl LiveSession {
    /// How the catalog must treat a stored message that is proposed now. `None` unless the message has waited.
    pub(super) fn delay(&self, qos: QoS, has_left: impl FnOnce() -> bool) -> Option<Delay> {
        let arrival = *self.arrival.as_deref()?;
        let yields_to = match qos {
            _ if has_left() || self.logged.is_closing() => YieldsTo::Any,
            QoS::AtMostOnce => YieldsTo::Acknowledged,
            QoS::AtLeastOnce | QoS::ExactlyOnce => YieldsTo::Nothing,
        };
        Some(Delay { arrival, yields_to })
    }
}
