//! Tests of the changes to stored data at the switch to format 11.

use super::provisioning::add_authority;
use super::{Fixture, create_registry, put};
use crate::domain::catalog::{
    Catalog, Change, Command, Event, Put, PutAuthorities, PutEntity, SpaceSettingsPatch,
};
use crate::domain::id::{FolderId, RegistryId};
use crate::domain::principal::SpaceId;

const KEY: [u8; 32] = [2; 32];

/// The registry `r` with one CA, as 0.10.0 stored them by default.
fn stored_by_format_10() -> Fixture {
    let mut fixture = Fixture::empty();
    fixture.catalog = Catalog::new();
    fixture.catalog.switch_format(10, &mut Vec::new());
    fixture.done(create_registry("r", ""));
    fixture.apply(add_authority("r")).unwrap();
    fixture.events.clear();
    fixture
}

fn strict(fixture: &Fixture) -> Option<bool> {
    fixture.catalog.authorities_of(&RegistryId::new("r"))[0].strict
}

/// Applies a file that turns off `private_monitoring` and the CA's `strict`.
fn state_false(fixture: &mut Fixture, may_add: bool) {
    let mut list = fixture.catalog.authorities_of(&RegistryId::new("r")).to_vec();
    list[0].strict = Some(false);
    let folder_id: FolderId = fixture.catalog.registry("r").unwrap().attributes.folder_id.clone();
    let authorities = Some(PutAuthorities { list, may_add });
    let entity =
        PutEntity::Registry { folder_id, disabled: None, log_options: None, rules: None, authorities };
    let mut file = Put { entity, ..put::device(&fixture.step.to_string()) };
    (file.attributes.id, file.attributes.name) = (Some("r".into()), None);
    file.attributes.sessions =
        SpaceSettingsPatch { private_monitoring: Some(false), ..SpaceSettingsPatch::default() };
    fixture.apply(Command::Put(file)).unwrap();
}

#[test]
fn monitoring_becomes_private_once() {
    let (mut fixture, space) = (stored_by_format_10(), SpaceId::Registry(RegistryId::new("r")));
    let mut expected = fixture.catalog.session_settings(&space).unwrap().clone();
    expected.topics.private_monitoring = true;
    fixture.catalog.switch_format(11, &mut fixture.events);
    assert_eq!(fixture.catalog.session_settings(&space), Some(&expected));
    assert_eq!(fixture.events, [Event::SessionSettingsChanged { space: space.clone() }]);

    state_false(&mut fixture, true);
    for format in [10, 11] {
        fixture.catalog.switch_format(format, &mut fixture.events);
    }
    assert!(!fixture.catalog.topic_settings_of(&space).private_monitoring);
}

/// The leader checks the certificates while operators go on working.
#[test]
fn a_value_that_is_stated_after_the_switch_outweighs_the_leaders_decision() {
    let mut fixture = stored_by_format_10();
    state_false(&mut fixture, true);
    assert_eq!(strict(&fixture), None, "a node of 0.10.0 stores no false");
    fixture.catalog.switch_format(11, &mut fixture.events);
    state_false(&mut fixture, true);
    fixture.apply(Command::DecideStrictness(vec![(KEY, true), ([9; 32], true)])).unwrap();
    assert_eq!(strict(&fixture), Some(false));
}

#[test]
fn only_a_global_admin_can_keep_a_ca_lenient() {
    let mut fixture = stored_by_format_10();
    fixture.catalog.switch_format(11, &mut fixture.events);
    state_false(&mut fixture, false);
    fixture.apply(Command::DecideStrictness(vec![(KEY, true)])).unwrap();
    assert_eq!(strict(&fixture), Some(true));
}

/// The API adds no defaults for an existing registry, which may be deleted before the put is applied.
#[test]
fn a_put_that_creates_a_registry_gets_the_defaults_from_format_11_on() {
    for (format, is_on) in [(10, false), (11, true)] {
        let mut fixture = stored_by_format_10();
        fixture.catalog.switch_format(format, &mut fixture.events);
        let list = fixture.catalog.authorities_of(&RegistryId::new("r")).to_vec();
        fixture.done(Change::DeleteRegistry { id: RegistryId::new("r") });
        let (folder_id, authorities) = (FolderId::new("f"), Some(PutAuthorities { list, may_add: true }));
        let entity =
            PutEntity::Registry { folder_id, disabled: None, log_options: None, rules: None, authorities };
        let mut file = Put { entity, ..put::device("again") };
        file.attributes.id = Some("r".into());
        file.attributes.sessions.strict_topics = Some(false);
        fixture.apply(Command::Put(file)).unwrap();
        let settings = &fixture.catalog.registry("r").unwrap().attributes.sessions;
        assert_eq!(settings.reject_expired_certificates, is_on);
        assert_eq!(settings.disconnect_expired_certificates, is_on);
        assert_eq!((settings.topics.private_monitoring, settings.topics.strict_topics), (is_on, false));
        assert_eq!(strict(&fixture), is_on.then_some(true));
    }
}
