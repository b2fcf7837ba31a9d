//! Who the bearer of a token is: API tokens, which the catalog knows by their hashes, and those that service accounts
//! get.
//!
//! A service account signs a request with its RSA key ([`jwt`]) and gets a token that this server signs ([`signed`]),
//! because official clients know no other way, and ask for a new one every 20 seconds. So issuing one writes nothing:
//! whatever it allows is looked up by its key at each call, and revoking the key ends its tokens.
//!
//! The signing key is derived from the key of the cluster's authority, which every member has. In the log it would be
//! in every snapshot and backup, and any reader of those could forge tokens. So a cluster restored from a backup
//! accepts none of the earlier tokens, and clients ask for new ones.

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

/// All callers that the API can identify.
pub struct Bearers {
    catalog: CatalogHandle,
    operators: Arc<dyn Operators>,
}

impl Bearers {
    /// Those of a catalog; `operators` has the key that signs.
    pub fn new(catalog: CatalogHandle, operators: Arc<dyn Operators>) -> Self {
        Self { catalog, operators }
    }
}

impl Tokens for Bearers {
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

    fn waits_for_cluster(&self) -> Option<String> {
        self.operators.waits_for_cluster()
    }

    fn catch_up(&self, wait_max: Option<Duration>) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move { Ok(self.catalog.catch_up(wait_max).await?) })
    }
}
