//! Sets up the peer listener and the join secret.

use std::fs;
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use futures::FutureExt as _;
use rookery_background::task;
use rookery_engine::domain::hex;
use rookery_engine::input::text;
use rookery_engine::store::{FoundingVeto, PeerOptions, STORAGE_DIRECTORY, SharedSecret};
use zeroize::Zeroizing;

use super::first_start::IDENTITY_FILE;
use super::secret_file::{FILE_POLL_INTERVAL, SecretFile, write_secret};
use super::threads::Threads;
use crate::app::NodeStartError;
use crate::config::Config;

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::peers";

/// The default join secret file, in the data directory.
const JOIN_SECRET_FILE: &str = "join.secret";

/// Minimum length of a join secret.
const SECRET_BYTES_MIN: usize = 16;

/// Random bytes in a generated secret, which is written in hex.
const SECRET_BYTES: usize = 32;

/// Binds the peer listener and builds its options; `None` if the node runs without one. Also starts a task that reloads
/// the join secret when its file changes.
pub fn options(
    config: &Config,
    founding_veto: Option<FoundingVeto>,
    service: &Threads,
) -> Result<Option<PeerOptions>, NodeStartError> {
    let Some(listener) = bind(config)? else { return Ok(None) };
    let file = SecretFile::new(&secret_path(config));
    let join_secret = SharedSecret::new(join_secret(config)?);
    service.spawn(task::optional("join secret", follow(file, join_secret.clone())).boxed());
    Ok(Some(PeerOptions {
        listener,
        advertise: config.cluster.advertise.clone().unwrap_or_default(),
        join: config.cluster.join.clone(),
        expect_voters: config.cluster.expect_voters,
        voters: config.cluster.voters,
        never_votes: !config.cluster.vote,
        join_secret,
        founding_veto,
        lease: config.cluster.lease,
    }))
}

fn bind(config: &Config) -> Result<Option<TcpListener>, NodeStartError> {
    let Some(address) = config.listen.peer else { return Ok(None) };
    // A single node with no explicit peer address can do without one, so a second node can run on the same machine.
    let may_do_without = !config.listen.peer_is_given && config.cluster.founds_alone();
    match TcpListener::bind(address) {
        Ok(listener) => Ok(Some(listener)),
        Err(error) if may_do_without && error.kind() == io::ErrorKind::AddrInUse => {
            tracing::warn!(
                target: LOG_TARGET,
                %address,
                "the default address of the peer listener is in use: no other node can join this one (--peer gives it another)"
            );
            Ok(None)
        }
        Err(error) => Err(NodeStartError::Bind { name: "peer", address, error }),
    }
}

fn secret_path(config: &Config) -> PathBuf {
    config.cluster.join_secret_file.clone().unwrap_or_else(|| config.node.data_dir.join(JOIN_SECRET_FILE))
}

/// Reloads the secret whenever its file changes. Existing members use certificates, so they are not affected.
async fn follow(mut file: SecretFile, secret: SharedSecret) {
    loop {
        tokio::time::sleep(FILE_POLL_INTERVAL).await;
        match file.read_if_changed(read_secret).await.map(|read| read.map(|new| secret.replace(new))) {
            Some(Ok(true)) => tracing::info!(target: LOG_TARGET, "a new join secret is in use"),
            Some(Err(error)) => {
                tracing::error!(target: LOG_TARGET, %error, "the new join secret cannot be used; the old one stays")
            }
            Some(Ok(false)) | None => {}
        }
    }
}

/// Reads the configured secret file, or the default one, which is generated on the first start.
fn join_secret(config: &Config) -> Result<Zeroizing<Vec<u8>>, NodeStartError> {
    if let Some(file) = &config.cluster.join_secret_file {
        return read_secret(file);
    }
    let (data_dir, own) = (&config.node.data_dir, config.node.data_dir.join(JOIN_SECRET_FILE));
    if !own.exists() {
        let is_member = data_dir.join(STORAGE_DIRECTORY).join(IDENTITY_FILE).exists();
        if !is_member && !config.cluster.founds_alone() {
            let text = "a node that joins others needs the secret of their cluster (--join-secret-file)";
            let error = io::Error::new(io::ErrorKind::NotFound, text);
            return Err(NodeStartError::System { what: format!("join secret {}", own.display()), error });
        }
        let random: [u8; SECRET_BYTES] = rand::random();
        let text = hex::encode(&random);
        write_secret(&own, &Zeroizing::new(text))?;
    }
    read_secret(&own)
}

fn read_secret(path: &Path) -> Result<Zeroizing<Vec<u8>>, NodeStartError> {
    let what = format!("join secret {}", path.display());
    let content = fs::read(path).map(Zeroizing::new).map_err(NodeStartError::system(what.clone()))?;
    let secret = content.trim_ascii();
    if secret.len() < SECRET_BYTES_MIN {
        let text = format!("must have at least {SECRET_BYTES_MIN} bytes");
        return Err(NodeStartError::System { what, error: io::Error::new(io::ErrorKind::InvalidData, text) });
    }
    if text::has_mark(secret) {
        // Existing clusters treat the byte-order mark as part of the secret, so it is not stripped.
        tracing::warn!(
            target: LOG_TARGET,
            file = %path.display(),
            "the join secret begins with a byte-order mark, which counts as a part of it: the file must be the same on all nodes"
        );
    }
    Ok(Zeroizing::new(secret.to_vec()))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::config::{Flags, Sources, load};

    fn config(directory: &Path, flags: Flags) -> Config {
        let flags = flags.with("node.data_dir", directory.to_str());
        load(&Sources { flags, ..Sources::default() }).expect("valid")
    }

    #[test]
    fn the_first_node_generates_a_private_join_secret_once() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let config = config(directory.path(), Flags::default());
        let secret = join_secret(&config).expect("it is made");
        assert_eq!(secret.len(), 2 * SECRET_BYTES);
        assert_eq!(join_secret(&config).expect("it is read"), secret);
        let mode =
            fs::metadata(directory.path().join(JOIN_SECRET_FILE)).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn a_joining_node_needs_the_join_secret() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let flags = Flags::default().with("cluster.join", vec!["127.0.0.1:8550"]);
        let error = join_secret(&config(directory.path(), flags.clone())).expect_err("none is given");
        assert!(error.to_string().contains("--join-secret-file"), "{error}");
        let file = directory.path().join("secret");
        let with_file = flags.with("cluster.join_secret_file", file.to_str());
        fs::write(&file, "  short \n").expect("it is written");
        assert!(join_secret(&config(directory.path(), with_file.clone())).is_err());
        fs::write(&file, "sixteen bytes ok\n").expect("it is written");
        let secret = join_secret(&config(directory.path(), with_file)).expect("long enough");
        assert_eq!(&**secret, b"sixteen bytes ok");
    }

    #[test]
    fn a_busy_peer_address_is_an_error_only_if_configured() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = taken.local_addr().expect("it has one");
        let mut config = config(directory.path(), Flags::default());
        config.listen.peer = Some(address);
        assert!(bind(&config).is_ok_and(|listener| listener.is_none()));
        config.listen.peer_is_given = true;
        assert_matches!(bind(&config), Err(NodeStartError::Bind { name: "peer", .. }));
    }
}
