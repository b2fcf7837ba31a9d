//! A source that is imported again, and a second source in one registry.

use rookery_harness::client::Client;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::run;
use serde_json::json;

use super::aws_evaluator::ACCOUNT;
use super::{HASH, Migration, node, rights};
use crate::PASSWORD;

const MOSQUITTO: &str = "mosquitto --passwords passwd --acl acl";

/// The files of a broker whose users may each publish to one filter, or to none.
fn broker(migration: &Migration, users: &[(&str, &str)]) {
    migration.write("passwd", &users.iter().map(|(user, _)| format!("{user}:{HASH}\n")).collect::<String>());
    let users = users.iter().filter(|(_, topic)| !topic.is_empty());
    migration.write(
        "acl",
        &users.map(|(user, topic)| format!("user {user}\ntopic write {topic}\n")).collect::<String>(),
    );
}

fn publishes(device: &str) -> String {
    rights(device).publish.into_iter().map(|right| right.pattern).collect::<Vec<_>>().join(" ")
}

fn logs_in(login: &str, password: &str) -> bool {
    run(async {
        Client::tcp(node().address("mqtt")).await.connect(&Connect::new("c").login(login, password)).await
            == 0
    })
}

/// Imports, and returns why `apply` refuses that.
fn refusal(migration: &Migration, source: &str) -> String {
    migration.must(&format!("import {source} --overwrite"));
    let (code, _, complaint) = migration.run("apply -f fleet");
    assert_eq!(code, 1, "{complaint}");
    complaint
}

#[test]
fn rights_that_the_source_has_taken_away_are_gone() {
    let migration = Migration::new("again");
    broker(&migration, &[("desk-1", "gate"), ("desk-2", "gate"), ("desk-3", "gate"), ("desk-4", "x")]);
    migration.import("mosquitto --passwords passwd");
    assert_eq!(publishes("desk-4"), "#");
    migration.import(MOSQUITTO);
    assert_eq!(migration.must("apply -f fleet"), "nothing changes: 5 are up to date\n");
    broker(&migration, &[("desk-1", "gate"), ("desk-2", "gate"), ("desk-3", ""), ("desk-4", "y")]);
    migration.import(MOSQUITTO);
    assert_eq!(["desk-1", "desk-3", "desk-4"].map(publishes), ["gate", "", "y"]);

    broker(&migration, &[("desk-1", "")]);
    let complaint = refusal(&migration, MOSQUITTO);
    assert!(complaint.contains("lacks 3 devices") && complaint.contains("desk-2"), "{complaint}");
    migration.must("apply -f fleet --prune");
    assert_eq!((publishes("desk-1").as_str(), migration.devices().len()), ("", 1));
}

#[test]
fn two_sources_share_a_registry() {
    let migration = Migration::new("two-sources");
    let first = [("sensor-1", "weather/#"), ("sensor-2", "weather/#"), ("sensor-3", "x")];
    broker(&migration, &first);
    migration.import(MOSQUITTO);
    broker(&migration, &[("panel-1", "gate/#"), ("panel-2", "gate/#")]);
    assert!(refusal(&migration, MOSQUITTO).contains("--source NAME"));
    migration.import(&format!("{MOSQUITTO} --source hall"));
    migration.must("apply -f fleet --prune");
    assert_eq!(["sensor-1", "sensor-3", "panel-1"].map(publishes), ["weather/#", "x", "gate/#"]);
    assert!(logs_in("sensor-1", PASSWORD));

    broker(&migration, &[first[0], first[1], first[2], ("panel-1", "x")]);
    assert!(refusal(&migration, MOSQUITTO).contains("panel-1 was imported from \"hall\""));
    broker(&migration, &first);
    migration.must("registry rule add --registry-name fleet --publish everywhere");
    assert!(refusal(&migration, MOSQUITTO).contains("gives sensor-1 permissions that the file does not"));
}

#[test]
fn a_changed_password_replaces_the_earlier_one_of_its_source_only() {
    let migration = Migration::new("passwords");
    broker(&migration, &[("lock-1", "gate")]);
    migration.import(MOSQUITTO);
    for password in ["Spring-Password-1", "Autumn-Password-2"] {
        migration.write("t.csv", &format!("id,password,label.site\nlock-1,{password},riga\n"));
        migration.import("csv t.csv");
    }
    assert_eq!(
        [PASSWORD, "Autumn-Password-2", "Spring-Password-1"].map(|it| logs_in("lock-1", it)),
        [true, true, false]
    );
    assert_eq!(publishes("lock-1"), "gate", "a table keeps the labels that rules need");
    migration.must("import csv t.csv --overwrite");
    assert_eq!(migration.must("apply -f fleet"), "nothing changes: 2 are up to date\n");

    migration.write("passwd", "");
    assert!(refusal(&migration, MOSQUITTO).contains("lock-1 has a password that the source does not have"));
    migration.write("passwd", &format!("lock-1:{}\n", HASH.replace("$101$", "$102$")));
    migration.import(MOSQUITTO);
    assert_eq!([PASSWORD, "Autumn-Password-2"].map(|it| logs_in("lock-1", it)), [false, true]);
    assert_eq!(migration.devices()[0]["labels"]["site"], "riga");

    // With `--prune`, the replaced password stayed valid unless `source.complete` had `passwords`.
    migration.write("t.csv", "id,password,label.site\nlock-1,Winter-Password-3,riga\n");
    migration.must("import csv t.csv --overwrite");
    let (file, kind) = (migration.read("fleet/fleet.yaml"), "        - passwords\n");
    assert!(file.contains(kind), "{file}");
    migration.write("fleet/fleet.yaml", &file.replace(kind, ""));
    migration.must("apply -f fleet --prune");
    assert_eq!(["Autumn-Password-2", "Winter-Password-3"].map(|it| logs_in("lock-1", it)), [false, true]);
    assert!(migration.must("device password list --device-id lock-1").contains("imported-mosquitto-"));
}

#[test]
fn a_certificate_that_was_revoked_meanwhile_does_not_stay() {
    let (migration, id) = (Migration::new("revoked"), "7e".repeat(32));
    migration.write("aws/things.json", r#"{"things": [{"thingName": "pump-1"}]}"#);
    migration.write(
        "aws/principals-pump-1.json",
        &json!({"principals": [format!("{ACCOUNT}cert/{id}")]}).to_string(),
    );
    let (code, _, complaint) = migration.run("import aws aws");
    assert!(code == 1 && complaint.contains("--accept unknown-certificates"), "{complaint}");
    let report = migration.import("aws aws --accept unknown-certificates");
    assert!(report.contains("whose status is not in the export: 1"));
    migration.write(
        "aws/c.json",
        &json!({"certificates": [{"certificateId": id, "status": "REVOKED"}]}).to_string(),
    );
    let complaint = refusal(&migration, "aws aws --generate-passwords");
    assert!(complaint.contains("pump-1 has a certificate that the source does not have"), "{complaint}");
    migration.must("apply -f fleet --prune --secrets-out secrets.csv");
    let device = &migration.devices()[0];
    assert!(device["certificates"].is_null() && device["passwords"].is_null(), "{device}");
}

#[test]
fn only_a_new_registry_gets_the_topic_settings_of_an_import() {
    let settings = |migration: &Migration| {
        let registry = migration.must("registry get fleet");
        ["private_monitoring: true", "strict_topics: true"].map(|line| registry.contains(line))
    };
    let new = Migration::new("settings-new");
    broker(&new, &[("van-1", "registries/x")]);
    new.import(MOSQUITTO);
    assert_eq!((settings(&new), publishes("van-1").as_str()), ([true; 2], "registries/x"));
    new.must("registry update fleet --private-monitoring=false");
    new.import(MOSQUITTO);
    assert_eq!((settings(&new), publishes("van-1").as_str()), ([false, true], "registries/x"));

    let old = Migration::new("settings-old");
    old.must("registry create fleet --private-monitoring=false --strict-topics=false");
    broker(&old, &[("van-2", "registries/x"), ("van-3", "gate")]);
    old.must(&format!("import {MOSQUITTO}"));
    let (code, _, warnings) = old.run("apply -f fleet");
    assert!(code == 0 && warnings.contains("update fleet --strict-topics"), "{warnings}");
    assert!(warnings.contains("\"registries/x\" do not apply"), "{warnings}");
    assert_eq!(
        (settings(&old), ["van-2", "van-3"].map(publishes)),
        ([false; 2], ["", "gate"].map(String::from))
    );
    old.must("registry update fleet --strict-topics");
    old.must("apply -f fleet");
    assert_eq!(publishes("van-2"), "registries/x");
}

/// `apply --prune` deleted the device that the import had recommended, which locked all anonymous clients out.
#[test]
fn pruning_keeps_the_devices_that_the_printed_commands_add() {
    let migration = Migration::new("again-anonymous");
    migration.write("passwd", &format!("lobby-1:{HASH}\n"));
    migration.write("mosquitto.conf", "listener 1883\nallow_anonymous true\npassword_file passwd\n");
    let report = migration.import("mosquitto --conf mosquitto.conf");
    let commands = report.lines().filter_map(|line| line.strip_prefix("    rookery "));
    for command in commands.filter(|command| !command.starts_with("serve")) {
        let command = command
            .replace(" ID", " lobby-2")
            .replace(" < anonymous.password", "")
            .replace("--read-password", &format!("--password {PASSWORD}"));
        migration.must(&command.replace('\'', ""));
    }
    migration.must("apply -f fleet --prune");
    for id in ["anonymous", "lobby-2"] {
        assert!(logs_in(id, PASSWORD));
        assert_eq!(publishes(id), "#");
    }
}

/// Users from a table could read each other's addresses.
#[test]
fn a_table_comes_with_the_commands_for_its_source() {
    let migration = Migration::new("table-private");
    migration.write(
        "users.csv",
        &format!("id,password_hash\ntenant-a,{}\n", HASH.replace("$7$", "PBKDF2$sha512$")),
    );
    let (_, _, terminal) = migration.run("import csv users.csv");
    let report = migration.read("fleet/report.md");
    // The terminal showed this for every table, including a command that turns two safe defaults off.
    for advice in ["payload_bytes_max = 4194304", "is_superuser", "--strict-topics=false"] {
        assert!(report.contains(advice) && !terminal.contains(advice), "{advice}: {terminal}");
    }
    assert!(terminal.contains("see report.md"), "{terminal}");
    migration.must("apply -f fleet");
    assert!(logs_in("tenant-a", PASSWORD));
    assert!(!migration.must("export --only-folder table-private").contains(": false"));
    for command in report.lines().filter_map(|line| line.strip_prefix("    rookery ")) {
        migration.must(command);
    }
    // Applying the import again keeps the settings.
    migration.must("apply -f fleet");
    let exported = migration.must("export --only-folder table-private");
    for setting in ["private_monitoring: true", "strict_topics: false", "refused_publish: drop"] {
        assert!(exported.contains(setting), "{exported}");
    }
}
