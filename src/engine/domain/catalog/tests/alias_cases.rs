//! Tests of conflicting and malformed aliases.

use std::assert_matches;

use super::{Fixture, aliases, create_registry, device};
use crate::domain::catalog::{
    AttributesPatch, Change, CreateDevice, Event, PageRequest, Rejection, UpdateDevice,
};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::names::Names as _;
use crate::domain::resolve::{self, TopicOptions};

fn conflict(alias: &str, with: &str, device: &str) -> Rejection {
    Rejection::AliasConflict { alias: alias.into(), with: with.into(), device: DeviceId::new(device) }
}

#[test]
fn an_alias_that_is_a_prefix_or_has_one_is_refused_with_the_other_named() {
    let mut fixture = Fixture::new();
    for alias in ["my/", "my/alias/2/", "my/ali", "my/alias/"] {
        let result = fixture.add_alias("d2", alias, "$devices/d2/");
        assert_eq!(result, Err(conflict(alias, "my/alias/", "d1")), "{alias}");
    }
}

#[test]
fn neighbours_are_allowed_and_the_id_is_substituted() {
    let mut fixture = Fixture::new();
    let stored = fixture.add_alias("d2", "my/alias1/", "$devices/{id}/").expect("allowed");
    assert_eq!(stored.get("my/alias1/").map(AsRef::as_ref), Some("$devices/d2/"));
    assert!(fixture.add_alias("d2", "my/ali/", "$devices/d2/").is_ok());
}

#[test]
fn own_aliases_conflict_too() {
    let mut fixture = Fixture::new();
    let result = fixture.add_alias("d1", "my/ali", "$devices/d1/");
    // If two new aliases conflict, the error may name either one.
    assert_matches!(result, Err(Rejection::AliasConflict { .. }));
}

#[test]
fn registries_do_not_share_aliases() {
    assert!(Fixture::new().add_alias("d3", "my/alias/", "$devices/d3/").is_ok());
}

#[test]
fn the_placeholder_is_replaced_on_create() {
    let mut fixture = Fixture::new();
    let topic_aliases = aliases(&[("some-alias1/subtopic", "$devices/{id}/events/somesubtopic")]);
    fixture.done(Change::CreateDevice(CreateDevice { topic_aliases, ..device("d4", "r") }));
    let stored = &fixture.catalog.device("d4").expect("created").topic_aliases;
    assert_eq!(*stored, aliases(&[("some-alias1/subtopic", "$devices/d4/events/somesubtopic")]));
}

#[test]
fn targets_outside_the_own_device_are_invalid() {
    let mut fixture = Fixture::new();
    for target in ["$devices/d2/events", "$registries/r/events", "$monitoring/d1/json"] {
        let result = fixture.add_alias("d1", "new", target);
        assert_matches!(result, Err(Rejection::InvalidAlias(_)), "{target}");
    }
}

#[test]
fn six_aliases_are_invalid() {
    let mut fixture = Fixture::new();
    assert!(fixture.add_alias("d1", "fifth", "$devices/d1/").is_ok());
    assert_eq!(
        fixture.add_alias("d1", "sixth", "$devices/d1/"),
        Err(Rejection::TooManyAliases { entries: 6 })
    );
}

#[test]
fn an_update_replaces_the_whole_map() {
    let mut fixture = Fixture::new();
    let only = [("events", "$devices/d1/events")];
    assert_eq!(fixture.set_aliases("d1", &only), Ok(aliases(&only)));
    assert_eq!(fixture.events, [Event::NamesChanged { registry: RegistryId::new("r") }]);
    assert_eq!(fixture.catalog.alias_covering(&RegistryId::new("r"), "my/alias/events"), None);
    // A device may reuse its own old alias, or a prefix of it.
    assert!(fixture.set_aliases("d1", &[("my/", "$devices/d1/")]).is_ok());
}

#[test]
fn an_update_of_the_name_leaves_the_aliases() {
    let mut fixture = Fixture::new();
    let attributes = AttributesPatch { name: Some("new_name".into()), ..AttributesPatch::default() };
    let id = DeviceId::new("d1");
    fixture.done(Change::UpdateDevice(UpdateDevice { id, attributes, topic_aliases: None, disabled: None }));
    assert_eq!(fixture.catalog.device("d1").expect("there").topic_aliases.len(), 4);
    assert_eq!(fixture.events, [], "no name of a topic changed");
}

#[test]
fn deleting_a_device_frees_its_aliases() {
    let mut fixture = Fixture::new();
    fixture.done(Change::DeleteDevice { id: DeviceId::new("d1") });
    assert!(fixture.add_alias("d2", "my/", "$devices/d2/").is_ok());
}

#[test]
fn names_are_answered_from_the_index() {
    let fixture = Fixture::new();
    let (catalog, registry) = (&fixture.catalog, RegistryId::new("r"));
    for (topic, expected) in [
        ("my/alias/events", Some(("my/alias/", "$devices/d1/"))),
        ("temperature", Some(("temp", "$devices/d1/events/temp"))),
        ("cmd", Some(("cmd", "$devices/d2/commands"))),
        ("my/alias", None),
        ("unknown", None),
        ("", None),
    ] {
        assert_eq!(catalog.alias_covering(&registry, topic), expected, "{topic}");
        assert_eq!(catalog.alias_covering(&RegistryId::new("r2"), topic), None, "{topic}");
    }
    assert!(catalog.device_in_registry(&registry, "d1"));
    assert!(!catalog.device_in_registry(&registry, "d3"));
    assert_eq!(catalog.aliases_of(&DeviceId::new("d2")), [("cmd", "$devices/d2/commands")]);
}

#[test]
fn alias_pages_continue_within_a_device() {
    let mut fixture = Fixture::new();
    fixture.done(create_registry("r3", ""));
    let registry = RegistryId::new("r");
    let all = ["cfg", "my/alias/", "st", "temp", "cmd"];
    for size in 1..=6 {
        let mut seen = Vec::new();
        let mut request = PageRequest::first(size);
        loop {
            let page = fixture.catalog.aliases_page(&registry, &request);
            seen.extend(page.items.iter().map(|found| found.alias.to_owned()));
            let token = page.next_token_text();
            if token.is_empty() {
                break;
            }
            request = PageRequest::parse(request.size as i64, 1000, &token).expect("our own token");
        }
        assert_eq!(seen, all, "page size {size}");
    }
    assert!(fixture.catalog.aliases_page(&RegistryId::new("r3"), &PageRequest::first(9)).items.is_empty());
}

/// A filter such as `sensors/#` is granted even if it can never match, so that must be detectable.
#[test]
fn subscriptions_that_cannot_match_are_detected() {
    let mut fixture = Fixture::new();
    let cannot_match = |fixture: &Fixture, id: &str, filter: &str| {
        let reader = fixture.catalog.principal(id).expect("it exists");
        let options = TopicOptions::default();
        let interest = resolve::filter(&reader, filter, &fixture.catalog, options).expect("it is granted");
        fixture.catalog.cannot_match(&reader, &fixture.catalog, &interest)
    };
    for filter in ["sensors/#", "my/other/+"] {
        assert!(cannot_match(&fixture, "r", filter) && cannot_match(&fixture, "d1", filter), "{filter}");
    }
    for filter in ["#", "my/#", "my/alias/+", "my/alias/events", "$devices/d1/events/#", "devices/#"] {
        assert!(!cannot_match(&fixture, "r", filter), "{filter}");
    }
    assert!(cannot_match(&fixture, "d2", "my/#"), "only its own aliases count for a device");
    fixture.add_alias("d3", "told", "$devices/d3/events").expect("allowed");
    assert!(cannot_match(&fixture, "d3", "#"), "a device does not read its events");
    fixture.add_alias("d3", "asked", "$devices/d3/commands").expect("allowed");
    assert!(!cannot_match(&fixture, "d3", "#"));
}
