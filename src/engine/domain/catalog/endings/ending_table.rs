//! The marks of sessions that are over, but still in the session tables.

use std::sync::Arc;

use imbl::OrdMap;

use crate::domain::connection_event::End;
use crate::domain::credential::CertificateDigest;
use crate::domain::id::PasswordId;
use crate::domain::principal::SpaceId;
use crate::domain::session::{CloseCause, Session, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;

/// Selects the sessions that a [`Sweep`] ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SweepScope {
    /// The connections of a node's ended epoch.
    Epoch { node: u32, epoch: u64 },
    /// All connections of a disabled registry.
    Disabled(SpaceId),
    /// The connections of a registry or broker itself with a removed certificate.
    Certificate(SpaceId, CertificateDigest),
    /// The connections of a registry or broker itself with a removed password.
    Password(SpaceId, PasswordId),
    /// All connections and persistent sessions of a deleted registry or broker.
    Deleted(SpaceId),
    /// The connections whose queues are in a partition that continues from one replica.
    RecoveredPartition(u16),
    /// The persistent sessions of a partition that restarts empty, and their connections.
    LostPartition(u16),
}

impl SweepScope {
    pub(super) fn cause(&self) -> CloseCause {
        match self {
            Self::Epoch { .. } => CloseCause::NodeGone,
            Self::Disabled(_) | Self::Certificate(..) | Self::Password(..) | Self::Deleted(_) => {
                CloseCause::Revoked
            }
            Self::RecoveredPartition(_) | Self::LostPartition(_) => CloseCause::QueueLost,
        }
    }

    /// The first and last session ID to visit. Persistent sessions have node 0. A sweep cannot use the index by space,
    /// whose order may differ between nodes.
    pub(super) fn ids(&self) -> (SessionId, SessionId) {
        match *self {
            Self::Epoch { node, .. } => (SessionId::first_of(node), SessionId::last_of(node)),
            Self::Disabled(_) | Self::Certificate(..) | Self::Password(..) => {
                (SessionId::first_of(1), SessionId::last_of(u32::MAX))
            }
            Self::Deleted(_) => (SessionId::first_of(0), SessionId::last_of(u32::MAX)),
            Self::RecoveredPartition(shard) | Self::LostPartition(shard) => {
                (SessionId { shard, ..SessionId::first_of(0) }, SessionId { shard, ..SessionId::last_of(0) })
            }
        }
    }
}

/// Marks the sessions that a scope had at one point of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sweep {
    pub scope: SweepScope,
    /// When the sweep began.
    pub since: Stamp,
    /// Sessions with lower IDs are done.
    pub next: SessionId,
}

/// Marks a connection that its node has reported as closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeferredClose {
    pub at: Timestamp,
    pub reason: End,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct EndingTable {
    /// The unfinished sweeps, in the order of their next turns.
    pub(in crate::domain::catalog) sweeps: Arc<Vec<Sweep>>,
    /// When each connection was opened that is in the scope of an older sweep. Empty without sweeps.
    pub(in crate::domain::catalog) spared: OrdMap<SessionId, Stamp>,
    /// No inner map is empty.
    pub(super) closes: OrdMap<SpaceId, OrdMap<SessionId, DeferredClose>>,
}

impl EndingTable {
    pub(in crate::domain::catalog) fn is_empty(&self) -> bool {
        self.sweeps.is_empty() && self.closes.is_empty()
    }

    pub(in crate::domain::catalog) fn all_closes(&self) -> impl Iterator<Item = (SessionId, DeferredClose)> {
        self.closes.values().flatten().map(|(id, close)| (*id, *close))
    }

    pub(super) fn close_of(&self, session: &Session) -> Option<DeferredClose> {
        self.closes.get(&session.principal.space())?.get(&session.id).copied()
    }

    pub(super) fn insert_close(&mut self, session: &Session, close: DeferredClose) {
        self.closes.entry(session.principal.space()).or_default().insert(session.id, close);
    }

    /// Forgets a removed session. Returns its deferred close, if it had one.
    pub(in crate::domain::catalog) fn remove(&mut self, session: &Session) -> Option<DeferredClose> {
        if self.is_empty() {
            return None;
        }
        self.spared.remove(&session.id);
        let space = session.principal.space();
        let closes = self.closes.get_mut(&space)?;
        let close = closes.remove(&session.id);
        if closes.is_empty() {
            self.closes.remove(&space);
        }
        close
    }
}
