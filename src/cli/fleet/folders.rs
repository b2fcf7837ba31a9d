//! Detects a fleet file that reaches outside the selected folder.

use std::collections::HashSet;

use rookery_proto::rookery::fleet::v1::fleet_object::Object as Message;

use super::read::Object;
use crate::client::Client;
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
