//! The steps of `issuer test` and `authenticator test` that show what a topic list grants.

use rookery_engine::domain::catalog::{Catalog, ExternalPlan};
use rookery_engine::domain::external_identity::ClaimedDevice;
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::label_source::{LabelSource, SessionClaims};
use rookery_engine::domain::names::Names as _;
use rookery_engine::domain::pattern::{ClientIdValue, DeviceAttributes};
use rookery_engine::domain::rights::{Ceiling, DeviceRights, Right, Rules};
use rookery_engine::domain::rule::Action;
use rookery_engine::domain::topic_list::SuppliedTopics;

use crate::check_result::{IdentityCheck, passed};

/// The list of a client that would be admitted by `plan`, and all permissions that the rules would give the client.
pub(crate) fn check_topic_list(
    catalog: &Catalog,
    (registry, claimed): (&RegistryId, &ClaimedDevice),
    plan: &ExternalPlan,
    supplied: &SuppliedTopics,
) -> Vec<IdentityCheck> {
    let source =
        LabelSource::new(SessionClaims { labels: claimed.labels.clone(), topics: supplied.list.clone() });
    let names = catalog.with_client(&source, ClientIdValue::Any);
    let device = names.attributes_of(registry, &plan.device).unwrap_or_else(|| DeviceAttributes {
        device_type: plan.device_type,
        client_id: ClientIdValue::Any,
        topics: &supplied.list,
        ..DeviceAttributes::new(plan.device.as_str(), &claimed.name, &plan.labels)
    });
    let no_rules = Rules::default();
    let rights = DeviceRights { rules: catalog.all_rules_of(registry).unwrap_or(&no_rules), device };

    let [publish, subscribe] = Action::ALL.map(|action| supplied.list.filters(action).count());
    let mut checks =
        vec![passed("topics", format!("listed filters: {publish} to publish, {subscribe} to subscribe"))];
    if !supplied.skipped.is_empty() {
        let entries: Vec<_> = supplied.skipped.iter().map(String::as_str).collect();
        checks.push(passed("skipped", format!("only custom topics can be listed: {}", entries.join(", "))));
    }
    if !supplied.missing.is_empty() {
        let paths: Vec<_> = supplied.missing.iter().map(|it| it.as_str()).collect();
        let text = format!("topics_from names {}, which this login does not have", paths.join(", "));
        checks.push(passed("missing", text));
    }
    let is_listed = |ceiling: Ceiling<'_>| matches!(ceiling, Ceiling::Listed(_));
    if !Action::ALL.into_iter().any(|action| rights.ceilings(action).any(is_listed)) {
        let text = "no rule for this client has {listed}, so the list neither grants nor restricts anything";
        checks.push(passed("warning", text));
    }
    for action in Action::ALL {
        let granted: Vec<_> = rights.list(action).map(|right| describe(&right)).collect();
        let text = match granted.is_empty() {
            true if rights.ceilings(action).any(is_listed) => {
                "no listed filter is within a rule's {listed} pattern".to_owned()
            }
            true => "no rule grants a topic".to_owned(),
            false => granted.join("; "),
        };
        checks.push(passed(action.as_str(), text));
    }
    checks
}

fn describe(right: &Right<'_>) -> String {
    let except = if right.exceptions.is_empty() { "" } else { " except " };
    format!("{}{except}{} (rule {})", right.text(), right.exceptions.join(", "), right.position + 1)
}
