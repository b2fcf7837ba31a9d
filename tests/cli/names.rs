//! Chosen IDs, and names wherever an ID is expected.

use std::fs;
use std::process::{Output, Stdio};
use std::time::Duration;

use rookery_harness::cluster::holds_within;
use rookery_harness::{janitor, ops};

use crate::{Folder, bare, failed, field, id, node, text, unique};

const WAIT: Duration = Duration::from_secs(60);
const PASSWORD: &str = "Correct-Horse-9";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs `rookery mqtt` without a token, so that the username is sent as written.
fn mqtt(line: &str) -> Output {
    let mut command = bare(&words(&format!("mqtt {line} --server {}", node().address("mqtts"))));
    command.env("ROOKERY_CA_FILE", node().ca_path()).output().expect("the program starts")
}

fn until_printed(folder: &Folder, line: &str, wanted: &str) {
    let printed = || folder.run(&words(line));
    assert!(holds_within(WAIT, || printed().contains(wanted)), "{wanted}: {}", printed());
}

fn apply(folder: &Folder, yaml: &str) -> Output {
    let directory = janitor::new_directory("names");
    fs::write(directory.join("fleet.yaml"), yaml).expect("the directory is writable");
    fs::write(directory.join("request.pem"), "no certificate").expect("the directory is writable");
    folder.command(&words("apply -f fleet.yaml")).current_dir(directory).output().expect("the program starts")
}

#[test]
fn a_chosen_id_is_the_username_and_must_be_valid_and_unique() {
    let folder = Folder::new();
    for (create, topic) in [
        ("registry create plant", "$me/registry/commands"),
        ("device create pump --registry plant", "$me/device/events"),
        ("broker create bus", "any/topic"),
    ] {
        let chosen = unique("AA:BB");
        assert!(folder.fail(&words(&format!("{create} --id a/b"))).contains("(got \"a/b\")"));
        assert_eq!(
            id(&folder.json(&words(&format!("{create} --id {chosen} --password {PASSWORD}")))),
            chosen
        );
        let published = mqtt(&format!("publish -u {chosen} -P {PASSWORD} -t {topic} -m 1 -q 1"));
        assert!(published.status.success(), "{}", text(&published.stderr));
        assert!(folder.fail(&["broker", "create", "other", "--id", &chosen]).contains("ALREADY_EXISTS"));
    }
}

#[test]
fn owners_are_positional_and_the_flags_still_work() {
    let folder = Folder::new();
    folder.registry("plant");
    folder.run(&words("device create pump --registry plant"));
    let password = id(&folder.json(&words("device password add pump --generate-password")));
    for line in ["device password list pump", "device password list --device-name pump"] {
        assert_eq!(id(&folder.json(&words(line))[0]), password);
    }
    for line in ["device get --id pump", "device password list --device-id pump"] {
        assert!(folder.fail(&words(line)).contains("pump is a name; its ID is are"), "{line}");
    }
    folder.run(&words("registry acl add plant --publish a/#"));
    folder.run(&words("registry rule add plant --publish b/#"));
    folder.run(&words("registry rule remove plant 1"));
    assert_eq!(folder.json(&words("registry rule list plant"))["rules"][0]["publish"][0], "b/#");
    folder.run(&words("certificate list plant --expires-within 30d"));
    for line in
        ["registry rule remove 1", "registry rule remove plant 0", "device password list a --device-id b"]
    {
        let output = folder.command(&words(line)).output().expect("the program starts");
        assert_eq!(output.status.code(), Some(2), "{line}");
    }
}

#[test]
fn list_and_why_show_who_is_online() {
    let folder = Folder::new();
    for (kind, name, topic) in [("registry", "plant", "$devices/+/events"), ("broker", "bus", "#")] {
        let username = id(&folder.json(&[kind, "create", name]));
        let why = format!("{kind} why {name}");
        assert_eq!(field(&folder.json(&words(&why)), "reason"), "NO_CREDENTIAL");
        folder.run(&[kind, "password", "add", name, "--password", PASSWORD]);
        failed(&mqtt(&format!("publish -u {username} -P wrong -t t -m 1")));
        until_printed(&folder, &why, "was rejected: wrong password");
        while_subscribed(&folder, name, topic, || {
            until_printed(&folder, &why, "The backend has been online")
        });
        until_printed(&folder, &format!("{why} -o json"), "DISCONNECTED");
    }
    for name in ["a", "b"] {
        folder.run(&["device", "create", name, "--registry", "plant", "--password", PASSWORD]);
    }
    while_subscribed(&folder, "a", "$me/device/commands", || {
        until_printed(&folder, "device why a", "has been online");
        for line in ["device list --status", "device list plant --status"] {
            let devices = folder.json(&words(line));
            let online: Vec<_> =
                devices.as_array().expect("a list").iter().map(|it| it["online"] == true).collect();
            assert_eq!(online, [true, false]);
        }
    });
}

fn while_subscribed(folder: &Folder, name: &str, topic: &str, check: impl FnOnce()) {
    let mut command = folder.command(&["mqtt", "subscribe", "-u", name, "-P", PASSWORD, "-t", topic]);
    let mut client = command.stderr(Stdio::null()).spawn().expect("the program starts");
    check();
    client.kill().expect("the client is running");
    client.wait().expect("the client exits");
}

#[test]
fn a_name_is_resolved_by_the_api_and_explained_after_mqtt_rejects_it() {
    let folder = Folder::new();
    let name = unique("pump");
    let registry = id(&folder.json(&["registry", "create", "plant", "--password", PASSWORD]));
    let device =
        id(&folder.json(&["device", "create", &name, "--registry", "plant", "--password", PASSWORD]));
    folder.run(&words(&format!("message publish {name} -t $devices/{name}/state -m fast")));
    until_printed(
        &folder,
        &format!("message list plant -t $devices/{name}/#"),
        &format!("$devices/{device}/state"),
    );
    until_printed(&folder, &format!("message follow plant -t $devices/{name}/state --count 1"), "fast");

    let hint = format!("{name} is a name; its ID is {device}.");
    failed(&mqtt(&format!("publish -u {name} -P {PASSWORD} -t t -m 1")));
    until_printed(&folder, &format!("device why {name}"), &hint);
    until_printed(&folder, "refused", &hint);
    failed(&mqtt(&format!("publish -u {registry} -P {PASSWORD} -t $devices/{name}/commands -m 1 -q 1")));
    until_printed(&folder, "registry why plant", &hint);
    let (_, metrics) = ops::get(node(), "/metrics");
    assert!(metrics.contains(&format!("rookery_registry_info{{registry=\"{registry}\",name=\"plant\"}} 1")));
}

#[test]
fn an_output_resolves_device_names_and_warns_of_unknown_ids() {
    // An output with a device name in its filter used to match nothing, silently.
    let folder = Folder::new();
    let url = format!("http://{}/", node().address("ops"));
    let yaml = format!(
        "registries:\n- name: plant\n  devices: [{{name: pump}}]\n  outputs:\n  - name: applied\n    \
         topics: ['$devices/pump/events', '$devices/later/events', '$lifecycle/+/command']\n    http: {{url: '{url}'}}\n"
    );
    let said = text(&apply(&folder, &yaml).stderr);
    assert!(said.contains("warning: \"$devices/later/events\" matches nothing yet"), "{said}");
    assert!(text(&apply(&folder, &yaml).stdout).starts_with("nothing changes"));
    folder.run(&words(&format!(
        "output create created --registry plant --topics $devices/pump/events --http {url}"
    )));
    let device = id(&folder.json(&words("device get pump")));
    for name in ["applied", "created"] {
        let output = folder.json(&["output", "get", name, "--registry", "plant"]);
        assert_eq!(output["topics"][0], format!("$devices/{device}/events"));
    }
}

#[test]
fn fleet_file_errors_quote_what_the_file_says() {
    // `apply` used to rewrite IDs inside quoted values, and to omit some values.
    let folder = Folder::new();
    let registry = unique("north");
    folder.registry("taken");
    let yaml = format!(
        "registries:
- id: {registry}
  rules: [{{publish: ['dt/#/level']}}]
  devices:
  - {{name: pump, topic_aliases: {{all: '$registries/{registry}/events'}}}}
  - {{name: valve, certificates: [{{file: request.pem}}], topic_aliases: {{'flow+': '$devices/{{id}}'}}}}
- {{id: {registry}-2, name: taken}}
"
    );
    let said = failed(&apply(&folder, &yaml));
    let target = format!("start with $devices/{{id}}/ (got \"$registries/{registry}/events\")");
    for part in [target.as_str(), "\"dt/#/level\"", "request.pem", "\"flow+\"", "an ID cannot be changed"] {
        assert!(said.contains(part), "{part}: {said}");
    }
}

#[test]
fn help_groups_the_commands_and_translates_terms_of_other_brokers() {
    let run = |word| bare(&[word]).output().expect("the program starts");
    let help = text(&run("--help").stdout);
    assert!(help.contains(" Security\n  token ") && help.contains(" Other\n  operation "), "{help}");
    for (word, hint) in [
        ("acl", "registry rule"),
        ("users", "device create"),
        ("client", "session list"),
        ("version", "--version"),
    ] {
        let output = run(word);
        assert_eq!(output.status.code(), Some(2));
        assert!(text(&output.stderr).contains(hint), "{word}: {}", text(&output.stderr));
    }
}

#[test]
fn checking_the_servers_release_logs_no_failure() {
    // Regression: the check was a deliberately invalid search.
    let node = rookery_harness::node::Node::start(rookery_harness::paths::binary());
    let run = |line: &str| {
        let mut command = bare(&words(&format!("{line} --endpoint {}", node.address("api"))));
        command.env("ROOKERY_DATA_DIR", node.data_directory()).output().expect("the program starts")
    };
    assert!(run("device find --where online").status.success());
    failed(&run(&format!("device get --id {}", "x".repeat(51))));
    let first =
        node.wait_for_log(|line| line.contains("Service.") && line.contains(" failed"), "a failed call");
    assert!(first.contains("DeviceService.Get"), "{first}");
}
