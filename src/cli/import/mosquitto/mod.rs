//! `rookery import mosquitto`: converts each user to a device with the username as its ID and the same password.
//!
//! [`configuration`] finds each [`listener`] and its [`files`] through [`paths`], and [`options`] classifies its other
//! lines. [`passwords`] and [`access_list`] parse the broker's own files, and [`dynamic`] parses the dynamic security
//! plugin's. Both ACL formats become an ordered list that [`entry`] evaluates. [`sessions`] converts the persistent
//! session limits. [`addresses`] decides which listeners Rookery can serve, and [`unlisted`] prints the commands for
//! those, and for clients that no file lists. [`serve_command`] writes the node's flags, and [`server_certificate`]
//! adds those for TLS.

mod access_list;
mod addresses;
mod configuration;
mod dynamic;
mod entry;
mod files;
mod listener;
mod options;
mod passwords;
mod paths;
mod serve_command;
mod server_certificate;
mod sessions;
mod unlisted;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rookery_engine::input::document::{self, TextEncoding};
use rookery_engine::input::file;
use zeroize::Zeroizing;

use self::access_list::AccessList;
use self::addresses::{AddressPlan, CertificateListener};
use self::configuration::MosquittoConfiguration;
use self::dynamic::{DynamicSecurity, PluginAction, PluginClient};
use self::entry::{ANONYMOUS, AccessEntry, MosquittoLogin, first_match};
use self::files::SecurityFiles;
use self::listener::CertificateUsername;
use self::unlisted::CertificateClients;
use super::errors::{FileLine, ImportErrors};
use super::files::FILE_BYTES_MAX;
use super::fleet::{ImportedDevice, ImportedFleet, ImportedPassword, ImportedRegistry};
use super::hashing::{self, UnprotectedPassword};
use super::names::NameMapper;
use super::report::{ImportReport, code, codes};
use super::rights::topics::TopicSet;
use super::rights::{self, SourceRights};
use super::{hashes, registry_of, settings, source_of};
use crate::arguments::import::{MosquittoArguments, WiderAccess};
use crate::error::CliError;
use crate::source::SourcePart;

/// Stands for the username of any client that no file lists.
const ANY_NAME: &str = "name-in-certificate";

const SUBSCRIPTION_LIMIT: &str = "If a backend has more than 1,000 subscriptions in one session, raise \
    `limits.subscriptions_max` before you move it.";

/// The files do not show which usernames many clients share, so each gets the default `quotas.sessions_per_login_max`.
const SESSIONS_PER_USERNAME: u32 = 100_000;

/// The combined contents of the password, ACL and plugin files.
#[derive(Default)]
struct MosquittoUsers {
    /// The hashes of each user, one from each password file that has it.
    hashes: BTreeMap<String, Vec<Zeroizing<String>>>,
    access_list: Option<AccessList>,
    plugin: Option<DynamicSecurity>,
    /// Whether Mosquitto replaces the client ID with the username (`use_username_as_clientid`).
    is_client_id_username: bool,
}

/// Converts Mosquitto's files to a fleet and an import report.
///
/// # Errors
/// [`CliError`] listing the errors in all files.
pub fn import(arguments: &MosquittoArguments) -> Result<(ImportedFleet, ImportReport), CliError> {
    let mut registry = registry_of(&arguments.registry)?;
    registry.source = source_of(&arguments.source, &[SourcePart::Devices, SourcePart::Passwords])?;
    registry.drops_refused = true;
    let (mut errors, mut report) = (ImportErrors::default(), ImportReport::new("Mosquitto"));
    let configuration =
        arguments.conf.as_ref().map(|path| configuration::read(path, arguments.text.encoding, &mut errors));
    let MosquittoArguments { passwords, acl, dynsec, .. } = arguments.clone();
    let files =
        configuration.as_ref().map_or(SecurityFiles { passwords, acl, dynsec }, |it| it.files.clone());
    let mut users = MosquittoUsers::read(&files, arguments.text.encoding, &mut errors, &mut report);
    let listeners = configuration.as_ref().map_or(&[][..], |it| &it.listeners);
    users.is_client_id_username = listeners.iter().any(|it| it.files == files && it.options.needs_username);
    let mut of_listeners = BTreeMap::new();
    for own in listeners.iter().map(|listener| &listener.files).filter(|own| **own != files) {
        let read =
            || MosquittoUsers::read(own, arguments.text.encoding, &mut errors, &mut ImportReport::default());
        of_listeners.entry(own).or_insert_with(read);
    }
    errors.check()?;
    let listeners: Vec<_> =
        listeners.iter().map(|it| (it, of_listeners.get(&it.files).unwrap_or(&users))).collect();
    let conf = arguments.conf.as_deref().map(file::expand).unwrap_or_default();
    let mut plan = AddressPlan::new(&listeners, &files, &users, conf.parent().unwrap_or(Path::new("")));
    let message_bytes_max = configuration.as_ref().and_then(|it| it.message_bytes_max);
    if let Some((configuration, path)) = configuration.as_ref().zip(arguments.conf.as_ref()) {
        plan.leave_out(&configuration.other_listeners);
        if !plan.has_users {
            let file = path.display().to_string();
            return Err(CliError::NotDone(unlisted::without_users(&file, &plan, message_bytes_max)));
        }
        registry.space.sessions = configuration.sessions.settings(&mut report);
        report_configuration(configuration, &mut report);
    }
    if let Some(CertificateListener { listener, .. }) = plan.certificates {
        // Mosquitto checks the dates only during the handshake.
        registry.source.new_registry.reject_expired_certificates = Some(!listener.options.accepts_expired);
        registry.source.new_registry.disconnect_expired_certificates = Some(false);
    }
    registry.source.new_registry.sessions_per_device = Some(SESSIONS_PER_USERNAME);
    let one_round = users.add_to(&mut registry, arguments.keep_sha512_hashes, &mut report);
    hashing::add_passwords(&mut registry.devices, &one_round, &arguments.destination, &mut report)?;
    users.report(configuration.is_some(), &mut report);
    match configuration {
        Some(_) => report_unlisted_clients(&plan, &registry, &mut report),
        None => users.report_likely_clients(&registry, &mut report),
    }
    // The settings come before the restart that applies them.
    settings::report_payload(message_bytes_max, &mut report);
    unlisted::report_addresses(&registry, &plan, &mut report);
    if users.has_passwords() {
        let rights = users.rights_of_unlisted(ANY_NAME);
        unlisted::report_new_devices(
            &registry,
            rights,
            users.has_denials(),
            !files.is_unrestricted(),
            &mut report,
        );
    }
    report.step(SUBSCRIPTION_LIMIT);
    Ok((ImportedFleet { registries: vec![registry], brokers: Vec::new() }, report))
}

fn report_configuration(configuration: &MosquittoConfiguration, report: &mut ImportReport) {
    let paths: BTreeSet<_> = configuration.listeners.iter().flat_map(|it| it.files.paths()).collect();
    for path in paths {
        report.took(format!("the file {}", code(&path.display().to_string())));
    }
    configuration.report(report);
}

/// Reports the commands for clients with certificates, and for anonymous clients.
fn report_unlisted_clients(plan: &AddressPlan<'_>, registry: &ImportedRegistry, report: &mut ImportReport) {
    if let Some(CertificateListener { listener, users, username, obstacle }) = plan.certificates {
        let clients = CertificateClients {
            accepts_expired: listener.options.accepts_expired,
            obstacle,
            ca_file: paths::readable(plan.folder, &listener.options.authorities[0])
                .filter(|path| has_one_certificate(path)),
            crl_file: listener.options.crl_file.as_ref().map(|written| paths::readable(plan.folder, written)),
            is_left_out: !listener.address().is_ok_and(|it| plan.safe.command.mqtts.contains(&it)),
            ..users.certificate_clients(username)
        };
        unlisted::report_certificates(registry, clients, report);
    }
    if let Some(rights) = &plan.safe.anonymous_rights {
        unlisted::report_anonymous(registry, true, rights.clone(), report);
    }
}

/// `rookery registry authority add` rejects a bundle, because only the operator knows which CA issues the clients.
fn has_one_certificate(path: &str) -> bool {
    file::certificates(Path::new(path)).is_ok_and(|text| text.matches("BEGIN CERTIFICATE").count() == 1)
}

fn read(
    path: &Path,
    encoding: Option<TextEncoding>,
    errors: &mut ImportErrors,
) -> Option<(Zeroizing<String>, FileLine)> {
    let location = FileLine::file(path.display().to_string());
    let hint = if path.exists() {
        ""
    } else {
        "; if the configuration names this file, copy it next to the configuration"
    };
    let text = document::read(path, FILE_BYTES_MAX, encoding)
        .map_err(|error| errors.add(&location, format!("{error}{hint}")));
    Some((text.ok()?, location))
}

impl MosquittoUsers {
    fn read(
        files: &SecurityFiles,
        encoding: Option<TextEncoding>,
        errors: &mut ImportErrors,
        report: &mut ImportReport,
    ) -> Self {
        let (mut users, mut replaced) = (Self::default(), Vec::new());
        for path in &files.passwords {
            let Some((text, location)) = read(path, encoding, errors) else { continue };
            for (name, hash) in passwords::read(&text, &location, &mut replaced, errors) {
                let known = users.hashes.entry(name).or_default();
                if !known.contains(&hash) {
                    known.push(hash);
                }
            }
        }
        if let Some((text, location)) = files.acl.as_ref().and_then(|path| read(path, encoding, errors)) {
            users.access_list = Some(access_list::read(&text, &location, errors));
        }
        if let Some((text, location)) = files.dynsec.as_ref().and_then(|path| read(path, encoding, errors)) {
            users.plugin = dynamic::read(&text, &location, errors);
        }
        report.missing(
            "Duplicate users in a password file",
            "The last line counts, as in Mosquitto.",
            replaced,
        );
        users
    }

    fn clients(&self) -> impl Iterator<Item = (&str, &PluginClient)> {
        self.plugin.iter().flat_map(|plugin| &plugin.clients).map(|(name, client)| (name.as_str(), client))
    }

    fn client(&self, name: &str) -> Option<&PluginClient> {
        let plugin = self.plugin.as_ref()?;
        if name == ANONYMOUS { Some(&plugin.anonymous) } else { plugin.clients.get(name) }
    }

    /// Adds the users as devices. Returns the one-round hashes to keep, each with its device's index.
    fn add_to(
        &self,
        registry: &mut ImportedRegistry,
        keeps_one_round: bool,
        report: &mut ImportReport,
    ) -> Vec<(usize, UnprotectedPassword)> {
        let listed = self.access_list.iter().flat_map(|list| list.users.keys());
        let users =
            self.hashes.keys().chain(listed).map(String::as_str).chain(self.clients().map(|(name, _)| name));
        let users: BTreeSet<&str> =
            users.filter(|name| !self.client(name).is_some_and(|it| it.is_disabled)).collect();
        let mut names = NameMapper::among(users.iter().copied());
        let (mut rights, mut unusable) = (Vec::with_capacity(users.len()), Vec::new());
        let (mut one_round, mut has_skipped_one_round) = (Vec::new(), false);
        for name in users {
            let (id, client) = (names.form(name), self.client(name));
            let client_id = client.and_then(|client| client.client_id.as_deref());
            rights.push(self.rights(self.login(name, id == name, client_id)));
            let description = client.map(|client| client.description.clone()).unwrap_or_default();
            let mut device =
                ImportedDevice { name: id.clone(), id, description, ..ImportedDevice::default() };
            // The plugin's password takes precedence: Mosquitto does not fall back to the password file on a mismatch.
            let of_plugin = client.and_then(|client| client.hash.as_ref()).map(std::slice::from_ref);
            for hash in of_plugin.or(self.hashes.get(name).map(Vec::as_slice)).unwrap_or_default() {
                match (hashes::convert(hash), hashes::one_round_of_mosquitto(hash)) {
                    (Ok(hash), _) => device.passwords.push(ImportedPassword::Hash(hash)),
                    (_, Some(hash)) if keeps_one_round => {
                        one_round.push((registry.devices.len(), UnprotectedPassword::OneRound(hash)));
                    }
                    (Err(error), skipped) => {
                        has_skipped_one_round |= skipped.is_some();
                        unusable.push(format!("{}: {error}", code(name)));
                    }
                }
            }
            registry.devices.push(device);
        }
        if has_skipped_one_round {
            report.hint("to keep the $6$ hashes, import again with --keep-sha512-hashes and --overwrite");
        }
        if self.is_from_go_auth() {
            hashes::report_go_auth(report);
            self.access_list.iter().for_each(|list| list.report_go_auth(report));
        }
        report.warning(
            "Passwords that cannot be kept",
            "If you know these passwords, list them in a table with the columns `id` and `password`, and import it \
             with `rookery import csv --registry-id ID`, which accepts any length. Otherwise these devices need new \
             ones.",
            unusable,
        );
        report.warning(
            "Usernames that had to change",
            "IDs have letters, digits and characters of `._:@-`, at most 50. These devices must log in with the \
             second name. Their topics keep the first.",
            names.changed.iter().map(|(name, id)| format!("{} is {}", code(name), code(id))).collect(),
        );
        rights::grant(registry, rights, report);
        one_round
    }

    fn login<'a>(&self, name: &'a str, is_id: bool, client_id: Option<&'a str>) -> MosquittoLogin<'a> {
        MosquittoLogin { name, is_id, client_id, is_client_id_username: self.is_client_id_username }
    }

    /// A user's permissions. Reading a topic requires permission both to subscribe and to receive.
    fn rights(&self, login: MosquittoLogin<'_>) -> SourceRights {
        let [publish, received, subscribed] =
            [PluginAction::Send, PluginAction::Receive, PluginAction::Subscribe]
                .map(|it| self.topics(login, it));
        SourceRights { publish, subscribe: received.intersect(&subscribed) }
    }

    /// The topics allowed for an action. The plugin is checked first, then the ACL file, which allows all
    /// subscriptions.
    fn topics(&self, login: MosquittoLogin<'_>, action: PluginAction) -> TopicSet {
        let of_plugin = self.plugin.as_ref().zip(self.client(login.name));
        let (mut entries, mut is_allowed) =
            of_plugin.map(|(plugin, client)| plugin.entries(client, action)).unwrap_or_default();
        match &self.access_list {
            None => is_allowed |= self.plugin.is_none(),
            Some(_) if is_allowed || action == PluginAction::Subscribe => is_allowed = true,
            Some(list) => entries.extend(list.entries(login.name, action == PluginAction::Send)),
        }
        first_match(entries, is_allowed, action == PluginAction::Subscribe, login)
    }

    fn report(&self, has_configuration: bool, report: &mut ImportReport) {
        if self.access_list.is_none() && self.plugin.is_none() {
            // The configuration would name an ACL, so the operator cannot have forgotten one.
            let add = if has_configuration { ImportReport::missing } else { ImportReport::warning };
            add(
                report,
                "Missing ACL",
                "If Mosquitto had an `acl_file`, add it to the import. Otherwise this is the same as before.",
                vec!["no ACL was found, so every device may use all topics".to_owned()],
            );
        }
        report.missing(
            "Disabled users",
            "These users were skipped.",
            self.clients().filter(|(_, client)| client.is_disabled).map(|(name, _)| code(name)).collect(),
        );
        let active = self.clients().filter(|(_, client)| !client.is_disabled);
        report.wider(
            WiderAccess::AnyClientId,
            "Users that were bound to a client ID",
            "Here their password is accepted with any client ID. User and `clientid`:",
            active.filter_map(|(name, client)| Some(codes([name, client.client_id.as_deref()?]))).collect(),
        );
        report.missing(
            "Topics of anonymous clients",
            "The import creates no rules for these topics. Anonymous clients need `security.anonymous_username`.",
            self.anonymous_topics(),
        );
        report.unrestricted(
            "A device has its built-in topics, such as `$devices/ID/events` and `$devices/ID/commands`, which it \
             shares only with the registry's backend, and can read its own `$monitoring` topic.",
        );
    }

    /// Report entries for the topics that the files give only to anonymous clients.
    fn anonymous_topics(&self) -> Vec<String> {
        let topics = self.access_list.iter().flat_map(AccessList::anonymous_topics).map(code);
        let groups =
            self.plugin.iter().map(|plugin| &plugin.anonymous_group).filter(|group| !group.is_empty());
        topics.chain(groups.map(|group| format!("those of the group {}", code(group)))).collect()
    }

    /// Whether any user can log in with a password.
    fn has_passwords(&self) -> bool {
        !self.hashes.is_empty() || self.clients().any(|(_, client)| client.hash.is_some())
    }

    /// The users that have permissions, but no password.
    fn names_without_password(&self) -> impl Iterator<Item = &str> {
        let listed = self.access_list.iter().flat_map(|list| list.users.keys()).map(String::as_str);
        listed.chain(self.clients().map(|(name, _)| name)).filter(|name| {
            !self.hashes.contains_key(*name) && self.client(name).is_none_or(|client| client.hash.is_none())
        })
    }

    /// The permissions of [`ANONYMOUS`] or [`ANY_NAME`].
    fn rights_of_unlisted(&self, name: &str) -> SourceRights {
        self.rights(self.login(name, true, None))
    }

    fn patterns(&self) -> impl Iterator<Item = &AccessEntry> {
        self.access_list.iter().flat_map(AccessList::patterns)
    }

    fn has_denials(&self) -> bool {
        self.patterns().any(|entry| !entry.is_allow)
    }

    fn is_from_go_auth(&self) -> bool {
        self.hashes.values().flatten().any(|hash| hashes::is_of_go_auth(hash))
    }

    fn certificate_clients(&self, username: CertificateUsername) -> CertificateClients {
        let name = if username == CertificateUsername::Unrelated { ANONYMOUS } else { ANY_NAME };
        CertificateClients {
            username,
            rights: self.rights_of_unlisted(name),
            has_denials: self.has_denials(),
            accepts_expired: false,
            obstacle: None,
            ca_file: None,
            crl_file: None,
            is_left_out: false,
        }
    }

    /// Without a configuration, the files suggest whether there are clients with certificates, and anonymous ones.
    fn report_likely_clients(&self, registry: &ImportedRegistry, report: &mut ImportReport) {
        if self.hashes.is_empty() && self.plugin.is_none() && self.patterns().next().is_some() {
            let clients = self.certificate_clients(CertificateUsername::CommonName);
            unlisted::report_certificates(registry, clients, report);
        }
        // In go-auth, these topics belong to all users instead.
        if !self.anonymous_topics().is_empty() && !self.is_from_go_auth() {
            unlisted::report_anonymous(registry, false, self.rights_of_unlisted(ANONYMOUS), report);
        }
    }
}

#[cfg(test)]
mod listener_tests;
#[cfg(test)]
mod tests;
