//! How commands select a folder, and resolve names and IDs across folders.

use std::fs;
use std::process::Output;

use rookery_harness::janitor;
use serde_json::Value;

use crate::{Folder, failed, field, id, text, unique};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a command without selecting a folder.
fn without_folder(line: &str) -> Output {
    Folder::new().command(&words(line)).env_remove("ROOKERY_FOLDER_ID").output().expect("the program starts")
}

fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stdout)
}

/// Creates a folder with the registry `plant` and one device. Returns the folder and the device's ID.
fn folder_with(device: &str) -> (Folder, String) {
    let folder = Folder::new();
    folder.registry("plant");
    let device = id(&folder.json(&words(&format!("device create {device} --registry plant"))));
    (folder, device)
}

/// Creates a token for these folders, and returns the flag that selects the token.
fn editor_of(folders: &[&str]) -> String {
    let grants: String = folders.iter().map(|folder| format!(" --grant {folder}=editor")).collect();
    let token = Folder::new().json(&words(&format!("token create{grants}")));
    let file = janitor::new_directory("folders").join("token");
    fs::write(&file, field(&token, "secret")).expect("the directory is writable");
    format!("--token-file {}", file.display())
}

#[test]
fn a_token_with_one_folder_uses_that_folder_and_sees_no_other() {
    // Regression: commands assumed the folder `default`, and were denied.
    let ((own, pump), (other, valve)) = (folder_with("pump"), folder_with("valve"));
    let token = editor_of(&[&own.id]);
    let run = |line: &str| without_folder(&format!("{line} {token}"));
    for line in ["device list", "device list --all-folders", "device add-labels pump --labels a=b", "export"]
    {
        let output = run(line);
        let printed = succeeded(&output) + &text(&output.stderr);
        assert!(printed.contains(&pump) && !printed.contains(&other.id), "{line}: {printed}");
    }
    assert!(succeeded(&run("broker create bus")).contains(&own.id));
    for hidden in ["valve", &valve] {
        let error = failed(&run(&format!("device disable {hidden}")));
        assert!(error.contains("no device has") && !error.contains(&other.id), "{error}");
    }
}

#[test]
fn reads_find_a_unique_name_in_any_folder_but_changes_do_not() {
    // Regression: an admin could not use a name that `device find` had just printed.
    let name = unique("pump");
    let (north, pump) = folder_with(&name);
    assert!(succeeded(&without_folder(&format!("device why {name} -o json"))).contains(&pump));
    for command in ["device delete", "command send -m stop", "message publish -t a -m b"] {
        let error = failed(&without_folder(&format!("{command} {name}")));
        assert!(error.contains(&format!("exists in folder {:?}", north.id)), "{command}: {error}");
    }
    succeeded(&without_folder(&format!("device disable {pump}")));
    assert!(Folder::new().fail(&["device", "get", &name]).contains(&north.id));
    let (south, _) = folder_with(&name);
    let error = failed(&without_folder(&format!("device get {name} --all-folders")));
    assert!(error.contains(&north.id) && error.contains(&south.id), "{error}");
}

#[test]
fn get_searches_other_folders_only_on_request() {
    // Regression: `registry get NAME || registry create NAME` gave a script another team's registry.
    let other = Folder::new();
    other.registry("plant");
    for (kind, parent) in [("registry", ""), ("broker", ""), ("device", " --registry plant")] {
        let name = unique("staging");
        let created = id(&other.json(&words(&format!("{kind} create {name}{parent}"))));
        for command in ["get", "describe", "get --name"] {
            let error = failed(&without_folder(&format!("{kind} {command} {name}")));
            assert!(error.contains(&other.id) && error.contains("--all-folders"), "{kind}: {error}");
        }
        assert!(succeeded(&without_folder(&format!("{kind} get {name} -A"))).contains(&created));
        assert_eq!(id(&Folder::new().json(&[kind, "get", &name, "--all-folders"])), created);
        assert!(succeeded(&without_folder(&format!("{kind} get {created}"))).contains(&name));
    }
}

#[test]
fn an_id_in_another_folder_does_not_capture_a_name() {
    // Regression: an ID took precedence, so commands went to the other folder's resource.
    let (name, other) = (unique("pump"), Folder::new());
    let (own, pump) = folder_with(&name);
    own.run(&["message", "publish", &pump, "-t", "$me/device/state", "-m", "on"]);
    other.run(&["broker", "create", "--id", &name]);
    assert!(own.run(&["message", "list", &name]).contains(&pump));
    other.run(&["broker", "delete", &name]);
    let (other, _) = folder_with(&format!("decoy --id {name}"));
    assert_eq!(id(&own.json(&["device", "add-labels", &name, "--labels", "a=b"])), pump);
    assert!(failed(&without_folder(&format!("device get {name} -A"))).contains(&other.id));

    for folder in [&own, &other] {
        folder.run(&["output", "create", &name, "--http", "http://127.0.0.1:1/"]);
    }
    own.run(&["output", "delete", &name]);
    assert!(other.run(&["output", "list", "--registry-name", "plant"]).contains(&name));
}

#[test]
fn lists_mention_other_folders_and_include_them_on_request() {
    let ((north, pump), (south, _)) = (folder_with("pump"), folder_with("valve"));
    let token = editor_of(&["default", &north.id, &south.id]);
    let output = without_folder(&format!("device list {token}"));
    assert!(!succeeded(&output).contains(&pump));
    assert!(text(&output.stderr).contains(&north.id), "{}", text(&output.stderr));
    assert_eq!(text(&without_folder(&format!("device list -o json {token}")).stderr), "");

    let token = editor_of(&[&north.id, &south.id]);
    let mut expected = [north.id, south.id];
    expected.sort();
    for list in ["registry list", "device list", "device list --status"] {
        for limit in [1, 2] {
            let output = without_folder(&format!("{list} -A --limit {limit} -o json-rest {token}"));
            let rows: Vec<Value> = serde_json::from_str(&succeeded(&output)).unwrap();
            assert_eq!(rows.iter().map(|row| field(row, "folderId")).collect::<Vec<_>>(), expected[..limit]);
            assert_eq!(text(&output.stderr).contains("higher --limit"), limit == 1, "{list}");
        }
    }
}

#[test]
fn a_quota_for_a_misspelled_folder_causes_a_warning() {
    // Regression: the quota was accepted silently, and limited nothing.
    let folder = Folder { id: unique("warehouse") };
    folder.registry("plant");
    assert_eq!(text(&without_folder(&format!("quota set {} --outputs 1", folder.id)).stderr), "");
    let output = without_folder(&format!("quota set x{} --outputs 1", folder.id));
    succeeded(&output);
    assert!(text(&output.stderr).contains(&format!("did you mean {:?}?", folder.id)));
}
