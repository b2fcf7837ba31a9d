//! Labels that grant access have two writers: the fleet file and the backend.

use serde_json::{Value, json};

use crate::Site;

const FLEET: &str = "registries:
  - name: homes
    rules:
      - {devices: {type: user}, publish: ['$devices/[owner={name}]/commands', '$devices/[home={label.home}]/config']}
      - {devices: {type: user, label.plan: paid}, subscribe: ['$devices/[owner={name}]/state']}
      - {devices: {type: service, label.theme: dark}, subscribe: ['$devices/+/state']}
    devices:
      - {name: lamp, labels: {model: a60}}
      - {name: lodger, type: user, labels: {home: h1, plan: paid, theme: dark}}
";

/// After the file was applied, the lamp is sold and the lodger leaves the home.
fn site_after_a_sale() -> Site {
    let site = Site::new();
    site.write("fleet.yaml", FLEET);
    site.must("apply -f fleet.yaml --keep-labels owner,home");
    assert_eq!(labels(&site, "lodger")["home"], "h1", "a new device gets the file's value");
    site.must("device add-labels lamp --labels owner=alice");
    site.must("device remove-labels lodger --labels home,plan,theme");
    site
}

fn labels(site: &Site, device: &str) -> Value {
    site.json(&["device", "get", device])["labels"].clone()
}

/// The factory's next CSV file removed every owner.
#[test]
fn kept_labels_stay_present_or_absent_for_yaml_csv_and_imports() {
    let site = site_after_a_sale();
    let output = site.must("apply -f fleet.yaml --keep-labels owner,home --keep-labels plan");
    assert_eq!(output, "1 changed; 2 are up to date\n");
    assert_eq!(labels(&site, "lodger"), json!({"theme": "dark"}));

    site.write("lamps.csv", "name,label.model,label.owner\nlamp,a61,factory\n");
    site.write("csv.yaml", "registries: [{name: homes, devices_from: [lamps.csv]}]\n");
    site.must("apply -f csv.yaml --keep-labels owner");
    assert_eq!(labels(&site, "lamp"), json!({"model": "a61", "owner": "alice"}));

    site.write("lamps.csv", "name,label.model\nlamp,a62\n");
    site.must("import csv lamps.csv --registry-name homes --out imported");
    site.must("apply -f imported --keep-labels owner");
    assert_eq!(labels(&site, "lamp"), json!({"model": "a62", "owner": "alice"}));

    for key in ["", "label.owner", "owner=alice"] {
        let stderr = site.fails(&format!("apply -f fleet.yaml --keep-labels={key}"));
        assert!(stderr.contains("must match"), "{stderr}");
    }
    let full: serde_json::Map<_, _> = (0..64).map(|it| (format!("key{it}"), json!("x"))).collect();
    let fleet = json!({"registries": [{"name": "homes", "devices": [{"name": "lamp", "labels": full}]}]});
    site.write("full.json", &fleet.to_string());
    let stderr = site.fails("apply -f full.json --keep-labels owner");
    assert!(stderr.contains("labels: must have at most 64 entries (got 65)"), "{stderr}");
    assert_eq!(labels(&site, "lamp")["owner"], "alice");
}

/// An older export returned a removed user to a home without a warning.
#[test]
fn a_changed_access_label_is_reported_with_its_old_value() {
    let site = site_after_a_sale();
    let output = site.must("apply -f fleet.yaml");
    for expected in [
        "lamp: label owner removed (was \"alice\"): this changes which applications",
        "lodger: label home: h1 (was not set): this changes what the application",
        "--keep-labels plan",
    ] {
        assert!(output.contains(expected), "{output}");
    }
    assert!(!output.contains("theme"), "no rule reads that label of a user: {output}");
    assert_eq!(labels(&site, "lamp"), json!({"model": "a60"}));
}
