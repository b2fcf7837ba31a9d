//! Checks a registry's rules against the topic settings that its entry omits.

use rookery_engine::domain::catalog::{Catalog, Put, PutEntity};
use rookery_engine::domain::rule::check_rules;

use crate::api::validate::FieldViolation;

/// # Errors
/// The first rule that is invalid with the topic settings that an existing registry will have.
pub(super) fn check(put: &Put, catalog: &Catalog) -> Result<(), FieldViolation> {
    let PutEntity::Registry { rules: Some(rules), .. } = &put.entity else { return Ok(()) };
    let Some(registry) = catalog.scope_of(put).and_then(|id| catalog.registry(&id)) else { return Ok(()) };
    let topics = registry.attributes.sessions.patched(&put.attributes.sessions).topics;
    let invalid = check_rules(rules, topics).into_iter().next();
    invalid.map_or(Ok(()), |it| Err(FieldViolation::new(it.position, it.error)))
}
