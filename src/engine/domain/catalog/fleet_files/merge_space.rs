//! Merges the put of a registry or broker.

use std::collections::BTreeSet;

use super::file_id::FileId;
use super::merge::MergeReport;
use super::merge_device::label_map;
use super::merge_options::{SkipRemedy, UnappliedPart};
use super::part_merge::PartMerge;
use super::stated_settings::{FleetSetting, StatedSettings};
use super::writer_table::{FleetPart, PartKind};
use crate::domain::authority::Authority;
use crate::domain::catalog::entity::{Owner, RegistryStatus, SpaceAttributes};
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::provisioning::provisioning_table::PutAuthorities;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::resources::put_command::{Put, PutEntity};
use crate::domain::catalog::resources::space_settings::{SpaceSettings, SpaceSettingsPatch};
use crate::domain::id::RegistryId;
use crate::domain::queue::WEEK_S;
use crate::domain::rule::{Rule, check_rules};

/// The attributes of the registry or broker of a put, and whether it is disabled or retains messages.
struct CurrentSpace {
    attributes: SpaceAttributes,
    is_disabled: bool,
    retained: Option<bool>,
}

impl PartMerge<'_> {
    pub(super) fn space(mut self, put: &mut Put, owner: &Owner) -> MergeReport {
        let Some(current) = self.current_space(put, owner) else {
            return self.into_report(MergeReport::default());
        };
        let (catalog, options, stated) = (self.catalog, self.options, put.clone());
        let mut report = MergeReport { removals: self.removals(put), ..MergeReport::default() };
        let known = catalog.writers.file(owner.id(), options.file_id());
        self.write.file = options.file.as_deref().filter(|file| known != Some(*file)).cloned();
        if !self.write.is_new
            && put.attributes.id.is_some()
            && put.attributes.name.as_ref() != Some(&current.attributes.name)
        {
            self.text(PartKind::Name, &current.attributes.name, &mut put.attributes.name);
        }
        self.text(PartKind::Description, &current.attributes.description, &mut put.attributes.description);
        let (recorded, wanted) = (self.write.writers.len(), put.attributes.labels.as_ref().map(label_map));
        let (labels, _) =
            self.map(PartKind::Label, &label_map(&current.attributes.labels), wanted.as_ref(), |_, _| None);
        put.attributes.labels =
            self.checked_labels(labels, recorded).filter(|it| *it != current.attributes.labels);
        self.credentials(put, owner, catalog.pruned.get(owner.id()).map(AsRef::as_ref), &mut report);
        let registry = RegistryId::new(owner.id());
        if let PutEntity::Registry { disabled, authorities, .. } = &mut put.entity {
            self.status(current.is_disabled, disabled);
            self.authorities(catalog.authorities_of(&registry), authorities);
        }
        let before = (put.clone(), self.write.clone(), self.unapplied.len());
        self.settings_and_rules(put, &current, None);
        // Some settings depend on each other and on the rules, so what was skipped or reset may not fit the rest.
        if let Some(reason) =
            self.contradiction(put, &current).filter(|_| self.contradiction(&stated, &current).is_none())
        {
            (*put, self.write) = (before.0, before.1);
            self.unapplied.truncate(before.2);
            self.settings_and_rules(
                put,
                &current,
                Some(&format!("with the values that stay or return, {reason}")),
            );
        }
        put.attributes.new_session_expiry_s = WEEK_S;
        if self.write.is_new && current.retained.is_none() {
            put.attributes.sessions = std::mem::take(&mut put.attributes.sessions)
                .for_new_registry(self.catalog.has(Gate::RECENT_MESSAGES));
        }
        self.into_report(report)
    }

    /// For a new registry or broker, the values that it would have without any key.
    fn current_space(&self, put: &Put, owner: &Owner) -> Option<CurrentSpace> {
        let new = |folder: &_, patch: SpaceSettingsPatch| SpaceAttributes {
            sessions: SpaceSettings::with_expiry(WEEK_S).patched(&patch),
            ..SpaceAttributes::new(Clone::clone(folder), put.at)
        };
        let (attributes, is_disabled, retained) = match &put.entity {
            PutEntity::Registry { folder_id, .. } if self.write.is_new => (
                new(
                    folder_id,
                    SpaceSettingsPatch::default().for_new_registry(self.catalog.has(Gate::RECENT_MESSAGES)),
                ),
                false,
                None,
            ),
            PutEntity::Broker { folder_id, .. } if self.write.is_new => {
                (new(folder_id, SpaceSettingsPatch::default()), false, Some(true))
            }
            PutEntity::Registry { .. } => {
                let registry = self.catalog.registry(owner.id())?;
                (registry.attributes.clone(), registry.status == RegistryStatus::Disabled, None)
            }
            PutEntity::Broker { .. } | PutEntity::Device { .. } => {
                let broker = self.catalog.broker(owner.id())?;
                (broker.attributes.clone(), false, Some(broker.retained))
            }
        };
        Some(CurrentSpace { attributes, is_disabled, retained })
    }

    fn held_rules(&self) -> &[Rule] {
        self.catalog.rules(&RegistryId::new(self.write.scope.clone())).map_or(&[], |known| known.rules.list())
    }

    /// Why a registry could not have the settings and rules that a put leaves it with.
    fn contradiction(&self, put: &Put, current: &CurrentSpace) -> Option<String> {
        let PutEntity::Registry { rules, .. } = &put.entity else { return None };
        let settings = current.attributes.sessions.patched(&put.attributes.sessions);
        if settings.disconnects_without_rejecting() {
            return Some(Rejection::DisconnectNeedsRejection.to_string());
        }
        let is_affected = rules.is_some() || settings.topics != current.attributes.sessions.topics;
        let rules = rules.as_deref().unwrap_or(self.held_rules());
        let invalid =
            is_affected.then(|| check_rules(rules, settings.topics).into_iter().next()).flatten()?;
        Some(format!("{}: {}", invalid.position, invalid.error))
    }

    /// With `withheld`, no setting but a limit changes, and no rule is added.
    fn settings_and_rules(&mut self, put: &mut Put, current: &CurrentSpace, withheld: Option<&str>) {
        let (options, values) = (self.options, StatedSettings::of(&current.attributes, current.retained));
        let stored =
            self.catalog.writers.files_of(&self.write.scope).map(|it| it.earlier.clone()).unwrap_or_default();
        let (mut wanted, mut earlier) = (StatedSettings::of_put(put), stored.clone());
        for setting in FleetSetting::all() {
            let (title, recorded) = (setting.key(), self.write.writers.len());
            let (part, value) = (FleetPart::new(PartKind::Setting, title), values.text(setting));
            let writer = self.writer(&part);
            if let Some(stated) = wanted.text(setting) {
                let is_equal = value.as_ref() == Some(&stated);
                if !self.admits(part, title, [value.as_deref(), Some(&stated)]) {
                    wanted.copy(setting, &StatedSettings::default());
                }
                let is_taken_over = self.write.writers.len() > recorded && options.file.is_some();
                if is_taken_over
                    && (writer.file == FileId::NONE || !is_equal && writer.file != options.file_id())
                {
                    earlier.copy(setting, &values);
                }
            } else if (stored.text(setting) != value || writer.file == options.file_id())
                && self.takes_back(&part, title, value.as_deref())
            {
                wanted.copy(setting, &stored);
            }
            let obstacle = match setting.is_limit() {
                true => options.withheld_limits.as_deref().map(|reason| (reason, SkipRemedy::Discard)),
                false => withheld.map(|reason| (reason, SkipRemedy::Other)),
            };
            if let Some((reason, remedy)) = obstacle
                && let Some(new) = wanted.text(setting).filter(|new| Some(new) != value.as_ref())
            {
                self.unapplied.push(
                    UnappliedPart::skipped(title, reason, remedy).with_values(value.as_deref(), Some(&new)),
                );
                self.write.writers.truncate(recorded);
                wanted.copy(setting, &StatedSettings::default());
                earlier.copy(setting, &stored);
            }
        }
        wanted.store_in(put);
        self.write.earlier = (earlier != stored).then(|| Box::new(earlier));
        if let PutEntity::Registry { rules, .. } = &mut put.entity {
            self.rules(rules, withheld);
        }
    }

    fn rules(&mut self, wanted: &mut Option<Vec<Rule>>, withheld: Option<&str>) {
        let describe = |rule: &Rule| {
            let text = rule.to_string();
            (FleetPart::of_rule(&text), format!("rule {text:?}"))
        };
        let mut held = self.held_rules().to_vec();
        let Some(listed) = wanted else {
            let count = held.len();
            held.retain(|rule| {
                let (part, title) = describe(rule);
                !self.takes_back(&part, &title, None)
            });
            *wanted = (held.len() < count).then_some(held);
            return;
        };
        let known: BTreeSet<FleetPart> = held.iter().map(|rule| describe(rule).0).collect();
        let (count, mut stated) = (listed.len(), BTreeSet::new());
        listed.retain(|rule| {
            let (part, title) = describe(rule);
            stated.insert(part.clone());
            if known.contains(&part) {
                self.agree(part);
            } else if !self.allows_addition(&part, &title) {
                return false;
            } else if let Some(reason) = withheld {
                self.unapplied.push(UnappliedPart::skipped(title, reason, SkipRemedy::Other));
                return false;
            } else {
                self.claim(part);
            }
            true
        });
        let lists_deleted = listed.len() < count;
        listed.extend(held.into_iter().filter(|rule| {
            let (part, title) = describe(rule);
            !stated.contains(&part) && !self.removes_unlisted(part, &title, lists_deleted)
        }));
    }

    fn authorities(&mut self, held: &[Authority], wanted: &mut Option<PutAuthorities>) {
        let describe = |it: &Authority| {
            (FleetPart::of_digest(PartKind::Authority, &it.key_digest), format!("CA {}", it.name))
        };
        let Some(PutAuthorities { list, may_add }) = wanted else {
            let stays = |it: &&Authority| {
                let (part, title) = describe(it);
                !self.takes_back(&part, &title, None)
            };
            let list: Vec<_> = held.iter().filter(stays).cloned().collect();
            *wanted = (list.len() < held.len()).then_some(PutAuthorities { list, may_add: false });
            return;
        };
        let (listed, mut lists_deleted) = (std::mem::take(list), false);
        for new in &listed {
            let ((part, title), recorded) = (describe(new), self.write.writers.len());
            let stored = held.iter().find(|it| it.key_digest == new.key_digest);
            let text = |it: &Authority| {
                let renew_registered = it.renew_registered.or(stored.and_then(|it| it.renew_registered));
                let strict = it.strict.or(stored.map_or(Some(true), |it| it.strict));
                format!("{}: {}", it.name, Authority { renew_registered, strict, ..it.clone() }.summary())
            };
            let (value, file_value) = (stored.map(text), text(new));
            let mut is_admitted = match stored {
                Some(_) => self.admits(part, &title, [value.as_deref(), Some(&file_value)]),
                None if self.allows_addition(&part, &title) => {
                    self.claim(part);
                    true
                }
                None => {
                    lists_deleted = true;
                    false
                }
            };
            if is_admitted && !*may_add && value.as_ref() != Some(&file_value) {
                let reason = Rejection::AuthorityDenied { name: new.name.clone() }.to_string();
                let skipped = UnappliedPart::skipped(title, reason, SkipRemedy::GlobalAdmin);
                self.unapplied.push(skipped.with_values(value.as_deref(), Some(&file_value)));
                self.write.writers.truncate(recorded);
                is_admitted = false;
            }
            list.extend(if is_admitted { Some(new) } else { stored }.cloned());
        }
        for old in held.iter().filter(|old| listed.iter().all(|it| it.key_digest != old.key_digest)) {
            let ((part, title), is_name_free) = (describe(old), list.iter().all(|it| it.name != old.name));
            if !self.removes_unlisted(part, &title, lists_deleted && is_name_free) {
                list.push(old.clone());
            }
        }
    }
}
