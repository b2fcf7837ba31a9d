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
    let output = site.must("apply -f fleet.yaml --keep-labels owner,home --keep-labels plan --overwrite");
    assert!(output.starts_with("1 changed, 2 left; 2 are up to date\n"), "{output}");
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
    assert!(stderr.contains("labels must have at most 64 entries (got 65)"), "{stderr}");
    assert_eq!(labels(&site, "lamp")["owner"], "alice");
}

/// An unchanged file returned a sold lamp to its seller, and a removed user to a home.
#[test]
fn a_label_that_was_changed_outside_stays_until_the_caller_overwrites_it() {
    let site = site_after_a_sale();
    let (code, stdout, stderr) = site.run(&["apply", "-f", "fleet.yaml"]);
    assert_eq!((code, stdout.as_str()), (1, "3 skipped, 1 left; 2 are up to date\n"), "{stderr}");
    for expected in
        ["lamp: leaving label owner", "lodger: skipping label home (cluster: nothing, file: \"h1\")"]
    {
        assert!(stderr.contains(expected), "{stderr}");
    }
    assert_eq!(labels(&site, "lamp"), json!({"model": "a60", "owner": "alice"}));
    let plan = site.json(&["apply", "-f", "fleet.yaml", "--dry-run"]);
    assert_eq!(plan["skipped_labels"][0], json!({"resource": "device homes/lodger", "label": "home"}));

    let keeping = |keys: &str| site.write("keeping.yaml", &format!("{FLEET}    kept_labels: [{keys}]\n"));
    keeping("owner");
    site.must("apply -f keeping.yaml --keep-labels home --overwrite");
    assert_eq!(labels(&site, "lamp")["owner"], "alice");
    assert_eq!(labels(&site, "lodger"), json!({"plan": "paid", "theme": "dark"}));
    keeping("");
    site.fails("apply -f keeping.yaml");
    site.must("apply -f keeping.yaml --overwrite");
    assert_eq!(labels(&site, "lamp"), json!({"model": "a60"}));
    keeping("label.owner");
    assert!(site.fails("apply -f keeping.yaml").contains("kept_labels: "));
}

/// A backend can set the owner when it creates a device, which is not recorded as a change.
#[test]
fn a_label_that_decides_access_and_has_no_writer_counts_as_changed_outside() {
    let site = site_after_a_sale();
    site.must("device create fan --registry-name homes --labels owner=alice,model=a");
    let fleet = |keys: &str| {
        format!("registries: [{{name: homes, {keys} devices: [{{name: fan, labels: {{owner: shop}}}}]}}]")
    };
    site.write("fan.yaml", &fleet(""));
    assert!(site.fails("apply -f fan.yaml").contains("it decides which applications have access"));
    assert_eq!(labels(&site, "fan"), json!({"owner": "alice"}));
    site.apply(&site.write("fan.yaml", &fleet("kept_labels: [],")));
    assert_eq!(labels(&site, "fan"), json!({"owner": "shop"}));
}
