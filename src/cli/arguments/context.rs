//! `rookery context`.

use std::path::PathBuf;

use clap::Subcommand;

/// Save the connection settings of clusters under names, and switch between them
#[derive(Subcommand, Clone, Debug)]
pub enum ContextCommand {
    /// Save a context, without selecting it or contacting the server
    #[command(after_help = "\
Saves --endpoint, --ca-file, --tls-name, --token-file, --data-dir and --folder-id, but not their variables.
A context stores the path of a token file, not the token. Without a token, use `rookery login`.

A protected context asks before these commands:
  Fleet files   apply, unless it only creates resources and has no --prune
  Devices       command send, twin set and twin resend with --where; rollout start, resume and cancel;
                device delete, disable and enable with several devices
  Alarms        alarm ack, clear, mute and unmute with several devices, --all or --where
  Registries    delete, disable, rule remove, yds-export delete, and deleting one of their passwords or
                certificates; the same for broker namespaces
  CAs           registry authority remove, link, lock-out, clear-revocations, and revoke of several
                certificates
  Settings      quota set, a lower session expiry, queue limit or --recent-messages, --retained false,
                a change of --strict-topics, and turning on --private-monitoring,
                --reject-expired-certificates or --disconnect-expired-certificates
  Messages      message delete, queue purge, session delete, output delete, output resume --all, and
                output dead delete of several dead letters
  Clients       session kick of several sessions, issuer delete, authenticator delete
  Nodes         node drain, evacuate and leave; cluster remove and rebalance; partition recover

Example:
  rookery context add production --endpoint iot.example.com:8443 \\
    --ca-file ca.pem --token-file production.token --protected")]
    Add {
        /// Context name
        name: String,
        /// Address of the MQTT listener, for `rookery mqtt` [default: port 8883 of the endpoint's host]
        #[arg(long, value_name = "HOST:PORT")]
        mqtt_address: Option<String>,
        /// Ask before a command changes, deletes or disconnects many things. Without a terminal, such a command needs
        /// --yes
        #[arg(long)]
        protected: bool,
    },
    /// Select the current context
    #[command(after_help = "\
The current context applies only if no flag or variable names an endpoint, token, CA, TLS name or data
directory, and no local data directory is found.")]
    Use {
        /// Context name
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Select no context
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// List the contexts
    List,
    /// Show a context's settings, its cluster, and your role and folders there
    Show {
        /// Context name [default: the settings that other commands would use]
        name: Option<String>,
    },
    /// Delete a context, and revoke and delete its login
    Delete {
        /// Context name
        name: String,
    },
}

/// The context that a command uses.
#[derive(Clone, Debug)]
pub struct ActiveContext {
    pub name: String,
    pub is_protected: bool,
    /// Whether `--context` has selected the context, so that a suggested command must repeat the flag.
    pub is_from_flag: bool,
    /// The context's own directory, which holds its login.
    pub directory: PathBuf,
    /// The address of the cluster's MQTT listener.
    pub mqtt_address: String,
}
