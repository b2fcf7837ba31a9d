//! Keeps Mosquitto's server certificate, so that TLS clients need no new CA.

use std::path::Path;

use super::listener::Listener;
use super::paths;
use crate::import::report::code;
use crate::next::quoted;

/// The `certfile` and `keyfile` of a listener.
#[derive(Clone)]
pub(super) struct ListenerCertificate<'a> {
    pub(super) listener: &'a Listener,
    /// The flags of `rookery serve`.
    flags: String,
    /// Whether both files can be read on this machine. The paths may be those of a container.
    is_found: bool,
}

impl<'a> ListenerCertificate<'a> {
    /// `folder` is the directory of the configuration.
    pub(super) fn of(listener: &'a Listener, folder: &Path) -> Option<Self> {
        let written = [listener.options.certificate_file.as_ref()?, listener.options.key_file.as_ref()?];
        let (is_found, [certificate, key]) = match written.map(|path| paths::readable(folder, path)) {
            [Some(certificate), Some(key)] => (true, [certificate, key]),
            _ => (false, written.map(String::clone)),
        };
        let flags = format!("--tls-cert {} --tls-key {}", quoted(&certificate), quoted(&key));
        Some(Self { listener, flags, is_found })
    }

    /// The flags, if a node on this machine can start with them.
    pub(super) fn usable_flags(&self) -> Option<&str> {
        self.is_found.then_some(&self.flags)
    }

    /// Report entries for what the operator has to do besides running the command.
    pub(super) fn advice(&self) -> Vec<String> {
        let mut entries = Vec::new();
        if !self.is_found {
            entries.push(format!(
                "TLS clients need Mosquitto's server certificate, which the import cannot read here: copy both files \
                 to each node, and add {} with their new paths",
                code(&self.flags)
            ));
        }
        if self.listener.options.authorities.iter().any(|path| !path.is_empty()) {
            entries.push(
                "if `cafile` or `capath` has intermediate certificates, append them to the certificate"
                    .to_owned(),
            );
        }
        entries.push(
            "the API uses the same certificate: on other machines, set `ROOKERY_CA_FILE` to its CA, and use its host \
             name in `ROOKERY_ENDPOINT`. If the certificate is X.509 version 1 or has no subjectAltName, set \
             `ROOKERY_CA_FILE` to a copy of the certificate itself"
                .to_owned(),
        );
        entries
    }
}
