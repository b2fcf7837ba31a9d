//! The topic rules of registries.

use std::borrow::Cow;
use std::sync::Arc;

use super::operation::{OperationMetadata, OperationResponse};
use super::registries::Changed;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::command::SetRules;
use crate::domain::catalog::entity::{Device, RegistryRules};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::label_source::LabelSource;
use crate::domain::names::Names as _;
use crate::domain::pattern::ClientIdValue;
use crate::domain::permission::{Action, custom_rights, decide};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::resolve::{self, TopicOptions};
use crate::domain::rights::Rules;
use crate::domain::rule::built_in_prefix;
use crate::domain::rule_selection::{self, SessionSelection};
use crate::domain::session::{Session, SessionId};

impl Catalog {
    /// The rules of a registry; `None` if it never had any.
    pub fn rules(&self, registry: &RegistryId) -> Option<&Arc<RegistryRules>> {
        self.rules.get(registry)
    }

    pub(in crate::domain::catalog) fn set_rules(
        &mut self,
        input: SetRules,
        events: &mut Vec<Event>,
    ) -> Changed {
        let registry = Arc::clone(self.existing_registry(&input.registry_id)?);
        let id = input.registry_id;
        let known = self.rules.get(&id).cloned().unwrap_or_default();
        if input.revision != known.revision {
            let (given, current) = (input.revision, known.revision);
            return Err(Rejection::OldRevision { registry: id, given, current });
        }
        let rules = Rules::new(input.rules);
        self.check_not_hidden(&id, &rules)?;
        self.replace_rules(&id, rules, events);
        Ok((OperationMetadata::SetRules { id }, OperationResponse::Registry(registry)))
    }

    /// Replaces the rules of a registry.
    pub(super) fn replace_rules(&mut self, registry: &RegistryId, rules: Rules, events: &mut Vec<Event>) {
        let known = self.rules.get(registry).cloned().unwrap_or_default();
        if rules != known.rules {
            events.push(Event::RightsChanged { registry: registry.clone(), device: None });
        }
        self.index.labels.set_keys(registry, rules.condition_keys());
        self.advance_label_index();
        let rules = RegistryRules { rules, revision: known.revision + 1 };
        self.rules.insert(registry.clone(), Arc::new(rules));
    }

    /// Rejects rules with a pattern that an existing alias shadows.
    pub(super) fn check_not_hidden(&self, registry: &RegistryId, rules: &Rules) -> Result<(), Rejection> {
        let hidden = rules.prefixes().find_map(|(beginning, pattern)| {
            let found = self.alias_of_topic(registry, beginning)?;
            let (alias, device) = (found.alias.into(), found.device.clone());
            Some(Rejection::RuleHidden { pattern: pattern.clone(), alias, device })
        });
        hidden.map_or(Ok(()), Err)
    }

    /// Rejects turning `strict_topics` off while a rule needs it. `new_rules` replace the current rules, if given.
    pub(super) fn check_strict_topics(
        &self,
        registry: &RegistryId,
        wanted: Option<bool>,
        new_rules: Option<&Rules>,
    ) -> Result<(), Rejection> {
        if wanted != Some(false) || !self.topic_settings(registry).strict_topics {
            return Ok(());
        }
        let rules = new_rules.or_else(|| self.rules_of(registry)).map_or(&[][..], Rules::list);
        let mut patterns = rules.iter().flat_map(|rule| rule.publish.iter().chain(&rule.subscribe));
        match patterns.find(|pattern| built_in_prefix(pattern).is_some()) {
            Some(pattern) => Err(Rejection::RuleNeedsStrictTopics { pattern: pattern.clone() }),
            None => Ok(()),
        }
    }

    /// Emits [`Event::RightsChanged`] if a device's name or labels changed and its registry has topic rules.
    pub(super) fn traits_changed(&self, before: &Device, after: &Device, events: &mut Vec<Event>) {
        let is_same = before.name == after.name && before.labels == after.labels;
        if !is_same && self.rules.get(&after.registry_id).is_some_and(|known| !known.rules.is_empty()) {
            let (registry, device) = (after.registry_id.clone(), Some(after.id.clone()));
            events.push(Event::RightsChanged { registry, device });
        }
    }

    /// What the session of a device or application receives because of the topic rules. Empty for other sessions.
    pub fn rule_selection(&self, session: &Session, options: TopicOptions) -> SessionSelection {
        let labels = self.subscriber_labels(session);
        let names = self.with_client(&labels, session.client_id_value());
        let (principal, grants) = (&session.principal, session.grants());
        match session.subscriptions.is_long() {
            true => SessionSelection::ByFilter(rule_selection::select_each(
                principal,
                grants,
                session.subscriptions.len(),
                &names,
                options,
            )),
            false => SessionSelection::Merged(rule_selection::select(principal, grants, &names, options)),
        }
    }

    /// Whether a subscriber with these labels and this client ID may read a canonical topic.
    pub fn may_read(
        &self,
        reader: &Principal,
        labels: &LabelSource,
        client_id: ClientIdValue<'_>,
        topic: &str,
    ) -> bool {
        let names = self.with_client(labels, client_id);
        if !topic.starts_with('$') {
            return custom_rights(reader, &names).allow(Action::Subscribe, topic);
        }
        let SpaceId::Registry(registry) = reader.space() else { return false };
        CanonicalTopic::parse(topic, &registry).is_ok_and(|it| decide(reader, &it, Action::Subscribe, &names))
    }

    /// Whether a shared subscription with these labels may get a message that it received earlier as the topic `name`.
    /// A device can receive its built-in topics under other names, and no rule affects them.
    pub fn may_reassign(&self, reader: &Principal, labels: &LabelSource, name: &str) -> bool {
        let is_built_in =
            name.starts_with('$') || resolve::canonical(reader, name, self).is_ok_and(|it| !it.is_custom());
        is_built_in && !self.type_of(reader).is_application()
            || self.may_read(reader, labels, ClientIdValue::Missing, name)
    }

    /// Whether a session exists, and the current rules let it read a topic that the index has matched for it.
    pub fn rules_still_allow(&self, session: SessionId, topic: &str) -> bool {
        self.session(session).is_some_and(|it| {
            topic.starts_with('$') && !it.device_type.is_application()
                || self.may_read(&it.principal, &self.subscriber_labels(&it), it.client_id_value(), topic)
        })
    }

    /// The sessions of one device of a registry, or of all its devices: connections, persistent sessions, and shared
    /// subscriptions.
    pub fn device_sessions(
        &self,
        registry: &RegistryId,
        device: Option<&DeviceId>,
    ) -> impl Iterator<Item = Cow<'_, Arc<Session>>> {
        let ids = self
            .sessions
            .of_registry(registry, device)
            .into_iter()
            .chain(self.persistent.of_registry(registry, device))
            .chain(self.groups.sessions.of_registry(registry, device));
        let sessions = ids.filter_map(|id| self.session(id));
        sessions.filter(|session| session.principal.device().is_some())
    }
}
