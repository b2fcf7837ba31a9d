//! Topic rules on the command line, and what they say about one device.

use serde_json::json;

use crate::{Folder, text};

/// A registry `plant` with the devices `pump-1` and `pump-2`.
fn plant() -> Folder {
    let folder = Folder::new();
    folder.registry("plant");
    for device in ["pump-1", "pump-2"] {
        folder.json(&["device", "create", device, "--registry-name", "plant"]);
    }
    folder
}

const ADD: [&str; 5] = ["registry", "rule", "add", "--registry-name", "plant"];
const LIST: [&str; 5] = ["registry", "rule", "list", "--registry-name", "plant"];

/// The exit code and what was said on standard output.
fn asked(folder: &Folder, question: &[&str]) -> (Option<i32>, String) {
    let output = folder.command(&[&["device", "rights"], question].concat()).output();
    let output = output.expect("the program starts");
    (output.status.code(), text(&output.stdout).trim().to_owned())
}

#[test]
fn rules_are_added_listed_and_removed() {
    let folder = plant();
    assert_eq!(folder.json(&LIST)["rules"], json!([]));
    let first = ["--publish", "dt/{name}/#", "--subscribe", "cmd/{name}/#", "--subscribe", "all"];
    folder.run(&[&ADD[..], &first].concat());
    let second = ["--subscribe", "dt/#", "--devices", "label.role=display,name=pump-2", "--note", "walls"];
    let added = folder.json(&[&ADD[..], &second].concat());
    assert_eq!(added["revision"], 2);
    let devices = json!({ "label.role": "display", "name": "pump-2" });
    let expected = json!([
        { "devices": {}, "publish": ["dt/{name}/#"], "subscribe": ["cmd/{name}/#", "all"], "note": "" },
        { "devices": devices, "publish": [], "subscribe": ["dt/#"], "note": "walls" },
    ]);
    assert_eq!(folder.json(&LIST)["rules"], expected);
    let table = folder.run(&LIST);
    for cell in ["| all ", "| cmd/{name}/#, all ", "| label.role=display, name=pump-2 ", "| walls "] {
        assert!(table.contains(cell), "{cell}: {table}");
    }
    let remove = |number| ["registry", "rule", "remove", "--registry-name", "plant", number];
    let error = folder.fail(&remove("3"));
    assert!(error.contains("must be the number of one of the 2 rules"), "{error}");
    let left = folder.json(&remove("1"));
    assert_eq!(left["rules"], json!([expected[1]]));
}

#[test]
fn mistakes_name_the_pattern_and_the_rule() {
    let folder = plant();
    let error = folder.fail(&[&ADD[..], &["--publish", "a", "--publish", "dt/{serial}/#"]].concat());
    assert!(error.contains("rules[0].publish[1]: {…} in a pattern must be {id}, {name}"), "{error}");
    let error = folder.fail(&[&ADD[..], &["--publish", "a", "--devices", "serial=7"]].concat());
    assert!(
        error.contains("devices are selected by type, id, name or label.KEY (got \"serial\")"),
        "{error}"
    );
}

#[test]
fn rights_name_the_rule_that_allows_or_comes_closest() {
    let folder = plant();
    let none = asked(&folder, &["pump-1", "--publish", "dt/pump-1/temp"]);
    assert_eq!(none, (Some(1), "no: no rule grants this permission to the device".to_owned()));
    let rule = ["--publish", "dt/{name}/#", "--subscribe", "cmd/{name}/#", "--note", "telemetry"];
    folder.run(&[&ADD[..], &["--publish", "all"]].concat());
    folder.run(&[&ADD[..], &rule].concat());
    for (question, code, answer) in [
        (["--publish", "dt/pump-1/temp"], 0, "yes: rule 2 allows dt/pump-1/# (telemetry)"),
        (["--publish", "dt/pump-2/temp"], 1, "no: rule 2 allows dt/pump-1/# (telemetry)"),
        (["--publish", "all"], 0, "yes: rule 1 allows all"),
        (["--subscribe", "#"], 0, "yes: rule 2 allows cmd/pump-1/# (telemetry)"),
        (["--subscribe", "cmd/pump-2/#"], 1, "no: rule 2 allows cmd/pump-1/# (telemetry)"),
    ] {
        let found = asked(&folder, &[&["pump-1"], &question[..]].concat());
        assert_eq!(found, (Some(code), answer.to_owned()), "{question:?}");
    }
    let (code, answer) = asked(&folder, &["pump-1", "--publish", "$me/device/events"]);
    assert!(code == Some(0) && answer.starts_with("yes: built in, as $devices/"), "{answer}");
    let all = folder.json(&["device", "rights", "pump-1"]);
    let right =
        |pattern, rule, note| json!({ "pattern": pattern, "rule": rule, "note": note, "exceptions": [] });
    assert_eq!(all["publish"], json!([right("all", 1, ""), right("dt/pump-1/#", 2, "telemetry")]));
    assert_eq!(all["subscribe"], json!([right("cmd/pump-1/#", 2, "telemetry")]));
    let error = folder.fail(&["device", "rights", "pump-1", "--publish", "dt/#"]);
    assert!(error.contains("publish: topic name contains the wildcard"), "{error}");
}

#[test]
fn syntax_of_other_brokers_is_accepted_with_a_warning() {
    // Regression: such rules were accepted silently, and granted none of the intended topics.
    let folder = Folder::new();
    folder.registry("plant");
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("fleet.yaml");
    for (pattern, advice) in [
        ("dt/{name}/#", None),
        ("dt/%u/#", Some("use {id} for the username")),
        ("dt/${name}", Some("not ${name}")),
        ("dt/*", Some("use + for one topic level")),
    ] {
        std::fs::write(
            &file,
            format!("registries: [{{name: plant, rules: [{{subscribe: ['{pattern}']}}]}}]"),
        )
        .unwrap();
        let add = ["registry", "rule", "add", "plant", "--publish", pattern];
        for command in
            [&add[..], &["apply", "-f", file.to_str().unwrap()], &["registry", "rule", "list", "plant"]]
        {
            let output = folder.command(command).output().unwrap();
            let warnings = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{command:?}: {warnings}");
            assert_eq!(
                warnings.contains(advice.unwrap_or("literal")),
                advice.is_some(),
                "{command:?}: {warnings}"
            );
        }
    }
}
