//! One listener of a Mosquitto configuration: its address, and which clients Mosquitto 2 admits there.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use super::files::SecurityFiles;
use crate::import::errors::FileLine;
use crate::import::report::code;

const DEFAULT_PORT: u16 = 1883;

/// Which username Mosquitto gives a client that has a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CertificateUsername {
    /// The certificate is required, but is not the username.
    Unrelated,
    /// `use_subject_as_username`.
    Subject,
    /// `use_identity_as_username`, which takes precedence.
    CommonName,
}

/// The value of `protocol`.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ListenerProtocol {
    #[default]
    Mqtt,
    WebSocket,
    /// `http_api`, or a protocol that the import does not know.
    Other,
}

/// The options that belong to a listener even without `per_listener_settings`.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct ListenerOptions {
    port: Option<String>,
    host: Option<String>,
    has_interface: bool,
    is_only_ipv6: bool,
    pub(super) protocol: ListenerProtocol,
    is_behind_proxy: bool,
    /// Whether an option that decides who may connect has a value that the import does not know.
    pub(super) has_unknown_value: bool,
    /// `certfile` and `keyfile`, as written.
    pub(super) certificate_file: Option<String>,
    pub(super) key_file: Option<String>,
    has_psk: bool,
    requires_certificate: bool,
    uses_identity: bool,
    uses_subject: bool,
    /// `cafile` and `capath`, as written.
    pub(super) authorities: [String; 2],
    /// `crlfile`, as written.
    pub(super) crl_file: Option<String>,
    pub(super) accepts_expired: bool,
    /// `use_username_as_clientid` rejects clients without a username.
    pub(super) needs_username: bool,
}

impl ListenerOptions {
    /// Notes an option if it concerns the listener.
    pub(super) fn read(&mut self, option: &str, value: &str) {
        let mut words = value.split_whitespace().take_while(|word| !word.starts_with('#')).map(str::to_owned);
        match option {
            "listener" => (self.port, self.host) = (words.next(), words.next()),
            "port" => self.port = words.next(),
            "bind_address" => self.host = words.next(),
            "bind_interface" => self.has_interface = true,
            "socket_domain" => self.is_only_ipv6 = words.next().as_deref() != Some("ipv4"),
            "protocol" => {
                self.protocol = match words.next().as_deref() {
                    Some("mqtt") => ListenerProtocol::Mqtt,
                    Some("websockets") => ListenerProtocol::WebSocket,
                    _ => ListenerProtocol::Other,
                }
            }
            "enable_proxy_protocol" => self.is_behind_proxy = true,
            "certfile" => self.certificate_file = Some(value.to_owned()),
            "keyfile" => self.key_file = Some(value.to_owned()),
            "psk_hint" => self.has_psk = true,
            "require_certificate" => self.requires_certificate = self.read_restriction(value),
            "use_identity_as_username" => self.uses_identity = self.read_restriction(value),
            "use_subject_as_username" => self.uses_subject = self.read_restriction(value),
            "cafile" => value.clone_into(&mut self.authorities[0]),
            "capath" => value.clone_into(&mut self.authorities[1]),
            "crlfile" => self.crl_file = Some(value.to_owned()),
            "disable_client_cert_date_checks" => self.accepts_expired = is_true(value),
            "use_username_as_clientid" => self.needs_username = self.read_restriction(value),
            _ => {}
        }
    }

    /// Reads a boolean whose `false` admits more clients, so that an unknown value must not pass for `false`.
    fn read_restriction(&mut self, value: &str) -> bool {
        self.has_unknown_value |= boolean(value).is_none();
        is_true(value)
    }

    /// Whether certificates may identify clients, which makes a configuration without files worth importing.
    pub(super) fn has_client_certificates(&self) -> bool {
        self.requires_certificate || self.uses_identity || self.uses_subject
    }

    pub(super) fn is_mqtt(&self) -> bool {
        self.protocol != ListenerProtocol::Other
    }

    pub(super) fn is_websocket(&self) -> bool {
        self.protocol == ListenerProtocol::WebSocket
    }

    /// Whether a port or a host is given.
    pub(super) fn has_address(&self) -> bool {
        self.port.is_some() || self.host.is_some()
    }
}

/// The part of the configuration that makes Mosquitto open a listener.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ListenerOrigin {
    /// A `listener`, `port` or `bind_address` line.
    Declared,
    /// The configuration has no such line, so Mosquitto listens on loopback.
    LocalOnly,
    /// Options outside any `listener` line, which Mosquitto gives to a further listener, depending on its version.
    Implied,
}

/// A listener with its effective settings.
pub(super) struct Listener {
    pub(super) location: FileLine,
    pub(super) origin: ListenerOrigin,
    pub(super) options: ListenerOptions,
    pub(super) files: SecurityFiles,
    /// `allow_anonymous`. Without a password file, it also admits any username and password.
    pub(super) allows_anonymous: bool,
    /// Whether `clientid_prefixes` is set, which may be all that protects an anonymous listener.
    pub(super) has_client_id_prefix: bool,
}

impl Listener {
    /// The TCP port; `None` for a Unix socket.
    pub(super) fn port(&self) -> Option<u16> {
        self.options
            .port
            .as_ref()
            .map_or(Some(DEFAULT_PORT), |port| port.parse().ok().filter(|port| *port > 0))
    }

    /// The address for `listen.mqtts` or `listen.mqtt`.
    ///
    /// # Errors
    /// The reason for the report, if no address is known to be equivalent.
    pub(super) fn address(&self) -> Result<SocketAddr, &'static str> {
        let ListenerOptions { host, has_interface, is_only_ipv6, .. } = &self.options;
        let port = self.port().ok_or("Rookery listens only on TCP ports, not on Unix sockets")?;
        let host: IpAddr = match (self.origin, host.as_deref()) {
            (ListenerOrigin::Implied, _) => {
                return Err(
                    "its options follow no `listener` line in their own file, so they open port 1883 in \
                     some versions of Mosquitto and do nothing in others. Move them below a `listener` line",
                );
            }
            _ if *has_interface || *is_only_ipv6 => {
                return Err(
                    "Rookery has no `bind_interface` or `socket_domain`, so add an IP address yourself",
                );
            }
            (ListenerOrigin::LocalOnly, _) | (_, Some("localhost")) => Ipv4Addr::LOCALHOST.into(),
            (_, None) => Ipv4Addr::UNSPECIFIED.into(),
            (_, Some(host)) => {
                host.parse().map_err(|_| "it has a host name, so add the IP address yourself")?
            }
        };
        Ok(SocketAddr::new(host, port))
    }

    /// Why the address must stay closed, whoever the listener's users are.
    pub(super) fn obstacle(&self) -> Option<&'static str> {
        if self.options.has_unknown_value {
            return Some(
                "a security option is neither `true` nor `false`. Correct the value, and import again",
            );
        }
        self.options.is_behind_proxy.then_some(
            "Mosquitto required a PROXY header there, but Rookery also accepts direct connections. Set \
             `listen.proxies`, and add the address once only the proxy can reach it",
        )
    }

    /// The listener's name in the report.
    pub(super) fn title(&self) -> String {
        match self.address() {
            Ok(address) => code(&address.to_string()),
            Err(_) => format!("the listener of {}", code(&self.location.to_string())),
        }
    }

    pub(super) fn is_tls(&self) -> bool {
        self.options.certificate_file.is_some() || self.options.requires_certificate || self.options.has_psk
    }

    /// Whether Mosquitto rejects every client that has neither a certificate nor a pre-shared key.
    pub(super) fn needs_key(&self) -> bool {
        let ListenerOptions { requires_certificate, uses_identity, uses_subject, .. } = self.options;
        let has_server_certificate = self.options.certificate_file.is_some();
        self.is_tls() && (requires_certificate || uses_identity || uses_subject || !has_server_certificate)
    }

    /// Whether every client without a username passes authentication, once it has passed TLS.
    pub(super) fn needs_no_username(&self) -> bool {
        self.allows_anonymous && !self.options.needs_username && !self.has_client_id_prefix
    }

    /// Whether Mosquitto admits a client without any credentials.
    pub(super) fn admits_anonymous(&self) -> bool {
        self.needs_no_username() && !self.needs_key()
    }

    /// Whether Mosquitto admits anonymous clients that use neither TLS nor WebSocket.
    pub(super) fn admits_anonymous_over_tcp(&self) -> bool {
        self.admits_anonymous() && !self.is_tls() && !self.options.is_websocket()
    }

    /// Whether Mosquitto admits a client whatever its username and password are.
    pub(super) fn admits_any_username(&self) -> bool {
        self.allows_anonymous && !self.files.has_passwords() && !self.needs_key()
    }

    /// The username of a client that its certificate alone admits; `None` if no certificate is enough. If Mosquitto
    /// also has passwords, they identify the client, and a CA would admit the client without one.
    pub(super) fn admits_certificates(&self) -> Option<CertificateUsername> {
        let ListenerOptions { requires_certificate, uses_identity, uses_subject, .. } = self.options;
        match (requires_certificate, uses_identity, uses_subject) {
            (false, ..) => None,
            (true, true, _) => Some(CertificateUsername::CommonName),
            (true, false, true) => Some(CertificateUsername::Subject),
            (true, false, false) => (self.needs_no_username() && !self.files.has_passwords())
                .then_some(CertificateUsername::Unrelated),
        }
    }

    /// Whether no option lets any client in.
    pub(super) fn admits_nobody(&self) -> bool {
        let has_users = self.files.has_passwords() || self.admits_certificates().is_some();
        !self.allows_anonymous && !has_users && !self.options.has_psk
    }
}

/// Mosquitto reads only the first word of a value.
pub(super) fn boolean(value: &str) -> Option<bool> {
    match value.split_whitespace().next()? {
        "true" | "1" => Some(true),
        "false" | "0" => Some(false),
        _ => None,
    }
}

pub(super) fn is_true(value: &str) -> bool {
    boolean(value) == Some(true)
}
