//! Loads a [run](super::runs) of persistent sessions. They are packed as they arrive. Their owners are checked
//! afterwards, in the order of the device table.

use std::iter::Peekable;

use super::runs::{ImportError, Run};
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::entity::Resource;
use crate::domain::catalog::queries::query::owner_of;
use crate::domain::catalog::record::Record;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::session_state::persistent_table::PendingKeys;
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::principal::Principal;
use crate::domain::queue::QueueAddress;
use crate::domain::session::{Persistence, SessionId};

pub(super) fn is_persistent_session((_, record): &(u64, Record)) -> bool {
    matches!(record, Record::PersistentSession { .. })
}

impl Catalog {
    pub(super) fn load_persistent(
        &mut self,
        records: &mut Peekable<impl Iterator<Item = (u64, Record)>>,
    ) -> Result<(), ImportError> {
        let (mut owners, mut pending) = (Run::<(Principal, SessionId)>::new(), PendingKeys::default());
        while let Some((position, Record::PersistentSession { session, state, seen })) =
            records.next_if(is_persistent_session)
        {
            let id = session.id;
            owners.push((position, (session.principal.clone(), id)));
            self.seen.extend(seen.map(|seen| (id, seen)));
            if !(self.has_partition_and_connection(id, &state)
                && self.persistent.load((session, state), &mut pending))
            {
                return Err(invalid_id(position, id));
            }
        }
        owners.sort_unstable_by(|(_, (left, _)), (_, (right, _))| left.id().cmp(right.id()));
        for (position, (principal, id)) in &owners {
            self.check_session_owner(principal, *id).map_err(ImportError::at(*position))?;
        }
        self.persistent.finish_loading(pending).map_err(|duplicate| {
            let found = owners.iter().find(|(_, (_, id))| *id == duplicate);
            invalid_id(found.map_or(0, |(position, _)| *position), duplicate)
        })
    }

    fn has_partition_and_connection(&self, id: SessionId, state: &Persistence) -> bool {
        QueueAddress::of(id).is_some_and(|address| address.partition < self.partition_count())
            && state.connection.is_none_or(|connection| self.sessions.get(connection).is_some())
    }

    /// The owner must exist, unless a sweep is removing its sessions. The session's credential need not exist, because
    /// removing a credential ends only the connection.
    fn check_session_owner(&self, principal: &Principal, id: SessionId) -> Result<(), Rejection> {
        let exists = self.principal(principal.id()).is_some_and(|known| known == *principal);
        if exists || self.persistent.row(id).is_some_and(|row| self.sweep_cause(&row.session()).is_some()) {
            return Ok(());
        }
        Err(not_found(owner_of(principal).resource(), principal.id()))
    }
}

fn invalid_id(position: u64, id: SessionId) -> ImportError {
    ImportError::at(position)(Rejection::IdTaken { resource: Resource::Session, id: id.to_string().into() })
}
