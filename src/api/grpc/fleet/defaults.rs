//! Resolves the keys that a registry's entry omits: what is new gets the defaults, and what is stored keeps its values.

use rookery_engine::domain::catalog::{Catalog, Command, Put, PutEntity};
use rookery_engine::domain::rule::check_rules;

use crate::api::validate::FieldViolation;

/// Adds the defaults of a new registry and of new CAs.
///
/// # Errors
/// The first rule that is invalid with the topic settings that an existing registry will have.
pub(super) fn complete(mut command: Command, catalog: &Catalog) -> Result<Command, FieldViolation> {
    let Command::Put(Put {
        attributes,
        entity: PutEntity::Registry { folder_id, rules, authorities, .. },
        ..
    }) = &mut command
    else {
        return Ok(command);
    };
    let stored = match &attributes.id {
        Some(id) => catalog.registry(id),
        None => catalog.registry_by_name(folder_id, attributes.name.as_deref().unwrap_or_default()),
    };
    let known = stored.map_or(&[][..], |registry| catalog.authorities_of(&registry.id));
    for authority in authorities.iter_mut().flat_map(|all| &mut all.list) {
        if known.iter().all(|it| it.key_digest != authority.key_digest) {
            authority.strict.get_or_insert(true);
        }
    }
    match stored {
        None => attributes.sessions = std::mem::take(&mut attributes.sessions).for_new_registry(),
        Some(registry) => {
            let topics = registry.attributes.sessions.patched(&attributes.sessions).topics;
            if let Some(invalid) =
                check_rules(rules.as_deref().unwrap_or_default(), topics).into_iter().next()
            {
                return Err(FieldViolation::new(invalid.position, invalid.error));
            }
        }
    }
    Ok(command)
}
