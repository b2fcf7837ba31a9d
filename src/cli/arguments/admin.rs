//! `rookery operation` and `rookery token`.

use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand, ValueEnum};

use super::LimitArgument;
use crate::period;

/// Look up the result of a change
#[derive(Subcommand, Clone, Debug)]
pub enum OperationCommand {
    /// Show an operation
    #[command(visible_aliases = ["describe", "show"])]
    Get {
        /// Operation ID, as printed by `--async`
        id: String,
    },
}

/// Log in with single sign-on
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Prints a URL and a code to confirm in any browser. For eight hours, commands with the same\n\
    endpoint then use the login, unless --token-file or --data-dir is set.\n\n\
    Example:\n  export ROOKERY_ENDPOINT=iot.example.com:8443\n  rookery login"
)]
pub struct LoginArguments {
    /// Issuer name; required if several issuers offer single sign-on
    #[arg(long, value_name = "NAME")]
    pub issuer: Option<String>,
}

/// Manage API tokens
#[derive(Subcommand, Clone, Debug)]
pub enum TokenCommand {
    /// Create a token and print its secret, which is shown only once
    #[command(after_help = "Example:\n  \
        rookery token create grafana --role reader --format json | jq -r .secret > grafana.token\n  \
        rookery token create contractor --grant plant-a=editor --expires 90d")]
    Create {
        /// Token name
        name: Option<String>,
        /// Lifetime, such as 90d. Without this flag there is no expiry
        #[arg(long, value_name = "TIME", value_parser = period::lifetime)]
        expires: Option<u32>,
        /// The token's roles
        #[command(flatten)]
        roles: RolesArguments,
    },
    /// Register a service account key for the Yandex Cloud SDKs. Only the public key is sent
    #[command(after_help = "Example:\n  rookery token add-key --file key.json --role editor")]
    AddKey {
        /// Key name; defaults to the service account ID
        name: Option<String>,
        /// JSON file with `id`, `service_account_id` and `public_key`
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
        /// Lifetime, such as 90d. Without this flag there is no expiry
        #[arg(long, value_name = "TIME", value_parser = period::lifetime)]
        expires: Option<u32>,
        /// The service account's roles
        #[command(flatten)]
        roles: RolesArguments,
    },
    /// List tokens with their expiry and last use. Secrets are not shown
    List(LimitArgument),
    /// Revoke tokens and keys
    Revoke {
        /// Names or IDs
        #[arg(required = true, value_name = "IDS")]
        ids: Vec<String>,
    },
}

/// A token's global role and its roles in folders.
#[derive(Args, Clone, Debug)]
pub struct RolesArguments {
    /// Role in all folders
    #[arg(long, value_enum, required_unless_present = "grants")]
    pub role: Option<TokenRole>,
    /// Role in one folder; can be repeated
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
        // A folder ID may contain `=`; the name of a role does not.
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
    /// Read-only access, without message contents
    Viewer,
    /// Read-only access, including messages, twins, commands, rollouts and traces
    Reader,
    /// As reader, and acknowledge and mute alarms, and call or send a registry's --support-commands
    Support,
    /// As support, and send any command or config to single devices, and clear alarms
    Operator,
    /// Read, change and publish
    Editor,
    /// Full access, including tokens. In a folder: editor permissions, plus disconnecting clients
    Admin,
    /// Read registries, devices and brokers, but not their credentials or sessions
    Auditor,
    /// Only read the audit log
    AuditReader,
    /// Only publish on behalf of devices
    DeviceWriter,
    /// Only publish on behalf of registries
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
