//! `session_expiry` and the limits of queues: in flags, fleet files, plans and exports.

use serde_json::json;

use crate::Site;

const FLEET: &str = "registries:
  - name: plant
    session_expiry: 12h
    device_queue: {messages: 100, bytes: 64 KiB}
    backend_queue: {age: unlimited}
  - {name: plain, session_expiry: 0}
  - {name: usual}
brokers:
  - {name: bus, session_expiry: 0, device_queue: {messages: unlimited}}
";

#[test]
fn settings_of_sessions_are_applied_changed_and_exported() {
    let site = Site::new();
    let wrong = FLEET.replace("12h", "12 hours").replace("64 KiB", "64KB").replace("age:", "ages:");
    let (code, _, complaint) = site.run(&["apply", "-f", &site.write("wrong.yaml", &wrong)]);
    assert_eq!(code, 1, "{complaint}");
    for mistake in [
        "wrong.yaml:3:21: ",
        "session_expiry: must be a whole number of s, m, h or d",
        "device_queue.bytes: must be a whole number of bytes, KiB, MiB or GiB",
        "backend_queue.ages: unknown key; did you mean age?",
    ] {
        assert!(complaint.contains(mistake), "{mistake}: {complaint}");
    }

    let file = site.write("fleet.yaml", FLEET);
    site.apply(&file);
    let plant = site.json(&["registry", "get", "plant"]);
    assert_eq!(plant["session_expiry"], "12h");
    assert_eq!(plant["device_queue"], json!({"messages": 100, "bytes": "64KiB"}));
    assert_eq!(plant["backend_queue"], json!({"age": "unlimited"}));
    assert_eq!(site.run(&["apply", "-f", &file, "--dry-run"]).0, 0, "nothing differs");

    let update = ["registry", "update", "plant", "--session-expiry", "90m", "--device-queue", "messages=5"];
    let plant = site.json(&update);
    assert_eq!(plant["session_expiry"], "90m");
    assert_eq!(plant["device_queue"], json!({"messages": 5, "bytes": "64KiB"}), "the other limit stays");
    let (code, plan, _) = site.run(&["apply", "-f", &file, "--dry-run", "--overwrite"]);
    assert!(code == 3 && plan.contains("session_expiry") && plan.contains("device_queue"), "{plan}");
    let plant = site.json(&["registry", "update", "plant", "--device-queue", "messages=auto,bytes=16MiB"]);
    assert_eq!(plant["device_queue"], json!({"bytes": "16MiB"}), "what auto guarantees can be stated too");
    site.apply(&site.write("auto.yaml", "registries: [{name: plant, backend_queue: {age: auto}}]"));
    assert_eq!(site.json(&["registry", "get", "plant"]).get("backend_queue"), None);
    let (code, _, complaint) = site.run(&["broker", "update", "bus", "--device-queue", "messages=0"]);
    assert!(code == 2 && complaint.contains("messages must be a positive integer"), "{complaint}");
    let (code, _, complaint) = site.run(&["broker", "create", "late", "--session-expiry", "1h", "--async"]);
    assert!(code == 2 && complaint.contains("--async"), "{complaint}");
    site.json(&["broker", "create", "lab", "--session-expiry", "0"]);

    // A new registry keeps sessions, so an export must say that one does not.
    let (export, other) = (site.export_without_seen(), Site::new());
    assert_eq!(export.matches("session_expiry: 0\n").count(), 3, "{export}");
    other.apply(&other.write("export.yaml", &export));
    assert_eq!(other.export(), export);
    assert_eq!(other.json(&["registry", "get", "plain"])["session_expiry"], 0);
    assert_eq!(other.json(&["registry", "get", "usual"]).get("session_expiry"), None);
}
