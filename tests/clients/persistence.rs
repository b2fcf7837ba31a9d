//! Third-party clients and our own receive the messages queued while they were offline.

use std::{path::Path, process::Command};

use rookery_harness::{
    fixture::{Fixture, PASSWORD, Role},
    runtime::run,
    script::{self, Printed},
};
use serde_json::{Value, json};

use crate::{
    binary,
    exchange::{Credential, run_program, run_script},
    fixture,
    mosquitto::{arguments, publish_with},
};

const FILTER: &str = "$devices/+/events";

/// Publishes messages for an offline backend.
fn publish(fixture: &Fixture<'_>, texts: &[&str]) {
    run(async {
        let mut device = fixture.connect(Role::D1).await;
        for text in texts {
            device.publish("$me/device/events", text.as_bytes()).await;
        }
    });
}

#[test]
fn mosquitto_sub_with_c_gets_what_it_has_missed() {
    let fixture = run(fixture());
    let [device, registry] =
        [Role::D1, Role::R].map(|role| run(arguments(&fixture, role, Credential::Password)));
    for (version, quality) in
        ["mqttv31", "mqttv311", "mqttv5"].into_iter().flat_map(|it| [(it, "1"), (it, "2")])
    {
        let name = format!("{version}-{quality}");
        let subscribe = |until: &[&str]| {
            let mut command = Command::new("mosquitto_sub");
            command.args(["-c", "-i", &name, "-V", version, "-q", quality, "-W", "60", "-t", FILTER]);
            script::finish(command.args(until).args(&registry), "").output
        };
        assert_eq!(subscribe(&["-E"]), "");
        for text in ["1", "2", "3"] {
            publish_with(
                &device,
                &["-c", "-i", "meter", "-V", version, "-q", quality, "-t", "$me/device/events", "-m", text],
            );
        }
        assert_eq!(subscribe(&["-C", "3"]), "1\n2\n3\n", "{name}");
    }
}

/// A broker's login, and a version of MQTT by its number in CONNECT.
pub fn plan(protocol_level: u8) -> Value {
    run(async {
        let fixture = fixture().await;
        fixture.api.add_password(fixture.entity(Role::B), PASSWORD).await.expect("the password is added");
        json!({
            "protocol_level": protocol_level,
            "port": fixture.node.address("mqtts").port(),
            "ca": fixture.node.ca_path(),
            "id": fixture.id(Role::B),
            "password": PASSWORD,
        })
    })
}

#[test]
fn paho_gets_what_it_has_missed() {
    for protocol_level in [4, 5] {
        run_script("persistence/paho_sleeper.py", &plan(protocol_level));
    }
}

#[test]
fn mqttjs_gets_what_it_has_missed() {
    for quality in [1, 2] {
        mqttjs_sleeps("plant/+", quality);
    }
}

/// MQTT.js subscribes, sleeps and returns, in both versions.
pub fn mqttjs_sleeps(filter: &str, quality: u8) {
    for mut plan in [4, 5].map(plan) {
        (plan["filter"], plan["qos"]) = (filter.into(), quality.into());
        run_program(Path::new("node"), "persistence/mqttjs.js", &plan);
    }
}

/// Runs `rookery mqtt` as the registry.
fn built_in(fixture: &Fixture<'_>, arguments: &[&str]) -> Printed {
    let certificate = run(fixture.certificate(Role::R));
    let mut command = Command::new(binary());
    command.env_clear().arg("mqtt").args(arguments);
    command.arg("--server").arg(fixture.node.address("mqtts").to_string());
    command.arg("--ca-file").arg(fixture.node.ca_path());
    script::finish(command.arg("--cert").arg(&certificate.path).arg("--key").arg(&certificate.key_path), "")
}

#[test]
fn the_built_in_client_gets_what_it_has_missed() {
    let fixture = run(fixture());
    // The stored state ends the first command, which so has subscribed for sure.
    run(async { fixture.connect(Role::D1).await.publish("$me/device/state", b"on").await });
    for version in ["3.1.1", "5"] {
        let session = ["--client-id", version, "--mqtt-version", version, "--persistent"];
        let command = |arguments: &[&str]| built_in(&fixture, &[arguments, &session].concat());
        let first = command(&["subscribe", "-t", FILTER, "-t", "$devices/+/state", "--count", "1"]);
        assert_eq!((first.output.as_str(), first.errors.as_str()), ("on\n", "subscribed\n"));
        publish(&fixture, &["1", "2", "3"]);
        assert_eq!(command(&["subscribe", "-t", FILTER, "--count", "2"]).output, "1\n2\n");
        // Neither what was not printed nor what a publisher was sent is lost.
        command(&["publish", "-t", "$me/registry/commands", "-m", "x", "-q", "1"]);
        publish(&fixture, &["4"]);
        assert_eq!(command(&["subscribe", "-t", FILTER, "--count", "2"]).output, "3\n4\n");
    }
}

#[test]
fn the_built_in_client_says_when_it_gets_less_of_a_session_than_it_wants() {
    let fixture = run(fixture());
    let note = |more: &[&str]| {
        let publish = ["publish", "-t", "$me/registry/config", "-m", "x", "--client-id", "archive", "-c"];
        built_in(&fixture, &[&publish, more].concat()).errors
    };
    assert_eq!(note(&[]) + &note(&["-x", "12h"]), "");
    assert!(
        note(&["-x", "30d"])
            .starts_with("note: the server keeps the session for 7d only; see `session_expiry`")
    );
    run(fixture.api.set_session_expiry(fixture.entity(Role::R), 0));
    assert!(note(&[]).starts_with("note: the server keeps no session; see `session_expiry`"));
}
