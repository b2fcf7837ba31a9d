//! Resolves a name or ID that may belong to a registry, a device or a broker.

use rookery_engine::domain::id::{GENERATED_ID_CHARACTERS, GENERATED_ID_PREFIX, check};

use super::arguments::ClientArguments;
use super::arguments::target::Reference;
use super::client::Client;
use super::error::CliError;
use super::resource::{BROKER, DEVICE, REGISTRY, ResourceKind, id_in};

/// The kinds that can have a session.
pub const ENTITIES: &[&ResourceKind] = &[&REGISTRY, &DEVICE, &BROKER];

/// The kinds that have a topic space.
pub const SPACES: &[&ResourceKind] = &[&REGISTRY, &BROKER];

/// Resolves a name or ID among the given kinds. Tries a stale read first, because diagnostic commands must work during
/// an outage.
///
/// # Errors
/// [`CliError::NotFound`] if there is none, [`CliError::Ambiguous`] if there are several.
pub async fn id_of(
    client: &mut Client,
    kinds: &[&'static ResourceKind],
    text: &str,
) -> Result<String, CliError> {
    let stale = client.set_stale(true);
    let known = search(client, kinds, text).await;
    client.set_stale(stale);
    match known {
        Err(CliError::NotFound { .. }) => search(client, kinds, text).await,
        known => known,
    }
}

async fn search(
    client: &mut Client,
    kinds: &[&'static ResourceKind],
    text: &str,
) -> Result<String, CliError> {
    let references: [fn(String) -> Reference; 2] = [Reference::Id, Reference::Name];
    // IDs are tried before names: the same text may be both.
    for reference in references {
        let mut found = Vec::new();
        for kind in kinds {
            match kind.find(client, &reference(text.to_owned())).await {
                Ok(resource) => found.push((kind.word, id_in(&resource)?)),
                Err(CliError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        match &found[..] {
            [] => {}
            [(_, id)] => return Ok(id.clone()),
            several => {
                let ids = several.iter().map(|(word, id)| format!("{word} {id}")).collect();
                return Err(CliError::Ambiguous { kind: "resource", name: text.to_owned(), ids });
            }
        }
    }
    let kind = if kinds.len() == SPACES.len() { "registry or broker" } else { "registry, device or broker" };
    Err(CliError::NotFound { kind, name: text.to_owned() })
}

/// Resolves a resource name to its MQTT username (the ID). If the API is unavailable, returns `text` unchanged.
///
/// # Errors
/// As [`id_of`], when the API knows no resource of that name, or several.
pub async fn login(arguments: &ClientArguments, text: &str) -> Result<String, CliError> {
    let is_generated =
        text.len() == GENERATED_ID_CHARACTERS && text.starts_with(GENERATED_ID_PREFIX) && check(text).is_ok();
    if is_generated {
        return Ok(text.to_owned());
    }
    let Ok(mut client) = Client::new(&ClientArguments { retry: 1, ..arguments.clone() }) else {
        return Ok(text.to_owned());
    };
    match id_of(&mut client, ENTITIES, text).await {
        Err(error @ (CliError::NotFound { .. } | CliError::Ambiguous { .. })) => Err(error),
        found => Ok(found.unwrap_or_else(|_| text.to_owned())),
    }
}
