//! `rookery operation` and `rookery token`.

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand, ValueEnum};

use super::LimitArgument;
use crate::period;

/// Operations: records of changes
#[derive(Subcommand, Clone, Debug)]
pub enum OperationCommand {
    /// Show an operation
    #[command(visible_aliases = ["describe", "show"])]
    Get {
        /// Id of the operation, as `--async` printed it
        id: String,
    },
}

/// Access tokens of the API
#[derive(Subcommand, Clone, Debug)]
pub enum TokenCommand {
    /// Create a token and print its secret, only this once
    #[command(after_help = "Example:\n  \
        rookery token create grafana --role viewer --format json | jq -r .secret > grafana.token\n  \
        rookery token create contractor --grant plant-a=editor --expires 90d")]
    Create {
        /// Name, to recognise the token by
        name: Option<String>,
        /// It ends after this time, such as 90d; by default never
        #[arg(long, value_name = "TIME", value_parser = period::lifetime)]
        expires: Option<u32>,
        /// What the token may do
        #[command(flatten)]
        roles: RolesArguments,
    },
    /// Register the key of a service account, as official SDKs use it; only the public half is sent
    #[command(after_help = "Example:\n  rookery token add-key --file key.json --role editor")]
    AddKey {
        /// Name, to recognise the key by; by default the id of the service account
        name: Option<String>,
        /// JSON file with `id`, `service_account_id` and `public_key`
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
        /// It ends after this time, such as 90d; by default never
        #[arg(long, value_name = "TIME", value_parser = period::lifetime)]
        expires: Option<u32>,
        /// What the service account may do
        #[command(flatten)]
        roles: RolesArguments,
    },
    /// List tokens with their end and last use, without their secrets
    List(LimitArgument),
    /// Revoke tokens and keys
    Revoke {
        /// Names or ids
        #[arg(required = true, value_name = "IDS")]
        ids: Vec<String>,
    },
}

/// What a token may do, everywhere and in folders.
#[derive(Args, Clone, Debug)]
pub struct RolesArguments {
    /// What it may do in all folders
    #[arg(long, value_enum, required_unless_present = "grants")]
    pub role: Option<TokenRole>,
    /// What it may do in one folder; may be repeated
    #[arg(long = "grant", value_name = "FOLDER=ROLE")]
    pub grants: Vec<GrantArgument>,
}

/// A role in a folder, written `plant-a=editor`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GrantArgument {
    /// The folder.
    pub folder_id: String,
    /// The role.
    pub role: TokenRole,
}

impl FromStr for GrantArgument {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        // A folder id may contain `=`; the name of a role does not.
        let (folder_id, role) = text
            .rsplit_once('=')
            .filter(|(folder_id, _)| !folder_id.is_empty())
            .ok_or("must be a folder and a role, such as plant-a=editor")?;
        let role = TokenRole::from_str(role, false).map_err(|_| {
            let roles = TokenRole::value_variants().iter().filter_map(ValueEnum::to_possible_value);
            let roles: Vec<String> = roles.map(|role| role.get_name().to_owned()).collect();
            format!("the role must be one of {}", roles.join(", "))
        })?;
        Ok(Self { folder_id: folder_id.to_owned(), role })
    }
}

/// Roles of tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TokenRole {
    /// Reads
    Viewer,
    /// Reads, changes and publishes
    Editor,
    /// Everything, including tokens; in a folder: what an editor may do, and ending sessions
    Admin,
    /// Reads registries, devices and brokers, but not their credentials and sessions
    Auditor,
    /// Publishes on behalf of devices, and nothing else
    DeviceWriter,
    /// Publishes on behalf of registries, and nothing else
    RegistryWriter,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_is_a_folder_and_a_role() {
        let grant = |folder_id: &str, role| Ok(GrantArgument { folder_id: folder_id.to_owned(), role });
        assert_eq!("plant-a=editor".parse(), grant("plant-a", TokenRole::Editor));
        assert_eq!("a=b=device-writer".parse(), grant("a=b", TokenRole::DeviceWriter));
        for wrong in ["plant-a", "=editor", "plant-a=", "plant-a=owner"] {
            assert!(wrong.parse::<GrantArgument>().is_err(), "{wrong}");
        }
    }
}
