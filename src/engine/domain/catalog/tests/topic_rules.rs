//! Topic rules as a part of the state: revisions, conflicts with aliases, events.

use std::assert_matches;

use super::{Fixture, create_registry, device};
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, CreateDevice, Event, Rejection, SetRules, UpdateDevice,
};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::labels::Labels;
use crate::domain::names::Names as _;
use crate::domain::rule::Rule;

fn rule(publish: &str) -> Rule {
    Rule { publish: vec![publish.into()], ..Rule::default() }
}

fn set(registry: &str, revision: u64, rules: &[&str]) -> Change {
    let rules = rules.iter().map(|pattern| rule(pattern)).collect();
    Change::SetRules(SetRules { registry_id: RegistryId::new(registry), rules, revision })
}

fn revision(fixture: &Fixture, registry: &str) -> u64 {
    fixture.catalog.rules(&RegistryId::new(registry)).map_or(0, |known| known.revision)
}

fn permission_events(fixture: &mut Fixture) -> Vec<Option<String>> {
    let events = std::mem::take(&mut fixture.events).into_iter();
    let permission_events = events.filter_map(|event| match event {
        Event::RightsChanged { device, .. } => Some(device.map(|id| id.to_string())),
        _ => None,
    });
    permission_events.collect()
}

#[test]
fn of_two_changes_at_once_the_second_is_refused() {
    let mut fixture = Fixture::new();
    fixture.done(set("r", 0, &["plant/#"]));
    assert_eq!((revision(&fixture, "r"), permission_events(&mut fixture)), (1, vec![None]));
    let refused = fixture.mutate(set("r", 0, &["other/#"]));
    let current = Rejection::OldRevision { registry: RegistryId::new("r"), given: 0, current: 1 };
    assert_eq!(refused, Err(current));
    fixture.done(set("r", 1, &["plant/#"]));
    assert_eq!(
        (revision(&fixture, "r"), permission_events(&mut fixture)),
        (2, vec![]),
        "no permissions have changed"
    );
    fixture.done(set("r", 2, &[]));
    assert!(
        fixture.catalog.rules_of(&RegistryId::new("r")).is_none(),
        "without rules there are no custom topics"
    );
    assert_eq!(revision(&fixture, "r"), 3, "no number comes twice");
    assert!(fixture.mutate(set("unknown", 0, &[])).is_err());
}

#[test]
fn rules_and_aliases_that_hide_each_other_are_refused_and_name_the_other() {
    let mut fixture = Fixture::new();
    for hidden in ["temp", "temp/#", "temperature/{id}", "my/alias/x", "my/alias/#"] {
        let refused = fixture.mutate(set("r", 0, &["plant/#", hidden])).map(|_| ()).unwrap_err();
        assert_matches!(&refused, Rejection::RuleHidden { pattern, .. } if pattern == hidden);
    }
    fixture.done(set("r", 0, &["plant/{id}/#", "my/#", "te/#", "{id}/#", "+/x"]));
    for (alias, pattern) in [("plant/", "plant/{id}/#"), ("pl", "plant/{id}/#"), ("te/", "te/#")] {
        let refused = fixture.add_alias("d2", alias, "$devices/{id}/").unwrap_err();
        assert_eq!(refused, Rejection::AliasHidesRule { alias: alias.into(), pattern: pattern.into() });
    }
    fixture.add_alias("d2", "plant/d2/x", "$devices/{id}/events").expect("hides a part only");
    let aliases = super::aliases(&[("te/", "$devices/{id}/")]);
    let new = CreateDevice { topic_aliases: aliases.clone(), ..device("d9", "r") };
    assert_matches!(fixture.mutate(Change::CreateDevice(new)), Err(Rejection::AliasHidesRule { .. }));
    fixture.done(Change::CreateDevice(CreateDevice { topic_aliases: aliases, ..device("d9", "r2") }));
}

#[test]
fn changing_device_attributes_narrows_subscriptions_again() {
    let mut fixture = Fixture::new();
    let renamed = |name: &str, site: &str| {
        let labels = Some(Labels::parse([("site", site)]).unwrap());
        let attributes = AttributesPatch { name: Some(name.into()), labels, ..AttributesPatch::default() };
        Change::UpdateDevice(UpdateDevice {
            id: DeviceId::new("d1"),
            attributes,
            topic_aliases: None,
            disabled: None,
        })
    };
    fixture.done(renamed("pump", "riga"));
    assert_eq!(permission_events(&mut fixture), [], "no rule depends on this change");
    fixture.done(set("r", 0, &["{name}/#"]));
    permission_events(&mut fixture);
    fixture.done(renamed("pump", "riga"));
    assert_eq!(permission_events(&mut fixture), []);
    fixture.done(renamed("pump", "oslo"));
    fixture.done(renamed("valve", "oslo"));
    assert_eq!(permission_events(&mut fixture), [Some("d1".to_owned()), Some("d1".to_owned())]);
}

#[test]
fn rules_go_with_their_registry_and_are_in_snapshots() {
    let mut fixture = Fixture::empty();
    fixture.done(create_registry("r", ""));
    fixture.done(set("r", 0, &["plant/#"]));
    let index = fixture.catalog.applied_index();
    let restored = Catalog::from_records(index, fixture.catalog.records()).expect("valid");
    assert_eq!(restored, fixture.catalog);
    fixture.done(Change::DeleteRegistry { id: RegistryId::new("r") });
    fixture.done(create_registry("r", ""));
    assert_eq!(revision(&fixture, "r"), 0);
}
