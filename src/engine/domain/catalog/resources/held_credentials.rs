//! The table of certificates and passwords, by owner.

use std::sync::Arc;

use crate::domain::catalog::entity::Owner;
use crate::domain::catalog::queries::record_index::{RecordIndex, RecordKey, RecordOrder};
use crate::domain::credential::{Certificate, Password};
use crate::domain::timestamp::Timestamp;

/// The credentials of one entity, in the order in which they were added.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct Credentials {
    pub(in crate::domain::catalog) certificates: Vec<Arc<Certificate>>,
    pub(in crate::domain::catalog) passwords: Vec<Password>,
}

#[derive(Debug, PartialEq, Eq)]
struct OwnedCredentials {
    owner: Owner,
    held: Credentials,
}

/// Sorts like [`Owner`], because all releases must hash the records in the same order.
fn owner_key(owner: &Owner) -> RecordKey<'_> {
    let kind = match owner {
        Owner::Registry(_) => "1",
        Owner::Device(_) => "2",
        Owner::Broker(_) => "3",
    };
    (kind, Timestamp::default(), owner.id())
}

impl RecordOrder for OwnedCredentials {
    type Record = Self;

    fn key(credentials: &Self) -> RecordKey<'_> {
        owner_key(&credentials.owner)
    }
}

/// An owner without credentials is absent.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct CredentialTable(RecordIndex<OwnedCredentials>);

impl CredentialTable {
    pub(in crate::domain::catalog) fn get(&self, owner: &Owner) -> Option<&Credentials> {
        self.0.get(owner_key(owner)).map(|record| &record.held)
    }

    pub(in crate::domain::catalog) fn contains(&self, owner: &Owner) -> bool {
        self.get(owner).is_some()
    }

    pub(in crate::domain::catalog) fn len(&self) -> usize {
        self.0.len()
    }

    pub(in crate::domain::catalog) fn iter(&self) -> impl Iterator<Item = (&Owner, &Credentials)> {
        self.0.iter().map(|record| (&record.owner, &record.held))
    }

    /// Changes the credentials of an owner, who need not have any yet.
    pub(in crate::domain::catalog) fn change<T>(
        &mut self,
        owner: &Owner,
        change: impl FnOnce(&mut Credentials) -> T,
    ) -> T {
        let mut held = self.get(owner).cloned().unwrap_or_default();
        let result = change(&mut held);
        if held == Credentials::default() {
            self.0.remove(owner_key(owner));
        } else {
            held.certificates.shrink_to_fit();
            held.passwords.shrink_to_fit();
            self.0.insert(&Arc::new(OwnedCredentials { owner: owner.clone(), held }));
        }
        result
    }
}
