//! `rookery.fleet.v1.RuleService`.

use rookery_engine::domain::catalog::{Catalog, Change, Device, Rejection, SetRules};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::label_source::LabelSource;
use rookery_engine::domain::names::Names as _;
use rookery_engine::domain::permission::{Action, custom_rights};
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::resolve::{self, TopicOptions};
use rookery_engine::domain::rights::{Right, Rights, closest};
use rookery_engine::domain::rule::check_rules;
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::mqtt::topic::{intersect, levels_match};
use rookery_proto::rookery::fleet::v1::{self as pb, rule_service_server::RuleService};
use tonic::{Request, Response, Status};

use super::call::{Backend, accept};
use crate::api::convert::rule::{right, rule, rules_of_request, warnings};
use crate::api::error::ApiError;
use crate::api::validate::FieldViolation;

pub struct RuleApi {
    backend: Backend,
}

impl RuleApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl RuleService for RuleApi {
    async fn get_rules(&self, request: Request<pb::GetRulesRequest>) -> Result<Response<pb::Rules>, Status> {
        let (_, request) = accept(request)?;
        let rules = self.backend.catalog.read(|catalog| {
            let registry = catalog.require_registry(&request.registry_id)?;
            let known = catalog.rules(&registry.id).cloned();
            Ok::<_, Rejection>(known.unwrap_or_default())
        });
        let rules = rules.map_err(ApiError::from)?;
        Ok(Response::new(pb::Rules {
            registry_id: request.registry_id,
            rules: rules.rules.list().iter().map(rule).collect(),
            revision: rules.revision,
            warnings: warnings(rules.rules.list()),
        }))
    }

    async fn set_rules(&self, request: Request<pb::Rules>) -> Result<Response<pb::Rules>, Status> {
        let (call, request) = accept(request)?;
        let rules = rules_of_request(&request.rules);
        let registry_id = RegistryId::new(&request.registry_id);
        let settings = self.backend.catalog.read(|catalog| catalog.topic_settings(&registry_id));
        let errors = check_rules(&rules, settings).into_iter();
        let violations: Vec<_> =
            errors.map(|found| FieldViolation::new(found.position, found.error)).collect();
        if !violations.is_empty() {
            return Err(ApiError::from(violations).into());
        }
        let warnings = warnings(&rules);
        let change = Change::SetRules(SetRules { registry_id, rules, revision: request.revision });
        self.backend.mutate(call, change).await?;
        // Return the submitted rules, because a concurrent change may already have replaced the stored ones.
        Ok(Response::new(pb::Rules { revision: request.revision + 1, warnings, ..request }))
    }

    async fn get_rights(
        &self,
        request: Request<pb::GetRightsRequest>,
    ) -> Result<Response<pb::Rights>, Status> {
        let (_, request) = accept(request)?;
        let catalog = self.backend.catalog.view();
        let device = catalog.require_device(&request.device_id).map_err(ApiError::from)?;
        let question =
            PermissionCheck { catalog: &catalog, device, topics: self.backend.operators.topic_options() };
        let answer = match request.question {
            None => {
                let list = |action| question.rights(action).iter().map(|it| question.right(it)).collect();
                let (publish, subscribe) = (list(Action::Publish), list(Action::Subscribe));
                return Ok(Response::new(pb::Rights { publish, subscribe, answer: None }));
            }
            Some(pb::get_rights_request::Question::Publish(topic)) => question.publish(&topic),
            Some(pb::get_rights_request::Question::Subscribe(filter)) => question.subscribe(&filter),
        };
        Ok(Response::new(pb::Rights { answer: Some(answer.map_err(ApiError::from)?), ..Default::default() }))
    }
}

/// Evaluates the topic permissions of one device.
struct PermissionCheck<'a> {
    catalog: &'a Catalog,
    device: &'a Device,
    topics: TopicOptions,
}

impl<'a> PermissionCheck<'a> {
    fn principal(&self) -> Principal {
        Principal::Device { device: self.device.id.clone(), registry: self.device.registry_id.clone() }
    }

    /// The device's permissions for `action`, in rule order.
    fn rights(&self, action: Action) -> Vec<Right<'a>> {
        match custom_rights(&self.principal(), self.catalog) {
            Rights::Device(rights) => rights.list(action).collect(),
            Rights::Nothing | Rights::Everything => Vec::new(),
        }
    }

    fn right(&self, found: &Right<'_>) -> pb::Right {
        let rules = self.catalog.rules(&self.device.registry_id);
        let note = rules.and_then(|known| known.rules.list().get(found.position)).map(|rule| &rule.note);
        right(found, note.map_or("", |note| note))
    }

    /// The first permission whose pattern satisfies `covers`, or else the closest match to `text`.
    fn deciding_rule(&self, action: Action, text: &str, covers: impl Fn(&str) -> bool) -> Option<pb::Right> {
        let rights = self.rights(action);
        let found = rights.iter().find(|right| covers(&right.pattern)).or_else(|| closest(&rights, text));
        found.map(|found| self.right(found))
    }

    /// Whether the device may publish to a topic, decided as for a real publish.
    fn publish(&self, topic: &str) -> Result<pb::Answer, FieldViolation> {
        match resolve::publish(&self.principal(), topic, self.catalog) {
            Err(refusal) if refusal.is_malformed() => Err(FieldViolation::new("publish", refusal)),
            Err(_) => {
                let right = self.deciding_rule(Action::Publish, topic, |_| false);
                Ok(pb::Answer { allowed: false, topics: Vec::new(), right })
            }
            Ok(found) => {
                let by_rule =
                    || self.deciding_rule(Action::Publish, topic, |right| levels_match(right, topic));
                let right = if found.is_custom() { by_rule() } else { None };
                Ok(pb::Answer { allowed: true, topics: vec![found.to_string()], right })
            }
        }
    }

    /// Returns the topics that the device would receive through a filter. A filter that is granted but can never match
    /// counts as not allowed, because the caller wants to know whether messages arrive.
    fn subscribe(&self, filter: &str) -> Result<pb::Answer, FieldViolation> {
        let principal = self.principal();
        let granted = match resolve::filter(&principal, filter, self.catalog, self.topics) {
            Err(refusal) if refusal.is_malformed() => return Err(FieldViolation::new("subscribe", refusal)),
            granted => granted
                .ok()
                .filter(|interest| !self.catalog.cannot_match(&principal, &LabelSource::Device, interest)),
        };
        let Some(interest) = granted else {
            let right = self.deciding_rule(Action::Subscribe, filter, |_| false);
            return Ok(pb::Answer { allowed: false, topics: Vec::new(), right });
        };
        let subscription = std::iter::once((filter, QoS::AtMostOnce));
        let custom = resolve::custom_selection(&principal, subscription, self.catalog).unwrap_or_default();
        let by_rule =
            || self.deciding_rule(Action::Subscribe, filter, |right| intersect(filter, right).is_some());
        let right = if custom.is_empty() { None } else { by_rule() };
        let custom = custom.iter().map(|(pattern, _)| pattern.to_string());
        let topics = interest.canonical_filters().chain(interest.alias_target()).chain(custom).collect();
        Ok(pb::Answer { allowed: true, topics, right })
    }
}
