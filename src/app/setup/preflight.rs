//! Finds unusable certificates and addresses before the storage is opened. A supervisor repeats a failed start every
//! few seconds, and each attempt would otherwise replay the log and rejoin the cluster.

use rookery_engine::net::socket::{self, SocketSettings};
use rookery_engine::store::{self, OpenError, STORAGE_DIRECTORY};

use crate::app::NodeStartError;
use crate::config::Config;
use crate::pki;

/// Runs the checks in the order in which the rest of the start would fail, so that a second process on the same data
/// directory reports the lock. A generated certificate is left for later, because loading it may write files.
pub fn check(config: &Config, is_member: bool) -> Result<(), NodeStartError> {
    if is_member {
        let storage = config.node.data_dir.join(STORAGE_DIRECTORY);
        store::check_unlocked(&storage).map_err(|error| OpenError::with_remedy(error, &storage))?;
    }
    if let Some((certificate, key)) = &config.security.tls {
        pki::load(certificate, key)?;
    }
    if let Some((certificate, key)) = &config.security.tls_rsa {
        pki::load_rsa(certificate, key)?;
    }
    check_addresses(config)
}

/// Binds each client address as its listener will, but accepts no connections.
pub fn check_addresses(config: &Config) -> Result<(), NodeStartError> {
    let listen = &config.listen;
    let mqtts = listen.mqtts.iter().map(|address| ("mqtts", *address));
    let mqtt = listen.mqtt.iter().map(|address| ("mqtt", *address));
    let api = listen.api.map(|address| ("api", address));
    let all = mqtts.chain(mqtt).chain(api).chain(listen.ops.map(|address| ("ops", address)));
    for (name, address) in all.filter(|(_, address)| address.port() != 0) {
        socket::reserve(address, listen.is_only_v6(address), &SocketSettings::default())
            .map_err(|error| NodeStartError::Bind { name, address, error })?;
    }
    Ok(())
}
