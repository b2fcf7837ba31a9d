//! Tests of fleet file parsing and its error messages.

use std::path::Path as FilePath;

use pb::fleet_object::Object as Message;
use proptest::prelude::Just;
use proptest::{prop_assert, proptest};

use super::{FleetFile, pb, read};
use crate::tree::tests::{damaged, seeded};

fn fleet(files: &[(&str, &str)]) -> FleetFile {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in files {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    read(&directory.path().join(files[0].0), None).unwrap()
}

fn errors(fleet: &FleetFile) -> Vec<String> {
    let errors = &fleet.errors;
    let name = |file: &str| FilePath::new(file).file_name().unwrap().to_str().unwrap().to_owned();
    let told = errors.sorted().into_iter().map(|it| {
        let at = errors.show(it.location);
        format!("{}: {}", name(&at), it.message)
    });
    told.collect()
}

#[test]
fn every_error_is_reported_with_its_position() {
    let text = "\
registries:
  - name: plant 7
    lables: {a: b}
    devices:
      - {name: pump-1, topic_aliases: {temp/#: '$devices/{id}/events'}}
      - {name: pump-1, labels: {A: b}}
      - certificates: [{sha256: 12}, {}]
      - {name: x, passwords: {p: Secret-Word-4711}}
      - {name: y, passwords: {p: {env: X, generate: true}, q: {hash: Secret-Word-4711}}}
      - {name: z, created_at: yesterday}
    devices_from: [none.csv]
outputs: []
";
    let said = errors(&fleet(&[("f.yaml", text)]));
    let expected = [
        "f.yaml:2:5: registries[0].name: must match [A-Za-z0-9._:@-]* (got ' ')",
        "f.yaml:3:5: registries[0].lables: unknown key; did you mean labels?",
        "f.yaml:5:40: registries[0].devices[0].topic_aliases: topic alias must not contain '+', '#' or U+0000 (got '#')",
        "f.yaml:6:10: registries[0].devices[1].name: \"pump-1\" is taken by",
        "f.yaml:6:33: registries[0].devices[1].labels: key \"A\" must match",
        "f.yaml:7:9: registries[0].devices[2]: needs a name or an ID",
        "f.yaml:7:33: registries[0].devices[2].certificates[0].sha256: must be 64 hex digits",
        "f.yaml:7:38: registries[0].devices[2].certificates[1]: needs one of file, pem, sha256",
        "f.yaml:8:34: registries[0].devices[3].passwords.p: must be one of {file: …}",
        "f.yaml:9:53: registries[0].devices[4].passwords.p: may have only one of file, env, hash, generate",
        "f.yaml:9:70: registries[0].devices[4].passwords.q.hash: must be an Argon2id hash",
        "f.yaml:10:31: registries[0].devices[5].created_at: must be a time such as",
        "f.yaml:11:20: registries[0].devices_from[0]: cannot read",
        "f.yaml:12:1: outputs: unknown key; expected registries, brokers, issuers, authenticators",
    ];
    assert_eq!(said.len(), expected.len(), "{said:#?}");
    for (said, expected) in said.iter().zip(expected) {
        assert!(said.starts_with(expected), "{said}\n{expected}");
        assert!(!said.contains("Secret"), "{said}");
    }
}

#[test]
fn devices_of_tables_and_lines_follow_their_registry() {
    let files = [
        (
            "f.yaml",
            "registries:\n- {name: a, devices_from: [d.csv, d.jsonl]}\n- {id: B.1, log: {level: warn, off: true}}\n",
        ),
        ("d.csv", "\u{feff}name;label.role\r\nd1;pump\r\n"),
        ("d.jsonl", "{\"id\":\"AA:BB\",\"topic_aliases\":{\"t\":\"$devices/{id}/events\"}}\n"),
    ];
    let fleet = fleet(&files);
    assert_eq!(errors(&fleet), Vec::<String>::new());
    let titles: Vec<_> = fleet.objects.iter().map(|object| object.title.as_str()).collect();
    assert_eq!(titles, ["registry a", "device a/d1", "device a/AA:BB", "registry B.1"]);
    let Some(device) = fleet.objects[1].message.device() else { panic!("a device") };
    assert_eq!(device.labels.as_ref().unwrap().pairs["role"], "pump");
    let Some(Message::Registry(registry)) = fleet.objects[3].message.other() else { panic!("a registry") };
    let log = registry.log.as_ref().unwrap();
    assert_eq!((log.min_level, log.disabled), (4, true));
}

#[test]
fn rules_are_read_and_checked() {
    let text = "registries:\n- name: a\n  rules:\n  - {publish: ['dt/{name}/#'], devices: {label.role: pump, colour: red}}\n";
    let said = errors(&fleet(&[("f.yaml", text)]));
    assert_eq!(said.len(), 1, "{said:?}");
    assert!(
        said[0].contains("rules[0].devices.colour: unknown key; expected type, id, name, label.KEY"),
        "{said:?}"
    );
}

#[test]
fn a_null_device_selector_is_an_error() {
    let yaml = "registries:\n- name: a\n  rules:\n  - devices:\n      # id: x\n    publish: [a]\n";
    let json = r#"{"registries": [{"name": "a", "rules": [{"devices": null, "publish": ["a"]}]}]}"#;
    for text in [yaml, json] {
        let said = errors(&fleet(&[("f", text)]));
        assert!(said.len() == 1 && said[0].contains("rules[0].devices: has no condition"), "{said:?}");
    }
    assert_eq!(errors(&fleet(&[("f", &json.replace("null", "{}"))])), Vec::<String>::new());
    let without_rules = fleet(&[("f", "registries:\n- name: a\n  rules:\n  # - publish: [a]\n")]);
    assert!(without_rules.errors.notes()[0].message.contains("the rules are unchanged"));
}

#[test]
fn registries_that_share_their_devices_by_a_merge_have_each_their_own() {
    let text = "x-plant: &plant {devices: [{name: pump}]}\nregistries: [{<<: *plant, name: a}, {<<: *plant, name: b}]\n";
    for text in [text.to_owned(), format!("{{{}}}", text.replacen('\n', ", ", 1))] {
        let fleet = fleet(&[("f.yaml", &text)]);
        assert_eq!(errors(&fleet), Vec::<String>::new());
        let titles: Vec<_> = fleet.objects.iter().map(|object| object.title.as_str()).collect();
        assert_eq!(titles, ["registry a", "device a/pump", "registry b", "device b/pump"]);
    }
}

#[test]
fn unknown_columns_are_noted_and_misspelled_ones_rejected() {
    let with = |table: &str| {
        fleet(&[("f.yaml", "registries: [{name: a, devices_from: [d.csv]}]"), ("d.csv", table)])
    };
    let fleet = with(",name,Password Generate,Remarks,Serial no.\n0,a,FALSE,x\n1,b,TRUE,\n");
    assert_eq!((errors(&fleet), fleet.errors.notes().len()), (vec![], 3));
    assert_eq!(fleet.objects.iter().map(|object| object.passwords.len()).collect::<Vec<_>>(), [0, 0, 1]);
    for column in ["descripton", "lable.role", "labels.role", "certificate", "password", "Name"] {
        let said = errors(&with(&format!("name,{column}\r\na,b\r\n")));
        assert!(said.len() == 1 && said[0].starts_with(&format!("d.csv:1: {column}: ")), "{said:?}");
    }
    assert_eq!(errors(&with("name,,id\r\n\r\na,b,c\r\n")), ["d.csv:3: cell 2 has no name in the header"]);
    assert!(errors(&with("PK\u{3}\u{4}"))[0].contains("save the sheet as CSV"));
}

#[test]
fn devices_in_json_are_a_list_or_lines_whatever_their_file_is_called() {
    for name in ["d.json", "d.jsonl"] {
        for text in
            ["[\n{\"name\": \"a\"},\n{\"name\": \"b\"}\n]", "{\"name\": \"a\"}\r\n{\"name\": \"b\"}\r\n"]
        {
            let file = format!("registries: [{{name: r, devices_from: [{name}]}}]");
            let fleet = fleet(&[("f.yaml", &file), (name, text)]);
            assert_eq!((errors(&fleet), fleet.objects.len()), (vec![], 3), "{name}: {text}");
        }
    }
}

#[test]
fn every_file_of_a_folder_is_read_whatever_is_wrong_with_another() {
    let folder = tempfile::tempdir().unwrap();
    let files: [(&str, &[u8]); 3] =
        [("a.yaml", b"caf\xe9"), ("b.YML", b"brokers: [{}]"), ("._b.yml", b"\0\x05")];
    for (name, bytes) in files {
        std::fs::write(folder.path().join(name), bytes).unwrap();
    }
    let said = errors(&read(folder.path(), None).unwrap());
    assert!(
        said.len() == 2 && said[0].contains("--encoding") && said[1].starts_with("b.YML:1:11"),
        "{said:?}"
    );
}

const SAMPLE: &str = "\
x-pump: &pump {labels: {role: pump}, topic_aliases: {t: '$devices/{id}/events'}}
registries:
  - name: a
    created_at: 2026-03-24T09:55:21+01:00
    log: {level: warn, off: true}
    rules: [{devices: {label.role: pump}, publish: ['dt/{name}/#'], note: x}]
    devices:
      - {<<: *pump, id: p1, passwords: {p: {generate: true}}}
      - {name: p2, certificates: [{sha256: 'ABABABABABABABABABABABABABABABABABABABABABABABABABABABABABABABAB'}]}
brokers: [{name: b, retained: false}]
";

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn errors_of_a_damaged_file_are_in_its_lines(text in damaged(Just(SAMPLE.to_owned()))) {
        let mut fleet = FleetFile::default();
        fleet.take_file("f", FilePath::new(""), text.clone().into());
        let lines = text.split(['\r', '\n']).count();
        prop_assert!(fleet.errors.sorted().iter().all(|it| (1..=lines).contains(&(it.location.line as usize))));
        // A device sent without its registry would be assigned to the previous registry.
        let first = fleet.objects.first().map(|object| object.message.unpack());
        prop_assert!(!matches!(first, Some(Message::Device(_))));
    }
}
