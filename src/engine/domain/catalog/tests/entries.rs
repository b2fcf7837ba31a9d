//! Changes of single labels, aliases and log options.

use std::assert_matches;

use super::Fixture;
use crate::domain::alias::ALIASES_PER_DEVICE_MAX;
use crate::domain::catalog::{
    AttributesPatch, Change, Edits, EntriesPatch, Rejection, UpdateDevice, UpdateRegistry,
};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::log_options::{LogDestination, LogLevel, LogOptions, LogOptionsEdit};

fn edits(pairs: &[(&str, Option<&str>)]) -> Edits {
    pairs.iter().map(|(key, value)| ((*key).into(), value.map(Into::into))).collect()
}

fn aliases(device: &str, pairs: &[(&str, Option<&str>)]) -> Change {
    let entries = EntriesPatch { topic_aliases: edits(pairs), ..EntriesPatch::default() };
    let attributes = AttributesPatch { entries, ..AttributesPatch::default() };
    Change::UpdateDevice(UpdateDevice {
        id: DeviceId::new(device),
        attributes,
        topic_aliases: None,
        disabled: None,
    })
}

fn registry(entries: EntriesPatch) -> Change {
    let attributes = AttributesPatch { entries, ..AttributesPatch::default() };
    Change::UpdateRegistry(UpdateRegistry { id: RegistryId::new("r"), attributes, log_options: None })
}

fn aliases_of(fixture: &Fixture, device: &str) -> Vec<(String, String)> {
    let device = fixture.catalog.device(device).expect("in the fixture");
    device.topic_aliases.iter().map(|(alias, target)| (alias.to_string(), target.to_string())).collect()
}

#[test]
fn a_change_of_one_alias_leaves_the_others_and_keeps_all_rules() {
    // If concurrent commands replaced the whole alias map, all but the last change would be lost.
    let mut fixture = Fixture::new();
    fixture.done(aliases("d2", &[("one", Some("$devices/{id}/events/1"))]));
    fixture.done(aliases("d2", &[("two", Some("$devices/{id}/events/2")), ("cmd", None), ("absent", None)]));
    let expected = [("one", "$devices/d2/events/1"), ("two", "$devices/d2/events/2")];
    assert_eq!(aliases_of(&fixture, "d2"), expected.map(|(alias, target)| (alias.into(), target.into())));
    let conflict = fixture.mutate(aliases("d2", &[("temperature", Some("$devices/{id}/events"))]));
    assert_matches!(conflict, Err(Rejection::AliasConflict { .. }), "temp is an alias of d1");
    let form = fixture.mutate(aliases("d2", &[("x", Some("elsewhere"))]));
    assert_matches!(form, Err(Rejection::InvalidAlias(_)));
    for number in 2..ALIASES_PER_DEVICE_MAX {
        fixture.done(aliases("d2", &[(&format!("n{number:04}"), Some("$devices/{id}/events"))]));
    }
    let many = fixture.mutate(aliases("d2", &[("more", Some("$devices/{id}/events"))]));
    assert_eq!(many, Err(Rejection::TooManyAliases { entries: ALIASES_PER_DEVICE_MAX + 1 }));
}

#[test]
fn labels_and_log_options_change_one_by_one() {
    let mut fixture = Fixture::new();
    let labels = |pairs| registry(EntriesPatch { labels: edits(pairs), ..EntriesPatch::default() });
    fixture.done(labels(&[("site", Some("north"))]));
    fixture.done(labels(&[("line", Some("1"))]));
    fixture.done(labels(&[("site", None)]));
    let level = LogOptionsEdit {
        values: LogOptions { min_level: LogLevel::Warn, ..LogOptions::default() },
        min_level: true,
        ..LogOptionsEdit::default()
    };
    fixture.done(registry(EntriesPatch { log_options: Some(level), ..EntriesPatch::default() }));
    let registry = fixture.catalog.registry("r").expect("in the fixture");
    assert_eq!(registry.attributes.labels.iter().collect::<Vec<_>>(), [("line", "1")]);
    let folder = Some(LogDestination::Folder("f".into()));
    assert_eq!(
        registry.attributes.log_options,
        LogOptions { disabled: false, destination: folder, min_level: LogLevel::Warn }
    );
}
