//! Builds a `rookery serve` command, and moves the node's other listeners away from Mosquitto's ports.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use super::server_certificate::ListenerCertificate;

/// A listener that a node opens by default, besides MQTT.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NodeListener {
    Api,
    Ops,
    Peer,
}

impl NodeListener {
    fn flag(self) -> &'static str {
        match self {
            Self::Api => "--api",
            Self::Ops => "--ops",
            Self::Peer => "--peer",
        }
    }

    fn default_port(self) -> u16 {
        match self {
            Self::Api => 8443,
            Self::Ops => 8080,
            Self::Peer => 8550,
        }
    }

    /// The report entry about what must follow the listener to `address`.
    fn advice(self, address: SocketAddr) -> String {
        let port = address.port();
        let consequence = match self {
            Self::Api => format!(
                "the API and the console move to {port}: after the restart, run the `export` line in every shell that \
                 uses the CLI. In a container, use `--api 0.0.0.0:{port}`, and publish that port"
            ),
            Self::Ops => format!(
                "metrics and health checks move to {port}: use `rookery ready --ops {address}`, and update \
                 Prometheus. In a container, use `--ops 0.0.0.0:{port}`, and update its probes and published ports"
            ),
            Self::Peer => format!(
                "traffic between nodes moves to {port}: in a cluster, give `--peer` an IP address that the other \
                 nodes can reach, and use the new port in `--advertise-peer` and `--join`"
            ),
        };
        format!("MQTT takes port {}, so {consequence}", self.default_port())
    }
}

/// The addresses and settings of one `rookery serve` command.
#[derive(Clone, Default)]
pub(super) struct ServeCommand<'a> {
    pub(super) mqtts: Vec<SocketAddr>,
    pub(super) mqtt: Vec<SocketAddr>,
    pub(super) anonymous: Vec<SocketAddr>,
    pub(super) accepts_any_username: bool,
    /// The certificate of the first address in `mqtts` that has one.
    pub(super) certificate: Option<ListenerCertificate<'a>>,
    /// The ports of all MQTT listeners. A moved listener also avoids those that the operator may add later.
    pub(super) reserved_ports: BTreeSet<u16>,
}

impl ServeCommand<'_> {
    pub(super) fn addresses(&self) -> impl Iterator<Item = &SocketAddr> {
        self.mqtts.iter().chain(&self.mqtt)
    }

    /// The listeners whose default port MQTT takes, with their new addresses. Only the port is compared, because in a
    /// container the defaults cover all interfaces.
    fn moved_listeners(&self) -> impl Iterator<Item = (NodeListener, SocketAddr)> {
        [NodeListener::Api, NodeListener::Ops, NodeListener::Peer]
            .into_iter()
            .filter(|listener| self.addresses().any(|address| address.port() == listener.default_port()))
            .filter_map(|listener| {
                let port =
                    (listener.default_port()..=u16::MAX).find(|port| !self.reserved_ports.contains(port))?;
                Some((listener, (Ipv4Addr::LOCALHOST, port).into()))
            })
    }

    /// The command, followed by the line that points the CLI at a moved API.
    pub(super) fn lines(&self, anonymous_username: &str) -> Vec<String> {
        // The default of `--mqtts` is an address that Mosquitto may not have had.
        let mut parts = vec![format!("rookery serve --mqtts {}", address_list(&self.mqtts))];
        if !self.mqtt.is_empty() {
            parts.push(format!("--mqtt {}", address_list(&self.mqtt)));
        }
        parts.extend(
            self.moved_listeners().map(|(listener, address)| format!("{} {address}", listener.flag())),
        );
        parts
            .extend(self.certificate.as_ref().and_then(ListenerCertificate::usable_flags).map(str::to_owned));
        if !self.anonymous.is_empty() {
            parts.push(format!(
                "--anonymous-addresses {} --anonymous-username {anonymous_username} --anonymous-password-file \
                 anonymous.password",
                address_list(&self.anonymous)
            ));
            parts.extend(self.accepts_any_username.then(|| "--anonymous-any-username".to_owned()));
        }
        let api = self.moved_listeners().find(|(listener, _)| *listener == NodeListener::Api);
        let export = api.map(|(_, address)| format!("export ROOKERY_ENDPOINT={address}"));
        [parts.join(" ")].into_iter().chain(export).collect()
    }

    /// Report entries for what the operator has to do besides running the command.
    pub(super) fn advice(&self) -> Vec<String> {
        let moved = self.moved_listeners().map(|(listener, address)| listener.advice(address));
        moved.chain(self.certificate.iter().flat_map(ListenerCertificate::advice)).collect()
    }
}

fn address_list(addresses: &[SocketAddr]) -> String {
    if addresses.is_empty() {
        return "off".to_owned();
    }
    let text = addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    // A shell would read the brackets of an IPv6 address as a pattern.
    if text.contains('[') { format!("'{text}'") } else { text }
}
