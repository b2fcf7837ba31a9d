//! Shared subscriptions with third-party clients.

use rookery_harness::{fixture::Role, runtime::run};

use crate::{
    exchange::{Credential, run_script},
    fixture,
    mosquitto::{Subscriber, arguments, publish_with},
    persistence::{mqttjs_sleeps, plan},
};

#[test]
fn two_mosquitto_subs_take_turns_at_the_events_of_a_fleet() {
    let fixture = run(fixture());
    let [device, registry] =
        [Role::D1, Role::R].map(|role| run(arguments(&fixture, role, Credential::Password)));
    let filter = "$share/workers/$devices/+/events/#";
    let workers = ["mqttv311", "mqttv5"]
        .map(|version| Subscriber::start(&registry, filter, 2, &["-q", "1", "-V", version]));
    for text in ["1", "2", "3", "4"] {
        publish_with(&device, &["-t", "$me/device/events", "-m", text]);
    }
    let prefix = fixture.expand("$devices/{D1}/events ");
    for (worker, expected) in workers.into_iter().zip([["1", "3"], ["2", "4"]]) {
        let lines = worker.finish().all();
        assert_eq!(lines.iter().filter_map(|line| line.strip_prefix(&prefix)).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn workers_with_paho_take_over_from_each_other() {
    for protocol_level in [4, 5] {
        run_script("persistence/paho_workers.py", &plan(protocol_level));
    }
}

#[test]
fn mqttjs_gets_what_its_group_has_missed() {
    mqttjs_sleeps("$share/workers/plant/+", 1);
}
