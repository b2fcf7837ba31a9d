//! Creates, revokes and expires API tokens, including single sign-on logins.

use std::sync::Arc;

use smol_str::SmolStr;

use super::registries::check_count;
use crate::domain::catalog::command::{NewToken, TokenCondition};
use crate::domain::catalog::entity::Resource;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::queries::listing::ALL;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::state::{Catalog, not_found};
use crate::domain::id::TokenId;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::{ApiToken, Person, Role};

/// Maximum number of logins in a cluster; further logins are rejected. Logins do not count against `tokens_max`.
pub(in crate::domain::catalog) const LOGINS_MAX: u64 = 10_000;
/// Maximum number of logins of one person; a further login replaces the oldest.
pub(in crate::domain::catalog) const LOGINS_PER_PERSON_MAX: usize = 20;

impl Catalog {
    pub(in crate::domain::catalog) fn create_token(
        &mut self,
        new: NewToken,
        events: &mut Vec<Event>,
    ) -> Result<Arc<ApiToken>, Rejection> {
        let NewToken { token, condition } = new;
        let same_secret = token.hash().and_then(|hash| self.token_by_hash(hash)).cloned();
        let in_the_way = match condition {
            TokenCondition::Always if same_secret.is_some() => return Err(Rejection::TokenTaken),
            TokenCondition::Always => None,
            TokenCondition::NoAdministrator => same_secret.or_else(|| self.administrators().next().cloned()),
            TokenCondition::NewSecret => same_secret,
        };
        if let Some(existing) = in_the_way {
            return Ok(existing);
        }
        if self.tokens.contains_key(&token.id) {
            let id = SmolStr::new(token.id.as_str());
            return Err(Rejection::IdTaken { resource: Resource::Token, id });
        }
        match token.person().filter(|_| token.is_login()) {
            Some(person) => self.make_room_for_login(person, events)?,
            None => self.make_room_for_token(token.created_at, events)?,
        }
        let token = Arc::new(token);
        self.insert_token(&token);
        Ok(token)
    }

    /// Inserts a new token into the table and its indices.
    pub(in crate::domain::catalog) fn insert_token(&mut self, token: &Arc<ApiToken>) {
        if let Some(hash) = token.hash() {
            self.index.tokens_by_hash.insert(*hash, token.id.clone());
        }
        self.index.tokens_by_time.insert(ALL, token.created_at, token.id.as_str());
        self.index.logins.insert(token);
        self.tokens.insert(token.id.clone(), Arc::clone(token));
    }

    pub(in crate::domain::catalog) fn revoke_token(
        &mut self,
        id: &TokenId,
        events: &mut Vec<Event>,
    ) -> Result<Arc<ApiToken>, Rejection> {
        let token = self.tokens.get(id).cloned();
        let token = token.ok_or_else(|| not_found(Resource::Token, id.as_str()))?;
        if is_non_expiring_admin(&token) && self.administrators().nth(1).is_none() {
            return Err(Rejection::LastAdministrator { id: SmolStr::new(id.as_str()) });
        }
        self.remove_token(id, events);
        Ok(token)
    }

    fn remove_token(&mut self, id: &TokenId, events: &mut Vec<Event>) {
        let Some(token) = self.tokens.remove(id) else { return };
        self.index.logins.remove(&token);
        if let Some(hash) = token.hash() {
            self.index.tokens_by_hash.remove(hash);
        }
        self.index.tokens_by_time.remove(ALL, token.created_at, id.as_str());
        self.end_sessions_of_token(id, events);
    }

    /// The number of single sign-on logins.
    pub fn login_count(&self) -> usize {
        self.index.logins.count()
    }

    /// At the quota, deletes the tokens that expired first. Until then they stay, so that their users learn why they
    /// are rejected.
    fn make_room_for_token(&mut self, now: Timestamp, events: &mut Vec<Event>) -> Result<(), Rejection> {
        let (count, max) = (self.tokens.len() - self.login_count(), self.limits.tokens_max);
        let excess = (count as u64 + 1).saturating_sub(max) as usize;
        let mut expired = Vec::new();
        if excess > 0 && self.has(Gate::EXPIRED_TOKEN_EVICTION) {
            let all = self.tokens.values().filter(|token| !token.is_login() && token.has_expired(now));
            expired.extend(all.map(|token| (token.expires_at, token.id.clone())));
            expired.sort_unstable();
            expired.truncate(excess);
        }
        check_count(count - expired.len(), Some(max), Limit::Tokens)?;
        for (_, id) in expired {
            self.remove_token(&id, events);
        }
        Ok(())
    }

    fn make_room_for_login(&mut self, person: &Person, events: &mut Vec<Event>) -> Result<(), Rejection> {
        let logins = self.index.logins.of_person(person);
        if logins.len() >= LOGINS_PER_PERSON_MAX {
            self.remove_token(&logins[0], events);
            return Ok(());
        }
        check_count(self.login_count(), Some(LOGINS_MAX), Limit::Logins)
    }

    /// Removes one expired login. Returns whether there was one.
    pub(in crate::domain::catalog) fn expire_login(
        &mut self,
        now: Timestamp,
        events: &mut Vec<Event>,
    ) -> bool {
        let expired = self.index.logins.first_to_expire().filter(|(at, _)| *at <= now).cloned();
        let Some((_, id)) = expired else { return false };
        self.remove_token(&id, events);
        true
    }

    /// Removes all logins of an issuer. The tokens that they created remain.
    pub(in crate::domain::catalog) fn end_logins(&mut self, issuer: &str, events: &mut Vec<Event>) {
        for id in self.index.logins.of_issuer(issuer) {
            self.remove_token(&id, events);
        }
    }

    /// Whether a non-expiring global admin token exists.
    pub fn has_administrator(&self) -> bool {
        self.administrators().next().is_some()
    }

    fn administrators(&self) -> impl Iterator<Item = &Arc<ApiToken>> {
        self.tokens.values().filter(|token| is_non_expiring_admin(token))
    }

    pub(in crate::domain::catalog) fn note_token_use(&mut self, id: &TokenId, at: Timestamp) {
        if let Some(token) = self.tokens.get_mut(id) {
            Arc::make_mut(token).last_used_at = token.last_used_at.max(Some(at));
        }
    }
}

/// An expiring token does not count, because no caller could create another admin token after it expires.
fn is_non_expiring_admin(token: &ApiToken) -> bool {
    token.role == Some(Role::Administrator) && token.expires_at.is_none()
}
