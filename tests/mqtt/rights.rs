//! Permissions on custom topics, granted by a registry's topic rules.

use rookery_harness::{
    client::{Client, Outcome},
    fixture::{Fixture, Role, unique_client_id},
    packet::Connect,
    rules::Rule,
    runtime::run,
};
use tonic::Code;

use crate::{expect_log, fixture};

/// Every device writes below `dt/` and reads below `do/`, each below its own name.
fn own_names() -> Rule {
    Rule::new(&["dt/{name}/#"], &["do/{name}/#"])
}

/// The fixture with devices that are called `pump-1` and `pump-2`, under these rules.
async fn pumps(rules: &[Rule]) -> Fixture<'static> {
    let fixture = fixture().await;
    for (role, name) in [(Role::D1, "pump-1"), (Role::D2, "pump-2")] {
        fixture.api.rename_device(fixture.entity(role), name).await.expect("the device is renamed");
    }
    set(&fixture, rules).await;
    fixture
}

async fn set(fixture: &Fixture<'_>, rules: &[Rule]) {
    fixture.api.set_rules(fixture.entity(Role::R), rules).await.expect("the rules are set");
}

async fn texts(client: &mut Client, count: usize) -> Vec<(String, String)> {
    let messages = client.receive_exactly(count).await;
    messages.iter().map(|message| (message.topic.clone(), message.text())).collect()
}

fn pair(topic: &str, text: &str) -> (String, String) {
    (topic.to_owned(), text.to_owned())
}

#[test]
fn devices_use_what_the_rules_give_them_and_the_registry_uses_all() {
    run(async {
        let fixture = pumps(&[own_names(), Rule::new(&["chat"], &["chat"])]).await;
        let mut registry = fixture.subscriber(Role::R, "#").await;
        let mut first = fixture.subscriber(Role::D1, "#").await;
        first.publish("dt/pump-1/temp", b"21").await;
        first.publish("chat", b"hello").await;
        // Read before the registry publishes: there is no order between publishers.
        assert_eq!(texts(&mut registry, 2).await, [pair("dt/pump-1/temp", "21"), pair("chat", "hello")]);
        registry.publish("do/pump-1/reboot", b"now").await;
        registry.publish("anything/else", b"x").await;
        let expected = [pair("chat", "hello"), pair("do/pump-1/reboot", "now")];
        assert_eq!(texts(&mut first, 2).await, expected, "its own message as well, as in plain MQTT");
        let expected = [pair("do/pump-1/reboot", "now"), pair("anything/else", "x")];
        assert_eq!(texts(&mut registry, 2).await, expected);
        let mut other = fixture.connect(Role::R2).await;
        assert_eq!(other.subscribe_one("chat").await, 0x80, "a registry without rules has no free topics");
        assert_eq!(other.try_publish("chat", b"x").await, Outcome::Closed);
    });
}

#[test]
fn a_device_reaches_nothing_of_another_by_any_name() {
    run(async {
        let fixture = pumps(&[own_names()]).await;
        fixture.api.behave_as_yandex(fixture.entity(Role::R)).await;
        let mut second = fixture.subscriber(Role::D2, "do/pump-2/#").await;
        let mut first = fixture.connect(Role::D1).await;
        for (filter, code) in [
            ("#", 1),
            ("+/+/#", 1),
            ("+/pump-2/reboot", 1),
            ("do/pump-2/#", 1),
            ("do/pump-2/reboot", 0x80),
            ("/#", 1),
            ("$devices/+/commands/#", 1),
            ("devices/+/#", 1),
            ("$share/g/do/pump-2/#", 1),
            ("$share/g/do/pump-2/reboot", 0x80),
        ] {
            assert_eq!(first.subscribe_one(filter).await, code, "{filter}");
        }
        assert_eq!(first.subscribe_one(&fixture.expand("devices/{D2}/commands")).await, 0x80);
        let mut registry = fixture.connect(Role::R).await;
        registry.publish("do/pump-2/reboot", b"second").await;
        registry.publish(&fixture.expand("devices/{D2}/commands"), b"second").await;
        registry.publish("do/pump-1/reboot", b"first").await;
        assert_eq!(texts(&mut second, 1).await, [pair("do/pump-2/reboot", "second")]);
        assert_eq!(texts(&mut first, 1).await, [pair("do/pump-1/reboot", "first")]);
        for topic in
            ["dt/pump-2/temp", "dt/pump-1", "dt", "do/pump-1/x", "devices/{D2}/events", "$dt/pump-1/x"]
        {
            let topic = fixture.expand(topic);
            let allowed = if topic == "dt/pump-1" { Outcome::Acknowledged } else { Outcome::Closed };
            let mut publisher = fixture.connect(Role::D1).await;
            assert_eq!(publisher.try_publish(&topic, b"x").await, allowed, "{topic}");
            let by_api = fixture.api.publish(fixture.entity(Role::D1), &topic, b"x").await;
            let expected = if allowed == Outcome::Closed { Some(Code::PermissionDenied) } else { None };
            assert_eq!(by_api.err().map(|status| status.code()), expected, "{topic}");
        }
    });
}

#[test]
fn a_will_is_held_to_the_rules_of_the_moment_in_which_it_fires() {
    run(async {
        let fixture = pumps(&[own_names()]).await;
        let mut registry = fixture.subscriber(Role::R, "#").await;
        let with_will = async |topic: &str| {
            let connect = Connect::new(&unique_client_id()).will(topic, b"gone", 1, false);
            fixture.connect_with(Role::D1, &connect).await
        };
        let in_vain = with_will("dt/pump-2/will").await;
        // Its owner is told before the device is lost.
        expect_log(&[
            "the last will cannot be published with the current permissions: publish to topic \"dt/pump-2/will\" not allowed",
        ]);
        in_vain.abort().await;
        expect_log(&["will dropped: publish to topic \"dt/pump-2/will\" not allowed"]);
        with_will("dt/pump-1/will").await.abort().await;
        assert_eq!(registry.receive().await.topic, "dt/pump-1/will");
        let armed = with_will("dt/pump-1/late").await;
        set(&fixture, &[Rule::new(&["other"], &[])]).await;
        armed.abort().await;
        expect_log(&["will dropped: publish to topic \"dt/pump-1/late\" not allowed"]);
        registry.expect_nothing().await;
    });
}

#[test]
fn values_that_would_be_wildcards_are_refused_and_an_absent_name_grants_nothing() {
    run(async {
        let fixture = fixture().await;
        set(&fixture, &[Rule::new(&["{name}/#"], &["{name}/#"])]).await;
        for name in ["+", "#", "a/b", "$x"] {
            let refused = fixture.api.rename_device(fixture.entity(Role::D1), name).await;
            assert_eq!(refused.expect_err("no such name").code(), Code::InvalidArgument, "{name}");
        }
        let mut nameless = fixture.subscriber(Role::D1, "#").await;
        let mut registry = fixture.connect(Role::R).await;
        registry.publish("/x", b"1").await;
        registry.publish("x", b"2").await;
        nameless.expect_nothing().await;
        assert_eq!(nameless.try_publish("/x", b"x").await, Outcome::Closed);
    });
}

#[test]
fn a_right_that_goes_and_comes_back_counts_for_connected_clients() {
    run(async {
        let rules = [own_names(), Rule::new(&["other"], &[])];
        let fixture = pumps(&rules).await;
        let mut device = fixture.subscriber(Role::D1, "do/#").await;
        let mut registry = fixture.subscriber(Role::R, "dt/#").await;
        device.publish("dt/pump-1/temp", b"1").await;
        registry.publish("do/pump-1/x", b"1").await;
        assert_eq!(texts(&mut device, 1).await, [pair("do/pump-1/x", "1")]);

        set(&fixture, &rules[1..]).await;
        registry.publish("do/pump-1/x", b"2").await;
        device.expect_nothing().await;
        let mut publisher = fixture.connect(Role::D1).await;
        assert_eq!(publisher.try_publish("dt/pump-1/temp", b"2").await, Outcome::Closed);

        set(&fixture, &rules).await;
        registry.publish("do/pump-1/x", b"3").await;
        assert_eq!(texts(&mut device, 1).await, [pair("do/pump-1/x", "3")], "without a new SUBSCRIBE");
        device.publish("dt/pump-1/temp", b"3").await;
        let expected = [pair("dt/pump-1/temp", "1"), pair("dt/pump-1/temp", "3")];
        assert_eq!(texts(&mut registry, 2).await, expected);

        fixture.api.rename_device(fixture.entity(Role::D1), "valve").await.expect("it is renamed");
        registry.publish("do/pump-1/x", b"4").await;
        registry.publish("do/valve/x", b"5").await;
        assert_eq!(texts(&mut device, 1).await, [pair("do/valve/x", "5")], "a new name counts at once");
        assert_eq!(
            device.try_publish("dt/pump-1/temp", b"6").await,
            Outcome::Closed,
            "the remembered route is stale"
        );
    });
}

#[test]
fn of_two_filters_that_overlap_one_ends_and_the_other_goes_on() {
    run(async {
        let fixture = pumps(&[own_names()]).await;
        let mut device = fixture.subscriber(Role::D1, "#").await;
        assert_eq!(device.subscribe(&[("do/#", 0)]).await, [0]);
        let mut registry = fixture.connect(Role::R).await;
        registry.publish("do/pump-1/x", b"both").await;
        let both = device.receive_exactly(1).await;
        assert_eq!((&*both[0].text(), both[0].quality), ("both", 1), "one copy, with the higher QoS");
        device.unsubscribe("#").await;
        registry.publish("do/pump-1/x", b"one").await;
        let one = device.receive_exactly(1).await;
        assert_eq!((&*one[0].text(), one[0].quality), ("one", 0));
        device.unsubscribe("do/#").await;
        registry.publish("do/pump-1/x", b"none").await;
        device.expect_nothing().await;
    });
}

#[test]
fn aliases_and_rules_that_hide_each_other_are_refused() {
    run(async {
        let fixture = pumps(&[own_names()]).await;
        let (device, registry) = (fixture.entity(Role::D2), fixture.entity(Role::R));
        let hides = fixture.api.set_aliases(device, &[("do/", "$devices/{id}/")]).await;
        let status = hides.expect_err("the alias would hide the rule");
        assert_eq!(status.code(), Code::AlreadyExists);
        assert!(status.message().contains("do/{name}/#"), "{status}");
        let hidden = fixture.api.set_rules(registry, &[Rule::new(&["temp/#"], &[])]).await;
        let status = hidden.expect_err("the alias hides the rule");
        assert_eq!(status.code(), Code::AlreadyExists);
        assert!(status.message().contains("\"temp\" of device"), "{status}");
    });
}

/// This many sessions follow new rules in the background.
#[test]
fn in_a_large_registry_a_right_goes_at_once_and_others_are_not_interrupted() {
    run(async {
        let rules = [Rule::new(&[], &["lasts"]), Rule::new(&[], &["goes"])];
        let fixture = pumps(&rules).await;
        let mut devices = Vec::new();
        for _ in 0..150 {
            devices.push(fixture.subscriber(Role::D1, "#").await);
        }
        let mut registry = fixture.connect(Role::R).await;
        set(&fixture, &rules[..1]).await;
        registry.publish("goes", b"1").await;
        registry.publish("lasts", b"2").await;
        for device in &mut devices {
            assert_eq!(texts(device, 1).await, [pair("lasts", "2")]);
        }
        set(&fixture, &rules).await;
        for _ in 0..1000 {
            registry.publish("goes", b"3").await;
            registry.publish("lasts", b"4").await;
            let mut served = 0;
            for device in &mut devices {
                while device.receive().await.topic == "goes" {
                    served += 1;
                }
            }
            if served == devices.len() {
                return;
            }
        }
        panic!("the right has not come back for all");
    });
}
