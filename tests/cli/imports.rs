//! `rookery import`: files in, a folder for `rookery apply` out, without any server.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Output;

use serde_json::Value;

use crate::{bare, failed, text};

use rookery_harness::paths::repository;

const REGISTRY: &str = "arenou2oj4ct42eq8g3n";

/// An export as the vendor's guide makes it, with this many devices. One of them tries to be more than a text.
fn export(folder: &Path, devices: usize) {
    let registry = format!(r#"[{{"id":"{REGISTRY}","folder_id":"b1g","name":"plant-7","status":"ACTIVE"}}]"#);
    let devices: Vec<String> = (0..devices)
        .map(|number| {
            let description = if number == 7 { r"x\u001b[2J\n---\nregistries: []\n# `<b>`\u202e" } else { "" };
            format!(
                r#"{{"id":"are{number:017}","registry_id":"{REGISTRY}","created_at":"2019-09-16T10:41:06.489Z","name":"pump-{number}",
                "description":"{description}","topic_aliases":{{"c/{number}/":"$devices/are{number:017}/commands"}},"status":"ACTIVE"}}"#
            )
        })
        .collect();
    fs::write(folder.join("registries.json"), registry).expect("the folder is there");
    fs::write(folder.join(format!("devices-{REGISTRY}.json")), format!("[{}]", devices.join(",\n")))
        .expect("the folder is there");
}

fn import(folder: &Path, arguments: &[&str]) -> Output {
    bare(&[&["import"], arguments].concat()).current_dir(folder).output().expect("the program starts")
}

fn imported(folder: &Path, arguments: &[&str]) -> (String, String) {
    let output = import(folder, arguments);
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    (text(&output.stdout), text(&output.stderr))
}

fn read(folder: &Path) -> Vec<(String, Vec<u8>)> {
    let files =
        fs::read_dir(folder).expect("it can be read").map(|entry| entry.expect("it can be read").path());
    let mut files: Vec<_> =
        files.map(|path| (path.display().to_string(), fs::read(path).expect("it can be read"))).collect();
    files.sort();
    files
}

/// These imports warned, and wrote a fleet that admitted clients which the source had rejected.
#[test]
fn an_import_that_admits_more_writes_only_its_report() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, content: &str| fs::write(folder.path().join(name), content).unwrap();
    write("users.csv", "id,banned\nmeter,no\nstolen,yes\n");
    let hash = "$7$101$IgM73Ov+X2GyYJJm$D8/95J4Dq+4+IAT/EUCzufZAAJp3kcxqqUtH\
                f+iiq+vlGEHHMqMp4ZLeiz4xQ8nzOn5k5hIFjUMa7dOszp/W0A==";
    write("passwd", &format!("meter:{hash}\n"));
    let strict =
        "password_file passwd\nlistener 8883\ncertfile a\nkeyfile b\ncafile c\nrequire_certificate true\n";
    write("strict.conf", strict);
    write("local.conf", &format!("{strict}listener 1883 127.0.0.1\n"));
    for (number, (source, kind)) in [
        ("csv users.csv", "unused-columns"),
        ("mosquitto --conf strict.conf", "password-without-certificate"),
        ("mosquitto --conf local.conf", "password-without-certificate"),
    ]
    .into_iter()
    .enumerate()
    {
        let line = format!("{source} --out {number} --accept lost-denials");
        let refused = import(folder.path(), &Vec::from_iter(line.split(' ')));
        let error = text(&refused.stderr);
        assert!(refused.status.code() == Some(1) && error.contains(&format!("--accept {kind}")), "{error}");
        let files = read(&folder.path().join(number.to_string()));
        assert!(files.len() == 1 && files[0].0.ends_with("report.md"), "{source}");
        imported(folder.path(), &Vec::from_iter(format!("{line},{kind}").split(' ')));
    }
    // The password alone already worked from the network.
    write("open.conf", &format!("{strict}listener 1883\n"));
    imported(folder.path(), &["mosquitto", "--conf", "open.conf", "--out", "open"]);

    // The report of a refused import does not stop the corrected one.
    assert!(!import(folder.path(), &["csv", "users.csv"]).status.success());
    imported(folder.path(), &["csv", "users.csv", "--map", "disabled=banned"]);
    let devices = fs::read_to_string(folder.path().join("fleet/devices.jsonl")).unwrap();
    assert_eq!(devices, "{\"id\":\"meter\"}\n{\"id\":\"stolen\",\"disabled\":true}\n");
}

#[test]
fn the_same_export_gives_the_same_files_however_often() {
    let folder = tempfile::tempdir().unwrap();
    export(folder.path(), 1000);
    // Below the export, so the second import meets what the first has written.
    let (command, out) = (["yandex", ".", "--out", "fleet", "--format", "json"], folder.path().join("fleet"));
    let (summary, said) = imported(folder.path(), &command);
    let summary: Value = serde_json::from_str(&summary).expect("it is JSON");
    assert_eq!((&summary["registries"], &summary["devices"]), (&1.into(), &1000.into()));
    for part in ["Lists that may be truncated: 1", "Devices without a credential: 1000"] {
        assert!(said.contains(part), "{part}: {said}");
    }
    let first = read(&out);
    assert_eq!(first.len(), 3);
    imported(folder.path(), &command);
    assert_eq!(read(&out), first);
    for (path, _) in &first {
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o077, 0, "{path}");
    }

    let fleet = fs::read_to_string(out.join("fleet.yaml")).unwrap();
    let expected = format!(
        "registries:\n  - id: {REGISTRY}\n    name: plant-7\n    folder: b1g\n    source:\n      name: yandex\n      complete:\n        - topic_aliases\n      new_registry:\n        reject_expired_certificates: false\n        private_monitoring: false\n        strict_topics: false\n        session_expiry: 0\n    devices_from:\n      - devices.jsonl\n"
    );
    assert_eq!(fleet, expected);
    let devices = fs::read_to_string(out.join("devices.jsonl")).unwrap();
    let devices: Vec<Value> =
        devices.lines().map(|line| serde_json::from_str(line).expect("it is JSON")).collect();
    assert_eq!(devices.len(), 1000);
    assert_eq!(devices[7]["description"], "x\u{1b}[2J\n---\nregistries: []\n# `<b>`\u{202e}");
    assert_eq!(devices[1]["topic_aliases"]["c/1/"], "$devices/are00000000000000001/commands");
    let report = fs::read_to_string(out.join("report.md")).unwrap();
    assert!(report.lines().all(|line| !line.chars().any(char::is_control)), "{report}");
}

#[test]
fn edited_files_are_overwritten_only_on_request() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("d.csv"), "name;Serial\npump-1;7\n").unwrap();
    let command = ["csv", "d.csv", "--map", "label.serial=Serial", "--registry-name", "plant-7"];
    imported(folder.path(), &command);
    let file = folder.path().join("fleet/fleet.yaml");
    fs::write(&file, "registries: []\n").unwrap();
    let error = failed(&import(folder.path(), &command));
    assert!(error.contains("fleet.yaml in fleet would change") && error.contains("--overwrite"), "{error}");
    assert_eq!(fs::read_to_string(&file).unwrap(), "registries: []\n");
    imported(folder.path(), &[&command[..], &["--overwrite"]].concat());
    assert!(fs::read_to_string(&file).unwrap().contains("name: plant-7"));
    let devices = fs::read_to_string(folder.path().join("fleet/devices.jsonl")).unwrap();
    assert_eq!(devices, "{\"name\":\"pump-1\",\"labels\":{\"serial\":\"7\"}}\n");
}

#[test]
fn with_mistakes_nothing_is_written() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("a.json"), "[{\"id\":").unwrap();
    fs::write(folder.path().join("passwd"), "\u{1b}]0;x\n").unwrap();
    fs::write(folder.path().join("d.csv"), "\u{9b}2J,x\n").unwrap();
    // What `yc` prints without `--format json`.
    fs::write(folder.path().join("t.json"), "+----+\n| ID |\n+----+\n").unwrap();
    let error = failed(&import(folder.path(), &["yandex", "."]));
    assert!(error.contains("t.json: has plain text"), "{error}");
    for command in [
        &["yandex", "a.json"][..],
        &["yandex", "missing"],
        &["aws", "."],
        &["mosquitto", "--passwords", "passwd"],
        &["csv", "d.csv"],
        &["csv", "d.csv", "--registry-name", "a/b"],
    ] {
        let error = failed(&import(folder.path(), command));
        assert!(error.starts_with("error: "), "{command:?}: {error}");
        assert!(!error.contains(['\u{1b}', '\u{9b}']), "{command:?}: {error}");
        assert!(!folder.path().join("fleet").exists(), "{command:?}");
    }
}

/// Creates the input files that the manual's commands expect in their working directory.
fn exports(folder: &Path) {
    const HASH: &str = "$7$101$IgM73Ov+X2GyYJJm$D8/95J4Dq+4+IAT/EUCzufZAAJp3kcxqqUtHf+iiq+vlGEHHMqMp4ZLeiz4xQ8nzOn5k5hIFjUMa7dOszp/W0A==";
    let write = |name: &str, text: &str| fs::write(folder.join(name), text).expect("the folder is there");
    fs::create_dir(folder.join("iot-export")).expect("the folder is there");
    export(&folder.join("iot-export"), 3);
    write("passwd", &format!("pump-1:{HASH}\n"));
    write("acl", "pattern write dt/%u/#\n");
    write("mosquitto.conf", "listener 8883\npassword_file passwd\nacl_file acl\n");
    fs::create_dir(folder.join("aws-export")).expect("the folder is there");
    write("aws-export/things.json", r#"{"things":[{"thingName":"pump-1"}]}"#);
}

#[test]
fn the_pages_on_moving_can_be_executed() {
    let manual = repository().join("docs/migration");
    let mut imports = 0;
    for page in ["csv.md", "yandex.md", "mosquitto.md", "aws.md"] {
        let folder = tempfile::tempdir().unwrap();
        exports(folder.path());
        let page = fs::read_to_string(manual.join(page)).unwrap();
        let blocks = |mark: &str| {
            let mark = format!("```{mark}\n");
            let blocks = page.split(mark.as_str()).skip(1);
            blocks.map(|rest| rest.split("```").next().expect("there is a first part")).collect::<String>()
        };
        fs::write(folder.path().join("devices.csv"), blocks("text file")).unwrap();
        // `rookery apply` needs a server and has tests of its own.
        for line in blocks("sh").lines().filter(|line| !line.starts_with("rookery apply ")) {
            let words: Vec<&str> = line.split(' ').collect();
            match words[..] {
                ["rookery", "import", ref arguments @ ..] => {
                    imported(folder.path(), arguments);
                    imports += 1;
                }
                ["cat", report] => {
                    let report = fs::read_to_string(folder.path().join(report)).unwrap();
                    assert!(report.starts_with("# Import from "), "{report}");
                }
                _ => panic!("what does {line:?} do?"),
            }
        }
    }
    assert_eq!(imports, 4);
}
