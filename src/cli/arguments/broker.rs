//! `rookery broker`.

use clap::{Args, Subcommand};

use super::FolderListArguments;
use super::credential::{CertificateCommand, PasswordCommand};
use super::logs::LogsArguments;
use super::registry::{ChangeLabels, CreateResource, DeleteResources, UpdateResource};
use super::target::{BrokerOwner, GetResources, Target};

/// Arguments of `broker update`.
#[derive(Args, Clone, Debug)]
pub struct UpdateBrokerArguments {
    #[command(flatten)]
    pub resource: UpdateResource,
    /// Store retained messages (on for new brokers). Setting false also deletes the existing ones
    #[arg(long, value_name = "true|false")]
    pub retained: Option<bool>,
}

/// Manage broker namespaces: plain MQTT with any topics and no devices
#[derive(Subcommand, Clone, Debug)]
pub enum BrokerCommand {
    /// Create a broker namespace
    #[command(after_help = "Example:\n  rookery broker create bus --id bus --generate-password")]
    Create(CreateResource),
    /// Change the name, description, labels, logging, session settings, or handling of retained and forbidden messages
    Update(UpdateBrokerArguments),
    /// Show broker namespaces
    #[command(visible_aliases = ["describe", "show"])]
    Get(GetResources),
    /// List broker namespaces
    List(FolderListArguments),
    /// Explain why a broker namespace's clients are online or offline, and how to fix it
    Why(Target),
    /// Show a broker namespace's connection log
    #[command(visible_alias = "log")]
    Logs(LogsArguments),
    /// Delete broker namespaces
    Delete(DeleteResources),
    /// Add or update labels
    AddLabels(ChangeLabels),
    /// Remove labels by key
    RemoveLabels(ChangeLabels),
    /// Manage a broker namespace's client certificates
    #[command(subcommand)]
    Certificate(CertificateCommand<BrokerOwner>),
    /// Manage a broker namespace's passwords
    #[command(subcommand)]
    Password(PasswordCommand<BrokerOwner>),
}
