use std::fs;
use std::path::Path;

use rookery_engine::domain::credential::Fingerprint;
use rookery_engine::verify::certificate::parse_pem;
use tempfile::TempDir;

use super::*;
use crate::arguments::import::Destination;
use crate::import::fleet::ImportedCertificate;

const REGISTRY: &str = "arenou2oj4ct42eq8g3n";
const BROKER: &str = "are8mjfvrc1ffara02di";
const FIRST: &str = "areqjd6un3afc3cefcvm";
const SECOND: &str = "arenak5ciqss6pbas6js";

fn pem() -> String {
    rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap().cert.pem()
}

fn fingerprint(pem: &str) -> String {
    Fingerprint::from_sha1(&parse_pem(pem).unwrap().0.sha1).to_string()
}

fn certificates(key: &str, owner: &str, pem: &str) -> String {
    let (text, fingerprint) = (serde_json::to_string(pem).unwrap(), fingerprint(pem));
    format!(
        r#"[{{"{key}":"{owner}","fingerprint":"{fingerprint}","certificate_data":{text},"created_at":"2019-09-16T10:41:06.489Z"}}]"#
    )
}

fn write(folder: &Path, files: &[(&str, &str)]) {
    for (name, text) in files {
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
}

fn arguments(path: &Path, registry: &[&str], broker: &[&str]) -> YandexArguments {
    let owned = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect();
    let destination =
        Destination { out: "fleet".into(), overwrite: false, generate_passwords: false, accept: Vec::new() };
    YandexArguments {
        path: path.to_owned(),
        registry: owned(registry),
        broker: owned(broker),
        destination,
        text: Default::default(),
    }
}

fn read(path: &Path) -> Result<(ImportedFleet, String), String> {
    let read = import(&arguments(path, &[], &[]));
    read.map(|(fleet, report)| (fleet, report.to_markdown())).map_err(|error| error.to_string())
}

/// The directory that the commands in Yandex's export guide produce.
fn guide(device_pem: &str) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let registries = format!(
        r#"[{{"id":"{REGISTRY}","folder_id":"b1gfolder","created_at":"2019-05-27T13:40:06.923Z","name":"plant-7",
        "labels":{{"site":"riga"}},"status":"ACTIVE","log_options":{{"folder_id":"b1gfolder","min_level":"WARN"}}}}]"#
    );
    let brokers = format!(
        r#"[{{"id":"{BROKER}","folder_id":"b1gfolder","created_at":"2022","name":"lab","status":"ACTIVE"}}]"#
    );
    let devices = format!(
        r#"[{{"id":"{FIRST}","registry_id":"{REGISTRY}","created_at":"2019-09-16T10:41:06.489Z","name":"first",
        "topic_aliases":{{"myEvents":"$devices/{FIRST}/events"}},"status":"ACTIVE"}},
        {{"id":"{SECOND}","registry_id":"{REGISTRY}","created_at":"2019-09-16T10:41:06.489Z","status":"ACTIVE"}}]"#
    );
    let aliases = format!(
        r#"[{{"device_id":"{FIRST}","topic_prefix":"$devices/{FIRST}/events","alias":"myEvents"}},
        {{"device_id":"{SECOND}","topic_prefix":"$devices/{SECOND}/commands","alias":"commands"}}]"#
    );
    write(
        folder.path(),
        &[
            ("registries.json", &registries),
            ("brokers.json", &brokers),
            (&format!("devices-{REGISTRY}.json"), &devices),
            (&format!("registry-certs-{REGISTRY}.json"), "[]"),
            (&format!("aliases-{REGISTRY}.json"), &aliases),
            (&format!("device-certs-{REGISTRY}/{FIRST}.json"), &certificates("device_id", FIRST, device_pem)),
            (&format!("device-certs-{REGISTRY}/{SECOND}.json"), "[]"),
        ],
    );
    folder
}

#[test]
fn the_folder_of_the_guide_opens_unchanged() {
    let pem = pem();
    let folder = guide(&pem);
    let (fleet, report) = read(folder.path()).unwrap();
    let [registry] = &fleet.registries[..] else { panic!("{fleet:?}") };
    let space = &registry.space;
    assert_eq!(
        (space.id.as_str(), space.name.as_str(), space.folder.as_str()),
        (REGISTRY, "plant-7", "b1gfolder")
    );
    assert_eq!((space.labels["site"].as_str(), space.log_level.as_str()), ("riga", "warn"));
    assert_eq!(fleet.brokers.iter().map(|broker| broker.name.as_str()).collect::<Vec<_>>(), ["lab"]);
    let [second, first] = &registry.devices[..] else { panic!("{fleet:?}") };
    assert_eq!((first.id.as_str(), first.name.as_str()), (FIRST, "first"));
    assert_eq!(first.created_at, "2019-09-16T10:41:06.489Z");
    assert_eq!(first.topic_aliases["myEvents"], format!("$devices/{FIRST}/events"));
    assert_eq!(first.certificates, [ImportedCertificate::Pem { fingerprint: fingerprint(&pem), pem }]);
    assert_eq!(second.topic_aliases["commands"], format!("$devices/{SECOND}/commands"));
    assert!(!second.has_credential());
    assert!(report.contains("## Missing or changed\n\nNothing."), "{report}");
}

#[test]
fn a_backup_in_one_file_without_any_names_that_help_is_understood() {
    let (device_pem, broker_pem) = (pem(), pem());
    let folder = tempfile::tempdir().unwrap();
    let backup = format!(
        "data:\n  - id: {REGISTRY}\n    name: plant-7\n    createdAt: \"2019\"\n  - id: {BROKER}\n    name: lab\n    createdAt: \"2019\"\n\
         more:\n  - id: {FIRST}\n    registryId: {REGISTRY}\n    name: first\n    topicAliases: {{a: $devices/{FIRST}/events}}\n\
         certificates: {}\nothers: {}\n",
        certificates("deviceId", FIRST, &device_pem),
        certificates("brokerId", BROKER, &broker_pem),
    );
    write(folder.path(), &[("x.yaml", &backup)]);
    let (fleet, _) = read(&folder.path().join("x.yaml")).unwrap();
    assert_eq!((fleet.registries[0].space.id.as_str(), fleet.brokers[0].id.as_str()), (REGISTRY, BROKER));
    assert_eq!(fleet.registries[0].devices[0].certificates.len(), 1);
    assert_eq!(fleet.brokers[0].certificates.len(), 1);
    assert_eq!(fleet.registries[0].devices[0].topic_aliases.len(), 1);
}

#[test]
fn objects_inside_of_others_belong_to_them() {
    let folder = tempfile::tempdir().unwrap();
    let pem = serde_json::to_string(&pem()).unwrap();
    let nested = format!(
        r#"{{"registries":[{{"id":"r1","name":"a","devices":[{{"id":"d1","name":"x","certificates":[{pem}]}}],
        "passwords":[{{"id":"p1","created_at":"2019"}}]}}],"brokers":[{{"id":"b1","name":"b"}}]}}"#
    );
    write(folder.path(), &[("all.json", &nested)]);
    let (fleet, _) = read(folder.path()).unwrap();
    assert_eq!((fleet.registries.len(), fleet.brokers.len()), (1, 1));
    assert_eq!(fleet.registries[0].devices[0].certificates.len(), 1);
}

#[test]
fn an_ambiguous_registry_or_broker_requires_a_flag() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), &[("x.json", r#"[{"id":"r1","name":"a"}]"#)]);
    let error = read(folder.path()).unwrap_err();
    assert!(
        error.contains("x.json:1: r1 may be a registry or a broker") && error.contains("--broker r1"),
        "{error}"
    );
    let asked =
        |registry: &[&str], broker: &[&str]| import(&arguments(folder.path(), registry, broker)).unwrap().0;
    assert_eq!(asked(&["r1"], &[]).registries.len(), 1);
    assert_eq!(asked(&[], &["r1"]).brokers.len(), 1);
    write(folder.path(), &[("y.json", r#"[{"id":"d1","registry_id":"r1","status":"ACTIVE"}]"#)]);
    assert_eq!(read(folder.path()).unwrap().0.registries[0].devices.len(), 1);
    assert!(import(&arguments(folder.path(), &[], &["r1"])).is_err(), "it has devices");
}

#[test]
fn lists_that_were_cut_off_are_named() {
    let folder = tempfile::tempdir().unwrap();
    let devices = |count: usize| {
        let devices: Vec<String> = (0..count)
            .map(|number| format!(r#"{{"id":"d{number}","registry_id":"r1","name":"n{number}"}}"#))
            .collect();
        format!("[{}]", devices.join(",\n"))
    };
    for (count, is_cut) in [(999, false), (1000, true), (1001, false), (100, true)] {
        write(folder.path(), &[("devices-r1.json", &devices(count))]);
        let (fleet, report) = read(folder.path()).unwrap();
        assert_eq!(fleet.device_count(), count);
        assert_eq!(report.contains("Lists that may be truncated: 1"), is_cut, "{count}");
        assert!(report.contains("Registries that are not in the export: 1"));
    }
    let page = r#"{"devices":[{"id":"d1","registryId":"r1","name":"n"}],"nextPageToken":"x"}"#;
    write(folder.path(), &[("devices-r1.json", page)]);
    assert!(read(folder.path()).unwrap().1.contains("Lists that may be truncated: 1"));
}

#[test]
fn errors_come_all_at_once_with_file_and_line() {
    let folder = guide(&pem());
    write(
        folder.path(),
        &[
            (
                "more/devices.json",
                "[{\"id\":\"a/b\",\"registry_id\":\"r\",\"name\":\"x\"},\n{\"id\":\"ok\",\"registry_id\":\"r\",\n\"name\":\"a b\"}]",
            ),
            ("more/masked.json", "[{\"device_id\":\"d\",\n\"certificate_data\":\"********\"}]"),
            ("more/cut.json", "[{\"id\": \"d\","),
            ("more/unclear.json", r#"[{"id":"d","registry_id":"r","created_at":"2019"}]"#),
        ],
    );
    let error = read(folder.path()).unwrap_err();
    let expected = [
        "more/devices.json:1: id must be",
        "more/devices.json:2: name must match",
        "more/masked.json:2: part of the value is masked",
        "more/cut.json:1: ",
        "more/unclear.json:1: may be a device or a password",
    ];
    for part in expected {
        assert!(error.contains(part), "{part}: {error}");
    }
}

#[test]
fn conflicting_values_are_reported() {
    let pem = pem();
    let folder = guide(&pem);
    let other = format!(
        r#"[{{"id":"{FIRST}","registry_id":"{REGISTRY}","name":"renamed","topic_aliases":{{"myEvents":"$devices/{FIRST}/state","my":"$devices/{FIRST}"}}}}]"#
    );
    let foreign = certificates("device_id", SECOND, &pem).replace(&fingerprint(&pem), &"ab".repeat(20));
    let stream = format!(
        r#"[{{"id":"e1","name":"all","registry_id":"{REGISTRY}","database":"/ru/x","stream":"s`<b>"}}]"#
    );
    write(
        folder.path(),
        &[
            ("z/get.json", &other),
            ("z/certificates.json", &foreign),
            ("z/exports.json", &stream),
            ("z/readme.txt", "x"),
        ],
    );
    let (fleet, report) = read(folder.path()).unwrap();
    let expected = [
        "Objects that were found twice with different values: 1",
        "`first`, `renamed`",
        "Aliases with conflicting targets: 1",
        "Aliases with overlapping prefixes: 1",
        "Certificates with two owners: 1",
        "Certificates with a mismatched fingerprint: 1",
        "Exports to data streams: 1",
        "``/ru/x/s`<b>``",
        "Files that were not read: 1",
    ];
    for part in expected {
        assert!(report.contains(part), "{part}: {report}");
    }
    assert_eq!(fleet.registries[0].devices[1].name, "first");
}

/// A status, unknown fields, and the labels and status of an object's second occurrence were dropped silently.
#[test]
fn nothing_about_an_object_is_dropped_silently() {
    let folder = tempfile::tempdir().unwrap();
    let registries = format!(
        r#"[{{"id":"{REGISTRY}","folderId":"f"}},{{"id":"{REGISTRY}","folderId":"f","status":"DISABLED","labels":{{"a":"b"}}}}]"#
    );
    let devices = format!(
        r#"[{{"id":"{FIRST}","registryId":"{REGISTRY}","status":"DELETING","allowedIp":"10.0.0.1"}}]"#
    );
    write(folder.path(), &[("registries.json", &registries), ("devices.json", &devices)]);
    let (fleet, report) = import(&arguments(folder.path(), &[], &[])).unwrap();
    let space = &fleet.registries[0].space;
    assert!(space.disabled && space.labels["a"] == "b", "{space:?}");
    let printed = report.refusal(&[]).unwrap();
    assert!(printed.contains("Objects that were being deleted: 1") && printed.contains(FIRST), "{printed}");
    assert!(report.to_markdown().contains("Unrecognized fields: 1"), "{printed}");
}
