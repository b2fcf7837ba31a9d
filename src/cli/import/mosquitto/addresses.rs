//! Decides which of Mosquitto's addresses Rookery can serve without admitting a client that Mosquitto rejected there.
//!
//! Mosquitto decides per listener. In Rookery, a password works on every address, a certificate on every TLS address,
//! and all anonymous clients of a node are one device. So an address is kept only if its listener gave each of these
//! clients at least the same access. Every other difference becomes a warning.

use std::net::{Ipv6Addr, SocketAddr};
use std::path::Path;

use super::MosquittoUsers;
use super::entry::ANONYMOUS;
use super::files::SecurityFiles;
use super::listener::{CertificateUsername, Listener};
use super::server_certificate::ListenerCertificate;
use crate::import::names;
use crate::import::rights::SourceRights;

const HAS_CRL: &str = "Rookery reads no `crlfile`, so the CA would also admit revoked certificates";
const HAS_OTHER_USERS: &str = "a certificate whose common name is a user of the ACL would get that user's \
    topics, which it did not have";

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

/// What Rookery can serve of a configuration's listeners.
#[derive(Default)]
pub(super) struct AddressPlan<'a> {
    mqtts: Vec<SocketAddr>,
    mqtt: Vec<SocketAddr>,
    anonymous: Vec<SocketAddr>,
    /// The topics that every address in `anonymous` allowed. `None` if there is no such address.
    pub(super) anonymous_rights: Option<SourceRights>,
    pub(super) certificates: Option<CertificateListener<'a>>,
    /// The certificate of the first address in `mqtts` that has one.
    server_certificate: Option<ListenerCertificate<'a>>,
    /// Report entries for the access that cannot be kept.
    pub(super) warnings: Vec<String>,
}

impl<'a> AddressPlan<'a> {
    /// `imported` has the users that become devices, and was read from `files`. `folder` has the configuration.
    pub(super) fn new(
        listeners: &[ListenerUsers<'a>],
        files: &SecurityFiles,
        imported: &MosquittoUsers,
        folder: &Path,
    ) -> Self {
        let certificates = certificate_listener(listeners, files, imported);
        let mut plan = Self { certificates, ..Self::default() };
        let mut anonymous = Vec::new();
        // IPv4 comes first, because it decides what `[::]` means.
        let mut listeners = listeners.to_vec();
        listeners.sort_by_key(|(listener, _)| listener.address().is_ok_and(|address| address.is_ipv6()));
        for (listener, users) in listeners {
            let checked = listener.address().and_then(|address| {
                let wider =
                    listener.obstacle().or_else(|| wider_for_passwords((listener, users), files, imported));
                wider.or_else(|| plan.wider_for_others(listener, address)).map_or(Ok(address), Err)
            });
            let address = match checked {
                Ok(address) => address,
                Err(reason) => {
                    let flag = if listener.is_tls() { "--mqtts" } else { "--mqtt" };
                    plan.warnings.push(format!("{} is left out of `{flag}`: {reason}", listener.title()));
                    continue;
                }
            };
            let addresses = if listener.is_tls() { &mut plan.mqtts } else { &mut plan.mqtt };
            addresses.push(address);
            if listener.admits_anonymous() && !listener.is_tls() && !listener.options.is_websocket() {
                plan.anonymous.push(address);
                anonymous.push((listener, users.rights_of_unlisted(ANONYMOUS)));
            }
            if plan.server_certificate.is_none() {
                plan.server_certificate = ListenerCertificate::of(listener, folder);
            }
            plan.warn_of_losses(listener, files, imported);
        }
        plan.share_anonymous_rights(&anonymous);
        plan
    }

    /// Reports the listeners whose protocol is not MQTT.
    pub(super) fn leave_out(&mut self, listeners: &[Listener]) {
        self.warnings.extend(listeners.iter().map(|listener| {
            format!(
                "{} is left out, and grants nothing: its `protocol` is neither `mqtt` nor `websockets`. Point health \
                 checks at Rookery's `listen.ops` address",
                listener.title()
            )
        }));
    }

    /// Report entries about the server certificate.
    pub(super) fn certificate_advice(&self) -> Vec<String> {
        self.server_certificate.iter().flat_map(ListenerCertificate::advice).collect()
    }

    /// Why an address would admit more clients without a password than its listener did.
    fn wider_for_others(&self, listener: &Listener, address: SocketAddr) -> Option<&'static str> {
        let has_ipv4 =
            self.mqtts.iter().chain(&self.mqtt).any(|it| it.is_ipv4() && it.port() == address.port());
        if address.ip() == Ipv6Addr::UNSPECIFIED && !has_ipv4 {
            return Some("Mosquitto accepted only IPv6 there, but Rookery would accept IPv4 too");
        }
        let trusted = self.certificates.as_ref().filter(|it| it.obstacle.is_none() && listener.is_tls())?;
        let (own, other) = (&listener.options, &trusted.listener.options);
        let is_alike = listener.admits_certificates() == Some(trusted.username)
            && (&own.authorities, own.has_crl, own.accepts_expired)
                == (&other.authorities, false, other.accepts_expired)
            && listener.files.allows_all_of(&trusted.listener.files);
        let is_open = listener.admits_anonymous() && listener.files.is_unrestricted();
        (!is_alike && !is_open).then_some(
            "the clients with certificates of another listener did not have the same access there, but Rookery \
             accepts a certificate on every TLS address",
        )
    }

    /// Reports the clients of a kept address that can do less than before.
    fn warn_of_losses(&mut self, listener: &Listener, files: &SecurityFiles, imported: &MosquittoUsers) {
        let mut warn = |is_lost: bool, text: &str| {
            self.warnings.extend(is_lost.then(|| format!("{}: {text}", listener.title())));
        };
        warn(
            listener.admits_anonymous() && (listener.is_tls() || listener.options.is_websocket()),
            "anonymous clients are rejected, because Rookery admits none over TLS or WebSocket. Give them credentials",
        );
        warn(
            listener.allows_anonymous && listener.has_client_id_prefix,
            "anonymous clients are rejected, because Rookery cannot check `clientid_prefixes`. Give them credentials",
        );
        warn(
            listener.admits_any_username(),
            "Mosquitto accepted any username and password. Rookery rejects unknown ones, such as Tasmota's default \
             `DVES_USER`, so clear them in the client, or create a device with them",
        );
        warn(
            imported.has_passwords() && !listener.files.has_same_permissions(files),
            "users get fewer topics, because Mosquitto had no ACL there, and Rookery applies a user's ACL on every \
             address",
        );
        let own = &listener.options.certificate_file;
        warn(
            own.is_some()
                && self
                    .server_certificate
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
    }

    /// Gives anonymous clients the topics that all their listeners allowed.
    fn share_anonymous_rights(&mut self, listeners: &[(&Listener, SourceRights)]) {
        let Some(((first, rights), others)) = listeners.split_first() else { return };
        let mut shared = rights.clone();
        for (_, other) in others.iter().filter(|(other, _)| !other.files.has_same_permissions(&first.files)) {
            shared.publish = shared.publish.intersect(&other.publish);
            shared.subscribe = shared.subscribe.intersect(&other.subscribe);
        }
        for (listener, _) in listeners {
            if !listeners.iter().all(|(other, _)| other.files.allows_all_of(&listener.files)) {
                self.warnings.push(format!(
                    "{}: anonymous clients may get fewer topics. They all share one device, which has only the \
                     topics that every anonymous listener allowed. Give those that need more a password",
                    listener.title()
                ));
            }
        }
        self.anonymous_rights = Some(shared);
    }

    /// The command that serves the kept addresses; `None` if there are none.
    pub(super) fn serve_command(&self, anonymous_username: &str) -> Option<String> {
        let list = |addresses: &[SocketAddr]| {
            let text = addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
            // A shell would read the brackets of an IPv6 address as a pattern.
            if text.contains('[') { format!("'{text}'") } else { text }
        };
        // The default of `--mqtts` is an address that Mosquitto may not have had.
        let mut command = match (self.mqtts.is_empty(), self.mqtt.is_empty()) {
            (true, true) => return None,
            (true, false) => format!("rookery serve --mqtts off --mqtt {}", list(&self.mqtt)),
            (false, true) => format!("rookery serve --mqtts {}", list(&self.mqtts)),
            (false, false) => {
                format!("rookery serve --mqtts {} --mqtt {}", list(&self.mqtts), list(&self.mqtt))
            }
        };
        if let Some(flags) = self.server_certificate.as_ref().and_then(ListenerCertificate::usable_flags) {
            command.extend([" ", flags]);
        }
        if !self.anonymous.is_empty() {
            command.push_str(&format!(
                " --anonymous-addresses {} --anonymous-username {anonymous_username} --anonymous-password-file \
                 anonymous.password",
                list(&self.anonymous)
            ));
        }
        Some(command)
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
            || username != CertificateUsername::Subject && listener.files.has_same_permissions(files);
        let has_other_users = !has_same_users && imported.names_without_password().any(names::fits);
        let obstacle =
            listener.options.has_crl.then_some(HAS_CRL).or(has_other_users.then_some(HAS_OTHER_USERS));
        Some(CertificateListener { listener, users, username, obstacle })
    })
}

/// Why an address would give an imported user more access than its listener did.
fn wider_for_passwords(
    (listener, users): ListenerUsers<'_>,
    files: &SecurityFiles,
    imported: &MosquittoUsers,
) -> Option<&'static str> {
    let has_all_passwords = || {
        listener.files.dynsec == files.dynsec
            && imported.hashes.iter().all(|(name, hashes)| users.hashes.get(name) == Some(hashes))
    };
    if listener.admits_nobody() {
        Some(
            "Mosquitto 2 admitted no client there. For Mosquitto 1, add `allow_anonymous true` and import again",
        )
    } else if !imported.has_passwords() {
        let is_unusable = listener.needs_key() && listener.admits_certificates().is_none();
        is_unusable.then_some("its clients need a pre-shared key, or a certificate together with a username")
    } else if listener.needs_key() {
        Some(
            "Mosquitto required a certificate or key there, but Rookery accepts a password alone on every address",
        )
    } else if !listener.admits_any_username() && !has_all_passwords() {
        Some(
            "Mosquitto rejected some of the imported passwords there, but Rookery accepts them on every address",
        )
    } else if !listener.files.allows_all_of(files) {
        Some("Mosquitto had another ACL there, but Rookery gives a user the same topics on every address")
    } else {
        None
    }
}
