//! `rookery issuer` and `rookery authenticator`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::cluster::Confirmed;
use super::target::ParentRegistry;

/// Accept JWTs and single sign-on from an OpenID provider
#[derive(Subcommand, Clone, Debug)]
pub enum IssuerCommand {
    /// Let devices connect with an issuer's JWTs. For other settings, use a fleet file (docs/reference/identity.md)
    Create {
        /// Issuer name
        name: String,
        /// The value of the `iss` claim; keys are found there by OIDC discovery. With a shared secret, omit it for
        /// tokens without `iss`
        #[arg(long, required_unless_present = "shared_secret_file")]
        url: Option<String>,
        /// Allow an http:// URL that is not on loopback; use only on a trusted network
        #[arg(long)]
        no_tls: bool,
        /// Use the public keys in this JWKS, JWK or PEM file instead of discovery
        #[arg(long, value_name = "FILE")]
        jwks_file: Option<PathBuf>,
        /// Verify HS256, HS384 and HS512 tokens with the secret in this file, or - for standard input, instead of keys
        #[arg(long, value_name = "FILE", conflicts_with_all = ["jwks_file", "no_tls"])]
        shared_secret_file: Option<PathBuf>,
        /// Allow a shared secret that is shorter than the algorithm's hash (32, 48 or 64 bytes)
        #[arg(long, requires = "shared_secret_file")]
        allow_short_secret: bool,
        /// The value that the `aud` claim must have. With a shared secret, omit it for tokens without `aud`
        #[arg(long, required_unless_present = "shared_secret_file")]
        audience: Option<String>,
        /// A claim that tokens must have; repeatable. Needed if anybody can get a token from the issuer
        #[arg(long, value_name = "CLAIM=VALUE")]
        require: Vec<String>,
        #[command(flatten)]
        devices: AdmittedDevices,
    },
    /// List issuers
    List,
    /// Show an issuer's settings and keys
    Get {
        /// Issuer name
        name: String,
    },
    /// Check discovery and keys, and explain whether a token could connect
    Test {
        /// Issuer name
        name: String,
        /// File with a JWT, or - for standard input
        #[arg(long, value_name = "FILE")]
        jwt_file: Option<PathBuf>,
    },
    /// Delete an issuer, close its connections and end its logins
    Delete {
        /// Issuer name
        name: String,
        #[command(flatten)]
        confirmed: Confirmed,
    },
}

/// Check MQTT passwords with your own HTTP service
#[derive(Subcommand, Clone, Debug)]
pub enum AuthenticatorCommand {
    /// Create an authenticator. For other settings, use a fleet file (docs/reference/identity.md)
    Create {
        /// Authenticator name
        name: String,
        /// URL to POST the credentials to
        #[arg(long)]
        url: String,
        /// Allow an http:// URL that is not on loopback; use only on a trusted network
        #[arg(long)]
        no_tls: bool,
        /// File with the value of the Authorization header, or - for standard input
        #[arg(long, value_name = "FILE")]
        authorization_file: Option<PathBuf>,
        /// Check only usernames that start with this prefix
        #[arg(long, value_name = "PREFIX")]
        username_prefix: Option<String>,
        /// Decide by the response's status code alone: 2xx allows, and 4xx denies
        #[arg(long)]
        status_only: bool,
        #[command(flatten)]
        devices: AdmittedDevices,
    },
    /// List authenticators
    List,
    /// Show an authenticator's settings
    Get {
        /// Authenticator name
        name: String,
    },
    /// Call the service, and explain whether a client could connect
    Test {
        /// Authenticator name
        name: String,
        /// Username to try; the password is read from the terminal or standard input
        #[arg(long)]
        username: Option<String>,
        /// Read the password from this file
        #[arg(long, value_name = "FILE", requires = "username")]
        password_file: Option<PathBuf>,
        /// Client ID to send [default: the username]
        #[arg(long, value_name = "ID", requires = "username")]
        client_id: Option<String>,
    },
    /// Delete an authenticator and close its connections
    Delete {
        /// Authenticator name
        name: String,
        #[command(flatten)]
        confirmed: Confirmed,
    },
}

// The devices that clients connect as.
#[derive(Args, Clone, Debug)]
pub struct AdmittedDevices {
    #[command(flatten)]
    pub owner: ParentRegistry,
    /// Accept only devices that exist (listed), or create them at their first connection (any)
    #[arg(long, value_parser = ["listed", "any"], default_value = "listed")]
    pub admit: String,
    /// The type of the admitted devices. Only issuers admit services, and need --require for them
    #[arg(long = "as", value_name = "TYPE", value_parser = ["device", "user", "service"], default_value = "device")]
    pub connects_as: String,
}
