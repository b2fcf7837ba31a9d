//! Tests of when a label that a claim has supplied becomes the operator's.

use std::sync::Arc;

use super::{Fixture, put};
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, Command, Event, IdentityChange, Outcome, ProvisioningChange, PutChange,
    PutEntity, SetRules, UpdateDevice,
};
use crate::domain::device_type::DeviceType;
use crate::domain::external_credential::ExternalCredential;
use crate::domain::external_identity::{
    ClaimedDevice, ExternalApplicant, authenticator_credential, binding_credential,
};
use crate::domain::id::{DeviceId, OperationId, RegistryId};
use crate::domain::identity::{
    BoundIdentity, DeviceAdmission, HttpAuthenticator, IdentityEndpoint, Issuer, MqttBinding,
};
use crate::domain::label_source::LabelSource;
use crate::domain::labels::Labels;
use crate::domain::names::Names as _;
use crate::domain::rule::Rule;
use crate::domain::timestamp::Timestamp;

/// The ID of the device `meter`.
const METER: &str = "freshmeter";

fn authenticator() -> HttpAuthenticator {
    HttpAuthenticator {
        name: "legacy".into(),
        created_at: Timestamp::default(),
        revision: 1,
        endpoint: IdentityEndpoint::default(),
        headers: [].into(),
        username_prefix: "".into(),
        admission: DeviceAdmission {
            device_type: DeviceType::Device,
            registry: RegistryId::new("r"),
            admits_any: true,
            adopts: false,
            per_minute: 9,
        },
        timeout_ms: 1,
        cache_ms: 0,
        is_status_only: false,
        topics_from: Default::default(),
    }
}

fn with_authenticator(has_format_6: bool) -> Fixture {
    let mut fixture = if has_format_6 { Fixture::new() } else { Fixture::new().in_format(5) };
    fixture
        .apply(Command::ChangeIdentity(IdentityChange::PutAuthenticator(Arc::new(authenticator()))))
        .unwrap();
    fixture
}

fn delete_authenticator(fixture: &mut Fixture) {
    fixture.apply(Command::ChangeIdentity(IdentityChange::DeleteAuthenticator("legacy".into()))).unwrap();
}

/// Admits the device as a node of format 4 or of a later format does.
fn connect(fixture: &mut Fixture, site: Option<&str>, is_format_4: bool) {
    let device = ClaimedDevice::new("meter", site.map(|site| ("site", Some(site))).into_iter()).unwrap();
    let labels =
        if is_format_4 { LabelSource::Device } else { LabelSource::of_claims(device.labels.clone()) };
    let credential = ExternalCredential { labels, ..authenticator_credential(&authenticator()) };
    let applicant =
        ExternalApplicant { credential, device, fresh_id: DeviceId::new(METER), at: fixture.now() };
    let change = ProvisioningChange::AdmitExternal(Box::new(applicant));
    fixture.apply(Command::ChangeOnboarding(RegistryId::new("r"), change)).unwrap();
}

fn edit(fixture: &mut Fixture, key: &str, value: Option<&str>) {
    let mut attributes = AttributesPatch::default();
    attributes.entries.labels.insert(key.into(), value.map(Into::into));
    let id = DeviceId::new(METER);
    fixture.done(Change::UpdateDevice(UpdateDevice { id, attributes, topic_aliases: None, disabled: None }));
}

fn apply_file(fixture: &mut Fixture, labels: &[(&str, &str)]) -> PutChange {
    let mut entry = put::device("meter");
    entry.operation_id = OperationId::new(format!("put-{}", fixture.step));
    entry.attributes.labels = Some(Labels::parse(labels.iter().copied()).unwrap());
    match fixture.apply(Command::Put(entry)).unwrap() {
        Outcome::Put(result) => result.change,
        other => panic!("unexpected {other:?}"),
    }
}

/// Whether topic rules see the site when the device connects with a password.
fn is_granted(fixture: &Fixture) -> bool {
    let names = fixture.catalog.with_labels(&LabelSource::Operator);
    names.attributes_of(&RegistryId::new("r"), &DeviceId::new(METER)).unwrap().labels.get("site")
        == Some("riga")
}

/// A fleet that moved from an authenticator to passwords could never be given the labels that it had before.
#[test]
fn a_fleet_file_takes_over_a_label_that_nothing_supplies_anymore() {
    for has_format_6 in [false, true] {
        let mut fixture = with_authenticator(has_format_6);
        connect(&mut fixture, Some("riga"), false);
        assert_eq!(apply_file(&mut fixture, &[("site", "riga")]), PutChange::Unchanged);
        apply_file(&mut fixture, &[("site", "riga"), ("tier", "gold")]);
        assert!(!is_granted(&fixture), "the claim is still supplied");

        delete_authenticator(&mut fixture);
        edit(&mut fixture, "tier", None);
        assert!(!is_granted(&fixture), "only another label was edited");
        assert_eq!(apply_file(&mut fixture, &[("site", "riga")]) == PutChange::Updated, has_format_6);
        assert_eq!(is_granted(&fixture), has_format_6);
        assert_eq!(apply_file(&mut fixture, &[("site", "riga")]), PutChange::Unchanged);
    }
}

/// Removing the label and setting it again did not help, and a claim that repeated the label took it away.
#[test]
fn a_label_that_an_operator_has_set_stays_the_operators() {
    for has_format_6 in [false, true] {
        let mut fixture = with_authenticator(has_format_6);
        connect(&mut fixture, Some("riga"), false);
        edit(&mut fixture, "site", None);
        edit(&mut fixture, "site", Some("riga"));
        assert_eq!(is_granted(&fixture), has_format_6);
        for site in [Some("riga"), None] {
            connect(&mut fixture, site, false);
            assert_eq!(is_granted(&fixture), has_format_6, "{site:?}");
        }
    }
}

#[test]
fn a_repeated_label_is_a_copy_only_if_it_may_come_from_format_4() {
    let mut listed = with_authenticator(true);
    apply_file(&mut listed, &[("site", "riga")]);
    connect(&mut listed, Some("riga"), false);
    connect(&mut listed, Some("riga"), false);
    assert!(is_granted(&listed));

    let mut upgraded = with_authenticator(false);
    connect(&mut upgraded, Some("riga"), true);
    upgraded.catalog.enter_format(6);
    connect(&mut upgraded, Some("riga"), false);
    assert!(!is_granted(&upgraded));
}

/// An issuer copied `site` under format 4, and the operator has added `tier`. The cluster now writes the newest format.
fn upgraded_with_issuer() -> Fixture {
    let binding = MqttBinding {
        audience: "mqtt".into(),
        identity: BoundIdentity::Device {
            admission: authenticator().admission,
            name_claim: "sub".into(),
            labels_from: [("site".into(), "site".into())].into(),
            topics_from: Default::default(),
        },
        require: [].into(),
        disconnect_on_expiry: false,
    };
    let issuer = Issuer {
        name: "company".into(),
        created_at: Timestamp::default(),
        revision: 1,
        endpoint: IdentityEndpoint { url: "company-url".into(), ..IdentityEndpoint::default() },
        jwks: None,
        mqtt: vec![binding.clone()],
        sso: None,
        allows_short_secret: false,
    };
    let credential =
        ExternalCredential { labels: LabelSource::Device, ..binding_credential(&issuer, &binding) };
    let mut fixture = Fixture::new().in_format(4);
    fixture.apply(Command::ChangeIdentity(IdentityChange::PutIssuer(Arc::new(issuer)))).unwrap();
    let device = ClaimedDevice::new("meter", std::iter::once(("site", Some("riga")))).unwrap();
    let applicant =
        ExternalApplicant { credential, device, fresh_id: DeviceId::new(METER), at: fixture.now() };
    let change = ProvisioningChange::AdmitExternal(Box::new(applicant));
    fixture.apply(Command::ChangeOnboarding(RegistryId::new("r"), change)).unwrap();
    edit(&mut fixture, "tier", Some("gold"));
    fixture.catalog.enter_format(Catalog::in_newest_format().format);
    fixture
}

/// The values of `site` and `tier` that label conditions see.
fn condition_labels(catalog: &Catalog) -> [Option<&str>; 2] {
    ["site", "tier"].map(|key| catalog.target_label(&RegistryId::new("r"), METER, key))
}

/// Deleting the issuer made a label that format 4 had copied from a claim meet label conditions.
#[test]
fn a_copy_from_format_4_meets_no_condition_after_its_issuer_is_deleted() {
    let mut fixture = upgraded_with_issuer();
    assert_eq!(condition_labels(&fixture.catalog), [None, Some("gold")]);
    fixture.apply(Command::ChangeIdentity(IdentityChange::DeleteIssuer("company".into()))).unwrap();
    assert_eq!(condition_labels(&fixture.catalog), [None, None]);
    edit(&mut fixture, "tier", Some("gold"));
    assert_eq!(condition_labels(&fixture.catalog), [None, None], "site was not written");

    let labels = [("site", "riga"), ("tier", "gold")];
    assert_eq!(apply_file(&mut fixture, &labels), PutChange::Updated);
    assert_eq!(condition_labels(&fixture.catalog), [Some("riga"), Some("gold")]);
    assert_eq!(apply_file(&mut fixture, &labels), PutChange::Unchanged);
}

/// The catalog copy for stored messages had no issuers, so a label that format 4 had copied met label conditions there.
#[test]
fn stored_messages_see_the_same_condition_labels_as_live_messages() {
    let mut fixture = upgraded_with_issuer();
    let mut user = put::device("alice");
    let PutEntity::Device { device_type, .. } = &mut user.entity else { panic!("expected a device") };
    *device_type = Some(DeviceType::User);
    fixture.apply(Command::Put(user)).unwrap();
    assert_eq!(condition_labels(&fixture.catalog.for_stored_messages()), [None, Some("gold")]);
}

/// Deleting an issuer changed which labels meet conditions, but cached routes kept delivering to the former readers.
#[test]
fn a_change_of_an_issuer_invalidates_the_routes_of_label_conditions() {
    let registry = RegistryId::new("r");
    let changed = Event::RightsChanged { registry: registry.clone(), device: None };
    for (pattern, expected) in [("$devices/[tier=gold]/state", 2), ("$devices/+/state", 0)] {
        let mut fixture = upgraded_with_issuer();
        let devices = [("type".into(), "user".into())].into();
        let rules = vec![Rule { devices, subscribe: vec![pattern.into()], ..Rule::default() }];
        fixture.done(Change::SetRules(SetRules { registry_id: registry.clone(), rules, revision: 0 }));
        fixture.events.clear();
        let issuer = Issuer { revision: 2, ..Issuer::clone(fixture.catalog.issuer("company").unwrap()) };
        for change in
            [IdentityChange::PutIssuer(Arc::new(issuer)), IdentityChange::DeleteIssuer("company".into())]
        {
            fixture.apply(Command::ChangeIdentity(change)).unwrap();
        }
        assert_eq!(fixture.events.iter().filter(|it| **it == changed).count(), expected, "{pattern}");
    }
}

#[test]
fn a_copy_from_format_4_stays_a_copy_without_its_binding_once_the_device_has_reconnected() {
    let mut fixture = upgraded_with_issuer();
    let issuer = Issuer::clone(fixture.catalog.issuer("company").unwrap());
    let device = ClaimedDevice::new("meter", std::iter::once(("site", Some("riga")))).unwrap();
    let labels = LabelSource::of_claims(device.labels.clone());
    let credential = ExternalCredential { labels, ..binding_credential(&issuer, &issuer.mqtt[0]) };
    let applicant =
        ExternalApplicant { credential, device, fresh_id: DeviceId::new(METER), at: fixture.now() };
    let change = ProvisioningChange::AdmitExternal(Box::new(applicant));
    fixture.apply(Command::ChangeOnboarding(RegistryId::new("r"), change)).unwrap();

    let unbound = Issuer { revision: 2, mqtt: Vec::new(), ..issuer };
    fixture.apply(Command::ChangeIdentity(IdentityChange::PutIssuer(Arc::new(unbound)))).unwrap();
    assert_eq!(condition_labels(&fixture.catalog), [None, Some("gold")]);
}

#[test]
fn a_kept_copy_stays_a_copy() {
    let mut fixture = with_authenticator(true);
    connect(&mut fixture, Some("riga"), false);
    delete_authenticator(&mut fixture);
    let mut entry = put::device("meter");
    entry.attributes.labels = Some(Labels::parse([("site", "riga"), ("tier", "gold")]).unwrap());
    entry.attributes.kept_labels = vec!["site".into()];
    fixture.apply(Command::Put(entry.clone())).unwrap();
    assert_eq!(Some(&fixture.catalog.device(METER).unwrap().labels), entry.attributes.labels.as_ref());
    assert!(!is_granted(&fixture));
}

#[test]
fn a_label_that_changes_after_the_plan_is_kept() {
    let mut fixture = Fixture::new();
    apply_file(&mut fixture, &[("owner", "seller")]);
    let mut entry = put::device("meter");
    entry.attributes.labels = Some(Labels::parse([("model", "a60")]).unwrap());
    entry.attributes.kept_labels = vec!["owner".into()];
    assert!(!fixture.catalog.plan_put(&entry).unwrap().is_unchanged());
    edit(&mut fixture, "owner", Some("buyer"));
    fixture.apply(Command::Put(entry)).unwrap();
    let expected = Labels::parse([("model", "a60"), ("owner", "buyer")]).unwrap();
    assert_eq!(fixture.catalog.device(METER).unwrap().labels, expected);
}
