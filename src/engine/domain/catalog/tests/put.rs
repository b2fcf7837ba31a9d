//! Tests of applying a fleet file to one entity.

use std::assert_matches;

use super::{Fixture, aliases, certificate, create_registry, password};
use crate::domain::catalog::{
    Command, Event, Outcome, Put, PutAttributes, PutChange, PutCredentials, PutEntity, PutResult,
    RegistryReference, RegistryStatus, Rejection, Resource,
};
use crate::domain::id::{FolderId, OperationId, RegistryId};
use crate::domain::labels::Labels;
use crate::domain::timestamp::Timestamp;

/// A device of registry `r` without anything but its name.
pub(super) fn device(name: &str) -> Put {
    Put {
        at: Timestamp::default(),
        operation_id: OperationId::new(format!("put-{name}")),
        subject: "tester".into(),
        attributes: PutAttributes {
            fresh_id: format!("fresh{name}").into(),
            name: Some(name.into()),
            ..PutAttributes::default()
        },
        credentials: PutCredentials::default(),
        entity: PutEntity::Device {
            device_type: None,
            registry: RegistryReference::Id(RegistryId::new("r")),
            topic_aliases: None,
            disabled: None,
        },
    }
}

fn registry(name: &str, disabled: Option<bool>) -> Put {
    let entity = PutEntity::Registry {
        folder_id: FolderId::new("f"),
        disabled,
        log_options: None,
        rules: None,
        authorities: None,
    };
    Put { entity, ..device(name) }
}

impl Fixture {
    fn put(&mut self, mut put: Put) -> Result<PutResult, Rejection> {
        put.at = self.now();
        put.operation_id = OperationId::new(format!("put{}", self.step));
        let planned = self.catalog.plan_put(&put).map(|plan| plan.into_result());
        let result = match self.apply(Command::Put(put)) {
            Ok(Outcome::Put(result)) => Ok(result),
            Ok(other) => panic!("a put has a result, got {other:?}"),
            Err(rejection) => Err(rejection),
        };
        assert_eq!(planned, result, "the plan says what happens");
        result
    }

    fn changed(&mut self, put: Put) -> (PutChange, Vec<String>) {
        let result = self.put(put).expect("the put is allowed");
        (result.change, result.differences.iter().map(ToString::to_string).collect())
    }
}

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

#[test]
fn an_entity_is_created_once_and_then_only_changed() {
    let mut fixture = Fixture::new();
    let credentials = PutCredentials {
        certificates: vec![certificate(1)],
        passwords: vec![password("p")],
        is_all: false,
        kept_kind: None,
    };
    let put = |name: &str, label: &str| {
        let mut put = Put { credentials: credentials.clone(), ..device(name) };
        put.attributes.labels = Some(Labels::parse([("role", label)]).expect("valid"));
        put
    };
    let made = fixture.changed(put("x", "pump"));
    assert_eq!(
        made,
        (PutChange::Created, texts(&["label role: pump", "certificate 01010101", "password p"]))
    );
    let operations = fixture.catalog.operations.len();
    assert_eq!(fixture.changed(put("x", "pump")), (PutChange::Unchanged, Vec::new()));
    assert_eq!(fixture.catalog.operations.len(), operations, "what changes nothing leaves no operation");
    assert_eq!(
        fixture.changed(put("x", "valve")),
        (PutChange::Updated, texts(&["label role: pump -> valve"]))
    );
    assert_eq!(fixture.catalog.device("freshx").map(|device| device.name.as_str()), Some("x"));
}

#[test]
fn names_and_ids_must_not_contradict_each_other() {
    let mut fixture = Fixture::new();
    fixture.put(device("x")).expect("it is created");
    let with_id = |id: &str, name: &str| {
        let mut put = device(name);
        put.attributes.id = Some(id.into());
        put
    };
    let taken = Rejection::NameTaken { resource: Resource::Device, name: "x".into(), id: "freshx".into() };
    assert_eq!(fixture.put(with_id("other", "x")), Err(taken));
    for (id, resource) in [("r", Resource::Registry), ("b", Resource::Broker), ("d3", Resource::Device)] {
        let taken = Rejection::IdTaken { resource, id: id.into() };
        assert_eq!(fixture.put(with_id(id, "y")), Err(taken), "d3 is of another registry");
    }
    assert_eq!(fixture.changed(with_id("freshx", "z")), (PutChange::Updated, texts(&["name: x -> z"])));
    assert_eq!(fixture.changed(with_id("AA:BB", "x")).0, PutChange::Created, "the name is free again");
}

#[test]
fn devices_may_name_a_registry_that_has_just_been_made() {
    let mut fixture = Fixture::new();
    let mut put = device("x");
    let by_name = RegistryReference::Name(FolderId::new("f"), "plant".into());
    put.entity = PutEntity::Device {
        device_type: None,
        registry: by_name,
        topic_aliases: Some(aliases(&[("a", "$devices/{id}/")])),
        disabled: None,
    };
    let missing = Rejection::NotFound { resource: Resource::Registry, id: "plant".into() };
    assert_eq!(fixture.put(put.clone()), Err(missing));
    assert_eq!(fixture.changed(registry("plant", None)).0, PutChange::Created);
    assert_eq!(fixture.changed(put), (PutChange::Created, texts(&["alias a"])));
    let device = fixture.catalog.device("freshx").expect("it was created");
    assert_eq!(
        (device.registry_id.as_str(), device.topic_aliases["a"].as_str()),
        ("freshplant", "$devices/freshx/")
    );
}

#[test]
fn credentials_are_removed_only_if_the_list_is_complete() {
    let mut fixture = Fixture::new();
    let with = |certificates: &[u8], passwords: &[&str], is_all| {
        let certificates = certificates.iter().map(|number| certificate(*number)).collect();
        let passwords = passwords.iter().map(|id| password(id)).collect();
        Put {
            credentials: PutCredentials { certificates, passwords, is_all, kept_kind: None },
            ..device("x")
        }
    };
    fixture.put(with(&[1, 2], &["p"], false)).expect("it is created");
    assert_eq!(fixture.changed(with(&[1], &[], false)).0, PutChange::Unchanged);
    fixture.events.clear();
    let removed = texts(&["certificate 02020202 removed", "password p removed", "certificate 03030303"]);
    assert_eq!(fixture.changed(with(&[1, 3], &[], true)), (PutChange::Updated, removed));
    let gone = fixture.events.iter().filter(|event| matches!(event, Event::CredentialRemoved { .. })).count();
    assert_eq!(gone, 2);

    let mut unhashed = with(&[], &["q"], false);
    unhashed.credentials.passwords[0].hash = "".into();
    let missing = Rejection::NotFound { resource: Resource::Password, id: "q".into() };
    assert_eq!(fixture.put(unhashed), Err(missing), "a password without a hash must be there");
    assert_matches!(fixture.put(with(&[4, 5, 6, 7], &[], false)), Err(Rejection::TooMany { .. }));
}

#[test]
fn disabling_a_registry_keeps_its_resources() {
    let mut fixture = Fixture::empty();
    fixture.done(create_registry("r", "plant"));
    fixture.put(device("x")).expect("it is created");
    fixture.events.clear();
    let closed = (PutChange::Updated, texts(&["status: active -> disabled"]));
    assert_eq!(fixture.changed(registry("plant", Some(true))), closed);
    assert_eq!(fixture.events, [Event::RegistryDisabled { id: RegistryId::new("r") }]);
    assert_eq!(fixture.changed(registry("plant", None)).0, PutChange::Unchanged);
    let registry = fixture.catalog.registry("r").expect("it is there");
    assert_eq!(registry.status, RegistryStatus::Disabled);
    assert_eq!(fixture.catalog.device_count(&registry.id), 1);
}
