//! Certificates and passwords on the command line, the same for registries, devices and brokers.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::target::{OptionalRegistry, OwnerArguments};
use super::{AsyncArgument, LimitArgument};
use crate::period;

/// Where the text of a password comes from.
#[derive(Args, Clone)]
#[group(multiple = false)]
pub struct PasswordSource {
    /// Password (visible in the process list; prefer `--read-password`)
    #[arg(long, value_name = "TEXT")]
    pub password: Option<String>,
    /// Prompt for the password, or read it from the first line of standard input
    #[arg(long)]
    pub read_password: bool,
    /// Generate a random password. It is printed only once, as `password`
    #[arg(long)]
    pub generate_password: bool,
}

impl std::fmt::Debug for PasswordSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PasswordSource")
            .field("password", &self.password.as_ref().map(|_| "..."))
            .field("read_password", &self.read_password)
            .field("generate_password", &self.generate_password)
            .finish()
    }
}

/// The username and credentials of a new resource.
#[derive(Args, Clone, Debug)]
pub struct CredentialArguments {
    /// ID, used as the MQTT username and in topics. It is unique across the cluster and cannot be changed later
    /// [default: generated]
    #[arg(long)]
    pub id: Option<String>,
    /// Client certificate file (PEM or DER); can be repeated; `-` reads standard input
    #[arg(long = "certificate-file", value_name = "PATH")]
    pub certificate_files: Vec<PathBuf>,
    /// Generate NAME.key and a self-signed NAME.pem in this directory, and register the certificate
    #[arg(long, value_name = "DIR")]
    pub generate_certificate: Option<PathBuf>,
    /// The password.
    #[command(flatten)]
    pub password: PasswordSource,
}

/// Certificates of one resource.
#[derive(Subcommand, Clone, Debug)]
pub enum CertificateCommand<O: OwnerArguments> {
    /// Add a client certificate. It can be self-signed, but must not be registered anywhere else in the cluster
    Add {
        #[command(flatten)]
        owner: O,
        /// Certificate file (PEM or DER); `-` reads standard input. A private key in the file is never sent
        #[arg(long, value_name = "PATH", required_unless_present = "generate_certificate")]
        certificate_file: Option<PathBuf>,
        /// Generate NAME.key and a self-signed NAME.pem in this directory, and register the certificate
        #[arg(long, value_name = "DIR", conflicts_with = "certificate_file")]
        generate_certificate: Option<PathBuf>,
        #[command(flatten)]
        wait: AsyncArgument,
    },
    /// List certificates with their subject, issuer, expiry and last use
    List {
        #[command(flatten)]
        owner: O,
    },
    /// Revoke a certificate and disconnect the clients that use it
    Delete {
        #[command(flatten)]
        owner: O,
        /// Fingerprint from `certificate list`; upper case and `:` are accepted
        #[arg(long)]
        fingerprint: String,
        #[command(flatten)]
        wait: AsyncArgument,
    },
}

/// List client certificates and find those about to expire
#[derive(Subcommand, Clone, Debug)]
pub enum AllCertificatesCommand {
    /// List certificates with their owner, subject, issuer, expiry and last use, earliest expiry first
    #[command(after_help = "Example:\n  rookery certificate list --expires-within 30d")]
    List {
        /// Only certificates that have expired or will expire within this time, such as 30d. Also accepted as
        /// --ends-within
        #[arg(long, alias = "ends-within", value_name = "TIME", value_parser = period::any)]
        expires_within: Option<u32>,
        #[command(flatten)]
        registry: OptionalRegistry,
        #[command(flatten)]
        limit: LimitArgument,
    },
}

/// Passwords of one resource.
#[derive(Subcommand, Clone, Debug)]
pub enum PasswordCommand<O: OwnerArguments> {
    /// Add a password. You are prompted for it unless you pass one of the password flags
    ///
    /// A password needs at least 14 characters from at least three of these classes: lower case, upper case, digits
    /// and special characters. The username is the ID of the registry, device or broker.
    Add {
        #[command(flatten)]
        owner: O,
        #[command(flatten)]
        source: PasswordSource,
        #[command(flatten)]
        wait: AsyncArgument,
    },
    /// List password IDs. Passwords cannot be read back
    List {
        #[command(flatten)]
        owner: O,
    },
    /// Revoke a password and disconnect the clients that use it
    Delete {
        #[command(flatten)]
        owner: O,
        /// Password ID from `password list`
        #[arg(long)]
        password_id: String,
        #[command(flatten)]
        wait: AsyncArgument,
    },
}
