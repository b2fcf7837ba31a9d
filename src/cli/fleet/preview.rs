//! `rookery output preview --file`: previews an output from a fleet file without applying the file.

use std::path::Path;

use pb::fleet_object::Object as Message;
use rookery_proto::rookery::fleet::v1 as pb;
use serde_json::json;

use super::results::ApplyResults;
use super::{read, report};
use crate::arguments::output::{OutputOwner, PreviewArguments};
use crate::arguments::target::NameSearch;
use crate::commands::CommandContext;
use crate::error::CliError;
use crate::resource_keys;

impl CommandContext {
    /// Prints the records that an output in a fleet file would produce for a message.
    ///
    /// # Errors
    /// [`CliError`]; errors in the file have already been printed.
    pub async fn preview_file(&mut self, arguments: &PreviewArguments, file: &Path) -> Result<(), CliError> {
        let fleet =
            read::read_without_secrets(file, arguments.text.encoding).map_err(CliError::reading(file))?;
        if fleet.errors.count() > 0 {
            report::errors(self.format, &ApplyResults::default(), &fleet.errors)?;
            return Err(CliError::NotDone("the file has errors".to_owned()));
        }
        let (name, mut owner, mut found) = (&arguments.output.name, None, Vec::new());
        for object in fleet.objects.iter().filter_map(|it| it.message.other()) {
            let given = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
            match object {
                Message::Registry(it) => {
                    let (registry_id, registry_name) = (given(&it.id), given(&it.name));
                    owner = Some(OutputOwner { registry_id, registry_name, ..OutputOwner::default() });
                }
                Message::Broker(it) => {
                    let (broker_id, broker_name) = (given(&it.id), given(&it.name));
                    owner = Some(OutputOwner { broker_id, broker_name, ..OutputOwner::default() });
                }
                Message::Output(output) if output.name == *name => {
                    let meant = owner.clone().filter(|owner| is_meant(&arguments.output.owner, owner));
                    found.extend(meant.map(|owner| (owner, output)));
                }
                _ => {}
            }
        }
        let (owner, output) = match &found[..] {
            [only] => only,
            [] => return Err(CliError::NotDone(format!("the file has no output {name:?}"))),
            _ => {
                let text =
                    format!("the file has several outputs {name:?}: add --registry-name or --broker-name");
                return Err(CliError::NotDone(text));
            }
        };
        // Like `apply`, do not take a namesake in another folder for the owner in the file.
        self.client.name_search = NameSearch::SelectedFolder;
        let space_id = match self.output_owner(owner).await {
            // The registry or broker does not exist until the file is applied.
            Err(CliError::NotFound { .. } | CliError::Refused { code: tonic::Code::NotFound, .. }) => None,
            known => known?,
        };
        let output = resource_keys::to_value(*output)?;
        self.preview(json!({ "space_id": space_id.unwrap_or_default(), "output": output }), arguments).await
    }
}

fn is_meant(asked: &OutputOwner, owner: &OutputOwner) -> bool {
    let pairs = [
        (&asked.registry_id, &owner.registry_id),
        (&asked.registry_name, &owner.registry_name),
        (&asked.broker_id, &owner.broker_id),
        (&asked.broker_name, &owner.broker_name),
    ];
    pairs.into_iter().all(|(asked, known)| asked.is_none() || asked == known)
}
