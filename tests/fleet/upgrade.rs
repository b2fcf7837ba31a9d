//! A cluster that the previous release has built from files, and that was changed by hand.

use std::path::{Path, PathBuf};
use std::process::Command;

use rookery_harness::node::{Launch, Node};
use rookery_harness::paths::{binary, program};
use rookery_harness::runtime::{run, until};
use rookery_harness::{certificates, janitor};
use serde_json::json;

use crate::{PASSWORD, Site, told};

const FLEET: &str = "registries:
  - name: plant
    mailbox: 1h
    rules: [{subscribe: ['sites/{label.site}/#']}]
    authorities: [{name: supplier, certificate: {file: ca.pem}}]
    outputs: [{name: hook, http: {url: 'https://hook.invalid/'}}]
    devices:
      - {name: display, labels: {site: riga}, passwords: {main: {file: secret}}}
      - {name: sign, labels: {site: riga}}
      - {name: stolen}
  - {name: depot, devices_from: [depot.csv]}
";

#[test]
fn files_do_nothing_new_to_a_fleet_of_the_previous_release() {
    let previous = program("ROOKERY_TEST_PREVIOUS_RELEASE");
    let launch = Launch::new(Path::new(&previous), &janitor::new_directory("node-"));
    let site = Site { node: Node::launch(launch.clone()), folder: janitor::new_directory("fleet-") };
    certificates::issue_for_server(&site.folder);
    site.write("secret", PASSWORD);
    site.write("depot.csv", "name,enabled\ngate,true\n");
    site.write("fleet.yaml", FLEET);
    for line in [
        "apply -f fleet.yaml --prune",
        "device delete stolen --yes",
        "device disable gate",
        "device update sign --description by-hand",
        "registry update depot --mailbox 2h",
        "registry rule add --registry-name depot --publish status",
    ] {
        let mut command = Command::new(&previous);
        command.args(line.split(' ')).env_clear().current_dir(&site.folder);
        command.env("ROOKERY_ENDPOINT", site.node.address("api").to_string());
        let (code, _, stderr) =
            told(&command.env("ROOKERY_DATA_DIR", site.node.data_directory()).output().expect("it starts"));
        assert_eq!(code, 0, "{line}: {stderr}");
    }
    let before = site.export();
    site.node.terminate();
    site.node.wait();

    let site = Site { node: Node::launch(Launch { binary: PathBuf::from(binary()), ..launch }), ..site };
    run(until("the format switches", || {
        site.json(&["cluster", "status"])["format"].to_string().contains("12")
    }));
    let (code, stdout, stderr) = site.run(&["apply", "-f", "fleet.yaml", "--prune"]);
    assert_eq!((code, stdout.as_str()), (1, "2 skipped; 5 are up to date\n"), "{stderr}");
    assert_eq!(site.export_without_seen(), before);

    site.must("device add-labels display --labels site=oslo");
    site.must("registry authority remove supplier --registry-name plant --yes");
    let edited = FLEET.replace("    mailbox: 1h\n", "").replace("site: riga}}\n", "site: turku}}\n");
    site.write("fleet.yaml", &edited.replace("    rules: [{subscribe: ['sites/{label.site}/#']}]\n", ""));
    assert!(site.fails("apply -f fleet.yaml --prune").contains("skipping CA supplier"));
    let sites = ["display", "sign"].map(|it| site.json(&["device", "get", it])["labels"]["site"].clone());
    assert_eq!(sites, [json!("oslo"), json!("turku")]);
    let after = site.export();
    assert!(!after.contains("sites/") && !after.contains("supplier") && after.contains("by-hand"), "{after}");
    assert!(after.contains("mailbox: \"1h\""), "the value from before the file is unknown: {after}");
}

/// The export had keys of format 12, so it was useless after a rollback.
#[test]
fn an_export_in_format_11_can_be_applied_by_the_previous_release() {
    let site = Site::with(&[("ROOKERY_CLUSTER__HOLD_FORMAT", "11")]);
    let outputs = "{name: hook, http: {url: 'https://hook.invalid/'}, queue: {age: 30d}}, \
                   {name: hot, topics: ['$devices/+/events'], alarm: {raise: 'json > 80'}}";
    site.write(
        "fleet.yaml",
        &format!("registries: [{{name: plant, outputs: [{outputs}], devices: [{{name: d}}]}}]"),
    );
    site.must("apply -f fleet.yaml");
    site.write("export.yaml", &site.export());

    let previous = program("ROOKERY_TEST_PREVIOUS_RELEASE");
    let node = Node::launch(Launch::new(Path::new(&previous), &janitor::new_directory("node-")));
    let mut command = Command::new(&previous);
    command.args(["apply", "-f", "export.yaml"]).env_clear().current_dir(&site.folder);
    command
        .env("ROOKERY_ENDPOINT", node.address("api").to_string())
        .env("ROOKERY_DATA_DIR", node.data_directory());
    let (code, _, stderr) = told(&command.output().expect("it starts"));
    assert_eq!(code, 0, "{stderr}");
}
