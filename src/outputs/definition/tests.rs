use rookery_engine::domain::id::RegistryId;
use serde_json::json;

use super::split::take_secrets;
use super::*;

fn read(mut keys: Json) -> Result<Definition, InvalidKey> {
    if split::target_of(&keys).is_none() {
        keys["http"] = json!({ "url": "https://example.com" });
    }
    take_secrets(&mut keys)?;
    Definition::read(&keys, &SpaceId::Registry(RegistryId::new("r")))
}

#[test]
fn defaults_depend_on_the_format_and_the_target() {
    let usual = read(json!({})).unwrap();
    assert_eq!(usual.batch, BatchLimits { messages: 1000, bytes: 1 << 20, wait: Duration::from_millis(20) });
    assert_eq!(
        (usual.intake, usual.format, usual.parallel, usual.retry),
        (Intake::Everything, RecordFormat::Json, 16, None)
    );
    assert_eq!((usual.queue.bytes_max, usual.queue.age_max_s), (1 << 30, WEEK_S));
    let trigger = read(json!({ "format": "trigger", "batch": { "bytes": 4096.0 } })).unwrap();
    assert_eq!(trigger.batch, BatchLimits { messages: 1, bytes: 4096, wait: Duration::from_secs(1) });
    assert_eq!(read(json!({ "stream": "s" })).unwrap().format, RecordFormat::Record);
    let bridge =
        read(json!({ "mqtt": { "url": "mqtts://[::1]", "receive": ["devices/+/commands"] } })).unwrap();
    assert_eq!((bridge.format, &bridge.intake), (RecordFormat::Raw, &Intake::Topics(Vec::new())));
    assert_eq!(bridge.target.addresses()[0].to_string(), "[::1]:8883");
    let postgres =
        json!({ "fields": { "a": "1" }, "postgres": { "url": "postgres://u@db/iot", "table": "t" } });
    let postgres = read(postgres).unwrap();
    assert!(postgres.parallel == 2 && postgres.target.tls().is_some());
}

#[test]
fn a_wrong_key_is_named_and_no_secret_is_repeated() {
    let http = |keys: Json| json!({ "http": keys });
    let url = "https://example.com";
    for (keys, key, rule) in [
        (json!({ "topics": ["a", "$device/+/events"] }), "topics[1]", "must begin with $devices"),
        (json!({ "topics": ["$devices/+/event"] }), "topics[0]", "selects nothing"),
        (json!({ "topics": ["$registries/other/#"] }), "topics[0]", "selects nothing"),
        (json!({ "topics": ["$lifecycle/+"] }), "topics[0]", "selects nothing"),
        (json!({ "topics": vec!["a"; 33] }), "topics", "at most 32"),
        (json!({ "timeout": "30" }), "timeout", "with a unit"),
        (json!({ "queue": { "bytes": "1GB" } }), "queue.bytes", "1MiB"),
        (json!({ "parallel": 0 }), "parallel", "must be 1 to 64"),
        (json!({ "format": "xml" }), "format", "expected one of"),
        (json!({ "decode": { "$serde_json::private::RawValue": "\"cbor\"" } }), "decode", "must be json"),
        (json!({ "fields": { "a": "item" } }), "fields.a", "needs `each`"),
        (json!({ "format": "raw", "http": { "url": url, "body": "lines" } }), "format", "single"),
        (http(json!({ "url": "https://u:sesame@example.com" })), "http.url", "no password"),
        (http(json!({ "url": "https://example.com/?Password=sesame" })), "http.url", "no password"),
        (http(json!({ "url": "https://u:sesame/x@example.com" })), "http.url", "port"),
        (http(json!({ "url": "https://example.com:99999" })), "http.url", "port"),
        (http(json!({ "url": "file:///sesame" })), "http.url", "must be a URL"),
        (http(json!({ "url": url, "tls": false })), "http.tls", "contradicts"),
        (http(json!({ "url": url, "tls": { "verify": false } })), "http.tls", "cannot be switched off"),
        (http(json!({ "url": url, "headers": { "Host": "a" } })), "http.headers.Host", "by the node"),
        (http(json!({ "url": url, "headers": { "A": "sesame\r\nB: c" } })), "http.headers.A", "one line"),
        (http(json!({ "url": url, "signing_key": { "env": "sesame" } })), "http.signing_key", "value"),
        (
            json!({ "topics": ["#"], "mqtt": { "url": "mqtt://a", "receive": ["$share/g/plant/#"] } }),
            "mqtt.receive[0]",
            "loop",
        ),
        (json!({ "postgres": { "url": "postgres://u@db/iot", "table": "t" } }), "fields", "must be given"),
    ] {
        let error = read(keys).unwrap_err();
        assert!(error.key == key && error.rule.contains(rule) && !error.rule.contains("sesame"), "{error}");
    }
}

fn with_target(name: &str, key: &str, value: Json) -> Json {
    let mut target = match name {
        "postgres" => json!({ "url": "postgres://u@db/iot", "table": "t" }),
        "influx" => json!({ "url": "https://db/write", "measurement": "m", "tags": ["b"] }),
        "kafka" => json!({ "brokers": ["db:9092"], "topic": "t" }),
        _ => json!({ "url": format!("{name}s://db") }),
    };
    target[key] = value;
    json!({ "fields": { "a": "1", "b": "2" }, name: target })
}

/// Every overlap was rejected as a loop, so Mosquitto's `topic # both` had no equivalent.
#[test]
fn a_bridge_that_receives_what_it_sends_needs_mqtt_5() {
    for (topic, filter, is_two_way, warnings) in [
        ("plant/#", "orders/#", false, 0),
        ("plant/#", "$share/g/orders/#", false, 0),
        ("#", "#", true, 0),
        ("$devices/#", "devices/+/commands", true, 0),
        ("plant/#", "$share/g/plant/#", true, 1),
    ] {
        let bridge =
            read(json!({ "topics": [topic], "mqtt": { "url": "mqtt://a", "receive": [filter] } })).unwrap();
        let TargetKeys::Mqtt(mqtt) = &bridge.target else { panic!("{bridge:?}") };
        let found = (mqtt.is_two_way, bridge.overlap_warnings().len());
        assert_eq!(found, (is_two_way, warnings), "{topic} {filter}");
    }
}

#[test]
fn invalid_keys_of_a_target_are_explained() {
    for (name, key, value, rule) in [
        ("http", "method", json!("GET"), "POST"),
        ("http", "proxy", json!({ "url": "socks5://proxy" }), "http://HOST:PORT"),
        ("http", "tls", json!({ "server_name": "a b" }), "host name"),
        ("postgres", "upsert", json!(["c"]), "one of `fields`"),
        ("postgres", "upsert", json!(["a", "b"]), "to update"),
        ("postgres", "url", json!("postgres://u@db/iot?sslmode=off"), "verify-full"),
        ("postgres", "url", json!("postgres://u@db/iot?sslrootcert=ca.pem"), "tls.ca"),
        ("postgres", "url", json!("postgres://u@db/iot?host=other"), "unsupported"),
        ("influx", "integers", json!(["b"]), "tag"),
    ] {
        let error = read(with_target(name, key, value)).unwrap_err();
        assert!(error.key.starts_with(&format!("{name}.{key}")) && error.rule.contains(rule), "{error}");
    }
}

#[test]
fn secrets_are_extracted_from_the_settings() {
    let headers =
        json!({ "Authorization": "a", "X-Key": { "value": "b" }, "X-Plain": "c", "X-Old": { "keep": true } });
    let mut keys = json!({ "http": { "headers": headers, "tls": { "key": "d" } } });
    let secrets = take_secrets(&mut keys).unwrap();
    let found: Vec<_> =
        secrets.iter().map(|(key, it)| (key.as_str(), it.as_deref().map(String::as_str))).collect();
    let expected = [
        ("headers.Authorization", Some("a")),
        ("headers.X-Key", Some("b")),
        ("headers.X-Old", None),
        ("tls.key", Some("d")),
    ];
    assert_eq!(found, expected);
    let set = json!({ "set": true });
    let headers = json!({ "Authorization": set, "X-Key": set, "X-Plain": "c", "X-Old": set });
    assert_eq!(keys, json!({ "http": { "headers": headers, "tls": { "key": set } } }));
}

proptest::proptest! {
    #[test]
    fn no_url_panics_or_has_its_password_repeated(url in "(https?|postgres|mqtts?)://(u:hunter2@)?[a-c0-9%é:/?#=&@.\\[\\]-]{0,16}") {
        for target in ["http", "mqtt"] {
            let told = read(json!({ target: { "url": url } })).map(|it| format!("{it:?}")).unwrap_or_else(|it| it.to_string());
            proptest::prop_assert!(!told.contains("hunter2"), "{told}");
        }
    }
}

#[test]
fn a_registry_that_does_not_exist_yet_may_have_any_id() {
    let keys = json!({ "topics": ["$registries/plant-id/events"], "http": { "url": "https://example.com" } });
    assert!(Definition::read(&keys, &SpaceId::Registry(RegistryId::new(SOME_REGISTRY))).is_ok());
}
