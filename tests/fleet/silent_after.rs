//! The registry setting `silent_after` in flags, fleet files, plans and exports.

use serde_json::json;

use crate::Site;

const CANONICAL: &str = "2h, role=button:never, role=meter:26h";

fn fleet(site: &Site, silent_after: &str) -> String {
    site.write("fleet.yaml", &format!("registries:\n  - name: plant\n    silent_after: {silent_after}\n"))
}

#[test]
fn flags_set_keep_and_clear_the_setting() {
    let site = Site::new();
    site.must("registry create plant --silent-after role=meter:26h,120m,role=button:never");
    site.must("registry update plant --description other --private-monitoring");
    let complaint = site.fails("registry update plant --silent-after 5s");
    assert!(complaint.contains("duration \"5s\" must be never, or"), "{complaint}");
    assert_eq!(site.json(&["registry", "get", "plant"])["silent_after"], CANONICAL);

    site.must("registry update plant --silent-after never");
    assert!(site.json(&["registry", "get", "plant"]).get("silent_after").is_none());
    assert!(!site.export().contains("silent_after"));
}

#[test]
fn a_fleet_file_round_trips_and_only_a_different_value_is_a_change() {
    let site = Site::new();
    site.apply(&fleet(&site, "role=meter:26h, 2h, role=button:never"));
    let export = site.export();
    assert!(export.contains(&format!("    silent_after: \"{CANONICAL}\"\n")), "{export}");
    for file in [
        site.write("export.yaml", &export),
        site.write("absent.yaml", "registries: [{name: plant}]\n"),
        fleet(&site, "role=button:never,7200s,role=meter:26h"),
    ] {
        assert_eq!(site.json(&["apply", "-f", &file])["changed"], 0, "{file}");
    }

    let file = fleet(&site, "never");
    let plan = site.json(&["apply", "-f", &file, "--dry-run"]);
    assert_eq!(plan["changes"][0]["details"], json!([format!("silent_after: {CANONICAL} -> never")]));
    site.apply(&file);
    assert!(!site.export().contains("silent_after"));
}

#[test]
fn an_error_in_a_fleet_file_names_the_line_and_the_key() {
    let site = Site::new();
    fleet(&site, "2h, meter:26h");
    let complaint = site.fails("apply -f fleet.yaml");
    assert!(complaint.contains("fleet.yaml:3:19: "), "{complaint}");
    assert!(complaint.contains("silent_after: entry \"meter:26h\" must have the form"), "{complaint}");
    assert_eq!(site.json(&["registry", "list"]), json!([]));

    site.write("broker.yaml", "brokers: [{name: hub, silent_after: 2h}]\n");
    let complaint = site.fails("apply -f broker.yaml");
    assert!(complaint.contains("broker.yaml:1:") && complaint.contains("silent_after"), "{complaint}");
}
