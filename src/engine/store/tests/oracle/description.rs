//! What the digest of a log entry covers, as text.
//!
//! The text must stay the same when the types change. It therefore names each field, and shows a record by the hash of
//! its snapshot encoding. `Debug` output is used only for plain values and the names of variants. Error texts are left
//! out, because they may be reworded.

use std::fmt::{self, Debug, Display, Write as _};
use std::sync::Arc;

use sha2::{Digest as _, Sha256};

use crate::domain::catalog::tests::history::device_ids;
use crate::domain::catalog::{
    Catalog, Event, Outcome, Owner, Page, PageRequest, Record, Rejection, SessionFilter, StoredQuery,
    WillFate,
};
use crate::domain::device_command::MailboxCommand;
use crate::domain::id::{DeviceId, FolderId, RegistryId};
use crate::domain::principal::SpaceId;
use crate::domain::session::{CloseCause, Session};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::store::hashing::{hash_of, state_hash};

const PAGE_SIZE: usize = 7;

#[derive(Default)]
pub(super) struct Description(String);

impl Display for Description {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Description {
    pub(super) fn digest(&self) -> String {
        short(&Sha256::digest(&self.0))
    }

    pub(super) fn line(&mut self, kind: &str, details: impl Display) {
        writeln!(self.0, "{kind} {details}").unwrap();
    }

    pub(super) fn result(&mut self, result: &Result<Outcome, Rejection>) {
        let outcome = match result {
            Ok(outcome) => outcome,
            Err(Rejection::TooMany { limit, max }) => {
                return self.line("rejected", format_args!("TooMany {} {max}", variant(limit)));
            }
            Err(rejection) => return self.line("rejected", variant(rejection)),
        };
        let details = match outcome {
            Outcome::Operation(operation) => record(Record::Operation(Arc::clone(operation))),
            Outcome::Token(token) => record(Record::Token(Arc::clone(token))),
            Outcome::SessionOpened { index, replaced, .. } => format!("{index} {}", list(replaced)),
            Outcome::SubscriptionsChanged { position, codes, spooled } => {
                format!("{}.{} {codes:?} {}", position.index, position.offset, list(spooled.map(stamp)))
            }
            Outcome::Put(put) => format!("{} {} {}", put.id, variant(&put.change), put.differences.len()),
            Outcome::Command(it) => command(&DeviceId::new("any"), it),
            Outcome::Rollout(rollout) => record(Record::Rollout(Arc::clone(rollout))),
            Outcome::Stored { index } => index.to_string(),
            _ => String::new(),
        };
        self.line(&variant(outcome), details);
    }

    pub(super) fn event(&mut self, event: &Event) {
        let details = match event {
            Event::SpaceCreated { space } | Event::SessionSettingsChanged { space } => space.as_str().into(),
            Event::NamesChanged { registry: id } | Event::RegistryDisabled { id } => id.to_string(),
            Event::RightsChanged { registry, device, .. } => format!("{registry} {}", list(device)),
            Event::CredentialRemoved { owner, credential } => {
                format!("{} {}", owner.id(), variant(credential))
            }
            Event::EntityDeleted { principal } => principal.id().to_owned(),
            Event::PermanentSet { space, topic, payload, index, origin, publisher, .. } => {
                let from = format!("{} {}", list(origin), list(publisher));
                format!("{} {} {payload:?} {index} {from}", space.as_str(), topic.as_str())
            }
            Event::SessionOpened { session: it }
            | Event::AttachmentChanged { session: it }
            | Event::SharedSubscriptionChanged { session: it }
            | Event::PersistentSessionEnded { session: it } => session(it),
            Event::SubscriptionsChanged { session: it, added, removed } => {
                let [added, removed] = [added, removed].map(|all| list(all.iter().map(|(filter, _)| filter)));
                format!("{} {added} {removed}", session(it))
            }
            Event::SessionClosed { session: it, cause: CloseCause::TakenOver { by } } => {
                format!("{} by {by}", session(it))
            }
            Event::SessionClosed { session: it, cause } => format!("{} {}", session(it), variant(cause)),
            Event::SessionDisplaced { session: it, by, cause } => {
                format!("{} {by} {}", session(it), variant(cause))
            }
            Event::DeviceLeft { session: it, end } => format!("{} {}", session(it), variant(end)),
            Event::WillEnded { will, fate } => {
                format!("{} {}", record(Record::Will(Arc::clone(will))), will_fate(fate))
            }
            Event::OutputChanged { output } => record(Record::Output(Arc::clone(output))),
            Event::Lifecycle { event, misses_queues } => {
                format!("{:?} {misses_queues}", event.payload(Timestamp::default()))
            }
            Event::CommandSent(it) => {
                format!("{} {} {}", command(&it.device, &it.command), it.carrier.connection, it.name)
            }
            Event::CommandDone { device, command: it } => command(device, it),
            Event::MonitoringChanged { registry, device } => format!("{registry} {device}"),
            _ => String::new(),
        };
        self.line(&variant(event), details);
    }

    /// The weight selects the indexes at which nodes compare their hashes, and the next due time schedules ticks.
    pub(super) fn weight(&mut self, catalog: &Catalog) {
        let due = list(catalog.next_due().map(Timestamp::seconds));
        self.line("weight", format_args!("{} {} {due}", catalog.record_weight(), stamp(catalog.stamp())));
    }

    pub(super) fn state(&mut self, catalog: &Catalog) {
        self.line("hash", short(&state_hash(catalog)));
        for id in device_ids().chain(["r1", "r2", "b1", "d1"].map(String::from)) {
            let Some(login) = catalog.login(&id) else { continue };
            let passwords = list(login.passwords.iter().map(|password| &password.id));
            let sessions =
                ["c", "e"].map(|it| list(catalog.persistent_session_of_client(&login.principal, it)));
            let is_seen = catalog.monitoring(&DeviceId::new(&id)).is_some();
            let space = login.principal.space();
            self.line("login", format_args!("{id} {} {passwords} {sessions:?} {is_seen}", space.as_str()));
        }
        for number in 0..=110 {
            if let Some(found) = catalog.by_certificate(&[number; 32]) {
                self.line("certificate", format_args!("{number} {}", found.principal.id()));
            }
        }
        let (folder, all) = (FolderId::new("f"), SessionFilter::default());
        self.pages(|page| catalog.registries_of_folder(&folder, page), |it| it.id.to_string());
        self.pages(|page| catalog.brokers_of_folder(&folder, page), |it| it.id.to_string());
        self.pages(|page| catalog.devices_of_folder(&folder, page), |it| it.id.to_string());
        self.pages(|page| catalog.tokens(page), |it| it.id.to_string());
        self.pages(|page| catalog.sessions(&all, page), |it| it.id.to_string());
        self.pages(|page| catalog.persistent_sessions(&all, page), |it| it.id.to_string());
        for id in device_ids().take(12) {
            let of_device = SessionFilter { entity: Some(id.as_str().into()), ..SessionFilter::default() };
            self.pages(|page| catalog.persistent_sessions(&of_device, page), |it| it.id.to_string());
            let owner = Owner::Device(DeviceId::new(id));
            self.pages(|page| catalog.operations_of(&owner, page), |it| it.id.to_string());
        }
        ["r1", "r2"].into_iter().for_each(|id| self.registry(catalog, &RegistryId::new(id)));
    }

    fn registry(&mut self, catalog: &Catalog, id: &RegistryId) {
        self.pages(|page| catalog.devices_of_registry(id, page), |it| it.id.to_string());
        self.pages(|page| catalog.aliases_page(id, page), |it| format!("{}={}", it.alias, it.target));
        let space = SpaceId::Registry(id.clone());
        for filter in ["$devices/+/state/#", "$devices/+/config", "$devices/pump/#", "site/+/+"] {
            let selection = catalog.stored_messages(&space, filter, 1000);
            self.line(filter, list(selection.messages.iter().map(|it| format!("{}@{}", it.topic, it.index))));
        }
        let query = StoredQuery { space, topics: "".into(), holder: "".into() };
        let mut after = String::new();
        loop {
            let page = catalog.stored_page(&query, &after, PAGE_SIZE, u64::MAX);
            self.line("stored", list(page.messages.iter().map(|it| &it.topic)));
            let Some(last) = page.messages.last().filter(|_| page.more) else { break };
            after = last.topic.to_string();
        }
    }

    fn pages<T>(&mut self, read: impl Fn(&PageRequest) -> Page<T>, name: impl Fn(&T) -> String) {
        let mut request = PageRequest::first(PAGE_SIZE);
        loop {
            let page = read(&request);
            self.line("page", list(page.items.iter().map(&name)));
            request.after = page.next;
            if request.after.is_none() {
                break;
            }
        }
    }
}

pub(super) fn variant(value: &impl Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphanumeric).collect()
}

pub(super) fn list(items: impl IntoIterator<Item = impl Display>) -> String {
    format!("[{}]", items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(" "))
}

fn short(hash: &[u8]) -> String {
    hash[..4].iter().map(|byte| format!("{byte:02x}")).collect()
}

fn stamp(Stamp { term, index, serial }: Stamp) -> String {
    format!("{term}.{index}.{serial}")
}

fn record(record: Record) -> String {
    short(&hash_of([record].into_iter()))
}

pub(super) fn session(session: &Arc<Session>) -> String {
    format!("{} {}", session.id, record(Record::Session(Arc::clone(session))))
}

fn command(device: &DeviceId, command: &Arc<MailboxCommand>) -> String {
    record(Record::Command { device: device.clone(), command: Arc::clone(command) })
}

fn will_fate(fate: &WillFate) -> String {
    match fate {
        WillFate::Published { topic, retain, is_stored, misses_queues } => {
            format!("{} {retain} {is_stored} {misses_queues}", topic.as_str())
        }
        other => variant(other),
    }
}
