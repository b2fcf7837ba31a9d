//! Validates the `[listen]` section.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;

use super::Listen;
use super::settings::{RawListen, Texts};
use super::validate::ProblemList;

/// The default peer address. It is on loopback, so a node that is given no address runs alone.
const PEER_DEFAULT: &str = "127.0.0.1:8550";

/// Maximum addresses per listener.
const ADDRESSES_MAX: usize = 64;

/// Ports that browsers leave out of an origin, by scheme.
const DEFAULT_PORTS: [(&str, &str); 2] = [("https", ":443"), ("http", ":80")];

impl ProblemList {
    pub(super) fn listen(&mut self, raw: &RawListen) -> Listen {
        let listen = Listen {
            mqtts: self.addresses("listen.mqtts", &raw.mqtts),
            mqtt: self.addresses("listen.mqtt", &raw.mqtt),
            proxies: self.networks("listen.proxies", &raw.proxies),
            websocket_origins: self.origins("listen.websocket_origins", &raw.websocket_origins),
            api: self.address("listen.api", &raw.api),
            ops: self.address("listen.ops", &raw.ops),
            peer: self.address("listen.peer", raw.peer.as_deref().unwrap_or(PEER_DEFAULT)),
            peer_is_given: raw.peer.is_some(),
        };
        self.distinct_addresses(&listen);
        listen
    }

    fn addresses(&mut self, key: &str, texts: &Texts) -> Vec<SocketAddr> {
        let texts: Vec<&str> = texts.iter().collect();
        if texts.len() > 1 && texts.contains(&"off") {
            self.add(key, "off", "cannot be combined with other addresses");
        }
        if texts.len() > ADDRESSES_MAX {
            self.add(key, texts.len(), format!("must have at most {ADDRESSES_MAX} addresses"));
        }
        texts.into_iter().filter_map(|text| self.address(key, text)).collect()
    }

    fn address(&mut self, key: &str, value: &str) -> Option<SocketAddr> {
        if value == "off" {
            return None;
        }
        let parsed = value.parse().ok();
        if parsed.is_none() {
            self.add(key, value, "must be ADDRESS:PORT, such as 127.0.0.1:8883 or [::]:8883, or off");
        }
        parsed
    }

    fn distinct_addresses(&mut self, listen: &Listen) {
        let one = |key, address: Option<SocketAddr>| address.map(|address| (key, address));
        let mqtts = listen.mqtts.iter().map(|address| ("listen.mqtts", *address));
        let mqtt = listen.mqtt.iter().map(|address| ("listen.mqtt", *address));
        let others = [
            one("listen.api", listen.api),
            one("listen.ops", listen.ops),
            // The default address may be in use; then the node runs without it.
            one("listen.peer", listen.peer.filter(|_| listen.peer_is_given)),
        ];
        let all: Vec<_> = mqtts.chain(mqtt).chain(others.into_iter().flatten()).collect();
        for (position, (key, address)) in
            all.iter().enumerate().filter(|(_, (_, address))| address.port() != 0)
        {
            if let Some((other, _)) = all[..position].iter().find(|(_, earlier)| earlier == address) {
                let rule = if key == other {
                    "must be listed only once".into()
                } else {
                    format!("must differ from {other}")
                };
                self.add(key, address, rule);
            } else if let Some((other, earlier)) =
                all[..position].iter().find(|(_, earlier)| overlap(*earlier, *address))
            {
                self.add(key, address, format!("needs another port, because {other} has {earlier}"));
            }
        }
    }

    pub(super) fn networks(&mut self, key: &str, texts: &Texts) -> Vec<IpNet> {
        texts.iter().filter_map(|text| self.network(key, text)).collect()
    }

    /// Parses an IP address, or a network in CIDR notation.
    fn network(&mut self, key: &str, text: &str) -> Option<IpNet> {
        let network = text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
        if network.is_none() {
            self.add(key, text, "must be an address or a network, such as 192.0.2.7 or 10.0.0.0/8");
        }
        network
    }

    pub(super) fn origins(&mut self, key: &str, texts: &Texts) -> Vec<String> {
        texts.iter().filter_map(|text| self.origin(key, text)).collect()
    }

    /// Validates an origin, and normalizes it to the form that browsers send.
    fn origin(&mut self, key: &str, text: &str) -> Option<String> {
        let written = text.to_ascii_lowercase();
        // Apps have schemes of their own, as in capacitor://localhost.
        let found = written.split_once("://").and_then(|(scheme, host)| {
            let default_port = DEFAULT_PORTS.iter().find(|(known, _)| *known == scheme);
            let host = default_port.and_then(|(_, port)| host.strip_suffix(port)).unwrap_or(host);
            let has_only = |part: &str, symbols: &str| {
                !part.is_empty() && part.chars().all(|it| it.is_ascii_alphanumeric() || symbols.contains(it))
            };
            (has_only(scheme, "+-.") && has_only(host, "-._:[]")).then(|| format!("{scheme}://{host}"))
        });
        let origin = found.or_else(|| (text == "*").then(|| text.to_owned()));
        if origin.is_none() {
            let rule = "must be an origin without a path, such as https://console.example.com, or *";
            self.add(key, text, rule);
        }
        origin
    }
}

/// Whether one address is a wildcard that includes the other. Linux cannot listen on both, but other systems can.
fn overlap(one: SocketAddr, other: SocketAddr) -> bool {
    cfg!(target_os = "linux")
        && (one.port(), one.is_ipv4()) == (other.port(), other.is_ipv4())
        && (one.ip().is_unspecified() || other.ip().is_unspecified())
}
