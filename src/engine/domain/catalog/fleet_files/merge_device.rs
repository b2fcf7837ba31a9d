//! Merges the put of a device, which may bring back a pruned one.

use smol_str::SmolStr;

use super::file_id::FileId;
use super::merge::{AccessEffect, ListedRemoval, MergeReport};
use super::merge_credentials::REVERT_S;
use super::merge_options::{OverwriteScope, SkipRemedy, UnappliedPart};
use super::part_merge::{LabelGuard, PartMap, PartMerge, time_text};
use super::pruned_table::{PRUNED_KEPT_S, PrunedDevice, PrunedOwner};
use super::writer_table::{PartKind, PartWriter};
use crate::domain::alias::ID_PLACEHOLDER;
use crate::domain::catalog::entity::{Device, Owner};
use crate::domain::catalog::resources::put_command::{Put, PutAttributes, PutEntity};
use crate::domain::catalog::resources::revivals::Revived;
use crate::domain::device_type::DeviceType;
use crate::domain::labels::Labels;

pub(super) fn label_map(labels: &Labels) -> PartMap {
    labels.iter().map(|(key, value)| (key.into(), value.into())).collect()
}

impl<'a> PartMerge<'a> {
    pub(super) fn device(mut self, put: &mut Put, owner: &Owner, effect: AccessEffect<'_>) -> MergeReport {
        let (catalog, file) = (self.catalog, self.options.file_id());
        let mut report = MergeReport { removals: self.removals(put), owner: file, ..MergeReport::default() };
        (put.attributes.file, self.creator) = (file, Some(file));
        let mut pruned = catalog.pruned.get(owner.id()).map(AsRef::as_ref).filter(|_| !self.write.is_new);
        if let Some(device) = catalog.device(owner.id()) {
            (self.creator, report.owner) = (Some(device.file), device.file);
            self.device_parts(put, device, effect);
        } else if report.removals.iter().any(|it| it.item == Revived::Device && it.is_skipped) {
            report.is_skipped = true;
        } else if report.removals.iter().all(|it| it.item != Revived::Device || it.is_pruned) {
            match self.predecessor(put, &report.removals) {
                Ok(Some((known, earlier))) => {
                    pruned = Some(known);
                    report.owner = earlier.device.file;
                    self.restore(put, earlier, effect);
                }
                Ok(None) => {}
                Err(skipped) => {
                    self.unapplied.push(*skipped);
                    (report.removals, report.is_skipped) = (Vec::new(), true);
                }
            }
        }
        if !report.is_skipped {
            self.credentials(put, owner, pruned, &mut report);
        }
        self.into_report(report)
    }

    /// The pruned device that a put for a missing device brings back, or the reason to skip the put.
    fn predecessor(
        &self,
        put: &Put,
        removals: &[ListedRemoval],
    ) -> Result<Option<(&'a PrunedOwner, &'a PrunedDevice)>, Box<UnappliedPart>> {
        let (catalog, options, listed) = (self.catalog, self.options, &put.credentials);
        let Some(subject) = catalog.subject_of(put).filter(|_| !options.new_passwords) else {
            return Ok(None);
        };
        let (Some(registry), PutEntity::Device { device_type, .. }) = (subject.registry, &put.entity) else {
            return Ok(None);
        };
        let known = match subject.is_by_name {
            true => catalog.pruned.by_name(&registry.id, subject.name),
            false => catalog.pruned.get(subject.owner.id()),
        };
        let known =
            known.filter(|it| it.folder == *subject.folder && put.at <= it.at.plus_seconds(PRUNED_KEPT_S));
        let found = known.and_then(|it| Some((&**it, it.device.as_ref()?)));
        let Some((known, earlier)) = found.filter(|(_, it)| it.device.registry_id == registry.id) else {
            return match catalog.pruned_with_password(&subject, &options.generated, put.at) {
                Some(at) => {
                    let reason =
                        format!("it was pruned at {}, and its generated password is lost", time_text(at));
                    Err(Box::new(UnappliedPart::skipped("", reason, SkipRemedy::NewPasswords)))
                }
                None => Ok(None),
            };
        };
        let has_password = |id: &str| known.passwords.iter().any(|(it, _)| it.id.as_str() == id);
        let skipped = removals.iter().filter(|it| it.is_skipped).count();
        let is_same = listed.certificates.len() + listed.passwords.len() <= skipped
            || listed.certificates.iter().any(|it| earlier.certificates.contains(&it.digest))
            || listed.passwords.iter().any(|it| has_password(it.id.as_str()));
        if !is_same || device_type.unwrap_or(DeviceType::Device) != earlier.device.device_type {
            return Ok(None);
        }
        let has_unlisted_secret =
            earlier.provisioned.is_some() || options.generated.iter().any(|id| has_password(id));
        let is_late = has_unlisted_secret && put.at > known.at.plus_seconds(REVERT_S);
        if options.no_revive || is_late && !options.restores(Some(known.at)) {
            let reason = format!("it was pruned at {}, and this may be its replacement", time_text(known.at));
            let skipped = UnappliedPart::skipped("", reason, SkipRemedy::RestoreOrNewPasswords);
            return Err(Box::new(UnappliedPart { changed_at: Some(known.at), ..skipped }));
        }
        Ok(Some((known, earlier)))
    }

    /// Merges a put as if the pruned device still existed, and then makes it state everything that stays.
    fn restore(&mut self, put: &mut Put, earlier: &'a PrunedDevice, effect: AccessEffect<'_>) {
        let device = &*earlier.device;
        (self.write.scope, self.write.restores) = (device.id.as_str().into(), true);
        (self.stored, self.creator) = (&earlier.writers, Some(device.file));
        self.device_parts(put, device, effect);
        let attributes = &mut put.attributes;
        (attributes.id, attributes.file) = (Some(self.write.scope.clone()), device.file);
        attributes.name.get_or_insert_with(|| device.name.clone());
        attributes.description.get_or_insert_with(|| SmolStr::new(&device.description));
        attributes.labels.get_or_insert_with(|| device.labels.clone());
        attributes.created_at.get_or_insert(device.created_at);
        if let PutEntity::Device { topic_aliases, disabled, .. } = &mut put.entity {
            topic_aliases.get_or_insert_with(|| device.topic_aliases.clone());
            *disabled = disabled.or(device.is_disabled.then_some(true));
        }
    }

    fn device_parts(&mut self, put: &mut Put, device: &Device, effect: AccessEffect<'_>) {
        let (attributes, PutEntity::Device { topic_aliases, disabled, .. }) =
            (&mut put.attributes, &mut put.entity)
        else {
            return;
        };
        let withheld = &self.options.withheld_parts;
        attributes.name.take_if(|_| withheld.contains(&PartKind::Name));
        // A put without an ID finds its device by the name.
        if attributes.id.is_some() {
            self.device_name(device, &mut attributes.name);
        }
        self.text(PartKind::Description, &device.description, &mut attributes.description);
        self.status(device.is_disabled, disabled);
        self.labels(attributes, device, effect);
        if withheld.contains(&PartKind::Alias) {
            *topic_aliases = None;
        } else if topic_aliases.is_some() || self.options.resets() && !device.topic_aliases.is_empty() {
            let resolve = |(alias, target): (&SmolStr, &SmolStr)| {
                (alias.clone(), SmolStr::new(target.replace(ID_PLACEHOLDER, device.id.as_str())))
            };
            let wanted: Option<PartMap> = topic_aliases.as_ref().map(|it| it.iter().map(resolve).collect());
            if !self.stored.is_empty() || wanted.as_ref() != Some(&device.topic_aliases) {
                *topic_aliases =
                    Some(self.map(PartKind::Alias, &device.topic_aliases, wanted.as_ref(), |_, _| None).0);
            }
        }
    }

    /// Outputs find a gateway's child by its name.
    fn device_name(&mut self, device: &Device, wanted: &mut Option<SmolStr>) {
        let recorded = self.write.writers.len();
        self.text(PartKind::Name, &device.name, wanted);
        let is_guarded = |name: &mut SmolStr| {
            *name != device.name && !self.options.renames_child && self.catalog.reports_via_gateway(device)
        };
        if let Some(name) = wanted.take_if(is_guarded) {
            self.write.writers.truncate(recorded);
            let reason = "the device's reports will stop unless its gateway sends the new name";
            let skipped = UnappliedPart::skipped("name", reason, SkipRemedy::Discard);
            self.unapplied.push(skipped.with_values(Some(&device.name), Some(&name)));
        }
    }

    fn labels(&mut self, attributes: &mut PutAttributes, device: &Device, effect: AccessEffect<'_>) {
        let (catalog, options) = (self.catalog, self.options);
        let is_copied =
            |key: &str| device.labels.get(key).is_some_and(|it| catalog.may_be_copied_label(device, key, it));
        let has_copies =
            || device.labels.iter().any(|(key, value)| catalog.may_be_copied_label(device, key, value));
        let is_unchanged = match &attributes.labels {
            Some(wanted) => *wanted == device.labels && self.stored.is_empty() && !has_copies(),
            None => !options.resets() || device.labels.is_empty(),
        };
        if is_unchanged {
            attributes.labels = None;
            return;
        }
        // An export knows the labels that its own device had, but must not turn a copy into a permission.
        let is_seen = options.seen.is_some() && attributes.created_at == Some(device.created_at);
        let is_guarded = !options.states_kept_labels && options.overwrite == OverwriteScope::Nothing;
        let guard = |key: &str, writer: PartWriter| {
            let is_unknown = writer == (PartWriter { file: FileId::NONE, outside: None }) && !is_seen;
            let differs = attributes.labels.as_ref().is_some_and(|it| it.get(key) != device.labels.get(key));
            if attributes.kept_labels.iter().any(|kept| kept == key) {
                Some(LabelGuard::Kept)
            } else if is_guarded
                && (is_copied(key) || is_unknown && differs)
                && let Some(effect) = effect(device, key)
            {
                Some(LabelGuard::DecidesAccess(effect))
            } else {
                is_copied(key).then_some(LabelGuard::Copied)
            }
        };
        let (recorded, wanted) = (self.write.writers.len(), attributes.labels.as_ref().map(label_map));
        let (merged, unwritten) =
            self.map(PartKind::Label, &label_map(&device.labels), wanted.as_ref(), guard);
        attributes.kept_labels.extend(unwritten);
        attributes.kept_labels.sort_unstable();
        attributes.kept_labels.dedup();
        attributes.labels =
            self.checked_labels(merged, recorded).filter(|merged| *merged != device.labels || has_copies());
    }

    /// `None` if the labels that stay leave no room for the file's. `recorded` counts the writers of earlier parts.
    pub(super) fn checked_labels(&mut self, merged: PartMap, recorded: usize) -> Option<Labels> {
        let edits = merged.into_iter().map(|(key, value)| (key, Some(value))).collect();
        let labels = Labels::default().edited(&edits);
        if let Err(error) = &labels {
            self.write.writers.truncate(recorded);
            let reason = format!("together with those that stay, the labels {error}");
            self.unapplied.push(UnappliedPart::skipped("labels", reason, SkipRemedy::Other));
        }
        labels.ok()
    }
}
