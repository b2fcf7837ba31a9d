//! Tracks *namesakes*: sessions of a registry or broker that share a client ID.
//!
//! Such sessions coexist (U-M6), but the older one is usually the stale connection of a client that has reconnected.
//! Its last will would report a connected client as offline, so only the newest session publishes a will. The catalog
//! enforces this for the wills that it stores. This module covers wills that connections hold, before data format 3.

use std::collections::HashMap;

use parking_lot::Mutex;
use smol_str::SmolStr;

use crate::domain::principal::Principal;
use crate::domain::session::SessionId;

/// Whether a session can have namesakes. A device's session is taken over instead.
pub fn is_shared(principal: &Principal, client_id: &str) -> bool {
    principal.device().is_none() && !client_id.is_empty()
}

/// The newest session for each client ID, if it is on this node. Updated in Raft log order.
#[derive(Debug, Default)]
pub struct Namesakes(Mutex<HashMap<SmolStr, SessionId>>);

impl Namesakes {
    /// Records a new session; `own` is `None` if it is on another node. Returns the local session that it supersedes.
    pub fn opened(&self, client_id: &SmolStr, own: Option<SessionId>) -> Option<SessionId> {
        match own {
            Some(session) => self.0.lock().insert(client_id.clone(), session),
            None => self.0.lock().remove(client_id),
        }
    }

    /// Removes a session that has ended.
    pub fn closed(&self, client_id: &str, session: SessionId) {
        let mut newest = self.0.lock();
        if newest.get(client_id) == Some(&session) {
            newest.remove(client_id);
        }
    }

    /// Whether this local session is the newest with its client ID.
    pub fn is_newest(&self, client_id: &str, session: SessionId) -> bool {
        self.0.lock().get(client_id) == Some(&session)
    }
}
