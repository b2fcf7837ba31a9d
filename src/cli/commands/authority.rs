//! `rookery registry authority` and `rookery registry unblock`.

use prost_reflect::DynamicMessage;
use rookery_proto::rookery::devices::v1::Authority;
use serde_json::json;

use super::CommandContext;
use super::certificates::{EXPIRY, SUBJECT, with_flat_details};
use super::revocation::{AUTHORITIES, print_warnings, read_lists};
use crate::arguments::Format;
use crate::arguments::authority::{AuthorityCommand, NewAuthority};
use crate::arguments::target::OwnerArguments;
use crate::error::CliError;
use crate::output::table::{Column, NAME};
use crate::output::value::Value;
use crate::output::{print_message, print_object, remark};
use crate::resource::{REGISTRY, entries, typed};
use crate::{certificate, pairs};

const COLUMNS: &[Column] = &[
    NAME,
    Column::new("ADMIT", "admit"),
    SUBJECT,
    EXPIRY,
    Column::new("LABELS", "labels").place(2),
    Column::new("PER MINUTE", "per_minute").place(3),
    Column::new("NAME FROM", "name_from").place(4),
    Column::new("NAME PATTERN", "name_pattern").place(5),
    Column::new("RENEW REGISTERED", "renew_registered").place(6),
    Column::new("STRICT", "strict").place(4),
    Column::new("REVOKED", "revoked_count").place(1),
    Column::new("ON HOLD", "held_count").place(5),
    Column::new("NEXT UPDATE", "next_update_time").place(1),
    Column::new("CONTINUES", "continues").place(3),
    Column::new("STATE", "state"),
];

impl CommandContext {
    pub(super) async fn authority(&mut self, command: &AuthorityCommand) -> Result<(), CliError> {
        match command {
            AuthorityCommand::Add(arguments) => self.add_authority(arguments).await,
            AuthorityCommand::List { owner } => {
                let id = REGISTRY.id_of(&mut self.client, &owner.reference()).await?;
                let answer = self.client.call(AUTHORITIES, "List", REGISTRY.by_id(&id)).await?;
                let authorities = entries(&answer, "authorities");
                let rows = authorities.iter().map(|authority| self.authority_row(authority));
                self.print_rows(COLUMNS, rows.collect::<Result<_, _>>()?)
            }
            AuthorityCommand::Revoke(arguments) => self.revoke(arguments).await,
            AuthorityCommand::Link(arguments) => self.link_authority(arguments).await,
            AuthorityCommand::LockOut(arguments) => self.lock_out(arguments).await,
            AuthorityCommand::ClearRevocations { name, owner } => {
                if self.needs_approval() {
                    let id = REGISTRY.id_of(&mut self.client, &owner.reference()).await?;
                    self.approve_for_space(&format!("delete all revocations of CA {name:?} in"), &id).await?;
                }
                self.change_by_name("ClearRevocations", owner, name).await
            }
            AuthorityCommand::Remove { name, owner } => {
                if self.needs_approval() {
                    let id = REGISTRY.id_of(&mut self.client, &owner.reference()).await?;
                    let action = format!("remove CA {name:?}, and so stop its provisioning and renewals in");
                    self.approve_for_space(&action, &id).await?;
                }
                self.change_by_name("Remove", owner, name).await
            }
        }
    }

    /// Allows a deleted device's name to be provisioned again.
    pub(super) async fn unblock(&mut self, owner: &impl OwnerArguments, name: &str) -> Result<(), CliError> {
        self.change_by_name("Unblock", owner, name).await
    }

    async fn change_by_name(
        &mut self,
        method: &str,
        owner: &impl OwnerArguments,
        name: &str,
    ) -> Result<(), CliError> {
        let id = REGISTRY.id_of(&mut self.client, &owner.reference()).await?;
        let answer =
            self.client.call(AUTHORITIES, method, json!({ "registry_id": id, "name": name })).await?;
        print_message(self.format, &answer)
    }

    async fn add_authority(&mut self, arguments: &NewAuthority) -> Result<(), CliError> {
        let request = json!({
            "name": arguments.name,
            "continues": arguments.namesake.continues.as_deref().unwrap_or_default(),
            "unrelated": arguments.namesake.unrelated,
            "certificate": certificate::read(&arguments.certificate_file)?,
            "admit": arguments.admit,
            "renew_registered": arguments.renew_registered,
            "strict": arguments.strict,
            "crl": arguments.crl_file.as_deref().map(read_lists).transpose()?,
            "name_from": arguments.name_from.as_deref().unwrap_or_default(),
            "name_pattern": arguments.name_pattern.as_deref().unwrap_or_default(),
            "labels": pairs::parse("--labels", &arguments.labels)?,
            "per_minute": arguments.per_minute.unwrap_or(0),
            "registry_id": REGISTRY.id_of(&mut self.client, &arguments.owner.reference()).await?,
        });
        let answer = self.client.call(AUTHORITIES, "Add", request).await?;
        let mut added = Value::facts(&answer, self.format.spelling())?;
        if let (Value::Object(fields), Format::Text) = (&mut added, self.format) {
            // The long PEM text would bury the other fields.
            fields.retain(|(name, _)| name != "certificate" && name != "warnings");
        }
        print_object(self.format, &added)?;
        print_warnings(&typed::<Authority>(&answer)?.warnings);
        if arguments.admit == "listed" && !arguments.renew_registered {
            remark(
                "only devices that exist and never had a credential are onboarded; --admit any creates others",
            );
        }
        Ok(())
    }

    fn authority_row(&self, authority: &DynamicMessage) -> Result<Value, CliError> {
        let mut row = Value::facts(authority, self.format.spelling())?;
        if self.format != Format::Text {
            return Ok(row);
        }
        let state = match typed::<Authority>(authority)? {
            Authority { locked_out: true, .. } => "locked out",
            Authority { revoked: true, .. } => "revoked",
            Authority { undecided_namesakes, .. } if !undecided_namesakes.is_empty() => "undecided",
            _ => "active",
        };
        row.push("state", Value::Text(state.to_owned()));
        if let Some(labels @ Value::Object(pairs)) = row.get("labels") {
            let pairs: Vec<_> = pairs.iter().map(|(key, _)| format!("{key}={}", labels.text(key))).collect();
            row.replace("labels", Value::Text(pairs.join(", ")));
        }
        if let Some(Value::Object(revocations)) = row.get("revocations").cloned() {
            revocations.into_iter().for_each(|(name, value)| row.push(&name, value));
        }
        Ok(with_flat_details(row))
    }
}
