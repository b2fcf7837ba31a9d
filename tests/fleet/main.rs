//! Fleet files and device presence, tested on running nodes.

mod anonymous;
mod files;
mod gateways;
mod imports;
mod kept_labels;
mod large_files;
mod limits;
mod moves;
mod onboarding;
mod outside;
mod presence;
mod prune;
mod recipes;
mod refused;
mod reverts;
mod revivals;
mod sessions;
mod shared_usernames;
mod silent_after;
mod topic_lists;
mod topic_settings;
mod upgrade;
mod workers;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use rookery_harness::client::Client;
use rookery_harness::node::{Launch, Node};
use rookery_harness::packet::Connect;
use rookery_harness::paths::binary;
use rookery_harness::runtime::run;
use rookery_harness::tls::TlsOptions;
use rookery_harness::{certificates, janitor};
use serde_json::{Value, json};

/// Passes the policy for passwords.
const PASSWORD: &str = "Passw0rdForDevice";

/// A node of its own, and a folder for files.
struct Site {
    node: Node,
    folder: PathBuf,
}

impl Site {
    fn new() -> Self {
        Self { node: Node::start(binary()), folder: janitor::new_directory("fleet-") }
    }

    /// A node with these environment variables.
    fn with(settings: &[(&str, &str)]) -> Self {
        let mut launch = Launch::new(Path::new(binary()), &janitor::new_directory("node-"));
        launch
            .environment
            .extend(settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        Self { node: Node::launch(launch), folder: janitor::new_directory("fleet-") }
    }

    /// Runs a command whose words are separated by spaces; it must succeed. Returns standard output and standard error.
    fn must(&self, line: &str) -> String {
        let (code, said, complaint) = self.run(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(code, 0, "{line}: {complaint}");
        said + &complaint
    }

    /// Runs a command that must fail. Returns standard error.
    fn fails(&self, line: &str) -> String {
        let (code, said, complaint) = self.run(&line.split(' ').collect::<Vec<_>>());
        assert_ne!(code, 0, "{line}: {said}");
        complaint
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.folder.join(name);
        fs::write(&path, text).expect("the folder is writable");
        path.to_str().expect("the path is text").to_owned()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.join(name)).expect("the file is there")
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary());
        command.args(arguments).stdin(Stdio::null()).env_clear().current_dir(&self.folder);
        command.env("ROOKERY_ENDPOINT", self.node.address("api").to_string());
        command.env("ROOKERY_DATA_DIR", self.node.data_directory());
        command
    }

    /// Exit code, standard output and standard error.
    fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        told(&self.command(arguments).output().expect("the program starts"))
    }

    /// Applies a file; it must succeed. Returns what it says.
    fn apply(&self, file: &str) -> String {
        let (code, said, complaint) = self.run(&["apply", "-f", file]);
        assert_eq!(code, 0, "{complaint}");
        said
    }

    fn json(&self, arguments: &[&str]) -> Value {
        let (_, said, complaint) = self.run(&[arguments, &["--format", "json"]].concat());
        serde_json::from_str(&said)
            .unwrap_or_else(|error| panic!("{arguments:?}: {error}: {said}{complaint}"))
    }

    /// An export that does not depend on which changes were made outside a fleet file.
    fn export_without_seen(&self) -> String {
        self.export()
            .lines()
            .filter(|line| !line.starts_with("    seen: "))
            .flat_map(|line| [line, "\n"])
            .collect()
    }

    fn export(&self) -> String {
        let (code, said, complaint) = self.run(&["export"]);
        assert_eq!(code, 0, "{complaint}");
        said
    }
}

fn told(output: &Output) -> (i32, String, String) {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("the output is text");
    (output.status.code().expect("it ended by itself"), text(&output.stdout), text(&output.stderr))
}

/// This many devices of a registry, as lines of JSON.
fn devices(count: usize) -> String {
    (0..count)
        .map(|number| format!("{{\"name\":\"pump-{number}\",\"labels\":{{\"role\":\"pump\"}}}}\n"))
        .collect()
}

#[test]
fn applying_a_fleet_file_is_idempotent() {
    let site = Site::new();
    let certificate = certificates::p256();
    site.write("pump.pem", &certificate.pem);
    site.write("secret", &format!("{PASSWORD}\r\n"));
    let file = site.write(
        "fleet.yaml",
        "registries:
  - name: plant-7
    id: plant7
    labels: {site: Riga}
    devices:
      - {name: pump-1, id: 'AA:BB:01', certificates: [{file: pump.pem}]}
      - name: pump-2
        topic_aliases: {orders: '$devices/{id}/commands'}
        passwords: {factory: {file: secret}, spare: {env: SPARE}}
brokers:
  - {name: lab, id: lab, passwords: {ci: {file: secret}}}
",
    );
    let (code, said, complaint) = site.run(&["apply", "-f", &file]);
    assert_eq!((code, said.as_str()), (1, ""), "{complaint}");
    let mistake = format!("{file}:9:59: passwords.spare: the variable SPARE is not set\n");
    assert!(complaint.starts_with(&mistake), "{complaint}");
    assert!(complaint.contains("1 error; nothing was changed"), "{complaint}");
    assert_eq!(site.json(&["registry", "list"]), json!([]));

    let mut dry_run = site.command(&["apply", "-f", &file, "--dry-run"]);
    let (code, said, _) = told(&dry_run.env("SPARE", PASSWORD).output().expect("the program starts"));
    assert_eq!(code, 3, "{said}");
    let fingerprint = &certificate.fingerprint()[..8];
    assert!(said.contains(&format!("+ device plant-7/pump-1    certificate {fingerprint}\n")), "{said}");
    assert!(
        said.contains("+ device plant-7/pump-2    alias orders, password factory, password spare\n"),
        "{said}"
    );
    assert!(said.ends_with("4 to create\n"), "{said}");
    assert_eq!(site.json(&["registry", "list"]), json!([]), "a dry run changes nothing");

    let mut apply = site.command(&["apply", "-f", &file]);
    let (code, said, complaint) = told(&apply.env("SPARE", PASSWORD).output().expect("the program starts"));
    assert_eq!((code, said.as_str()), (0, "4 created\n"), "{complaint}");

    // The passwords are there, so their files need not be.
    fs::remove_file(site.folder.join("secret")).expect("it was written");
    assert_eq!(site.apply(&file), "nothing changes: 4 are up to date\n");
    let (code, said, _) = site.run(&["apply", "-f", &file, "--dry-run"]);
    assert_eq!((code, said.as_str()), (0, "nothing changes: 4 are up to date\n"));

    let pump_2 = site.json(&["device", "get", "pump-2"])["id"].as_str().expect("it has an id").to_owned();
    run(async {
        Client::connected(&site.node, &TlsOptions::with(&certificate), &Connect::new("pump-1")).await;
        for login in [pump_2.as_str(), "lab"] {
            let connect = Connect::new(login).login(login, PASSWORD);
            Client::connected(&site.node, &TlsOptions::default(), &connect).await;
        }
    });
}

#[test]
fn only_what_is_mentioned_changes() {
    let site = Site::new();
    let device = |rest: &str| format!("registries: [{{name: a, devices: [{{name: d{rest}}}]}}]\n");
    let first = site.write(
        "1.yaml",
        &device(", description: old, labels: {x: '1', y: '2'}, topic_aliases: {t: '$devices/{id}/events'}"),
    );
    site.apply(&first);
    let second = site.write("2.yaml", &device(", description: new, labels: {x: '3'}"));
    let said = site.json(&["apply", "-f", &second, "--dry-run"]);
    assert_eq!((&said["created"], &said["changed"], &said["unchanged"]), (&json!(0), &json!(1), &json!(1)));
    let details = &said["changes"][0]["details"];
    assert_eq!(*details, json!(["description: old -> new", "label x: 1 -> 3", "label y removed"]));
    assert_eq!(site.apply(&second), "1 changed; 1 is up to date\n");
    let device = site.json(&["device", "get", "d"]);
    assert_eq!((&device["description"], &device["labels"]), (&json!("new"), &json!({"x": "3"})));
    assert_eq!(device["topic_aliases"].as_object().map(serde_json::Map::len), Some(1), "{device}");
}

#[test]
fn topic_rules_are_made_equal_as_a_whole() {
    let site = Site::new();
    let with = |rules: &str| {
        let devices = "    devices: [{name: pump-1, id: pump-1}]\n";
        site.write("fleet.yaml", &format!("registries:\n  - name: plant\n{rules}{devices}"))
    };
    let rule = "    rules: [{publish: ['dt/{name}/#']}, {publish: [status]}]\n";
    assert_eq!(site.apply(&with(rule)), "2 created\n");
    let (code, said, complaint) = site.run(&["device", "rights", "pump-1", "--publish", "dt/pump-1/t"]);
    assert_eq!(code, 0, "{said}{complaint}");
    // A file that does not mention them leaves them.
    assert_eq!(site.apply(&with("")), "nothing changes: 2 are up to date\n");
    let (code, said, _) =
        site.run(&["apply", "-f", &with("    rules: [{publish: [status]}]\n"), "--dry-run"]);
    assert!(code == 3 && said.contains("rule publish dt/{name}/# removed"), "{said}");
    site.apply(&with("    rules: []\n"));
    let (code, said, _) = site.run(&["device", "rights", "pump-1", "--publish", "status"]);
    assert_eq!(code, 1, "{said}");
    let (code, _, complaint) = site.run(&["apply", "-f", &with("    rules: [{publish: ['$devices/x']}]\n")]);
    assert!(code == 1 && complaint.contains("fleet.yaml:3:"), "{complaint}");
}

#[test]
fn server_side_errors_are_reported_with_line_numbers() {
    let site = Site::new();
    let file = site.write(
        "fleet.yaml",
        "registries:
  - name: a
    devices_from: [devices.csv]
    devices:
      - name: x
        topic_aliases: {temperature: '$devices/{id}/events'}
",
    );
    site.write("devices.csv", "name,alias.temp\ny,$devices/{id}/events\n");
    let said = site.json(&["apply", "-f", &file]);
    let mistake = &said["mistakes"][0];
    assert_eq!(said["mistakes"].as_array().map(Vec::len), Some(1), "{said}");
    assert!(mistake["file"].as_str().is_some_and(|file| file.ends_with("devices.csv")), "{said}");
    assert_eq!(mistake["line"], 2);
    let message = mistake["message"].as_str().expect("a text");
    assert!(
        message.starts_with(
            "topic_aliases: topic alias \"temp\" conflicts with alias \"temperature\" of device"
        ),
        "{message}"
    );
    assert!(message.contains("of device x (") && message.ends_with("fleet.yaml:5:9)"), "{message}");
    assert_eq!(site.json(&["registry", "list"]), json!([]), "nothing was changed");
}

#[test]
fn generated_passwords_are_written_for_their_owner_only() {
    use std::os::unix::fs::PermissionsExt as _;
    let site = Site::new();
    let file = site.write(
        "fleet.yaml",
        "registries: [{name: a, devices: [{name: d, passwords: {p: {generate: true}}}]}]\n",
    );
    let (code, _, complaint) = site.run(&["apply", "-f", &file]);
    assert!(code == 1 && complaint.contains("--secrets-out FILE"), "{complaint}");
    let apply = ["apply", "-f", &file, "--secrets-out", "new.csv"];
    assert_eq!(site.run(&apply).0, 0);
    let mode = fs::metadata(site.folder.join("new.csv")).expect("it was written").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
    let table = site.read("new.csv");
    let row: Vec<_> = table.lines().nth(1).expect("a line for the password").split(',').collect();
    assert_eq!(row[2..], ["p", "device a/d"]);
    run(async {
        Client::connected(&site.node, &TlsOptions::default(), &Connect::new("d").login(row[0], row[1])).await;
    });
    assert_eq!(site.run(&apply).0, 0);
    assert_eq!(site.read("new.csv"), table, "a second run makes no new ones");
}

#[test]
fn what_cannot_be_a_fleet_file_is_refused_by_name() {
    let site = Site::new();
    let table = site.write("devices.csv", "name\nx\n");
    let (code, _, complaint) = site.run(&["apply", "-f", &table]);
    assert!(code == 1 && complaint.contains("list it under a registry's devices_from"), "{complaint}");
    let empty = site.write("fleet.yaml", "# nothing yet\n");
    let (code, _, complaint) = site.run(&["apply", "-f", &empty]);
    assert!(code == 1 && complaint.contains("fleet.yaml: is empty"), "{complaint}");
}

#[test]
fn a_refused_registry_is_one_mistake_and_not_one_for_each_device() {
    let site = Site::new();
    site.apply(&site.write("broker.yaml", "brokers: [{name: lab, id: taken}]\n"));
    site.write("devices.jsonl", &devices(200));
    let file =
        site.write("fleet.yaml", "registries: [{name: a, id: taken, devices_from: [devices.jsonl]}]\n");
    let said = site.json(&["apply", "-f", &file]);
    assert_eq!(said["mistakes"].as_array().map(Vec::len), Some(1), "{said}");
    assert_eq!(said["mistakes"][0]["message"], "id: ID \"taken\" is already used by another broker");
}
