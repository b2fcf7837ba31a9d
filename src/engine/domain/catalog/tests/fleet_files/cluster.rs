//! A catalog with one registry and up to four devices, seen as a flat map of values.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use super::super::{certificate, outputs, put};
use super::{DEVICE_PARTS, Edit, REGISTRY_PARTS};
use crate::domain::authority::Authority;
use crate::domain::catalog::resources::credentials::new_certificate;
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, Command, EntriesPatch, FileListing, FleetPart, Gate, MergeOptions,
    MergeReport, Mutation, NewPassword, ObjectState, OutputChange, OverwriteScope, Owner, PageRequest,
    PartKind, ProvisioningChange, PrunableKind, Put, PutAuthorities, PutEntity, Rejection, Revived,
    SetPermanent, SetRules, SkipRemedy, UnlistedFate, UpdateDevice, UpdateRegistry,
};
use crate::domain::device_naming::NamingRule;
use crate::domain::id::{DeviceId, FolderId, OperationId, PasswordId, RegistryId};
use crate::domain::labels::Labels;
use crate::domain::output::Output;
use crate::domain::principal::SpaceId;
use crate::domain::refused_publish::RefusedPublish;
use crate::domain::rule::Rule;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// The registry (0) or a device, and the name of a part.
pub(super) type ModelKey = (u8, &'static str);
pub(super) type ModelValues = BTreeMap<ModelKey, String>;

pub(super) fn is_credential(part: &str) -> bool {
    part.starts_with("password") || part.starts_with("certificate")
}

pub(super) fn is_item(part: &str) -> bool {
    is_credential(part) || part.starts_with("rule") || ["", "CA", "output"].contains(&part)
}

/// A value as a file states it, which is without IDs and generated passwords.
pub(super) fn stated_form(key: ModelKey, value: &str) -> String {
    if is_credential(key.1) || key.1.is_empty() { "1" } else { value }.to_owned()
}

#[derive(Debug, Clone)]
pub(super) struct ModelFile {
    pub name: String,
    pub values: ModelValues,
    /// Set for an export, which also has the IDs and the hashes.
    pub seen: Option<u64>,
}

impl ModelFile {
    pub fn edit(&mut self, (key, value): Edit) {
        match value {
            Some(value) => self.values.extend(
                [((key.0, ""), "1"), (key, value)]
                    .into_iter()
                    .filter(|it| it.0 != (0, ""))
                    .map(|(key, it)| (key, it.to_owned())),
            ),
            None => self.values.retain(|other, _| *other != key && (other.0, "") != key),
        }
    }

    fn get(&self, scope: u8, part: &'static str) -> Option<&str> {
        self.values.get(&(scope, part)).map(String::as_str)
    }

    /// The stated parts of a list or map, without their prefix.
    fn entries<'a>(&'a self, scope: u8, prefix: &'a str) -> impl Iterator<Item = (&'static str, &'a str)> {
        let own = self.values.iter().filter(move |(key, _)| key.0 == scope);
        own.filter_map(move |(key, value)| Some((key.1.strip_prefix(prefix)?, value.as_str())))
    }
}

#[derive(Debug, Clone, Default)]
pub(super) struct ApplyFlags {
    pub prunes: bool,
    /// An outside change that comes between the decision for its registry or device and the command.
    pub race: Option<Edit>,
    /// The number of devices after which the run is interrupted.
    pub stop: Option<usize>,
    /// The objects that `--overwrite` and `--restore-revoked` name.
    pub resolves: BTreeSet<u8>,
    pub new_passwords: BTreeSet<u8>,
}

#[derive(Debug, Default)]
pub(super) struct ModelReport {
    pub skipped: BTreeSet<ModelKey>,
    pub left: BTreeSet<ModelKey>,
    pub applied: BTreeSet<u8>,
    /// The devices whose generated passwords are lost.
    pub need_passwords: BTreeSet<u8>,
    pub log_entries: usize,
    /// The values before and after the outside change of the race.
    pub race: Option<(ModelValues, ModelValues)>,
}

impl ModelReport {
    fn add(&mut self, scope: u8, merged: &MergeReport, whole: &'static str) {
        let key = |title: &str| {
            let is_meant = |part: &&&str| match part.split_once(' ') {
                Some(("rule", topic)) => title.contains(&format!("publish {topic}")),
                Some(("certificate", number)) => {
                    title.contains(&listed_certificate(scope, number).fingerprint.to_string())
                }
                _ => !part.is_empty() && title.contains(**part),
            };
            (scope, REGISTRY_PARTS.iter().chain(DEVICE_PARTS).find(is_meant).copied().unwrap_or(whole))
        };
        for part in &merged.unapplied {
            self.need_passwords.extend((part.remedy == Some(SkipRemedy::NewPasswords)).then_some(scope));
            if part.remedy.is_some() { &mut self.skipped } else { &mut self.left }.insert(key(&part.part));
        }
        self.skipped.extend(merged.removals.iter().filter(|it| it.is_skipped).map(|it| match &it.item {
            Revived::Device => (scope, ""),
            Revived::Certificate(fingerprint) => key(&fingerprint.to_string()),
            Revived::Password(id) => key(&format!("password {id}")),
        }));
    }
}

fn listed_certificate(scope: u8, number: &str) -> crate::domain::catalog::NewCertificate {
    certificate(10 * scope + number.parse::<u8>().unwrap())
}

fn rule(topic: &str) -> Rule {
    Rule { publish: vec![topic.into()], ..Rule::default() }
}

fn authority(value: &str) -> Authority {
    Authority {
        name: "factory".into(),
        certificate: new_certificate(Timestamp::default(), certificate(200)),
        subject_digest: [1; 32],
        key_digest: [1; 32],
        admits_any: true,
        renew_registered: None,
        strict: Some(true),
        naming: NamingRule::default(),
        labels: Labels::default(),
        per_minute: value.parse().unwrap(),
        rested_at: Timestamp::default(),
    }
}

fn refused_publish(value: &str) -> RefusedPublish {
    if value == "1" { RefusedPublish::Drop } else { RefusedPublish::default() }
}

fn registry() -> RegistryId {
    RegistryId::new("r")
}

#[derive(Clone)]
pub(super) struct ModelCluster {
    catalog: Catalog,
    step: u64,
    waited_s: u64,
    /// The latest ID of each device.
    pub ids: BTreeMap<u8, String>,
    /// The devices that the latest run has created without anything of a pruned one.
    pub started_empty: BTreeSet<u8>,
}

impl ModelCluster {
    pub fn new(is_old_format: bool) -> Self {
        let mut catalog = Catalog::new();
        catalog.enter_format(if is_old_format { 11 } else { 12 });
        Self { catalog, step: 0, waited_s: 0, ids: BTreeMap::new(), started_empty: BTreeSet::new() }
    }

    pub fn records_writers(&self) -> bool {
        self.catalog.has(Gate::WRITERS)
    }

    pub fn switch_format(&mut self) {
        self.catalog.switch_format(12, &mut Vec::new());
    }

    pub fn wait(&mut self, hours: u64) {
        self.waited_s += hours * 3600;
    }

    pub fn reload(&mut self) {
        let loaded = Catalog::from_records(self.catalog.stamp(), self.catalog.records()).unwrap();
        assert!(loaded.writers == self.catalog.writers && loaded.pruned == self.catalog.pruned);
        self.catalog = loaded;
    }

    /// The time and a unique name for the next command.
    fn next(&mut self) -> (Timestamp, String) {
        self.step += 1;
        (Timestamp::default().plus_seconds(self.step + self.waited_s), format!("n{}", self.step))
    }

    fn run(&mut self, command: Command) -> Result<(), Rejection> {
        self.step += 1;
        self.catalog.apply(self.step, command, &mut Vec::new()).map(drop)
    }

    fn mutation(&mut self, change: Change) -> Command {
        let (at, id) = self.next();
        Command::Mutate(Mutation {
            at,
            operation_id: OperationId::new(id),
            subject: "".into(),
            idempotency_key: None,
            change,
        })
    }

    fn owner(&self, scope: u8) -> Option<Owner> {
        match scope {
            0 => self.catalog.registry("r").map(|it| Owner::Registry(it.id.clone())),
            _ => self
                .catalog
                .device_by_name(&registry(), &format!("d{scope}"))
                .map(|it| Owner::Device(it.id.clone())),
        }
    }

    fn output(&self) -> Option<Arc<Output>> {
        self.catalog.outputs().next().cloned()
    }

    fn output_put(&self, value: &str) -> Command {
        let revision = self.output().map_or(1, |it| it.revision + 1);
        let output = Arc::new(Output { revision, definition: value.into(), ..outputs::output("r", &["#"]) });
        Command::ChangeOutput(OutputChange::Put { output, partitions: 1 })
    }

    pub fn values(&self) -> ModelValues {
        let (catalog, mut values, space) = (&self.catalog, ModelValues::new(), SpaceId::Registry(registry()));
        for (scope, owner) in (0..=4).filter_map(|scope| Some((scope, self.owner(scope)?))) {
            let mut set = |part, value: Option<String>| {
                values.extend(value.filter(|it| !it.is_empty()).map(|it| ((scope, part), it)))
            };
            let labels = if let Some(device) = catalog.device(owner.id()) {
                set("", Some(device.id.to_string()));
                set("description", Some(device.description.to_string()));
                set("disabled", Some(if device.is_disabled { "1" } else { "2" }.to_owned()));
                set(
                    "twin",
                    catalog
                        .messages
                        .get(&space, &format!("$devices/{}/config", device.id))
                        .map(|it| it.index.to_string()),
                );
                &device.labels
            } else {
                let attributes = &catalog.registry("r").unwrap().attributes;
                set("description", Some(attributes.description.to_string()));
                set("mailbox", Some(attributes.sessions.mailbox_s.to_string()));
                set(
                    "refused_publish",
                    Some(
                        if attributes.refused_publish == RefusedPublish::Drop { "1" } else { "2" }.to_owned(),
                    ),
                );
                for part in ["rule x", "rule y"] {
                    set(part, self.rules().contains(&rule(&part[5..])).then(|| "1".to_owned()));
                }
                set("CA", catalog.authorities_of(&registry()).first().map(|it| it.per_minute.to_string()));
                set("output", self.output().map(|it| it.definition.to_string()));
                &attributes.labels
            };
            for part in ["label a", "label b"] {
                set(part, labels.get(&part[6..]).map(str::to_owned));
            }
            for part in ["password p", "password q"] {
                let held =
                    catalog.passwords_of(&owner).unwrap().iter().find(|it| it.id.as_str() == &part[9..]);
                set(part, held.map(|it| it.hash.to_string()));
            }
            for part in ["certificate 1", "certificate 2"] {
                let digest = listed_certificate(scope, &part[12..]).digest;
                set(part, catalog.by_certificate(&digest).map(|_| format!("{part} of {scope}")));
            }
        }
        values
    }

    fn rules(&self) -> Vec<Rule> {
        self.catalog.rules(&registry()).map(|it| it.rules.list().to_vec()).unwrap_or_default()
    }

    pub fn export(&self) -> ModelFile {
        let mut values = self.values();
        values.retain(|key, value| key.1 != "twin" && (key.1 != "disabled" || value == "1"));
        ModelFile {
            name: "export".to_owned(),
            values,
            seen: Some(self.catalog.seen_revision(&self.catalog.seen_mark("r", true)).unwrap_or_default()),
        }
    }

    pub fn store_twins(&mut self) {
        for owner in (1..=4).filter_map(|scope| self.owner(scope)).collect::<Vec<_>>() {
            let message = SetPermanent {
                space: SpaceId::Registry(registry()),
                topic: format!("$devices/{}/config", owner.id()).into(),
                payload: Bytes::from_static(b"{}"),
                properties: Bytes::new(),
                qos: QoS::AtLeastOnce,
                at: self.next().0,
                origin: None,
                publisher: None,
                tag: None,
            };
            self.run(Command::SetPermanent(message)).unwrap();
        }
    }

    /// Does nothing if the change is impossible.
    pub fn change_outside(&mut self, ((scope, part), value): Edit) {
        let Some(owner) = self.owner(scope) else { return };
        let (kind, name) = part.split_once(' ').unwrap_or((part, ""));
        let (mut attributes, mut disabled) = (AttributesPatch::default(), None);
        let change = match (kind, value) {
            ("", None) => Some(Change::DeleteDevice { id: DeviceId::new(owner.id()) }),
            ("password", Some(_)) => {
                let password = NewPassword { id: PasswordId::new(name), hash: self.next().1.into() };
                Some(Change::AddPassword { owner: owner.clone(), password })
            }
            ("password", None) => {
                Some(Change::DeletePassword { owner: owner.clone(), id: PasswordId::new(name) })
            }
            ("certificate", None) => Some(Change::DeleteCertificate {
                owner: owner.clone(),
                fingerprint: listed_certificate(scope, name).fingerprint,
            }),
            ("rule", _) => {
                let rules = self
                    .rules()
                    .into_iter()
                    .filter(|it| *it != rule(name))
                    .chain(value.map(|_| rule(name)))
                    .collect();
                let revision = self.catalog.rules(&registry()).map_or(0, |it| it.revision);
                Some(Change::SetRules(SetRules { registry_id: registry(), rules, revision }))
            }
            ("CA" | "output", _) => return self.change_object_outside(kind, value),
            ("description", _) => attributes.description.replace(value.unwrap_or_default().into()).and(None),
            ("label", _) => {
                attributes.entries = EntriesPatch {
                    labels: [(name.into(), value.map(Into::into))].into(),
                    ..EntriesPatch::default()
                };
                None
            }
            ("mailbox", Some(value)) => {
                attributes.sessions.mailbox_s.replace(value.parse().unwrap()).and(None)
            }
            ("refused_publish", Some(value)) => {
                attributes.refused_publish.replace(refused_publish(value)).and(None)
            }
            ("disabled", Some(value)) => disabled.replace(value == "1").and(None),
            _ => return,
        };
        let command = self.mutation(change.unwrap_or(match owner {
            Owner::Device(id) => {
                Change::UpdateDevice(UpdateDevice { id, attributes, topic_aliases: None, disabled })
            }
            _ => Change::UpdateRegistry(UpdateRegistry { id: registry(), attributes, log_options: None }),
        }));
        let _impossible = self.run(command);
    }

    fn change_object_outside(&mut self, kind: &str, value: Option<&str>) {
        let command = match (kind, value, self.output()) {
            ("CA", Some(value), _) => {
                Command::ChangeOnboarding(registry(), ProvisioningChange::Add(Box::new(authority(value))))
            }
            ("CA", None, _) => {
                Command::ChangeOnboarding(registry(), ProvisioningChange::Remove("factory".into()))
            }
            (_, Some(value), output) if output.as_ref().is_none_or(|it| &*it.definition != value) => {
                self.output_put(value)
            }
            (_, None, Some(output)) => Command::ChangeOutput(OutputChange::Delete(output.id)),
            _ => return,
        };
        let _impossible = self.run(command);
    }

    /// The put for an entry, in which a list or map without entries is omitted, and the IDs of generated passwords.
    fn put_of(&mut self, file: &ModelFile, scope: u8, prunes: bool) -> (Put, Vec<String>) {
        let ((at, name), mut put) = (self.next(), put::device(&format!("d{scope}")));
        (put.at, put.operation_id, put.attributes.fresh_id) =
            (at, OperationId::new(name.as_str()), name.as_str().into());
        put.attributes.description = file.get(scope, "description").map(Into::into);
        put.attributes.labels =
            Some(Labels::parse(file.entries(scope, "label ")).unwrap()).filter(|it| !it.is_empty());
        let hash = |value: &str, id: &str| {
            if file.seen.is_some() { value.into() } else { format!("{name}{id}").into() }
        };
        let passwords = file.entries(scope, "password ");
        put.credentials.passwords = passwords
            .map(|(id, value)| NewPassword { id: PasswordId::new(id), hash: hash(value, id) })
            .collect();
        put.credentials.certificates =
            file.entries(scope, "certificate ").map(|it| listed_certificate(scope, it.0)).collect();
        put.credentials.is_all = prunes && (scope != 0 || !put.credentials.passwords.is_empty());
        if let (1.., PutEntity::Device { disabled, .. }) = (scope, &mut put.entity) {
            *disabled = file.get(scope, "disabled").map(|it| it == "1");
        } else {
            (put.attributes.id, put.attributes.name) = (Some("r".into()), None);
            put.attributes.sessions.mailbox_s = file.get(0, "mailbox").map(|it| it.parse().unwrap());
            put.attributes.refused_publish = file.get(0, "refused_publish").map(refused_publish);
            put.credentials.kept_kind = Some(PrunableKind::Certificates);
            put.entity = PutEntity::Registry {
                folder_id: FolderId::new("f"),
                disabled: None,
                log_options: None,
                rules: Some(file.entries(0, "rule ").map(|it| rule(it.0)).collect::<Vec<_>>())
                    .filter(|it| !it.is_empty()),
                authorities: file
                    .get(0, "CA")
                    .map(|it| PutAuthorities { list: vec![authority(it)], may_add: true }),
            };
        }
        let generated =
            file.entries(scope, "password ").filter(|_| file.seen.is_none()).map(|it| it.0.to_owned());
        (put, generated.collect())
    }

    /// Merges and applies a put, again if an outside change has overtaken it.
    fn put(
        &mut self,
        stated: &Put,
        options: &MergeOptions,
        race: &mut Option<Edit>,
        report: &mut ModelReport,
    ) -> MergeReport {
        loop {
            let mut put = stated.clone();
            let merged = self.catalog.merge_put(&mut put, options, &|_, _| None);
            let is_unchanged = self.catalog.plan_put(&put).is_ok_and(|it| it.is_unchanged());
            if merged.is_skipped || is_unchanged && !merged.write.records_anything() {
                return merged;
            }
            if let Some(edit) = race.take().filter(|it| self.records_writers() && it.0.1 != "output") {
                let before = self.values();
                self.change_outside(edit);
                report.race = Some((before, self.values()));
            }
            report.log_entries += 1;
            match self
                .run(self.catalog.command_of_file(merged.write.clone(), Some(Command::Put(put))).unwrap())
            {
                Err(Rejection::ChangedConcurrently { .. }) => {}
                result => return result.map(|()| merged).unwrap(),
            }
        }
    }

    pub fn apply(&mut self, file: &ModelFile, flags: &ApplyFlags) -> ModelReport {
        let (mut report, started_at) = (ModelReport::default(), self.next().0);
        let mut keys = self.put_of(file, 0, flags.prunes).0.stated_keys();
        let lists = [
            ("passwords", file.get(0, "password p")),
            ("outputs", file.get(0, "output")),
            ("devices", Some("")),
        ];
        keys.extend(lists.iter().filter(|it| it.1.is_some()).map(|it| it.0.into()));
        let known = self.catalog.recognize_file("r", &file.name, keys);
        let options_of = |scope: u8| MergeOptions {
            file: known.clone(),
            prunes: flags.prunes,
            seen: file.seen,
            started_at,
            new_passwords: flags.new_passwords.contains(&scope),
            overwrite: if flags.resolves.contains(&scope) {
                OverwriteScope::ValuesAndStatus
            } else {
                OverwriteScope::Nothing
            },
            restores_since: flags.resolves.contains(&scope).then(Timestamp::default),
            ..MergeOptions::default()
        };
        let mut listing = FileListing::new("r".into(), options_of(0));
        self.started_empty.clear();
        for (number, scope) in (0..=4).filter(|it| *it == 0 || file.get(*it, "").is_some()).enumerate() {
            if flags.stop.is_some_and(|stop| number > stop) {
                return report;
            }
            let (put, generated) = self.put_of(file, scope, flags.prunes);
            let mut race = flags.race.filter(|it| it.0.0 == scope);
            let merged =
                self.put(&put, &MergeOptions { generated, ..options_of(scope) }, &mut race, &mut report);
            report.add(scope, &merged, "");
            report.applied.extend((!merged.is_skipped).then_some(scope));
            if scope == 0 {
                self.apply_output(file, &mut listing, &mut report);
                continue;
            }
            listing.note(&self.catalog, merged.owner);
            self.ids.extend(self.owner(scope).map(|it| (scope, it.id().to_owned())));
            self.started_empty.extend(
                (merged.write.is_new && !merged.write.restores && !merged.is_skipped).then_some(scope),
            );
        }
        self.run_for_file(self.catalog.command_of_file(listing.write(&self.catalog), None), &mut report);
        if flags.prunes {
            self.prune(file, &listing, &mut report);
        }
        report
    }

    fn run_for_file(&mut self, command: Option<Command>, report: &mut ModelReport) {
        if let Some(command) = command {
            report.log_entries += 1;
            self.run(command).unwrap();
        }
    }

    fn apply_output(&mut self, file: &ModelFile, listing: &mut FileListing, report: &mut ModelReport) {
        let Some(value) = file.get(0, "output") else { return };
        let state = match self.output() {
            None => ObjectState::Missing,
            Some(output) if &*output.definition == value => ObjectState::Equal,
            Some(_) => ObjectState::Different,
        };
        let merged = self.catalog.merge_object(
            "r",
            FleetPart::new(PartKind::Output, "history"),
            state,
            &listing.options,
        );
        report.add(0, &merged, "output");
        listing.note(&self.catalog, merged.owner);
        let change = (state != ObjectState::Equal && !merged.is_skipped).then(|| self.output_put(value));
        self.run_for_file(self.catalog.command_of_file(merged.write, change), report);
    }

    fn prune(&mut self, file: &ModelFile, listing: &FileListing, report: &mut ModelReport) {
        for device in self.catalog.devices_of_registry(&registry(), &PageRequest::first(usize::MAX)).items {
            let scope = device.name[1..].parse().unwrap();
            match listing.fate_of_device(&self.catalog, &device, true) {
                _ if file.get(scope, "").is_some() => {}
                UnlistedFate::Remove => {
                    let command = self.mutation(Change::PruneDevice { id: device.id.clone() });
                    self.run_for_file(Some(command), report);
                }
                _ => drop(report.left.insert((scope, ""))),
            }
        }
        let part = FleetPart::new(PartKind::Output, "history");
        if let Some(output) = self.output().filter(|_| file.get(0, "output").is_none())
            && listing.fate_of_object(&self.catalog, &part, false) == UnlistedFate::Remove
        {
            let command = self.catalog.pruning_command(
                "r",
                part,
                Command::ChangeOutput(OutputChange::Delete(output.id)),
                true,
            );
            self.run_for_file(Some(command), report);
        }
    }
}
