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

/// An unchanged file returned a sold lamp to its seller, and a removed user to a home.
#[test]
fn a_label_that_decides_access_changes_only_if_the_file_says_who_owns_it() {
    let site = site_after_a_sale();
    site.write("export.yaml", &site.export());
    let (code, _, stderr) = site.run(&["apply", "-f", "fleet.yaml"]);
    assert_eq!(code, 1, "{stderr}");
    for expected in [
        "lamp: skipping \"label owner removed\", because it would change which applications",
        "lodger: skipping \"label home: h1\", because it would change what the application",
        "`kept_labels: [home, owner, plan]`",
    ] {
        assert!(stderr.contains(expected), "{stderr}");
    }
    assert_eq!(labels(&site, "lamp"), json!({"model": "a60", "owner": "alice"}));
    assert_eq!(labels(&site, "lodger"), json!({"theme": "dark"}), "no rule reads that label of a user");
    let plan = site.json(&["apply", "-f", "fleet.yaml", "--dry-run"]);
    assert_eq!(plan["skipped_labels"][0], json!({"resource": "device homes/lamp", "label": "owner"}));

    site.must("device add-labels lamp --labels owner=bob");
    site.must("apply -f export.yaml");
    assert_eq!(labels(&site, "lamp")["owner"], "bob", "an export keeps these labels");

    let keeping = |keys: &str| site.write("keeping.yaml", &format!("{FLEET}    kept_labels: [{keys}]\n"));
    keeping("owner");
    site.must("apply -f keeping.yaml --keep-labels home");
    assert_eq!(labels(&site, "lamp")["owner"], "bob");
    assert_eq!(labels(&site, "lodger"), json!({"plan": "paid", "theme": "dark"}));
    site.apply(&keeping(""));
    assert_eq!(labels(&site, "lamp"), json!({"model": "a60"}));
    keeping("label.owner");
    assert!(site.fails("apply -f keeping.yaml").contains("kept_labels: "));
}
