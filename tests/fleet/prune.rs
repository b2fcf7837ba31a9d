//! Removing what a file does not have, and the limit that keeps a wrong file from removing a fleet.

use serde_json::json;

use crate::{PASSWORD, Site, devices};

#[test]
fn what_the_file_does_not_have_is_removed_up_to_a_limit() {
    let site = Site::new();
    site.write("secret", PASSWORD);
    let file = |devices: &str, passwords: &str| {
        format!("registries: [{{name: a, passwords: {{{passwords}}}, devices_from: [{devices}]}}]\n")
    };
    site.write("all.jsonl", &devices(110));
    site.write("few.jsonl", &devices(100));
    site.write("none.jsonl", "");
    site.apply(&site.write("other.yaml", "registries: [{name: other, devices: [{name: stays}]}]\n"));
    site.apply(&site.write("all.yaml", &file("all.jsonl", "p: {file: secret}, q: {file: secret}")));

    let few = site.write("few.yaml", &file("few.jsonl", "p: {file: secret}"));
    assert_eq!(site.apply(&few), "nothing changes: 101 are up to date\n", "without --prune nothing goes");

    let none = site.write("none.yaml", &file("none.jsonl", "p: {file: secret}"));
    let (code, said, complaint) = site.run(&["apply", "-f", &none, "--prune"]);
    assert_eq!((code, said.as_str()), (1, ""));
    assert!(
        complaint.contains("111 devices and credentials would be removed, but the limit is 100"),
        "{complaint}"
    );
    assert_eq!(site.export().matches("- name: pump-").count(), 110, "nothing was changed");

    let said = site.json(&["apply", "-f", &few, "--prune", "--dry-run"]);
    assert_eq!((&said["deleted"], &said["changed"]), (&json!(10), &json!(1)), "{said}");
    assert_eq!(said["changes"][0]["details"], json!(["password q removed"]));
    assert_eq!(said["changes"][1]["resource"], "device a/pump-100");
    let prune = ["apply", "-f", &few, "--prune"];
    assert_eq!(site.run(&prune).1, "1 changed, 10 removed; 100 are up to date\n");
    assert_eq!(site.run(&prune).1, "nothing changes: 101 are up to date\n");
    assert!(site.export().contains("- name: stays"), "registries that are not in the file stay as they are");
}

/// A file with only the outputs of a registry deleted its devices and its backend's password.
#[test]
fn only_the_kinds_that_an_entry_lists_are_pruned() {
    let site = Site::new();
    site.write("secret", PASSWORD);
    let credentials = |digit: &str| {
        format!("passwords: {{p: {{file: secret}}}}, certificates: [{{sha256: '{}'}}]", digit.repeat(64))
    };
    let whole = format!(
        "registries: [{{name: a, {}, devices: [{{name: pump, {}}}], outputs: [{{name: hook, http: {{url: '{}'}}}}]}}]
brokers: [{{name: b, {}}}]",
        credentials("1"),
        credentials("2"),
        "https://hook.invalid/",
        credentials("3")
    );
    site.apply(&site.write("whole.yaml", &whole));
    site.write("names.csv", "name\npump\n");
    site.write("passwords.csv", "name,password_file\npump,\n");
    let removed = |text: &str| {
        site.write("part.yaml", text);
        let plan = site.json(&["apply", "-f", "part.yaml", "--prune", "--dry-run"]);
        let changes = plan["changes"].as_array().unwrap_or_else(|| panic!("{plan}")).iter();
        changes
            .map(|it| format!("{} {}", it["resource"], it["details"]).replace('"', ""))
            .collect::<Vec<_>>()
            .join("; ")
    };
    for (entry, expected) in [
        ("", ""),
        ("outputs: []", "output a/hook []"),
        ("devices: ", "device a/pump []"),
        ("passwords: ", "registry a [password p removed]"),
        ("certificates: []", "registry a [certificate 11111111 removed]"),
        ("devices: [{name: pump}]", "device a/pump [certificate 22222222 removed,password p removed]"),
        ("devices_from: [names.csv]", ""),
        ("devices_from: [passwords.csv]", "device a/pump [password p removed]"),
        ("source: {name: s, complete: [devices]}", "device a/pump []"),
        (
            "source: {name: s, complete: [passwords]}, devices: [{name: pump}]",
            "device a/pump [password p removed]",
        ),
    ] {
        assert_eq!(removed(&format!("registries: [{{name: a, {entry}}}]")), expected, "{entry}");
    }
    // An export without passwords deleted those of all devices.
    let (_, public, _) = site.run(&["export", "--without-passwords"]);
    assert_eq!(removed(&public), "");
    let bare = "registries: [{name: a, omits_passwords: true, passwords: {}, devices: [{name: pump}]}]";
    assert_eq!(removed(bare), "device a/pump [certificate 22222222 removed]");
    assert_eq!(removed("brokers: [{name: b, passwords: {}}]"), "broker b [password p removed]");
    site.must("apply -f part.yaml --prune");
    let export = site.export();
    assert_eq!((export.matches("sha256:").count(), export.matches("hash:").count()), (3, 2), "{export}");
}
