//! Decides which of Mosquitto's addresses Rookery can serve without admitting a client that Mosquitto rejected there.
//!
//! Mosquitto decides per listener. In Rookery, a password works on every address, a certificate on every TLS address,
//! and all anonymous clients of a node are one device. So an address is kept only if its listener gave each of these
//! clients at least the same access. Every other difference becomes a warning. An alternative command adds the
//! addresses that fail only this test, for an operator who accepts the wider access.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::Path;

use super::MosquittoUsers;
use super::entry::ANONYMOUS;
use super::files::SecurityFiles;
use super::listener::{CertificateUsername, Listener};
use super::serve_command::ServeCommand;
use super::server_certificate::ListenerCertificate;
use crate::import::names;
use crate::import::rights::SourceRights;

const HAS_OTHER_USERS: &str = "a certificate whose common name is a user of the ACL would get that user's \
    topics, which it did not have";
const REQUIRED_KEY: &str =
    "Mosquitto required a certificate or key there, but Rookery accepts a password alone on every address";
const OTHER_ANONYMOUS_ACL: &str = "anonymous clients are rejected, because they would get the topics of another \
    listener's anonymous clients. Give them credentials";
const UNKNOWN_IN_REGISTRY: &str = "Mosquitto accepted any username and password. Rookery rejects unknown ones, such \
    as Tasmota's default `DVES_USER`. On an anonymous address, `security.anonymous_any_username` gives them the \
    topics of anonymous clients. Otherwise add them to this registry with `rookery import csv --registry-id ID`, \
    which accepts short passwords, and give them a topic rule, without which they exchange no messages";
const UNKNOWN_IN_NAMESPACE: &str = "Mosquitto accepted any username and password, which Rookery does only for \
    anonymous clients. Give other clients the ID and password of the broker namespace. A device in a registry cannot \
    reach the namespace's topics";

/// A listener, and the contents of its own files.
pub(super) type ListenerUsers<'a> = (&'a Listener, &'a MosquittoUsers);

/// The listener for whose client certificates the report prints commands.
pub(super) struct CertificateListener<'a> {
    pub(super) listener: &'a Listener,
    pub(super) users: &'a MosquittoUsers,
    pub(super) username: CertificateUsername,
    /// The reason why the report must not suggest trusting the CA, if there is one.
    pub(super) obstacle: Option<&'static str>,
}

/// The addresses of one printed command.
#[derive(Default)]
pub(super) struct ServedAddresses<'a> {
    pub(super) command: ServeCommand<'a>,
    /// The listeners whose anonymous clients decide `anonymous_rights`.
    anonymous: Vec<ListenerUsers<'a>>,
    /// The topics of the anonymous identity, if this is the first command that needs one.
    pub(super) anonymous_rights: Option<SourceRights>,
    /// Report entries for the access that differs from Mosquitto's.
    pub(super) warnings: Vec<String>,
}

/// What Rookery can serve of a configuration's listeners.
pub(super) struct AddressPlan<'a> {
    /// The addresses on which no client gets more access than in Mosquitto.
    pub(super) safe: ServedAddresses<'a>,
    /// Also has the addresses that were left out only because they widen access. `None` if there are none.
    pub(super) alternative: Option<ServedAddresses<'a>>,
    pub(super) certificates: Option<CertificateListener<'a>>,
    /// Whether any file or certificate identifies a client. Otherwise a broker namespace replaces the registry.
    pub(super) has_users: bool,
    /// The users that become devices.
    imported: &'a MosquittoUsers,
    /// The files from which `imported` was read.
    files: &'a SecurityFiles,
    /// The directory of the configuration.
    pub(super) folder: &'a Path,
}

impl<'a> AddressPlan<'a> {
    pub(super) fn new(
        listeners: &[ListenerUsers<'a>],
        files: &'a SecurityFiles,
        imported: &'a MosquittoUsers,
        folder: &'a Path,
    ) -> Self {
        let plan = Self {
            safe: ServedAddresses::default(),
            alternative: None,
            certificates: certificate_listener(listeners, files, imported),
            has_users: !files.is_empty()
                || listeners.iter().any(|(it, _)| it.options.has_client_certificates()),
            imported,
            files,
            folder,
        };
        let (mut safe, mut wider) = (ServedAddresses::default(), Vec::new());
        safe.command.reserved_ports = listeners.iter().filter_map(|(listener, _)| listener.port()).collect();
        // With an ACL, a client with a username did not have the topics of anonymous clients.
        safe.command.accepts_any_username =
            !plan.has_users && listeners.iter().all(|(it, _)| it.files.is_empty());
        // IPv4 comes first, because it decides what `[::]` means.
        let mut listeners = listeners.to_vec();
        listeners.sort_by_key(|(listener, _)| listener.address().is_ok_and(|address| address.is_ipv6()));
        for entry @ (listener, _) in listeners {
            let address = match plan.usable_address(listener) {
                Ok(address) => address,
                Err(reason) => {
                    safe.leave_out(listener, reason);
                    continue;
                }
            };
            if let Some(reason) = plan.widenings(entry, address, &safe.command).first() {
                safe.leave_out(listener, reason);
                wider.push((entry, address));
                continue;
            }
            if listener.admits_anonymous_over_tcp() {
                safe.command.anonymous.push(address);
                safe.anonymous.push(entry);
            }
            plan.add_address(&mut safe, listener, address);
        }
        safe.share_anonymous_rights();
        let alternative = (!wider.is_empty()).then(|| plan.widen(&safe, &wider));
        Self { safe, alternative, ..plan }
    }

    /// Adds the addresses of `wider` to those of `safe`. Even here, anonymous clients get no further topics.
    fn widen(
        &self,
        safe: &ServedAddresses<'a>,
        wider: &[(ListenerUsers<'a>, SocketAddr)],
    ) -> ServedAddresses<'a> {
        let mut served = ServedAddresses { command: safe.command.clone(), ..ServedAddresses::default() };
        for &(entry @ (listener, _), address) in wider {
            for reason in self.widenings(entry, address, &served.command) {
                served.warn(listener, reason);
            }
            if listener.admits_anonymous_over_tcp() {
                if safe.anonymous.is_empty() {
                    served.command.anonymous.push(address);
                    served.anonymous.push(entry);
                } else if safe.anonymous.iter().any(|(other, _)| listener.files.allows_all_of(&other.files)) {
                    served.command.anonymous.push(address);
                    served.warn_of_shared_rights(listener, &safe.anonymous);
                } else {
                    served.warn(listener, OTHER_ANONYMOUS_ACL);
                }
            }
            self.add_address(&mut served, listener, address);
        }
        served.share_anonymous_rights();
        served
    }

    fn add_address(&self, served: &mut ServedAddresses<'a>, listener: &'a Listener, address: SocketAddr) {
        let command = &mut served.command;
        let addresses = if listener.is_tls() { &mut command.mqtts } else { &mut command.mqtt };
        addresses.push(address);
        if command.certificate.is_none() {
            command.certificate = ListenerCertificate::of(listener, self.folder);
        }
        for loss in self.losses(listener, address, command) {
            served.warn(listener, loss);
        }
    }

    /// Reports the listeners whose protocol is not MQTT.
    pub(super) fn leave_out(&mut self, listeners: &[Listener]) {
        self.safe.warnings.extend(listeners.iter().map(|listener| {
            format!(
                "{} is left out, and grants nothing: its `protocol` is neither `mqtt` nor `websockets`. Point health \
                 checks at Rookery's `listen.ops` address",
                listener.title()
            )
        }));
    }

    /// The listener's address, or the reason why no printed command may have it.
    fn usable_address(&self, listener: &Listener) -> Result<SocketAddr, &'static str> {
        let address = listener.address()?;
        let needs_more_than_certificate = listener.needs_key() && listener.admits_certificates().is_none();
        if let Some(obstacle) = listener.obstacle() {
            Err(obstacle)
        } else if listener.admits_nobody() {
            Err(
                "Mosquitto 2 admitted no client there. For Mosquitto 1, add `allow_anonymous true` and import again",
            )
        } else if needs_more_than_certificate && !self.imported.has_passwords() {
            Err("its clients need a pre-shared key, or a certificate together with a username")
        } else if needs_more_than_certificate && listener.options.certificate_file.is_none() {
            // Clients with pre-shared keys could not connect anyway.
            Err(REQUIRED_KEY)
        } else {
            Ok(address)
        }
    }

    /// The ways in which adding an address to `command` would allow more than its listener did.
    fn widenings(
        &self,
        entry: ListenerUsers<'_>,
        address: SocketAddr,
        command: &ServeCommand<'_>,
    ) -> Vec<&'static str> {
        let has_ipv4 = command.addresses().any(|it| it.is_ipv4() && it.port() == address.port());
        let mut reasons = wider_for_passwords(entry, self.files, self.imported);
        if address.ip() == Ipv6Addr::UNSPECIFIED && !has_ipv4 {
            reasons.push("Mosquitto accepted only IPv6 there, but Rookery would accept IPv4 too");
        }
        reasons.extend(self.wider_for_certificates(entry.0));
        reasons
    }

    /// Why an address would give clients with certificates more access than its listener did.
    fn wider_for_certificates(&self, listener: &Listener) -> Option<&'static str> {
        let trusted = self.certificates.as_ref().filter(|it| it.obstacle.is_none() && listener.is_tls())?;
        let (own, other) = (&listener.options, &trusted.listener.options);
        let is_alike = listener.admits_certificates() == Some(trusted.username)
            && (&own.authorities, own.accepts_expired) == (&other.authorities, other.accepts_expired)
            && (own.crl_file.is_none() || own.crl_file == other.crl_file)
            && listener.files.allows_all_of(&trusted.listener.files);
        let is_open = listener.admits_anonymous() && listener.files.is_unrestricted();
        (!is_alike && !is_open).then_some(
            "the clients with certificates of another listener did not have the same access there, but Rookery \
             accepts a certificate on every TLS address",
        )
    }

    /// Report entries for the clients of an address of `command` that can do less than before.
    fn losses(
        &self,
        listener: &Listener,
        address: SocketAddr,
        command: &ServeCommand<'_>,
    ) -> Vec<&'static str> {
        let Self { files, imported, .. } = *self;
        let mut losses = Vec::new();
        let mut warn = |is_lost: bool, text| losses.extend(is_lost.then_some(text));
        warn(
            listener.admits_anonymous() && listener.is_tls(),
            "anonymous clients are rejected, because Rookery admits none over TLS. Give them credentials",
        );
        warn(
            listener.admits_anonymous() && !listener.is_tls() && listener.options.is_websocket(),
            "anonymous clients are rejected, because any website could open a WebSocket there. To admit them, add this \
             address to `security.anonymous_addresses`, and the origins of your pages to \
             `security.anonymous_origins`. In a printed command, use the flags of the same names. Those pages then \
             get the anonymous identity on every anonymous address (docs/security/authentication.md#anonymous-clients)",
        );
        warn(
            listener.allows_anonymous && listener.has_client_id_prefix,
            "anonymous clients are rejected, because Rookery cannot check `clientid_prefixes`. Give them credentials",
        );
        warn(
            listener.admits_any_username()
                && !(command.accepts_any_username && command.anonymous.contains(&address)),
            if self.has_users { UNKNOWN_IN_REGISTRY } else { UNKNOWN_IN_NAMESPACE },
        );
        warn(
            imported.has_passwords() && listener.files.is_unrestricted() && !files.is_unrestricted(),
            "users get fewer topics, because Mosquitto had no ACL there, and Rookery applies a user's ACL on every \
             address",
        );
        let own = &listener.options.certificate_file;
        warn(
            own.is_some()
                && command
                    .certificate
                    .as_ref()
                    .is_some_and(|it| it.listener.options.certificate_file != *own),
            "clients get the server certificate of another listener, because a node has only one. Use a certificate \
             that all clients accept",
        );
        let trusted = self.certificates.as_ref().filter(|_| listener.is_tls());
        warn(
            trusted.is_some_and(|it| {
                [&it.listener.files, files].iter().any(|acl| !acl.allows_all_of(&listener.files))
            }),
            "clients with certificates may get fewer topics, because Rookery applies one ACL to them on every address",
        );
        warn(
            listener.needs_key() && listener.needs_no_username() && listener.admits_certificates().is_none(),
            "anonymous clients are rejected, unless a device has their certificate. Give them passwords, or use \
             `rookery device create --certificate-file`",
        );
        warn(
            listener.admits_certificates().is_some()
                && trusted.is_some_and(|it| it.listener.options.authorities != listener.options.authorities),
            "no printed command trusts the CA of this listener. Add it with `rookery registry authority add`, and give \
             its devices a topic rule",
        );
        losses
    }
}

impl ServedAddresses<'_> {
    fn warn(&mut self, listener: &Listener, text: &str) {
        self.warnings.push(format!("{}: {text}", listener.title()));
    }

    fn leave_out(&mut self, listener: &Listener, reason: &str) {
        let flag = if listener.is_tls() { "--mqtts" } else { "--mqtt" };
        self.warnings.push(format!("{} is left out of `{flag}`: {reason}", listener.title()));
    }

    /// Gives anonymous clients the topics that all their listeners allowed.
    fn share_anonymous_rights(&mut self) {
        let listeners = self.anonymous.clone();
        let Some(((first, users), others)) = listeners.split_first() else { return };
        let mut shared = users.rights_of_unlisted(ANONYMOUS);
        for (_, users) in others.iter().filter(|(other, _)| !other.files.has_same_permissions(&first.files)) {
            let other = users.rights_of_unlisted(ANONYMOUS);
            shared.publish = shared.publish.intersect(&other.publish);
            shared.subscribe = shared.subscribe.intersect(&other.subscribe);
        }
        for (listener, _) in &listeners {
            self.warn_of_shared_rights(listener, &listeners);
        }
        self.anonymous_rights = Some(shared);
    }

    /// Warns if one of the listeners that decide the anonymous topics may have allowed less than `listener`.
    fn warn_of_shared_rights(&mut self, listener: &Listener, deciding: &[ListenerUsers<'_>]) {
        if !deciding.iter().all(|(other, _)| other.files.allows_all_of(&listener.files)) {
            self.warn(
                listener,
                "anonymous clients may get fewer topics. They all share one device, which has only the topics that \
                 every anonymous listener allowed. Give those that need more a password",
            );
        }
    }
}

/// The first listener that admits clients by their certificates alone.
fn certificate_listener<'a>(
    listeners: &[ListenerUsers<'a>],
    files: &SecurityFiles,
    imported: &MosquittoUsers,
) -> Option<CertificateListener<'a>> {
    listeners.iter().find_map(|&(listener, users)| {
        let username = listener.admits_certificates()?;
        // A certificate takes over the device that has its common name and no credentials.
        let has_same_users = listener.files.is_unrestricted()
            || username == CertificateUsername::CommonName && listener.files.has_same_permissions(files);
        let has_other_users = !has_same_users && imported.names_without_password().any(names::fits);
        let obstacle = has_other_users.then_some(HAS_OTHER_USERS);
        Some(CertificateListener { listener, users, username, obstacle })
    })
}

/// Why an address would give an imported user more access than its listener did.
fn wider_for_passwords(
    (listener, users): ListenerUsers<'_>,
    files: &SecurityFiles,
    imported: &MosquittoUsers,
) -> Vec<&'static str> {
    let has_all_passwords = || {
        listener.files.dynsec == files.dynsec
            && imported.hashes.iter().all(|(name, hashes)| users.hashes.get(name) == Some(hashes))
    };
    let mut reasons = Vec::new();
    if !imported.has_passwords() {
        return reasons;
    }
    if listener.needs_key() {
        reasons.push(REQUIRED_KEY);
    } else if !listener.admits_any_username() && !has_all_passwords() {
        reasons.push("Mosquitto rejected some of the imported passwords there, but Rookery accepts them on every address");
    }
    if !listener.files.allows_all_of(files) {
        reasons.push(
            "Mosquitto had another ACL there, but Rookery gives a user the same topics on every address",
        );
    }
    reasons
}
