//! Compares a topic or filter that a device was denied with the current topic rules.

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::missing_rule::missing_rule;
use rookery_engine::domain::obstacle;
use rookery_engine::domain::permission::{Action, granted_rights};
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::resolve::{self, TopicOptions};
use rookery_engine::domain::rule::Rule;
use rookery_engine::domain::subscription::split_shared;

use crate::diagnosis::Permission;
use crate::diagnosis::denial::TopicDenial;

/// What to tell the operator about a rejected publish.
#[derive(Default)]
pub struct PublishAdvice<'a> {
    pub permission: Permission,
    /// A rule that would allow the topic without overriding a restriction.
    pub rule: Option<Rule>,
    pub denial: Option<TopicDenial<'a>>,
}

pub fn of_publish<'a>(catalog: &'a Catalog, principal: &Principal, topic: &str) -> PublishAdvice<'a> {
    if resolve::publish(principal, topic, catalog).is_ok() {
        return PublishAdvice { permission: Permission::Given, ..PublishAdvice::default() };
    }
    let canonical = resolve::canonical(principal, topic, catalog);
    let denial =
        denial(catalog, principal, Action::Publish, canonical.as_ref().map_or(topic, |it| it.as_str()))
            .or_else(|| missing_dollar(topic, |it| resolve::publish(principal, it, catalog).is_ok()));
    let rule = missing_rule(principal, topic, catalog)
        .filter(|_| !matches!(denial, Some(TopicDenial::Restricted(_))));
    let permission = match (&denial, &rule) {
        (Some(_), _) => Permission::Explained,
        (None, Some(_)) => Permission::ByRule,
        (None, None) => Permission::Never,
    };
    PublishAdvice { permission, rule, denial }
}

/// `None` if the usual advice for a rejected subscription applies.
pub fn of_subscription<'a>(
    catalog: &'a Catalog,
    principal: &Principal,
    filter: &str,
    topics: TopicOptions,
) -> Option<TopicDenial<'a>> {
    let filter = match split_shared(filter) {
        Some(_) if catalog.type_of(principal) == DeviceType::User => return Some(TopicDenial::SharedByUser),
        Some((_, filter)) => filter,
        None => filter,
    };
    match resolve::filter(principal, filter, catalog, topics) {
        Ok(_) => Some(TopicDenial::Lifted),
        Err(_) => denial(catalog, principal, Action::Subscribe, filter)
            .or_else(|| missing_dollar(filter, |it| resolve::filter(principal, it, catalog, topics).is_ok())),
    }
}

fn missing_dollar(text: &str, is_allowed: impl FnOnce(&str) -> bool) -> Option<TopicDenial<'static>> {
    let looks_built_in = text.starts_with("devices/") || text.starts_with("registries/");
    (looks_built_in && is_allowed(&format!("${text}"))).then_some(TopicDenial::MissingDollar)
}

fn denial<'a>(
    catalog: &'a Catalog,
    principal: &Principal,
    action: Action,
    text: &str,
) -> Option<TopicDenial<'a>> {
    let Principal::Device { device, registry } = principal else { return None };
    let is_application = catalog.type_of(principal).is_application();
    let found = granted_rights(registry, device, catalog).and_then(|rights| {
        let examine = |id: &str, condition| catalog.obstacle_of_target(registry, id, condition);
        let of_application = is_application.then(|| obstacle::find(&rights, action, text, examine)).flatten();
        of_application
            .or_else(|| obstacle::listed_pattern(&rights, action, text))
            .or_else(|| obstacle::covering_exception(&rights, action, text))
    });
    found.map(TopicDenial::Restricted).or_else(|| is_application.then_some(TopicDenial::NotGranted))
}
