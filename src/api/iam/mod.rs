//! Resolves bearer tokens to callers. API tokens are looked up by hash, and service account tokens are verified by
//! signature.
//!
//! A service account exchanges a JWT signed with its RSA key ([`jwt`]) for a token that the server signs ([`signed`]).
//! Yandex clients support no other flow, and request a new token every 20 seconds, so issuing one is stateless. Each
//! call looks up the roles by the key, so revoking the key invalidates its tokens.
//!
//! The signing key is derived from the cluster CA's key, which every member has. It is not in the Raft log, because
//! anyone with a snapshot or backup could then forge tokens. As a result, a cluster restored from a backup rejects
//! earlier signed tokens, and clients request new ones.

pub mod jwt;
pub mod signed;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::store::CatalogHandle;

use self::signed::SignedToken;
use super::access::{Caller, Tokens, hash_secret};
use super::error::ApiError;
use super::operators::Operators;
use rookery_engine::domain::token::ApiToken;

/// The [`Tokens`] implementation that is backed by the catalog.
pub struct CatalogTokens {
    catalog: CatalogHandle,
    operators: Arc<dyn Operators>,
}

impl CatalogTokens {
    /// `operators` supplies the signing key.
    pub fn new(catalog: CatalogHandle, operators: Arc<dyn Operators>) -> Self {
        Self { catalog, operators }
    }
}

impl Tokens for CatalogTokens {
    fn find(&self, secret: &[u8]) -> Option<Caller> {
        let hash = hash_secret(secret);
        self.catalog.read(|catalog| {
            let by_key = || {
                let signed = SignedToken::parse(secret)?;
                let account = catalog.token(&signed.key_id)?;
                signed.is_valid(&self.operators.token_key(), account, clock::now()).then_some(account)
            };
            let token = catalog.token_by_hash(&hash).or_else(by_key)?;
            Some(Caller { token: Arc::clone(token) })
        })
    }

    fn note_use(&self, token: &ApiToken) {
        self.catalog.note_token_use(token);
    }

    fn catalog(&self) -> Catalog {
        self.catalog.view()
    }

    fn is_loading_catalog(&self) -> bool {
        self.catalog.read(Catalog::is_blank)
    }

    fn waits_for_cluster(&self) -> Option<String> {
        self.operators.waits_for_cluster()
    }

    fn catch_up(&self, wait_max: Option<Duration>) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move { Ok(self.catalog.catch_up(wait_max).await?) })
    }
}
