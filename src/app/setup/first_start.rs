//! Creates the data directory, the certificates and the admin token on a node's first start.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use futures::FutureExt as _;
use rookery_background::task;
use rookery_engine::actors::address::own_node::OwnNode;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::input::host::hosts;
use rookery_engine::net::server_keys::ServerKeys;
use rookery_engine::store::{
    CatalogHandle, Lease, STORAGE_DIRECTORY, Store, StoreError, create_directory, fresh_id,
};
use zeroize::Zeroizing;

use super::admin_token::save_admin_token;
use super::preflight;
use super::threads::Threads;
use super::token_file::{HeldToken, TokenFile};
use crate::api::access::hash_secret;
use crate::api::grpc::token::fresh_secret;
use crate::app::{NodeStartError, file_access};
use crate::config::{Config, Confinement, NODE_NAME_BYTES_MAX, unsupported_file_system};
use crate::pki::{self, ServerIdentity, ServerNames, ServerPkiError, joint, names};

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::first_start";

/// The file in the storage that shows that the node belongs to a cluster.
pub const IDENTITY_FILE: &str = "identity.json";

/// The default node name of earlier releases.
const FORMER_NAME: &str = "rookery-0";

/// The file that holds the administrator's token, in the data directory.
pub const ADMIN_TOKEN_FILE: &str = "admin.token";

/// Creates the data and storage directories with mode 0700. The storage holds credential hashes and stored messages, so
/// it stays private even if the operator has made the data directory accessible to other users.
pub fn prepare_data_dir(path: &Path) -> Result<(), NodeStartError> {
    let storage = path.join(STORAGE_DIRECTORY);
    let create = || {
        create_directory(&storage)?;
        fs::set_permissions(&storage, fs::Permissions::from_mode(0o700))
    };
    create().map_err(|error| data_dir_error(path, error))
}

/// Names the systemd setting or the file system that blocks access, or else the user that needs access, which is not
/// obvious in a container.
pub(super) fn data_dir_error(path: &Path, error: io::Error) -> NodeStartError {
    let what = format!("data directory {}", path.display());
    let of_systemd = || Confinement::detect().and_then(|unit| unit.data_dir_advice(path, &error));
    if let Some(advice) = of_systemd().or_else(|| unsupported_file_system(path)) {
        return NodeStartError::System {
            what,
            error: io::Error::new(error.kind(), format!("{error}; {advice}")),
        };
    }
    if error.kind() != io::ErrorKind::PermissionDenied {
        return NodeStartError::System { what, error };
    }
    let (user, group) = (rustix::process::geteuid().as_raw(), rustix::process::getegid().as_raw());
    let advice =
        format!("{error}; the node runs as user {user}, so run `chown -R {user}:{group}` on the directory");
    NodeStartError::System { what, error: io::Error::new(error.kind(), advice) }
}

/// The state of the data directory before the storage is opened.
pub struct NodeOrigin {
    /// Whether the directory already belongs to a cluster from an earlier start.
    pub is_member: bool,
}

impl NodeOrigin {
    /// Inspects the data directory and, on the first start, checks that the addresses are free. Marks the private CA as
    /// unsettled (provisional) if the node may join a cluster that has another CA.
    pub fn of(config: &Config) -> Result<Self, NodeStartError> {
        let is_member = config.node.data_dir.join(STORAGE_DIRECTORY).join(IDENTITY_FILE).exists();
        if !is_member {
            preflight::check_addresses(config)?;
        }
        let directory = own_certificates(config);
        let founds = !is_member && config.cluster.founds_alone();
        let has_authority = ["ca.pem", "ca.key"].iter().any(|file| directory.join(file).exists());
        let joins = !is_member || !has_authority;
        if config.security.tls.is_none() && !founds && joins {
            joint::mark_unsettled(&directory)?;
        }
        Ok(Self { is_member })
    }

    /// The name of the node, and whether it is only a default, which the name on record in the cluster overrides. A new
    /// node defaults to the host name; earlier releases gave all nodes the same name.
    pub fn node_name(&self, config: &Config) -> (String, bool) {
        match &config.node.name {
            Some(name) => (name.clone(), false),
            None if self.is_member => (FORMER_NAME.to_owned(), true),
            None => (names::host_name().map_or(FORMER_NAME.to_owned(), short), true),
        }
    }
}

/// Truncates a host name to the maximum length of a node name.
fn short(mut name: String) -> String {
    name.truncate(name.floor_char_boundary(NODE_NAME_BYTES_MAX));
    name
}

/// The directory of the node's own CA and of the certificates that it issues.
pub fn own_certificates(config: &Config) -> PathBuf {
    config.node.data_dir.join("pki")
}

/// The certificate supplied by the operator, or the one that the node generates.
pub fn server_identity(config: &Config) -> Result<ServerIdentity, ServerPkiError> {
    match &config.security.tls {
        Some((certificate, key)) => pki::load(certificate, key),
        None => pki::open_or_create(&own_certificates(config), &server_names(config), clock::system_time())
            .map(ServerIdentity::without_root),
    }
}

/// The additional RSA certificate, if the operator supplies one.
pub fn rsa_identity(config: &Config) -> Result<Option<ServerIdentity>, ServerPkiError> {
    config.security.tls_rsa.as_ref().map(|(certificate, key)| pki::load_rsa(certificate, key)).transpose()
}

/// All chains and keys of an identity, for the listeners.
pub fn server_keys(identity: &ServerIdentity) -> ServerKeys {
    ServerKeys { primary: identity.key(), rsa: identity.rsa().map(ServerIdentity::key) }
}

/// The names and addresses for a generated certificate: the machine's own, the advertised peer address, the listen
/// addresses and `security.tls_names`.
pub fn server_names(config: &Config) -> ServerNames {
    let listen = &config.listen;
    let others = [listen.api, listen.peer].into_iter().flatten();
    let listeners = listen.mqtts.iter().copied().chain(others).map(|address| address.ip());
    let mut names: Vec<String> =
        listeners.filter(|address| !address.is_unspecified()).map(|address| address.to_string()).collect();
    names.extend(config.cluster.advertise.iter().flat_map(|address| hosts(address)).map(str::to_owned));
    names.extend(config.security.tls_names.iter().cloned());
    ServerNames::new(&names)
}

/// The files with the certificate of [`server_identity`] and its key.
pub fn certificate_files(config: &Config) -> (PathBuf, PathBuf) {
    let own = own_certificates(config);
    config.security.tls.clone().unwrap_or_else(|| (own.join("server.pem"), own.join("server.key")))
}

/// The Raft ID of the node that bootstrapped the cluster.
pub const FOUNDER: u32 = 1;

/// Ensures that an admin token exists: either from the operator's token file, or generated by the first node. Returns a
/// handle to the token in the operator's file.
pub async fn ensure_admin_token(
    store: &Arc<Store>,
    own_node: OwnNode,
    config: &Config,
    service: &Threads,
) -> Result<HeldToken, NodeStartError> {
    let (held, data_dir) = (HeldToken::default(), &config.node.data_dir);
    let Some(path) = &config.security.admin_token_file else {
        let path = data_dir.join(ADMIN_TOKEN_FILE);
        let secret = Zeroizing::new(fresh_secret(&fresh_id()));
        Administrator { catalog: store.catalog(), own_node, path, secret }
            .appoint(&store.lease(), service)
            .await?;
        return Ok(held);
    };
    let mut file = TokenFile::open(path, data_dir, Arc::clone(store), held.clone())?;
    if store.lease().is_valid() {
        file.activate().await?;
    }
    service.spawn(task::optional("administrator's token", file.run()).boxed());
    Ok(held)
}

/// Generates a cluster's first admin token if the operator supplies none.
struct Administrator {
    catalog: CatalogHandle,
    own_node: OwnNode,
    /// Where the generated token is written.
    path: PathBuf,
    /// The same in every attempt, so that retries set no further token files aside.
    secret: Zeroizing<String>,
}

impl Administrator {
    /// If this node bootstrapped the cluster and no admin token exists, generates one and writes it to `admin.token` in
    /// the data directory (mode 0600). Other nodes use the cluster's existing tokens.
    async fn ensure(&self) -> Result<(), StoreError> {
        if self.own_node.get() != Some(FOUNDER) || self.catalog.read(Catalog::has_administrator) {
            return Ok(());
        }
        // Written first: a crash in between leaves a file that the next start replaces, never a valid token without a
        // file.
        let (path, secret) = (self.path.clone(), self.secret.clone());
        let saved = file_access::run(&self.path, move || save_admin_token(&path, &secret)).await;
        saved.map_err(|error| StoreError::Unavailable {
            reason: error.to_string(),
            may_have_applied: false,
        })?;
        self.catalog.ensure_administrator(hash_secret(self.secret.as_bytes())).await.map(|_| ())
    }

    /// Creates the admin token now if the node has a lease, and otherwise in the background.
    async fn appoint(self, lease: &Lease, service: &Threads) -> Result<(), StoreError> {
        match lease.is_valid() {
            true => self.ensure().await,
            false => {
                service.spawn(task::optional("administrator's token", self.ensure_later()).boxed());
                Ok(())
            }
        }
    }

    async fn ensure_later(self) {
        let attempt = || self.ensure();
        if let Err(error) = self.catalog.until_stored("the administrator's token", attempt).await {
            tracing::warn!(target: LOG_TARGET, %error, "cannot activate the admin token");
        }
    }
}
