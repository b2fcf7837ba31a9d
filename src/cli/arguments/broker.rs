//! `rookery broker`.

use clap::{Args, Subcommand};

use super::LimitArgument;
use super::credential::{CertificateCommand, PasswordCommand};
use super::logs::LogsArguments;
use super::registry::{ChangeLabels, CreateResource, DeleteResources, UpdateResource};
use super::target::{BrokerOwner, Targets};

/// Changes of a broker.
#[derive(Args, Clone, Debug)]
pub struct UpdateBrokerArguments {
    #[command(flatten)]
    pub resource: UpdateResource,
    /// Whether it keeps retained messages, as new brokers do; false also removes what it has kept
    #[arg(long, value_name = "true|false")]
    pub retained: Option<bool>,
}

/// Brokers: topic spaces with free topics, without devices
#[derive(Subcommand, Clone, Debug)]
pub enum BrokerCommand {
    /// Create a broker
    #[command(after_help = "Example:\n  rookery broker create bus --generate-password")]
    Create(CreateResource),
    /// Change name, description, labels, logging, persistent sessions, or what becomes of retained and refused messages
    Update(UpdateBrokerArguments),
    /// Show brokers
    #[command(visible_aliases = ["describe", "show"])]
    Get(Targets),
    /// List brokers
    List(LimitArgument),
    /// Show what happened to the connections of a broker
    #[command(visible_alias = "log")]
    Logs(LogsArguments),
    /// Delete brokers
    Delete(DeleteResources),
    /// Add labels, or change the values of existing ones
    AddLabels(ChangeLabels),
    /// Remove labels by key
    RemoveLabels(ChangeLabels),
    /// Client certificates of a broker
    #[command(subcommand)]
    Certificate(CertificateCommand<BrokerOwner>),
    /// Passwords of a broker
    #[command(subcommand)]
    Password(PasswordCommand<BrokerOwner>),
}
