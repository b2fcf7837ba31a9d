//! Changes of API tokens.

use std::sync::Arc;

use smol_str::SmolStr;

use super::command::{NewToken, TokenCondition};
use super::entity::Resource;
use super::event::Event;
use super::listing::ALL;
use super::registries::check_count;
use super::rejection::{Limit, Rejection};
use super::state::{Catalog, not_found};
use crate::domain::id::TokenId;
use crate::domain::timestamp::Timestamp;
use crate::domain::token::{ApiToken, Role};

impl Catalog {
    pub(super) fn create_token(&mut self, new: NewToken) -> Result<Arc<ApiToken>, Rejection> {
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
        check_count(self.tokens.len(), Some(self.limits.tokens_max), Limit::Tokens)?;
        let token = Arc::new(token);
        self.insert_token(&token);
        Ok(token)
    }

    /// Puts a token that is not there into the table and its indices.
    pub(super) fn insert_token(&mut self, token: &Arc<ApiToken>) {
        if let Some(hash) = token.hash() {
            self.index.tokens_by_hash.insert(*hash, token.id.clone());
        }
        self.index.tokens_by_time.insert(ALL, token.created_at, token.id.as_str());
        self.tokens.insert(token.id.clone(), Arc::clone(token));
    }

    pub(super) fn revoke_token(
        &mut self,
        id: &TokenId,
        events: &mut Vec<Event>,
    ) -> Result<Arc<ApiToken>, Rejection> {
        let token = self.tokens.get(id).cloned();
        let token = token.ok_or_else(|| not_found(Resource::Token, id.as_str()))?;
        if is_lasting_administrator(&token) && self.administrators().nth(1).is_none() {
            return Err(Rejection::LastAdministrator { id: SmolStr::new(id.as_str()) });
        }
        self.tokens.remove(id);
        if let Some(hash) = token.hash() {
            self.index.tokens_by_hash.remove(hash);
        }
        self.index.tokens_by_time.remove(ALL, token.created_at, id.as_str());
        self.end_sessions_of_token(id, events);
        Ok(token)
    }

    /// Whether any token has the role of an administrator.
    pub fn has_administrator(&self) -> bool {
        self.administrators().next().is_some()
    }

    fn administrators(&self) -> impl Iterator<Item = &Arc<ApiToken>> {
        self.tokens.values().filter(|token| is_lasting_administrator(token))
    }

    pub(super) fn note_token_use(&mut self, id: &TokenId, at: Timestamp) {
        if let Some(token) = self.tokens.get_mut(id) {
            Arc::make_mut(token).last_used_at = token.last_used_at.max(Some(at));
        }
    }
}

/// One with an end does not count: after that nobody could make another.
fn is_lasting_administrator(token: &ApiToken) -> bool {
    token.role == Some(Role::Administrator) && token.expires_at.is_none()
}
