//! Tells the labels that were copied from claims from those that an operator has set.
//!
//! A copy grants nothing to the device's other connections (`domain::label_source`). From format 6 on, a label stops
//! being a copy when an operator removes or changes it, or writes it while no issuer or authenticator supplies its key.
//!
//! Format 4 did not list its copies, so they are recognized by the keys that are bound now. A copy whose key is no
//! longer bound looks like an operator's label. Distrusting all labels of such a record would lock out healthy fleets,
//! because a device of format 5 without claims has the same record. The upgrade notes advise a new key instead.

use smol_str::SmolStr;

use super::external_table::ExternalRecord;
use crate::domain::catalog::entity::Device;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::state::Catalog;
use crate::domain::external_credential::IdentitySource;
use crate::domain::id::RegistryId;
use crate::domain::identity::BoundIdentity;
use crate::domain::label_source::LabelClaims;
use crate::domain::labels::Labels;
use crate::domain::names::Names as _;

impl ExternalRecord {
    /// Whether the device may have copies from format 4, which `copied_labels` does not list.
    fn may_have_unlisted_copies(&self) -> bool {
        self.owner.is_some() && !self.lists_all_copies && self.copied_labels.iter().next().is_none()
    }
}

impl Catalog {
    /// Records which labels are copies of claims after `edits`, and removes the copies that no source supplies anymore.
    pub(super) fn track_copied_labels(
        &self,
        registry: &RegistryId,
        current: &Labels,
        (before, is_adopted): (&ExternalRecord, bool),
        record: &mut ExternalRecord,
        edits: &mut LabelClaims,
    ) {
        // A claim that only repeats an operator's label must not take it away from the device's own credentials.
        let keeps_repeated =
            is_adopted || self.has(Gate::OPERATOR_LABELS) && !before.may_have_unlisted_copies();
        let mut copied = Vec::new();
        for (key, value) in edits.iter().filter_map(|(key, value)| Some((key, value.as_deref()?))) {
            let is_repeated = current.get(key) == Some(value) && before.copied_labels.get(key) != Some(value);
            if !(keeps_repeated && is_repeated) {
                copied.push((key.clone(), value.into()));
            } else if self.has(Gate::OPERATOR_LABELS) {
                record.label_keys.remove(key);
            }
        }
        for (key, value) in before.copied_labels.iter() {
            if edits.contains_key(key) || current.get(key) != Some(value) {
                continue;
            }
            if record.label_keys.contains(key) || self.is_label_bound(registry, key) {
                copied.push((key.into(), value.into()));
            } else {
                edits.insert(key.into(), None);
            }
        }
        record.copied_labels = Labels::from_checked(copied);
        // The flag alone is not worth a log entry for each device of a fleet.
        record.lists_all_copies |= self.has(Gate::OPERATOR_LABELS) && *record != *before;
    }

    /// Whether any binding to the registry has this key in `labels_from`.
    fn is_label_bound(&self, registry: &RegistryId, key: &str) -> bool {
        self.issuers().flat_map(|issuer| &issuer.mqtt).any(|binding| match &binding.identity {
            BoundIdentity::Device { admission, labels_from, .. } => {
                admission.registry == *registry && labels_from.contains_key(key)
            }
            BoundIdentity::Registry(_) | BoundIdentity::Broker(_) => false,
        })
    }

    /// Whether any label of the device may be a copy from format 4. Only the issuer's `labels_from` told which keys
    /// were copied, and the issuer has been deleted.
    fn has_unknown_copies(&self, record: &ExternalRecord) -> bool {
        let source = record.owner.as_ref().map(|owner| &owner.source);
        record.may_have_unlisted_copies()
            && matches!(source, Some(IdentitySource::Issuer(url)) if self.issuer_by_url(url).is_none())
    }

    /// Whether the device has this label, and it is or may be a copy of a claim.
    pub(in crate::domain::catalog) fn is_copied_label(
        &self,
        device: &Device,
        key: &str,
        value: &str,
    ) -> bool {
        device.labels.get(key) == Some(value) && self.may_be_copied_label(device, key, value)
    }

    /// Whether a label that the device has is a copy of a claim, or format 4 may have copied it.
    pub fn may_be_copied_label(&self, device: &Device, key: &str, value: &str) -> bool {
        let known = self.provisioning.get(&device.registry_id);
        known.and_then(|known| known.external.records.get(&device.id)).is_some_and(|record| {
            record.copied_labels.get(key) == Some(value)
                || self.has_unknown_copies(record)
                || record.may_have_unlisted_copies()
                    && (record.label_keys.contains(key) || self.is_label_bound(&device.registry_id, key))
        })
    }

    /// Keeps a device's claims away from the operator's labels that conditions use. Otherwise a device could lock its
    /// owner out.
    pub(super) fn protect_condition_labels(
        &self,
        device: &Device,
        record: &mut ExternalRecord,
        edits: &mut LabelClaims,
    ) {
        let registry = &device.registry_id;
        for key in self.all_rules_of(registry).into_iter().flat_map(|rules| rules.condition_keys()) {
            if self.target_label(registry, device.id.as_str(), key).is_some() {
                edits.remove(key);
                record.label_keys.remove(key);
            }
        }
    }

    /// The keys of the copies that end because an operator changes the labels of `device` to `after`. `is_written`
    /// tells whether the request contains a key.
    pub(in crate::domain::catalog) fn ending_copies(
        &self,
        device: &Device,
        after: &Labels,
        is_written: impl Fn(&str) -> bool,
    ) -> Vec<SmolStr> {
        let Some(record) = self.external_record(&device.id).filter(|_| self.has(Gate::OPERATOR_LABELS))
        else {
            return Vec::new();
        };
        let registry = &device.registry_id;
        // Exports and read-modify-write updates repeat all labels, which must not turn a live claim into a permission.
        let is_supplied = |key: &str| {
            self.is_label_bound(registry, key)
                || record.label_keys.contains(key)
                    && self.authenticators().any(|it| it.admission.registry == *registry)
        };
        if self.has(Gate::RELEASE_OF_UNKNOWN_COPIES) && self.has_unknown_copies(record) {
            // The record cannot tell single labels apart, so the operator must write all of them at once.
            let is_operators = |key: &str| is_written(key) && !is_supplied(key);
            let are_all_written = after.iter().all(|(key, _)| is_operators(key));
            return after.iter().filter(|_| are_all_written).map(|(key, _)| key.into()).collect();
        }
        let ending = record.copied_labels.iter().filter(|&(key, value)| {
            device.labels.get(key) != Some(value)
                || after.get(key) != Some(value)
                || is_written(key) && !is_supplied(key)
        });
        ending.map(|(key, _)| key.into()).collect()
    }

    /// Applies the result of [`Self::ending_copies`].
    pub(in crate::domain::catalog) fn end_copies(
        &mut self,
        device: &Device,
        keys: &[SmolStr],
        events: &mut Vec<Event>,
    ) {
        let Some(mut record) = self.external_record(&device.id).filter(|_| !keys.is_empty()).cloned() else {
            return;
        };
        let kept = record.copied_labels.iter().filter(|(key, _)| !keys.iter().any(|ended| ended == key));
        record.copied_labels =
            Labels::from_checked(kept.map(|(key, value)| (SmolStr::new(key), SmolStr::new(value))));
        record.label_keys.retain(|key| !keys.contains(key));
        record.lists_all_copies = true;
        let registry = &device.registry_id;
        self.provisioning.get_or_insert(registry).external.put(device.id.clone(), record);
        events.push(Event::RightsChanged { registry: registry.clone(), device: Some(device.id.clone()) });
    }
}
