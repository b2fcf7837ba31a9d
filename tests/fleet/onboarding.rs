//! The keys `mailbox` and `authorities` of a registry, and `disabled` of a device.

use rookery_harness::certificates;
use serde_json::json;

use crate::Site;

const FLEET: &str = "registries:
  - name: plant
    mailbox: 36h
    authorities:
      - name: factory
        certificate: {file: ca.pem}
        admit: any
        labels: {batch: '2026'}
        per_minute: 600
    devices:
      - {name: stolen, disabled: true}
      - {name: pump}
  - {name: usual}
";

#[test]
fn provisioning_keys_are_applied_exported_and_reverted() {
    let site = Site::new();
    certificates::issue_for_server(&site.folder);
    let file = site.write("fleet.yaml", FLEET);
    assert_eq!(site.apply(&file), "4 created\n");
    assert_eq!(site.run(&["apply", "-f", &file, "--dry-run"]).0, 0, "nothing differs");
    assert_eq!(site.json(&["registry", "get", "plant"])["mailbox"], "36h");
    assert_eq!(site.json(&["device", "get", "stolen"])["disabled"], true);
    let list = ["registry", "authority", "list", "--registry-name", "plant"];
    let factory = &site.json(&list)[0];
    assert_eq!((&factory["admit"], &factory["per_minute"]), (&json!("any"), &json!(600)));
    assert_eq!(factory["labels"], json!({"batch": "2026"}));

    let (export, other) = (site.export_without_seen(), Site::new());
    assert_eq!(
        ["mailbox:", "authorities:", "disabled:"].map(|key| export.matches(key).count()),
        [1; 3],
        "{export}"
    );
    other.apply(&other.write("export.yaml", &export));
    assert_eq!(other.export(), export);

    let silent = site.write("silent.yaml", "registries: [{name: plant, devices: [{name: stolen}]}]\n");
    assert_eq!(site.apply(&silent), "nothing changes: 2 are up to date\n");
    let back = "registries: [{name: plant, mailbox: 0, authorities: [], devices: [{name: stolen, disabled: false}]}]\n";
    assert_eq!(site.apply(&site.write("back.yaml", back)), "2 changed\n");
    let export = site.export();
    assert!(["mailbox", "authorities", "disabled"].iter().all(|key| !export.contains(key)), "{export}");
}

#[test]
fn a_root_of_version_1_is_an_authority_as_it_is_for_the_server() {
    let site = Site::new();
    site.write("ca.pem", &certificates::version_1().pem);
    assert_eq!(site.apply(&site.write("fleet.yaml", FLEET)), "4 created\n");
}

#[test]
fn all_provisioning_errors_are_reported_in_one_run_with_line_numbers() {
    let site = Site::new();
    certificates::issue_for_server(&site.folder);
    let wrong = "registries:
  - name: plant
    mailbox: 31d
    authorities:
      - {name: a, certificate: {file: server.pem}}
      - {name: a, certificate: {file: ca.pem}}
      - {name: b, certificate: ca.pem}
      - {name: c, certificate: {file: ca.pem}, admit: all}
      - {name: d, certificate: {file: ca.pem}, per_minute: 0}
      - {name: e}
    devices: [{name: pump, disabled: maybe}]
brokers: [{name: bus, mailbox: 1h}]
";
    let said = site.json(&["apply", "-f", &site.write("fleet.yaml", wrong)]);
    let expected = [
        (3, "mailbox: must be a whole number of s, m, h or d up to 30d"),
        (5, "server.pem: must be the certificate of a CA"),
        (6, "name: \"a\" is taken"),
        (7, "certificate: must be PEM text, or {file: PATH}"),
        (8, "admit: must be listed or any"),
        (9, "per_minute: must be a positive integer"),
        (10, "needs a certificate"),
        (11, "disabled: must be true or false"),
        (12, "mailbox: unknown key"),
    ];
    let mistakes = said["mistakes"].as_array().unwrap();
    assert_eq!(mistakes.len(), expected.len(), "{said}");
    for (mistake, (line, words)) in mistakes.iter().zip(expected) {
        assert!(mistake["line"] == line && mistake["message"].as_str().unwrap().contains(words), "{mistake}");
    }
    assert_eq!(site.json(&["registry", "list"]), json!([]));
}
