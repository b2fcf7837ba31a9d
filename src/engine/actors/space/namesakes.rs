//! Sessions of a registry or broker that have the same client identifier.
//!
//! They exist side by side (U-M6), but mostly the older one is what is left of a client that has come back. Its will
//! would say that a connected client is gone, so only the newest of them publishes one. The catalog sees to that for
//! the wills that it keeps; this is for those that stay with their connection, below format 3.

use std::collections::HashMap;

use parking_lot::Mutex;
use smol_str::SmolStr;

use crate::domain::principal::Principal;
use crate::domain::session::SessionId;

/// Whether a session can have namesakes: that of a device is taken over instead.
pub fn is_shared(principal: &Principal, client_id: &str) -> bool {
    principal.device().is_none() && !client_id.is_empty()
}

/// By client identifier, the sessions of this node that no newer one has followed. Written in the order of the log.
#[derive(Debug, Default)]
pub struct Namesakes(Mutex<HashMap<SmolStr, SessionId>>);

impl Namesakes {
    /// A session was opened: `own`, or one of another node. Returns the session of this node that it supersedes.
    pub fn opened(&self, client_id: &SmolStr, own: Option<SessionId>) -> Option<SessionId> {
        match own {
            Some(session) => self.0.lock().insert(client_id.clone(), session),
            None => self.0.lock().remove(client_id),
        }
    }

    /// A session has left the log.
    pub fn closed(&self, client_id: &str, session: SessionId) {
        let mut newest = self.0.lock();
        if newest.get(client_id) == Some(&session) {
            newest.remove(client_id);
        }
    }

    /// Whether no session with its client identifier was opened after this one of this node.
    pub fn is_newest(&self, client_id: &str, session: SessionId) -> bool {
        self.0.lock().get(client_id) == Some(&session)
    }
}
