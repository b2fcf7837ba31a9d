//! Resolves a name or ID that may belong to a registry, a device or a broker.

use rookery_proto::rookery::admin::v1::ResourceMatch;

use super::arguments::ClientArguments;
use super::arguments::target::Reference;
use super::client::Client;
use super::error::CliError;
use super::name_scope::{choose, is_generated_id};
use super::resource::{BROKER, DEVICE, REGISTRY, ResourceKind, lookup};

/// The kinds that can have a session.
pub const ENTITIES: &[&ResourceKind] = &[&REGISTRY, &DEVICE, &BROKER];

/// The kinds that have a topic space.
pub const SPACES: &[&ResourceKind] = &[&REGISTRY, &BROKER];

/// Resolves a name or ID among the given kinds.
///
/// # Errors
/// [`CliError::NotFound`] if there is none, [`CliError::Ambiguous`] if there are several.
pub async fn id_of(
    client: &mut Client,
    kinds: &[&'static ResourceKind],
    text: &str,
) -> Result<String, CliError> {
    let reference = Reference::Either(text.to_owned());
    Ok(choose(&reference, search(client, kinds, &reference).await?)?.id)
}

/// Like [`id_of`] for all kinds, but a registry or broker takes precedence over a device in the same folder.
///
/// # Errors
/// As [`id_of`].
pub async fn space_or_device(client: &mut Client, text: &str) -> Result<ResourceMatch, CliError> {
    let reference = Reference::Either(text.to_owned());
    let matches = search(client, ENTITIES, &reference).await?;
    let (devices, spaces): (Vec<_>, Vec<_>) =
        matches.into_iter().partition(|found| found.kind == DEVICE.word);
    choose(&reference, if spaces.is_empty() { devices } else { spaces })
}

/// Tries a stale read first, because diagnostic commands must work during an outage.
async fn search(
    client: &mut Client,
    kinds: &[&'static ResourceKind],
    reference: &Reference,
) -> Result<Vec<ResourceMatch>, CliError> {
    let stale = client.set_stale(true);
    let known = lookup(client, kinds, reference).await;
    client.set_stale(stale);
    match known {
        Err(CliError::NotFound { .. }) => lookup(client, kinds, reference).await,
        known => known,
    }
}

/// Resolves a resource name to its MQTT username (the ID). If the API is unavailable, returns `text` unchanged.
///
/// # Errors
/// As [`id_of`], when the API knows no resource of that name, or several.
pub async fn login(arguments: &ClientArguments, text: &str) -> Result<String, CliError> {
    if is_generated_id(text) {
        return Ok(text.to_owned());
    }
    let Ok(mut client) = Client::new(&ClientArguments { retry: 1, ..arguments.clone() }) else {
        return Ok(text.to_owned());
    };
    match id_of(&mut client, ENTITIES, text).await {
        Err(error @ CliError::NotFound { .. }) => match client.reads_all_folders().await {
            Ok(true) => Err(error),
            // The username may belong to a folder that the token cannot read.
            _ => Ok(text.to_owned()),
        },
        Err(error @ (CliError::Ambiguous { .. } | CliError::SeveralFolders { .. })) => Err(error),
        found => Ok(found.unwrap_or_else(|_| text.to_owned())),
    }
}
