//! Migrating a fleet with files: export, interrupted apply and concurrent apply.

use std::fs;
use std::process::{Command, Stdio};

use rookery_harness::certificates;
use rookery_harness::runtime::{run, until};

use crate::{PASSWORD, Site, binary, devices, told};

#[test]
fn an_export_makes_the_same_fleet_elsewhere() {
    let (old, new) = (Site::new(), Site::new());
    let certificate = certificates::p256();
    old.write("c.pem", &certificate.pem);
    old.write("secret", PASSWORD);
    let file = old.write(
        "fleet.yaml",
        "registries:
  - name: plant-7
    folder: other
    description: 'no: \"quotes\" # but signs'
    created_at: 2021-03-04T05:06:07.089Z
    disabled: true
    log: {level: warn, group: g1}
    rules:
      - {publish: ['dt/{name}/#'], subscribe: ['cmd/{name}/#', 'zones']}
      - {devices: {label.role: pump, id: d-1}, publish: ['x'], note: 'yes: #'}
    passwords: {back-end: {file: secret}}
    devices_from: [devices.jsonl]
    devices:
      - {name: '007', id: 1.2, labels: {empty: '', word: 'no'}, certificates: [{file: c.pem}]}
      - name: x
        topic_aliases: {b/: '$devices/{id}/', a: '$devices/{id}/state'}
        certificates: [{sha256: 'ABABABABABABABABABABABABABABABABABABABABABABABABABABABABABABABAB'}]
  - name: empty
brokers:
  - {name: lab, passwords: {b: {file: secret}, a: {file: secret}}}
",
    );
    old.write("devices.jsonl", &devices(250));
    old.apply(&file);
    let exported = old.export();
    let moved = new.write("moved.yaml", &exported);
    assert_eq!(new.apply(&moved), "255 created\n");
    assert_eq!(new.export(), exported);
    assert_eq!(new.apply(&moved), "nothing changes: 255 are up to date\n");
    // JSON says the same, and a file keeps others out.
    let (code, _, complaint) = old.run(&["export", "--format", "json", "--out", "all.json"]);
    assert_eq!(code, 0, "{complaint}");
    let all = fs::copy(old.folder.join("all.json"), new.folder.join("all.json")).map(|_| "all.json");
    assert_eq!(new.apply(all.expect("it can be copied")), "nothing changes: 255 are up to date\n");
    let (code, _, complaint) = old.run(&["export", "--out", "all.json"]);
    assert!(code == 1 && complaint.contains("all.json"), "{complaint}");
}

#[test]
fn an_interrupted_run_is_repeated() {
    let site = Site::new();
    let file = site.write("fleet.yaml", "registries: [{name: a, devices_from: [devices.jsonl]}]\n");
    site.write("devices.jsonl", &devices(3000));
    let mut apply =
        site.command(&["apply", "-f", &file]).stdout(Stdio::null()).spawn().expect("the program starts");
    let count = || site.json(&["registry", "list"]).as_array().map_or(0, Vec::len);
    run(until("the first entries", || count() > 0));
    // SIGKILL, wherever it is now.
    apply.kill().expect("it is our child");
    apply.wait().expect("it is our child");
    site.apply(&file);
    assert_eq!(site.apply(&file), "nothing changes: 3,001 are up to date\n");
    let exported = site.export();
    assert_eq!(exported.matches("- name: pump-").count(), 3000);
}

#[test]
fn concurrent_applies_end_in_the_same_state() {
    let site = Site::new();
    let file = site.write("fleet.yaml", "registries: [{name: a, devices_from: [devices.jsonl]}]\n");
    site.write("devices.jsonl", &devices(1000));
    let start = || {
        let mut command = site.command(&["apply", "-f", &file]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program starts")
    };
    for child in [start(), start()] {
        let (code, _, complaint) = told(&child.wait_with_output().expect("it ends"));
        assert_eq!(code, 0, "{complaint}");
    }
    assert_eq!(site.apply(&file), "nothing changes: 1,001 are up to date\n");
    assert_eq!(site.export().matches("- name: pump-").count(), 1000);
}

#[test]
fn what_moves_from_one_device_to_another_moves_in_one_run() {
    let site = Site::new();
    let file = |one: &str, two: &str| {
        format!("registries: [{{name: a, devices: [{{id: d1, name: x{one}}}, {{id: d2, name: y{two}}}]}}]\n")
    };
    let alias = ", topic_aliases: {t: '$devices/{id}/events'}";
    site.apply(&site.write("1.yaml", &file("", alias)));
    assert_eq!(
        site.apply(&site.write("2.yaml", &file(alias, ", topic_aliases: {}"))),
        "2 changed; 1 is up to date\n"
    );
}

#[test]
fn an_export_without_room_fails_by_name_and_leaves_nothing() {
    let site = Site::new();
    site.apply(&site.write("fleet.yaml", "registries:\n  - name: plant-7\n"));
    // Whatever is written there meets a full disk.
    let full = fs::File::options().write(true).open("/dev/full").expect("Linux has it");
    let (code, _, complaint) = told(&site.command(&["export"]).stdout(full).output().expect("it starts"));
    assert_eq!(code, 1, "{complaint}");
    assert!(complaint.contains("standard output: No space left on device"), "{complaint}");

    // A file that must not grow stands for a disk that has no room for it.
    let line = format!("trap '' XFSZ; ulimit -f 0; exec {} export --out copy.yaml", binary());
    let mut shell = Command::new("sh");
    shell.args(["-c", &line]).stdin(Stdio::null()).env_clear().current_dir(&site.folder);
    shell.envs(site.command(&[]).get_envs().filter_map(|(name, value)| Some((name, value?))));
    let (code, _, complaint) = told(&shell.output().expect("sh can be started"));
    assert_eq!(code, 1, "{complaint}");
    assert!(
        complaint.contains("cannot write") && complaint.contains("copy.yaml: File too large"),
        "{complaint}"
    );
    assert!(!site.folder.join("copy.yaml").exists(), "a part of a fleet is none");
}
