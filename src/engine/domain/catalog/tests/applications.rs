//! Applications and label conditions: what they allow, and that their cost does not grow with the number of owners.

use super::persistent::keeping;
use super::sessions::{fixture, id, open};
use super::wills::will;
use super::{Fixture, add_password, device};
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::{
    AttributesPatch, BackfillSettings, Catalog, Change, Command, CreateDevice, MonitoringReader, OpenSession,
    RetainedReader, SetRules, UpdateDevice,
};
use crate::domain::device_type::DeviceType;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::index::{Matches, SubscriptionIndex};
use crate::domain::label_source::LabelSource;
use crate::domain::labels::Labels;
use crate::domain::names::Names as _;
use crate::domain::pattern::ClientIdValue;
use crate::domain::resolve::TopicOptions;
use crate::domain::rule::Rule;
use crate::domain::rule_selection::select_filter;
use crate::domain::timestamp::Timestamp;
use crate::domain::visits;
use crate::mqtt::qos::QoS;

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

/// The check that a queued message must pass when it is sent.
fn may_read(fixture: &Fixture, reader: &str, topic: &str) -> bool {
    let reader = fixture.catalog.principal(reader).unwrap();
    fixture.catalog.may_read(&reader, &LabelSource::Operator, ClientIdValue::Missing, topic)
}

/// Continues with the catalog that a node loads from a snapshot.
fn reload(fixture: &mut Fixture) {
    fixture.catalog = Catalog::from_records(fixture.catalog.stamp(), fixture.catalog.records()).unwrap();
}

fn finish_index(fixture: &mut Fixture) {
    while fixture.catalog.is_indexing_labels(&RegistryId::new("r")) {
        fixture.apply(Command::Tick { now: fixture.now() }).unwrap();
    }
}

fn stored(catalog: &Catalog) -> Vec<String> {
    let session = catalog.connection(id(1, 0)).unwrap();
    let found = catalog.stored_for_application(session, STATES, TopicOptions::default(), 2);
    found.iter().map(|it| it.topic.to_string()).collect()
}

/// What `reader` gets for a subscription whose messages the connection reads itself.
fn read_paced(catalog: &Catalog, reader: &str, filter: &str) -> Vec<String> {
    let (reader, filter) = (catalog.principal(reader).unwrap(), filter.into());
    let (mut stored, mut monitoring) = (RetainedReader::default(), MonitoringReader::default());
    let granted = (QoS::AtLeastOnce.into(), catalog.applied_index().into());
    stored.add_with_permanent(catalog, &reader, &filter, granted, BackfillSettings::default());
    monitoring.add(catalog, &reader, &filter, None, TopicOptions::default());
    let mut names = Vec::new();
    while !stored.is_empty() {
        names.extend(stored.look(catalog, &reader, Timestamp::default()).map(|it| it.name.to_string()));
        stored.advance(catalog, &reader);
    }
    while !monitoring.is_empty() {
        names.extend(monitoring.look(catalog, &reader).map(|it| it.name.to_string()));
        monitoring.advance(catalog, &reader);
    }
    names.sort();
    names
}

/// A subscription got only its first 10,000 states or monitoring messages.
#[test]
fn the_paced_readers_find_each_permitted_topic_once() {
    let mut fixture = homes(2_500);
    let patterns =
        ["$devices/[owner={id}]/state/#", "$monitoring/[owner={id}]/json", "$monitoring/[owner=dora]/json"];
    set_rules(&mut fixture, vec![rule("user", &[], &patterns)]);
    for _ in ["scan", "index"] {
        let read = |reader, filter| read_paced(&fixture.catalog, reader, filter);
        assert_eq!(read("dora", STATES), ["$devices/pump-1/state", "$devices/pump/state"]);
        assert_eq!(read("dora", "$monitoring/+/json"), ["$monitoring/pump-1/json", "$monitoring/pump/json"]);
        assert_eq!(read("user7", "$monitoring/#").len(), 3);
        assert_eq!(read("r", STATES).len(), 2_502);
        assert_eq!(read("r", "devices/pump/state"), ["devices/pump/state"]);
        assert_eq!(read("r", "$monitoring/pump/json"), ["$monitoring/pump/json"]);
        assert_eq!(read("r", "$monitoring/+/json"), [""; 0], "no device has connected");
        assert_eq!(read("lamp7", STATES), [""; 0]);
        finish_index(&mut fixture);
    }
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

#[test]
fn the_will_of_a_former_owner_is_refused_after_its_node_fails() {
    for (owner, fate) in [("dora", "published"), ("erin", "refused")] {
        let mut fixture = homes(0);
        set_rules(&mut fixture, vec![rule("user", &["$devices/[owner={id}]/commands/app"], &[])]);
        let opening = open(&fixture, id(2, 0), "dora", "tablet");
        fixture.admit(OpenSession { will: will("$devices/pump/commands/app", 0), ..opening });
        sell(&mut fixture, "pump", owner);
        reload(&mut fixture);
        fixture.register(2, None);
        fixture.tick(5);
        assert_eq!(fixture.fates(), [fate]);
    }
}

#[test]
fn a_service_shares_no_session_with_the_backend_and_keeps_its_type_in_a_snapshot() {
    let mut fixture = keeping();
    fixture
        .done(Change::CreateDevice(CreateDevice { device_type: DeviceType::Service, ..device("dash", "r") }));
    fixture.done(add_password("dash", "p"));
    let sessions = [(1, "r"), (2, "dash")].map(|(node, username)| {
        let session = fixture.resume(id(node, 0), username, "worker", 0);
        fixture
            .change(id(node, 0), &[("$share/workers/$devices/+/events", QoS::AtLeastOnce)], &[], 9)
            .unwrap();
        session
    });
    reload(&mut fixture);
    let types = sessions.map(|it| fixture.catalog.session(it).unwrap().device_type);
    assert_eq!(types, [DeviceType::Device, DeviceType::Service]);
    assert_eq!(fixture.catalog.shared_subscription_count(), 2);
    for group in fixture.catalog.shared_subscriptions() {
        assert_eq!(group.members.len(), 1);
        assert_eq!(group.session.device_type, fixture.catalog.type_of(&group.session.principal));
    }
}

#[test]
fn queued_messages_of_a_deleted_device_reach_only_readers_without_a_condition() {
    let mut fixture = homes(0);
    set_rules(&mut fixture, vec![rule("user", &[], &["$devices/[owner={id}]/state", "$devices/+/events"])]);
    let topics = ["$devices/pump/state", "$devices/pump/events"];
    assert_eq!(topics.map(|it| may_read(&fixture, "dora", it)), [true, true]);
    fixture.done(Change::DeleteDevice { id: DeviceId::new("pump") });
    assert_eq!(topics.map(|it| may_read(&fixture, "dora", it)), [false, true]);
}

#[test]
fn a_reused_name_inherits_devices_only_through_a_condition_on_the_name() {
    let mut fixture = fixture();
    add_lamp(&mut fixture, "by-name", "erin");
    add_lamp(&mut fixture, "by-id", "first");
    let patterns = ["$devices/[owner={name}]/state", "$devices/[owner={id}]/state"];
    set_rules(&mut fixture, vec![rule("user", &[], &patterns)]);
    for (user, expected) in [("first", [true, true]), ("second", [true, false])] {
        let erin = CreateDevice { device_type: DeviceType::User, name: "erin".into(), ..device(user, "r") };
        fixture.done(Change::CreateDevice(erin));
        let topics = ["$devices/by-name/state", "$devices/by-id/state"];
        assert_eq!(topics.map(|it| may_read(&fixture, user, it)), expected, "{user}");
        fixture.done(Change::DeleteDevice { id: DeviceId::new(user) });
    }
}

/// An owner's app with `events/#` received the replies to support's calls.
#[test]
fn only_a_pattern_that_spells_out_replies_grants_them() {
    let mut fixture = homes(0);
    let (replies, command) = ("$devices/pump/events/replies/7", "$lifecycle/pump/command");
    let topics = [replies, "$devices/pump/events/replies/7/failed", command];
    for device in ["+", "pump", "[owner={id}]"] {
        for kind in ["events", "+"] {
            for tail in ["#", "+/#", "+/+", "+/7/failed", "replies/#"] {
                let pattern = format!("$devices/{device}/{kind}/{tail}");
                set_rules(&mut fixture, vec![rule("user", &[], &[&pattern])]);
                let is_named = tail.starts_with("replies");
                assert_eq!(
                    topics.map(|it| may_read(&fixture, "dora", it)),
                    [is_named, is_named, false],
                    "{pattern}"
                );
            }
        }
        for kind in ["#", "+", "command"] {
            let pattern = format!("$lifecycle/{device}/{kind}");
            set_rules(&mut fixture, vec![rule("user", &[], &[&pattern])]);
            assert_eq!(may_read(&fixture, "dora", command), kind == "command", "{pattern}");
            assert_eq!(
                may_read(&fixture, "dora", "$lifecycle/pump/connected"),
                kind != "command",
                "{pattern}"
            );
        }
    }
    let patterns = ["$devices/#", "$lifecycle/#", "$devices/+/events/replies/#"];
    for (count, has_replies) in [(2, false), (3, true)] {
        set_rules(&mut fixture, vec![rule("user", &[], &patterns[..count])]);
        assert_eq!(topics.map(|it| may_read(&fixture, "dora", it)), [has_replies, has_replies, false]);
        assert!(may_read(&fixture, "dora", "$devices/pump/events/door/replies"));
    }
}

#[test]
fn permissions_apply_before_the_limit_of_monitoring_messages() {
    let mut fixture = homes(3);
    set_rules(&mut fixture, vec![rule("user", &[], &["$monitoring/[owner={id}]/json"])]);
    let session = fixture.catalog.connection(id(1, 0)).unwrap();
    let found =
        fixture.catalog.monitored_by_application(session, "$monitoring/+/json", TopicOptions::default(), 2);
    assert_eq!(found, [DeviceId::new("pump"), DeviceId::new("pump-1")]);
}
