//! Detects a fleet file that reaches outside the selected folder.

use std::collections::HashSet;

use rookery_proto::rookery::fleet::v1::apply_response::Change;
use rookery_proto::rookery::fleet::v1::fleet_object::Object as Message;

use super::read::Object;
use super::results::ObjectResult;
use crate::client::Client;
use crate::client::affected::title;
use crate::commands::CommandContext;
use crate::commands::identity::{AUTHENTICATORS, ISSUERS};
use crate::error::CliError;

/// Checks each folder that the file names. The server rejects a registry or broker that exists in another folder than
/// the file says, and devices and outputs are in their owner's folder.
pub(super) async fn check(client: &mut Client, objects: &[Object]) -> Result<(), CliError> {
    if !client.guards_folder() {
        return Ok(());
    }
    let mut checked = HashSet::new();
    for object in objects {
        let folder = match object.message.other() {
            Some(Message::Registry(registry)) => &registry.folder_id,
            Some(Message::Broker(broker)) => &broker.folder_id,
            _ => continue,
        };
        if !folder.is_empty() && checked.insert(folder) {
            client.check_folder(&format!("the file's {}", object.title), folder).await?;
        }
    }
    Ok(())
}

/// Checks the registries and brokers that changed or pruned issuers and authenticators serve, or will serve.
pub(super) async fn check_identities(
    context: &mut CommandContext,
    objects: &[Object],
    changes: &[ObjectResult],
) -> Result<(), CliError> {
    if !context.client.guards_folder() {
        return Ok(());
    }
    for planned in changes {
        let (service, references) = match planned.object.and_then(|it| objects[it].message.other()) {
            Some(Message::Issuer(issuer)) => {
                let bindings = issuer.mqtt.iter();
                (
                    ISSUERS,
                    bindings.flat_map(|it| [("registry", &it.registry), ("broker", &it.broker)]).collect(),
                )
            }
            Some(Message::Authenticator(it)) => (AUTHENTICATORS, vec![("registry", &it.registry)]),
            None if planned.kind == "issuer" => (ISSUERS, Vec::new()),
            None if planned.kind == "authenticator" => (AUTHENTICATORS, Vec::new()),
            _ => continue,
        };
        if planned.change != Change::Create {
            context.affected_identity(service, &planned.id).await?;
        }
        for (kind, text) in references {
            if !text.is_empty() && !is_listed(objects, kind, text) {
                check_reference(&mut context.client, kind, text).await?;
            }
        }
    }
    Ok(())
}

/// Whether the file has a registry or broker with this ID or name. The server prefers it, and [`check`] covers it.
fn is_listed(objects: &[Object], kind: &str, text: &str) -> bool {
    objects.iter().any(|object| match object.message.other() {
        Some(Message::Registry(it)) => kind == "registry" && (it.id == text || it.name == text),
        Some(Message::Broker(it)) => kind == "broker" && (it.id == text || it.name == text),
        _ => false,
    })
}

/// Checks an ID or a name, optionally after `FOLDER/`.
async fn check_reference(client: &mut Client, kind: &str, text: &str) -> Result<(), CliError> {
    if let Some((folder, name)) = text.rsplit_once('/') {
        return client.check_folder(&format!("{kind} {name:?}"), folder).await;
    }
    let matches = client.matching_resources(text).await;
    let mut matches = client.best_effort(matches)?;
    matches.retain(|found| found.kind == kind);
    match matches.first() {
        Some(first) if matches.iter().all(|found| found.folder_id == first.folder_id) => {
            client.check_folder(&title(first), &first.folder_id).await
        }
        // Among several folders, the server accepts only the current target.
        _ => Ok(()),
    }
}
