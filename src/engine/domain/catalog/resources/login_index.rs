//! The index of single sign-on logins, which are stored in the table of API tokens.

use imbl::OrdSet;
use smol_str::SmolStr;

use crate::domain::id::TokenId;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::{ApiToken, Person};

type ExpiryKey = (Timestamp, TokenId);
/// Starts with the issuer and the subject.
type PersonKey = (SmolStr, SmolStr, ExpiryKey);

/// Finds logins by expiry, issuer and person. Ignores all other tokens.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(in crate::domain::catalog) struct LoginIndex {
    by_expiry: OrdSet<ExpiryKey>,
    by_person: OrdSet<PersonKey>,
}

impl LoginIndex {
    pub(in crate::domain::catalog) fn insert(&mut self, token: &ApiToken) {
        if let Some(key) = key_of(token) {
            self.by_expiry.insert(key.2.clone());
            self.by_person.insert(key);
        }
    }

    pub(in crate::domain::catalog) fn remove(&mut self, token: &ApiToken) {
        if let Some(key) = key_of(token) {
            self.by_expiry.remove(&key.2);
            self.by_person.remove(&key);
        }
    }

    pub(in crate::domain::catalog) fn count(&self) -> usize {
        self.by_expiry.len()
    }

    pub(in crate::domain::catalog) fn first_to_expire(&self) -> Option<&ExpiryKey> {
        self.by_expiry.get_min()
    }

    pub(super) fn of_issuer(&self, name: &str) -> Vec<TokenId> {
        let logins = self.by_person.iter().filter(|(issuer, ..)| issuer == name);
        logins.map(|(_, _, (_, id))| id.clone()).collect()
    }

    /// The person's logins, oldest first.
    pub(super) fn of_person(&self, person: &Person) -> Vec<TokenId> {
        let start = (person.issuer.clone(), person.subject.clone(), (Timestamp::default(), TokenId::new("")));
        self.by_person
            .range(start..)
            .take_while(|(issuer, subject, _)| *issuer == person.issuer && *subject == person.subject)
            .map(|(_, _, (_, id))| id.clone())
            .collect()
    }
}

fn key_of(token: &ApiToken) -> Option<PersonKey> {
    let person = token.person().filter(|_| token.is_login())?;
    let expiry = (token.expires_at.unwrap_or_default(), token.id.clone());
    Some((person.issuer.clone(), person.subject.clone(), expiry))
}
