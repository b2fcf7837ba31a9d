//! Label conditions: what they find, and that their cost does not grow with the number of owners.

use super::sessions::{fixture, id};
use super::{Fixture, add_password, device};
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, Command, CreateDevice, SetRules, UpdateDevice,
};
use crate::domain::device_type::DeviceType;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::index::{Matches, SubscriptionIndex};
use crate::domain::label_source::LabelSource;
use crate::domain::labels::Labels;
use crate::domain::names::Names as _;
use crate::domain::resolve::TopicOptions;
use crate::domain::rule::Rule;
use crate::domain::rule_selection::select_filter;
use crate::domain::visits;

const STATES: &str = "$devices/+/state";

fn owned_by(owner: &str) -> Labels {
    Labels::from_checked([("owner".into(), owner.into())])
}

fn add_lamp(fixture: &mut Fixture, lamp: &str, owner: &str) {
    fixture.done(Change::CreateDevice(CreateDevice { labels: owned_by(owner), ..device(lamp, "r") }));
    fixture.set_permanent(&format!("$devices/{lamp}/state"), "on").unwrap();
}

fn add_user(fixture: &mut Fixture, user: &str) {
    fixture.done(Change::CreateDevice(CreateDevice { device_type: DeviceType::User, ..device(user, "r") }));
}

fn sell(fixture: &mut Fixture, lamp: &str, owner: &str) {
    let attributes = AttributesPatch { labels: Some(owned_by(owner)), ..AttributesPatch::default() };
    let id = DeviceId::new(lamp);
    fixture.done(Change::UpdateDevice(UpdateDevice { id, attributes, topic_aliases: None, disabled: None }));
}

/// The connected user `dora` owns the two newest of `others + 2` lamps. The rule comes last, so the index is
/// incomplete.
fn homes(others: u32) -> Fixture {
    let mut fixture = fixture();
    for number in 0..others {
        add_user(&mut fixture, &format!("user{number}"));
        add_lamp(&mut fixture, &format!("lamp{number}"), &format!("user{number}"));
    }
    add_lamp(&mut fixture, "pump", "dora");
    add_lamp(&mut fixture, "pump-1", "dora");
    add_user(&mut fixture, "dora");
    fixture.done(add_password("dora", "p"));
    fixture.open(id(1, 0), "dora", "phone");
    set_rules(&mut fixture, vec![rule("user", &[], &["$devices/[owner={id}]/state/#"])]);
    fixture
}

/// A rule for every device or application of one type.
fn rule(device_type: &str, publish: &[&str], subscribe: &[&str]) -> Rule {
    Rule {
        devices: [("type".into(), device_type.into())].into(),
        publish: publish.iter().map(|it| (*it).into()).collect(),
        subscribe: subscribe.iter().map(|it| (*it).into()).collect(),
        ..Rule::default()
    }
}

fn set_rules(fixture: &mut Fixture, rules: Vec<Rule>) {
    let registry_id = RegistryId::new("r");
    let revision = fixture.catalog.rules(&registry_id).map_or(0, |known| known.revision);
    fixture.done(Change::SetRules(SetRules { registry_id, rules, revision }));
}

fn finish_index(fixture: &mut Fixture) {
    while fixture.catalog.is_indexing_labels(&RegistryId::new("r")) {
        fixture.apply(Command::Tick { now: fixture.now() }).unwrap();
    }
}

fn stored(catalog: &Catalog) -> Vec<String> {
    let session = catalog.session(id(1, 0)).unwrap();
    let found = catalog.stored_for_application(session, STATES, TopicOptions::default(), 2);
    found.iter().map(|it| it.topic.to_string()).collect()
}

#[test]
fn an_owner_finds_the_same_states_with_and_without_the_label_index() {
    let mut fixture = homes(2_500);
    let both = ["$devices/pump-1/state", "$devices/pump/state"];
    assert!(fixture.catalog.is_indexing_labels(&RegistryId::new("r")));
    assert_eq!(stored(&fixture.catalog), both);
    sell(&mut fixture, "lamp0", "dora");
    assert_eq!(stored(&fixture.catalog), ["$devices/lamp0/state", both[0]]);
    sell(&mut fixture, "lamp0", "user1");
    finish_index(&mut fixture);
    assert_eq!(stored(&fixture.catalog), both);

    let restored = Catalog::from_records(fixture.catalog.stamp(), fixture.catalog.records()).unwrap();
    assert!(restored == fixture.catalog);
    assert_eq!(stored(&restored), both);
}

#[test]
fn a_route_a_subscribe_and_a_sale_do_not_visit_other_owners() {
    let registry = RegistryId::new("r");
    let work = [10, 1_000].map(|others| {
        let mut fixture = homes(others);
        finish_index(&mut fixture);
        let mut index = SubscriptionIndex::default();
        let users = (0..others).map(|number| format!("user{number}")).chain(["dora".to_owned()]);
        for (number, user) in users.enumerate() {
            let principal = fixture.catalog.principal(&user).unwrap();
            index
                .select(number, select_filter(&principal, STATES, &fixture.catalog, TopicOptions::default()));
        }
        let (of_subscribe, found) = visits::during(|| stored(&fixture.catalog));
        assert_eq!(found.len(), 2);
        let (of_sale, ()) = visits::during(|| sell(&mut fixture, "pump", "user3"));
        let topic = CanonicalTopic::parse("$devices/pump/state", &registry).unwrap();
        let label = |key: &str| fixture.catalog.target_label(&registry, "pump", key);
        let mut found = Matches::default();
        let (of_route, ()) = visits::during(|| index.matches_with(&topic, &[], || false, label, &mut found));
        found.retain(|reader| reader == 3);
        assert!(!found.is_empty());
        (of_subscribe, of_sale, of_route)
    });
    assert_eq!(work[0], work[1]);
}

/// A shared subscription passed an unacknowledged message on to a new member whose claims did not allow it.
#[test]
fn only_messages_that_all_members_may_read_are_reassigned() {
    let mut fixture = homes(0);
    fixture
        .done(Change::CreateDevice(CreateDevice { device_type: DeviceType::Service, ..device("dash", "r") }));
    let of_service = rule("service", &[], &["$devices/[owner={label.owner}]/events"]);
    set_rules(&mut fixture, vec![of_service, rule("device", &[], &["homes/{label.owner}"])]);
    for (reader, name, needs_claim) in [
        ("dash", "$devices/pump/events", true),
        ("d1", "homes/dora", true),
        ("d1", "$me/device/commands", false),
        ("d1", "devices/d1/commands", false),
        ("d1", "my/alias/commands", false),
    ] {
        let reader = fixture.catalog.principal(reader).unwrap();
        let allowed = ["dora", "erin"].map(|owner| {
            let labels = LabelSource::of_claims([("owner".into(), Some(owner.into()))].into());
            fixture.catalog.may_reassign(&reader, &labels, name)
        });
        assert_eq!(allowed, [true, !needs_claim], "{name}");
    }
}
