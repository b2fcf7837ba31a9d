//! Checks the session expiry and the queue limits of a fleet file's registries and brokers.

use rookery_engine::domain::catalog::{Catalog, Put, SpaceSettingsPatch};
use rookery_engine::store::queues::Queues;

use crate::api::discarding;
use crate::api::error::ApiError;

/// Why the settings of a put would delete queued messages; `None` if they would not.
pub(super) async fn loss(queues: &Queues, put: &Put, catalog: &Catalog) -> Result<Option<String>, ApiError> {
    let owner = catalog.scope_of(put).and_then(|id| catalog.principal(&id));
    let Some(owner) = owner.filter(|_| put.attributes.sessions != SpaceSettingsPatch::default()) else {
        return Ok(None);
    };
    reason(
        Box::pin(discarding::check_settings(
            queues,
            catalog.clone(),
            owner.space(),
            &put.attributes.sessions,
        ))
        .await,
    )
}

/// Turns the error of a lower limit into the reason for a skip.
pub(super) fn reason(checked: Result<(), ApiError>) -> Result<Option<String>, ApiError> {
    match checked {
        Err(ApiError::Discards(effect)) => Ok(Some(format!("the lower expiry or limit {effect}"))),
        other => other.map(|()| None),
    }
}
