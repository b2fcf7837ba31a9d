//! Sessions last as long as they did in the system that a fleet comes from.

use serde_json::{Value, json};

use super::{HASH, Migration};

fn shown(migration: &Migration, what: &str) -> Value {
    serde_json::from_str(&migration.must(&format!("{what} --format json"))).expect("it is JSON")
}

#[test]
fn a_fleet_of_yandex_keeps_no_sessions_and_is_told_how_to() {
    let migration = Migration::new("sessions-yandex");
    let space = |id| json!([{"id": id, "name": "moved", "folder_id": "sessions-yandex"}]).to_string();
    migration.write("export/registries.json", &space("aresessions000000001"));
    migration.write("export/brokers.json", &space("aresessions000000002"));
    let report = migration.import("yandex export");
    assert!(report.contains("--session-expiry 7d"), "{report}");
    for kind in ["registry", "broker"] {
        assert_eq!(shown(&migration, &format!("{kind} get moved"))["session_expiry"], 0);
        migration.must(&format!("{kind} update moved --session-expiry 7d"));
    }
    // Applying the file again deleted the sessions that had been enabled since.
    assert_eq!(migration.must("apply -f fleet"), "nothing changes: 2 are up to date\n");
}

#[test]
fn a_fleet_of_aws_keeps_sessions_for_an_hour() {
    let migration = Migration::new("sessions-aws");
    migration.write("export/things.json", r#"{"things": [{"thingName": "sessions-aws"}]}"#);
    migration.import("aws export");
    assert_eq!(shown(&migration, "registry get fleet")["session_expiry"], "1h");
}

#[test]
fn the_limits_of_mosquitto_are_taken() {
    let migration = Migration::new("sessions-mosquitto");
    let imported = |name: &str, options: &str| {
        migration.write("passwd", &format!("sessions-{name}:{HASH}\n"));
        migration.write("mosquitto.conf", &format!("password_file passwd\n{options}"));
        migration.import(&format!("mosquitto --conf mosquitto.conf --registry-name {name}"));
        let registry = shown(&migration, &format!("registry get {name}"));
        (registry["session_expiry"].clone(), registry["device_queue"].clone())
    };
    assert_eq!(imported("plain", ""), (json!("unlimited"), json!({"age": "unlimited"})));
    let limited = imported(
        "limited",
        "persistent_client_expiration 2m\nmax_queued_messages 0\nmax_queued_bytes 1048576\n",
    );
    assert_eq!(limited, (json!("60d"), json!({"messages": "unlimited", "bytes": "1MiB", "age": "60d"})));

    migration.write("mosquitto.conf", "password_file passwd\nmax_queued_messages many\n");
    let (code, _, complaint) = migration.run("import mosquitto --conf mosquitto.conf --overwrite");
    assert!(code == 1 && complaint.contains("conf:2: max_queued_messages must be a whole"), "{complaint}");
}
