//! Running a fleet: twins, commands, search, and disabled devices.

use std::process::{Output, Stdio};

use rookery_harness::client::Client;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::{run, until};
use rookery_harness::tls::TlsOptions;
use serde_json::{Value, json};

use crate::messages::{listening, printed};
use crate::{Folder, field, id, keys, node, text};

const PASSWORD: &str = "Passw0rdForDevice";

/// A folder with the registry `plant` and its device `pump`, whose id is returned.
fn plant() -> (Folder, String) {
    let folder = Folder::new();
    folder.registry("plant");
    let pump = add_device(&folder, "pump", "site=riga");
    (folder, pump)
}

fn add_device(folder: &Folder, name: &str, labels: &str) -> String {
    let create = ["device", "create", name, "--registry-name", "plant"];
    id(&folder.json(&[&create[..], &["--labels", labels, "--password", PASSWORD]].concat()))
}

fn report(folder: &Folder, device: &str, state: &str) {
    folder.run(&["message", "publish", device, "-t", "$me/device/state", "-m", state]);
}

fn output(folder: &Folder, arguments: &[&str]) -> Output {
    folder.command(arguments).output().expect("the program starts")
}

/// The cells of a table, with its headings.
pub fn cells(table: &str) -> Vec<Vec<&str>> {
    let rows = table.lines().filter_map(|line| line.strip_circumfix('|', '|'));
    rows.map(|row| row.split('|').map(str::trim).collect()).collect()
}

async fn connected(device: &str) -> Client {
    Client::connected(node(), &TlsOptions::default(), &Connect::new(device).login(device, PASSWORD)).await
}

#[test]
fn a_twin_is_patched_and_comes_into_sync() {
    let (folder, pump) = plant();
    assert!(folder.run(&["twin", "get", "pump"]).ends_with("\nno config; offline\n"));
    folder.run(&["twin", "set", "pump", r#"{"interval": 30, "limits": {"bar": 3}, "old": 1}"#]);
    folder.run_with_input(&["twin", "set", "pump", "-"], "\u{feff}{\"old\": null}\r\n");
    report(&folder, "pump", r#"{"interval": 60, "limits": {"bar": 3}, "firmware": "2.0"}"#);
    let shown = folder.run(&["twin", "get", "pump"]);
    let expected = [
        ["KEY", "CONFIG", "STATE"],
        ["firmware", "", "\"2.0\""],
        ["interval", "30", "60"],
        ["limits.bar", "3", "3"],
    ];
    assert_eq!(cells(&shown), expected);
    assert!(shown.ends_with("\nnot in sync; offline\n"), "{shown}");
    assert_eq!(folder.json(&["twin", "get", "pump"])["difference"], json!({"interval": 30}));

    report(&folder, "pump", r#"{"interval": 30, "limits": {"bar": 3}}"#);
    let _device = run(connected(&pump));
    let shown = folder.run(&["twin", "get", &pump]);
    assert!(shown.ends_with("\nin sync; online\n"), "{shown}");
    folder.run(&["registry", "disable", "plant"]);
    // When a device was last seen is recorded a moment later.
    run(until("the twin says for how long", || {
        folder.run(&["twin", "get", &pump]).contains("\nin sync; offline for ")
    }));
}

#[test]
fn a_config_in_an_older_encoding_is_read_when_that_is_named() {
    let (folder, _) = plant();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.json");
    std::fs::write(&file, b"{\"unit\": \"\xb0C\"}").unwrap();
    let shown =
        folder.run(&["twin", "set", "pump", "-f", file.to_str().unwrap(), "--encoding", "windows-1252"]);
    assert!(shown.contains("°C"), "{shown}");
}

#[test]
fn a_twin_as_json_has_all_fields_and_the_digits_of_its_numbers() {
    let (folder, _) = plant();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("config.json");
    std::fs::write(&file, r#"{"big": 123456789012345678901234567890, "price": 2.10, "n": 30}"#).unwrap();
    folder.run(&["twin", "set", "pump", "--part", "tariff", "-f", file.to_str().unwrap()]);
    let shown = folder.run(&["twin", "get", "pump", "--part", "tariff", "--format", "json"]);
    let fields = "device_id part config config_version config_time state state_time difference in_sync state_error \
         unchanged";
    assert_eq!(keys(&shown).join(" "), fields);
    for part in
        ["\"big\": 123456789012345678901234567890,", "\"n\": 30,", "\"price\": 2.10\n", "\"state\": null"]
    {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert_eq!(folder.json(&["twin", "get", "pump"])["config"], Value::Null, "a part is a twin of its own");
}

#[test]
fn a_config_is_replaced_only_in_the_version_that_was_read() {
    let (folder, _) = plant();
    let version = folder.json(&["twin", "set", "pump", r#"{"a": 1}"#, "--if-version", "0"])["config_version"]
        .to_string();
    let error = folder.fail(&["twin", "set", "pump", r#"{"b": 2}"#, "--if-version", "0"]);
    assert!(error.contains("ABORTED"), "{error}");
    let twin = folder.json(&["twin", "set", "pump", r#"{"b": 2}"#, "--replace", "--if-version", &version]);
    assert_eq!(twin["config"], json!({"b": 2}));
    for wrong in ["{interval: 30}", "[1]", "30", ""] {
        let error = folder.fail(&["twin", "set", "pump", wrong]);
        assert!(error.contains("must be a JSON object such as"), "{wrong}: {error}");
    }
}

#[test]
fn commands_wait_and_are_replaced_listed_and_canceled() {
    let (folder, _) = plant();
    let said = folder.run(&["command", "send", "pump", "-m", "open", "--key", "valve", "--expires", "24h"]);
    assert!(said.starts_with("status: waiting\nid: "), "{said}");
    let second =
        id(&folder.json(&["command", "send", "pump", "-m", "shut", "--key", "valve", "--subtopic", "v"]));
    let list = folder.json(&["command", "list", "pump"]);
    assert_eq!((id(&list[0]), &list[0]["delivered_time"]), (second.clone(), &Value::Null));
    assert_eq!([field(&list[1], "status"), field(&list[1], "replaced_by")], ["canceled", &second]);
    let table = folder.run(&["command", "list", "pump"]);
    let row = &cells(&table)[1];
    assert_eq!([row[0], row[1], row[5], row[6]], [&second, "waiting", "v", "shut"]);

    let waited = output(&folder, &["command", "get", "pump", &second, "--wait", "1s"]);
    assert_eq!(waited.status.code(), Some(1));
    assert!(
        text(&waited.stdout).starts_with("status: waiting\n")
            && text(&waited.stderr).contains("is still pending")
    );
    assert!(folder.run(&["command", "cancel", "pump", &second]).starts_with("status: canceled\n"));
    assert!(folder.fail(&["command", "cancel", "pump", &second]).contains("FAILED_PRECONDITION"));
    assert!(folder.run(&["command", "get", "pump", &second]).contains("payload: shut\n"));

    let expired = output(&folder, &["command", "send", "pump", "-m", "x", "--expires", "1s", "--wait", "1m"]);
    assert_eq!(expired.status.code(), Some(1));
    assert!(text(&expired.stdout).starts_with("status: expired\n"), "{expired:?}");
}

#[test]
fn the_reply_decides_the_exit_code_and_cannot_command_the_terminal() {
    let (folder, pump) = plant();
    let mut device = run(connected(&pump));
    run(device.subscribe(&[("$me/device/commands/#", 1)]));
    let cases: [(&str, &[u8], i32, [&str; 2]); 2] = [
        ("", b"3 bar\x1b[2J", 0, ["status: succeeded\n", "reply: \"3 bar\\u001b[2J\"\n"]),
        ("/failed", b"\xff\x00", 1, ["status: failed\n", "reply_base64: /wA=\n"]),
    ];
    for (suffix, reply, code, [first, last]) in cases {
        let mut send =
            folder.command(&["command", "send", "pump", "-m", "pressure", "--reply", "--wait", "1m"]);
        let sender = send.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let command = run(device.receive());
        let id = command.topic.rsplit('/').next().unwrap();
        run(device.publish(&format!("$me/device/events/replies/{id}{suffix}"), reply));
        let output = sender.wait_with_output().unwrap();
        let said = text(&output.stdout);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(said.starts_with(first) && said.contains(id) && said.ends_with(last), "{said}");
    }
}

#[test]
fn a_publish_to_a_sleeping_device_is_lost_with_a_hint_unless_there_is_a_mailbox() {
    let (folder, pump) = plant();
    let topic = format!("$devices/{pump}/commands");
    let publish = ["message", "publish", "plant", "-t", &topic, "-m", "reboot"];
    assert!(text(&output(&folder, &publish).stderr).contains("rookery command send"));
    assert_eq!(folder.json(&["registry", "update", "plant", "--mailbox", "36h"])["mailbox"], "36h");
    assert_eq!(text(&output(&folder, &publish).stderr), "");
    assert_eq!(folder.json(&["command", "list", "pump"])[0]["status"], "waiting");
    assert_eq!(folder.json(&["registry", "update", "plant", "--mailbox", "0"]).get("mailbox"), None);
    folder.run(&["registry", "create", "other", "--mailbox", "90m"]);
    assert_eq!(folder.json(&["registry", "get", "other"])["mailbox"], "90m");
}

#[test]
fn what_a_device_is_sent_and_has_stored_is_shown_by_its_name() {
    let (folder, pump) = plant();
    add_device(&folder, "fan", "site=oslo");
    let view = listening(folder.command(&["message", "follow", "pump", "--count", "2"]), "following\n");
    folder.run(&["command", "send", "fan", "-m", "not for the pump"]);
    folder.run(&["command", "send", "pump", "-m", "reboot"]);
    folder.run(&["twin", "set", "pump", r#"{"a":1}"#]);
    assert_eq!(printed(view), "reboot\n{\"a\":1}\n");
    assert_eq!(folder.json(&["command", "list", "pump"])[0]["attempts"], 0, "a view is not the device");
    assert_eq!(output(&folder, &["message", "follow", "plant"]).status.code(), Some(2));

    report(&folder, "fan", "{}");
    let stored = folder.json(&["message", "list", "pump"]);
    assert_eq!(stored.as_array().unwrap().len(), 1, "{stored}");
    assert_eq!(stored[0]["topic"], format!("$devices/{pump}/config"));
}

#[test]
fn devices_are_found_and_counted_by_expressions() {
    let (folder, pump) = plant();
    report(&folder, "pump", r#"{"firmware": "2.1", "bar": 4}"#);
    for (name, site, bar) in
        [("fan", "site=riga", "1"), ("lamp", "site=riga", "\"low\""), ("door", "site=oslo", "2")]
    {
        add_device(&folder, name, site);
        report(&folder, name, &format!(r#"{{"firmware": "2.0", "bar": {bar}}}"#));
    }
    let find = |rest: &[&'static str]| [&["device", "find", "--registry-name", "plant"], rest].concat();
    let count = find(&["--where", "device.labels.site == \"riga\"", "--count-by", "state.firmware"]);
    assert_eq!(cells(&folder.run(&count)), [["VALUE", "DEVICES"], ["2.0", "2"], ["2.1", "1"]]);
    assert_eq!(folder.json(&count)[0], json!({"value": "2.0", "devices": 2}));

    let found = output(&folder, &find(&["--where", "state.bar > 3"]));
    let (table, said) = (text(&found.stdout), text(&found.stderr));
    assert_eq!(cells(&table)[1..].iter().map(|row| row[0]).collect::<Vec<_>>(), [&pump]);
    assert!(said.starts_with("note: skipped 1 device for which the expression failed"), "{said}");
    assert!(folder.fail(&find(&["--where", "state.bar >"])).contains("INVALID_ARGUMENT"));
}

#[test]
fn a_disabled_device_is_shown_as_such_and_stays_out_until_it_is_enabled() {
    let (folder, pump) = plant();
    let find = ["device", "find", "pump", "--registry-name", "plant"];
    let mut device = run(connected(&pump));
    assert_eq!(folder.json(&["device", "disable", "pump"]), json!({"device_id": pump, "disabled": true}));
    run(device.expect_closed());
    assert!(folder.run(&["device", "get", "pump"]).ends_with("\ndisabled: true\n"));
    let table = folder.run(&find);
    assert_eq!(cells(&table).iter().map(|row| row[5]).collect::<Vec<_>>(), ["DISABLED", "true"]);

    folder.run(&["device", "enable", "pump"]);
    assert_eq!(folder.json(&["device", "get", "pump"]).get("disabled"), None);
    assert!(!folder.run(&find).contains("DISABLED"));
    run(connected(&pump));
}
