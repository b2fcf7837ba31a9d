//! Answers `RuleService.GetRights`: lists a device's permissions, or decides and explains one topic.

use rookery_engine::domain::catalog::{Catalog, Device};
use rookery_engine::domain::label_source::LabelSource;
use rookery_engine::domain::names::Names;
use rookery_engine::domain::obstacle::{self, missing_placeholders};
use rookery_engine::domain::pattern::{ClientIdValue, named_device, overlap};
use rookery_engine::domain::permission::{Action, granted_rights};
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::resolve::{self, TopicOptions};
use rookery_engine::domain::rights::{DeviceRights, Right, closest};
use rookery_engine::domain::rule_selection::{RuleEntry, select_filter};

use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::get_rights_request::Question;

use crate::api::convert;
use crate::api::validate::FieldViolation;

/// # Errors
/// If the topic or filter is malformed.
pub fn answer(
    catalog: &Catalog,
    device: &Device,
    request: &pb::GetRightsRequest,
    topics: TopicOptions,
) -> Result<pb::Rights, FieldViolation> {
    let names = catalog.with_client(&LabelSource::Device, ClientIdValue::Sent(&request.client_id));
    let principal = Principal::Device { device: device.id.clone(), registry: device.registry_id.clone() };
    let rights = granted_rights(&device.registry_id, &device.id, &names);
    let check = PermissionCheck { catalog, names: &names, device, principal, rights, topics };
    let mut response = pb::Rights { device_type: device.device_type.to_string(), ..Default::default() };
    match &request.question {
        Some(Question::Publish(topic)) => response.answer = Some(check.publish(topic)?),
        Some(Question::Subscribe(filter)) => response.answer = Some(check.subscribe(filter)?),
        None => {
            let list = |action| {
                let ceilings = rights.iter().flat_map(|rights| rights.ceilings(action));
                ceilings.map(|it| pb::Right { pattern: it.text(), ..check.right(it.widest()) }).collect()
            };
            (response.publish, response.subscribe) = (list(Action::Publish), list(Action::Subscribe));
            response.missing_values = rights.iter().flat_map(missing_placeholders).collect();
        }
    }
    Ok(response)
}

/// Evaluates the topic permissions of one device.
struct PermissionCheck<'a, N> {
    catalog: &'a Catalog,
    /// The catalog as the device's rules see it.
    names: &'a N,
    device: &'a Device,
    principal: Principal,
    rights: Option<DeviceRights<'a>>,
    topics: TopicOptions,
}

impl<'a, N: Names> PermissionCheck<'a, N> {
    /// The device's permissions for `action`, in rule order.
    fn list(&self, action: Action) -> Vec<Right<'a>> {
        self.rights.iter().flat_map(|rights| rights.list(action)).collect()
    }

    fn right(&self, found: &Right<'_>) -> pb::Right {
        let rule = self.rights.and_then(|rights| rights.rules.list().get(found.position));
        convert::rule::right(found, rule.map_or("", |rule| &rule.note))
    }

    /// Whether the device that a topic or filter names, if any, meets the condition of a right.
    fn meets_condition(&self, right: &Right<'_>, text: &str) -> bool {
        let named = right.condition.as_ref().zip(named_device(text));
        named.is_none_or(|(condition, id)| self.names.meets(&self.device.registry_id, id, condition))
    }

    fn allowed(
        &self,
        action: Action,
        topics: Vec<String>,
        decides: impl Fn(&Right<'_>) -> bool,
    ) -> pb::Answer {
        let right = self.list(action).iter().find(|right| decides(right)).map(|right| self.right(right));
        pb::Answer { allowed: true, topics, right, obstacle: None }
    }

    fn denied(&self, action: Action, text: &str) -> pb::Answer {
        let examine =
            |id: &str, condition| self.catalog.obstacle_of_target(&self.device.registry_id, id, condition);
        let obstacle = self.rights.and_then(|rights| obstacle::find(&rights, action, text, examine));
        pb::Answer {
            allowed: false,
            topics: Vec::new(),
            right: closest(&self.list(action), text).map(|right| self.right(right)),
            obstacle: obstacle.as_ref().map(convert::rule::obstacle),
        }
    }

    /// Whether the device may publish to a topic, decided as for a real publish.
    fn publish(&self, topic: &str) -> Result<pb::Answer, FieldViolation> {
        match resolve::publish(&self.principal, topic, self.names) {
            Err(refusal) if refusal.is_malformed() => Err(FieldViolation::new("publish", refusal)),
            Err(_) => {
                let canonical = resolve::canonical(&self.principal, topic, self.names);
                Ok(self.denied(Action::Publish, canonical.as_ref().map_or(topic, |it| it.as_str())))
            }
            Ok(found) => Ok(self.allowed(Action::Publish, vec![found.to_string()], |right| {
                right.covers(found.as_str(), |_| self.meets_condition(right, found.as_str()))
            })),
        }
    }

    /// Returns the topics that the device would receive through a filter. A filter that is granted but can never match
    /// counts as not allowed, because the caller wants to know whether messages arrive.
    fn subscribe(&self, filter: &str) -> Result<pb::Answer, FieldViolation> {
        let granted = match resolve::filter(&self.principal, filter, self.names, self.topics) {
            Err(refusal) if refusal.is_malformed() => return Err(FieldViolation::new("subscribe", refusal)),
            granted => granted.ok().filter(|it| !self.catalog.cannot_match(&self.principal, self.names, it)),
        };
        let Some(interest) = granted else { return Ok(self.denied(Action::Subscribe, filter)) };
        let entries = select_filter(&self.principal, filter, self.names, self.topics).into_entries();
        let entries: Vec<RuleEntry> = entries.collect();
        let text = |entry: &RuleEntry| match &entry.condition {
            Some(condition) => condition.written_into(&entry.pattern),
            None => entry.pattern.to_string(),
        };
        let mut topics: Vec<_> = interest.canonical_filters().chain(interest.alias_target()).collect();
        topics.extend(entries.iter().map(text));
        topics.dedup();
        Ok(self.allowed(Action::Subscribe, topics, |right| {
            let yields = |entry: &RuleEntry| {
                let includes =
                    |wider: &str| overlap(wider, &entry.pattern).is_some_and(|both| both == entry.pattern);
                entry.condition == right.condition
                    && right.part_of(&entry.pattern).is_some_and(|both| both == entry.pattern)
                    && !right.exceptions.iter().any(|excepted| includes(excepted))
            };
            self.meets_condition(right, filter) && entries.iter().any(yields)
        }))
    }
}
