//! Tests of the configuration as a whole.

use super::*;

fn with_file(text: &str) -> Result<Config, Problems> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("rookery.toml");
    std::fs::write(&file, text).expect("the file is written");
    load(&Sources { file: Some(file), ..Sources::default() })
}

#[test]
fn the_defaults_are_valid_and_safe() {
    let config = load(&Sources::default()).expect("the defaults are valid");
    assert_eq!(config.listen.mqtt, [], "plain MQTT is off");
    assert_eq!(config.listen.mqtts, ["0.0.0.0:8883".parse().expect("an address")]);
    assert!(config.listen.proxies.is_empty() && config.listen.websocket_origins.is_empty());
    assert!(config.listen.api.is_some_and(|address| address.ip().is_loopback()));
    assert_eq!(config.limits.payload_bytes_max, 262_144);
}

#[test]
fn anonymous_access_needs_a_username_and_a_password_and_is_announced() {
    assert!(load(&Sources::default()).expect("valid").security.anonymous.is_none());
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("password");
    let with = |listener: &str, password: &[u8]| {
        std::fs::write(&file, password).expect("the file is written");
        let keys = format!("anonymous_username = \"lab\"\nanonymous_password_file = \"{}\"", file.display());
        with_file(&format!("[listen]\nmqtt = \"{listener}\"\n[security]\n{keys}\n"))
    };
    let config = with("127.0.0.1:1883", b"\xef\xbb\xbfa secret \r\n").expect("valid");
    assert!(config.notes[0].starts_with("anonymous access is on"), "{:?}", config.notes);
    assert_eq!(*config.security.anonymous.expect("on").read_password().expect("readable"), "a secret ");
    let padded = with("off", b"secret\n  \n").expect("a blank line may follow").security.anonymous;
    assert_eq!(*padded.expect("on").read_password().expect("readable"), "secret");
    assert!(with("off", b"x").expect("valid").notes[0].contains("has no effect"));
    for password in [&b"\n"[..], b"first secret\nsecond\n"] {
        let problems = with("off", password).expect_err("no password").to_string();
        assert!(problems.contains("must have one line") && !problems.contains("secret"), "{problems}");
    }
    let half = with_file("[security]\nanonymous_username = \"lab\"\n").expect_err("no file");
    assert!(half.to_string().contains("needs security.anonymous_password_file too"), "{half}");
}

#[test]
fn anonymous_addresses_must_be_plain_listeners() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("password");
    std::fs::write(&file, "secret").expect("the file is written");
    let login = format!("anonymous_username = \"lab\"\nanonymous_password_file = \"{}\"", file.display());
    let with = |login: &str, addresses: &str| {
        let listen = "[listen]\nmqtt = [\"127.0.0.1:1884\", \"0.0.0.0:1883\"]";
        with_file(&format!("{listen}\n[security]\n{login}\nanonymous_addresses = {addresses}\n"))
    };
    let config = with(&login, "[\"127.0.0.1:1884\"]").expect("valid");
    assert!(config.notes[0].contains("anyone who can reach 127.0.0.1:1884 "), "{:?}", config.notes);
    let access = config.security.anonymous.expect("on");
    let covered: Vec<bool> = config.listen.mqtt.iter().map(|address| access.covers(*address)).collect();
    assert_eq!(covered, [true, false]);
    // None of these may count as an empty list, which means all addresses.
    for addresses in ["\"off\"", "\"\"", "\"127.0.0.1:1883\"", "\"0.0.0.0:8883\"", "[\"localhost:1884\"]"] {
        let problems = with(&login, addresses).expect_err(addresses).to_string();
        assert!(problems.contains("must be one of the addresses in listen.mqtt"), "{problems}");
    }
    let problems = with("", "\"127.0.0.1:1884\"").expect_err("no username").to_string();
    assert!(problems.contains("needs security.anonymous_username too"), "{problems}");
}

#[test]
fn wider_anonymous_access_is_validated_and_announced() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("password");
    std::fs::write(&file, "secret").expect("the file is written");
    let login = format!("anonymous_username = \"lab\"\nanonymous_password_file = \"{}\"", file.display());
    let with = |login: &str, line: &str| {
        with_file(&format!("[listen]\nmqtt = \"127.0.0.1:1883\"\n[security]\n{login}\n{line}\n"))
    };
    assert_eq!(with(&login, "").expect("valid").notes.len(), 1);
    for (line, note) in [
        ("anonymous_any_username = true", "security.anonymous_any_username is on"),
        ("anonymous_origins = \"*\"", "security.anonymous_origins is set: pages from any website"),
    ] {
        assert!(with(&login, line).expect("valid").notes[1].starts_with(note), "{line}");
        let problems = with("", line).expect_err("no username").to_string();
        assert!(problems.contains("needs security.anonymous_username too"), "{problems}");
    }
    for origin in ["null", "", "laps.lan", "http://laps.lan/", "http://*.lan"] {
        let problems =
            with(&login, &format!("anonymous_origins = {origin:?}")).expect_err(origin).to_string();
        assert!(problems.contains("security.anonymous_origins: must be an origin"), "{problems}");
    }
}

#[test]
fn all_errors_are_reported_together_with_key_value_and_rule() {
    let flags = Flags::default()
        .with("listen.mqtt", "nonsense")
        .with("node.name", "a b")
        .with("security.tls_cert", "only-one.pem")
        .with("cluster.expect_voters", 2)
        .with("cluster.join", vec!["no-port"]);
    let problems = load(&Sources { flags, ..Sources::default() }).expect_err("five mistakes").0;
    let keys: Vec<&str> = problems.iter().map(|problem| problem.key.as_str()).collect();
    let expected = ["node.name", "listen.mqtt", "cluster.join", "cluster.expect_voters", "security.tls_cert"];
    assert_eq!(keys, expected);
    assert_eq!(
        problems[0].to_string(),
        "node.name: must have 1 to 63 characters of [a-zA-Z0-9._-] (got a b)"
    );
}

/// The default for QoS 2 used to override an explicit window, which stalled consumers that acknowledge in batches.
#[test]
fn an_explicit_window_applies_to_qos_2_unless_that_has_its_own() {
    let window =
        |limits: &str| with_file(&format!("[limits]\n{limits}")).unwrap().limits.qos2_in_flight_messages_max;
    assert_eq!(window(""), 20);
    assert_eq!(window("in_flight_messages_max = 500"), 500);
    assert_eq!(window("in_flight_messages_max = 500\nqos2_in_flight_messages_max = 30"), 30);
}

/// The image used to pass its listeners as flags, which any other flag removed and no setting could override.
#[test]
fn a_container_listens_on_all_interfaces_unless_configured_otherwise() {
    let variables = [("ROOKERY_IN_CONTAINER", "true"), ("ROOKERY_LISTEN__API", "off")]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let (raw, _) = raw::read(&Sources::default(), &variables[..1]);
    assert_eq!([raw.listen.api, raw.listen.ops], ["0.0.0.0:8443", "0.0.0.0:8080"]);

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("rookery.toml");
    std::fs::write(&file, "[listen]\nops = \"127.0.0.1:9090\"\n").unwrap();
    let (raw, _) = raw::read(&Sources { file: Some(file), ..Sources::default() }, &variables);
    assert_eq!([raw.listen.api, raw.listen.ops], ["off", "127.0.0.1:9090"]);
}

#[test]
fn flags_win_over_the_file() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("rookery.toml");
    std::fs::write(&file, "[listen]\nmqtt = \"127.0.0.1:1883\"\nops = \"off\"\n")
        .expect("the file is written");
    let flags = Flags::default().with("listen.mqtt", "127.0.0.1:1884").with("listen.ops", None::<String>);
    let config = load(&Sources { file: Some(file), flags, ..Sources::default() }).expect("valid");
    assert_eq!(config.listen.mqtt, ["127.0.0.1:1884".parse().expect("an address")]);
    assert_eq!(config.listen.ops, None);
}

#[test]
fn variables_win_over_the_file_and_take_the_type_of_their_key() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("rookery.toml");
    std::fs::write(&file, "[node]\ndrain_rate = \"wrong\"\ngrace_period_s = 3\n")
        .expect("the file is written");
    let variables = ["NODE__DRAIN_RATE", "NODE__NAME", "CLUSTER__VOTE"]
        .map(|key| (format!("ROOKERY_{key}"), "007".to_owned()));
    let (raw, problems) = raw::read(&Sources { file: Some(file), ..Sources::default() }, &variables);
    assert_eq!((raw.node.drain_rate, raw.node.name.as_deref(), raw.node.grace_period_s), (7, Some("007"), 3));
    let [problem] = &problems[..] else { panic!("{problems:?}") };
    assert_eq!(problem.key, "cluster.vote");
    let expected = "the environment variable ROOKERY_CLUSTER__VOTE: cluster.vote: must be true or false";
    assert_eq!(problem.to_string(), expected);
}

/// These values must not be treated as an unset key.
#[test]
fn nan_and_inf_are_errors() {
    for line in ["lease_ms = nan", "voters = inf", "advertise_peer = -inf"] {
        let problems = with_file(&format!("[cluster]\n{line}\n")).expect_err(line);
        let [problem] = &problems.0[..] else { panic!("{problems}") };
        assert!(problem.key.starts_with("cluster.") && problem.rule.contains("nan or inf"), "{problems}");
    }
}

#[test]
fn unknown_keys_and_wrong_types_are_errors() {
    let unknown = with_file("[listen]\nmqttz = \"off\"\n").expect_err("unknown key");
    assert!(unknown.to_string().contains("mqttz"), "{unknown}");
    let wrong = with_file("[limits]\nsubscriptions_max = \"many\"\n").expect_err("wrong type");
    assert!(wrong.to_string().contains("limits.subscriptions_max"), "{wrong}");
    let several = with_file("[limits]\nsubscriptions_max = \"many\"\nwrong = 1\n[nonsense]\na = 1\n")
        .expect_err("three");
    assert_eq!(several.0.len(), 3, "{several}");
    for text in ["[nonsense]", "name = 1", "node = 1", "[node"] {
        assert_eq!(with_file(text).expect_err(text).0.len(), 1, "{text}");
    }
    let filter = with_file("[log]\nfilter = \"a=b=c\"\n").expect_err("no filter");
    assert!(filter.to_string().contains("log.filter"), "{filter}");
    let small =
        with_file("[limits]\nqueue_bytes_max = 100000\n").expect_err("a queue for less than a message");
    assert!(small.to_string().contains("limits.queue_bytes_max"), "{small}");
    let zero = with_file("[limits]\nin_flight_messages_max = 70000\n").expect_err("too many");
    assert!(zero.to_string().contains("65535"), "{zero}");
}

#[test]
fn values_may_be_written_as_the_manual_writes_them() {
    let text = "[node]\ndrain_rate = \"1500\"\ngrace_period_s = \"2 min\"\n[security]\ntls_names = \"a, b\"\n\
        [limits]\nqueue_bytes_max = \"16 MiB\"\nconnections_max = \"65,536\"\nretain_flag_on_stored = \"False\"\n\
        [cluster]\nlease_ms = \"3s\"\n";
    for text in [text.to_owned(), text.replace('\n', "\r")] {
        let Config { node, security, limits, cluster, .. } = with_file(&text).expect("valid");
        assert_eq!((node.drain_rate, node.grace_period.as_secs()), (1500, 120));
        assert_eq!((limits.queue_bytes_max, limits.connections_max), (16 << 20, 65_536));
        assert_eq!((limits.retain_flag_on_stored, cluster.lease), (false, Some(Duration::from_secs(3))));
        assert_eq!(security.tls_names, ["a", "b"]);
    }
    let variables = [("ROOKERY_LIMITS__OUTBOX_BYTES_MAX".to_owned(), "2Mi".to_owned())];
    assert_eq!(raw::read(&Sources::default(), &variables).0.limits.outbox_bytes_max, 2 << 20);
}

#[test]
fn unparsable_values_are_reported_with_their_line() {
    for (text, told) in [
        // serde would map a list to the section's keys by position.
        ("node = [\"abc\"]", ":1: node: must be a section"),
        ("[[node]]\nname = \"a\"", ":1: node: must be a section"),
        ("\ndata_dir = \"a\"", ":2: data_dir: belongs in the section [node]"),
        ("[limit]\na = 1", ":1: limit: unknown section; is it limits?"),
        ("[node]\r\n\r\ndata-dir = \"Secret\"", ":3: node.data-dir: unknown key; is it data_dir?"),
        ("[node]\ntls_names = []", ":2: node.tls_names: unknown key; did you mean security.tls_names?"),
        ("[limits]\nqueue_bytes_max = \"16 MB\"", "or of KiB, MiB or GiB"),
        ("[limits]\nconnections_max = 50.000", "must be a whole number from 0"),
        ("[limits]\nconnections_max = \"1,5\"", "must be a whole number from 0"),
        ("[node]\ngrace_period_s = \"1500 ms\"", "must be a whole number of seconds"),
        ("[node]\nconnection_threads = 70000", "from 0 to 65535"),
        ("[limits]\nqueue_bytes_max = 16 MiB", "needs quotes"),
        ("[node]\nname\u{a0}= \"a\"", "no-break space"),
        ("[node]\nname = Secret", ":2: is not valid TOML"),
    ] {
        let problems = with_file(text).expect_err(text);
        let said = problems.to_string();
        assert!(problems.0.len() == 1 && said.contains(told), "{text}: {said}");
        assert!(!said.contains("Secret") && !said.contains("(got"), "{said}");
    }
    let said = with_file("[node]\nname = a\n[log]\nformat = json\n").expect_err("two").to_string();
    assert!(said.contains("2 errors") && said.contains(":2: ") && said.contains(":4: "), "{said}");
    assert!(with_file(&format!("a = {}{}", "[".repeat(50_000), "]".repeat(50_000))).is_err());
}

#[test]
fn a_corrupt_file_never_causes_a_panic() {
    use rand::{RngExt as _, SeedableRng as _};
    const PIECES: [&str; 14] =
        ["\"", "'", "[", "]", "{", "=", ".", "\n", "\r", "\\", "ж", "\0", "1e999", "99999999999999999999"];
    let sample =
        "[node]\nname = \"a\"\n[listen]\nmqtt = [\"off\"]\n[limits]\nqueue_bytes_max = \"16 MiB\" # ж\n";
    for seed in 0..1000 {
        let mut random = rand::rngs::StdRng::seed_from_u64(seed);
        let mut text = sample.to_owned();
        for _ in 0..random.random_range(1..4) {
            let start = text.floor_char_boundary(random.random_range(0..=text.len()));
            let end = text.floor_char_boundary(start + random.random_range(0..4));
            text.replace_range(start..end, PIECES[random.random_range(0..PIECES.len())]);
        }
        let mut given = value::GivenValues::new();
        let mut problems = file::parse("f", &text, &mut given);
        problems.extend(given.iter().filter_map(|((section, key), value)| value.typed(section, key).err()));
        for problem in problems {
            let line = problem.source.as_deref().and_then(|it| it.strip_prefix("f:")?.parse::<usize>().ok());
            assert!(
                line.is_some_and(|line| (1..=text.lines().count()).contains(&line)),
                "seed {seed}: {problem}"
            );
        }
    }
}

#[test]
fn a_file_is_read_as_editors_save_it() {
    let text = "[node]\r\nname = \"kitchen\"\r\ndata_dir = \"~/rookery\"\r\n";
    let utf_16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let file = directory.path().join("rookery.toml");
    for content in [text.as_bytes(), format!("\u{feff}{text}").as_bytes(), &utf_16] {
        std::fs::write(&file, content).expect("the file is written");
        let config = load(&Sources { file: Some(file.clone()), ..Sources::default() }).expect("valid");
        assert_eq!(config.node.name.as_deref(), Some("kitchen"));
        assert!(config.node.data_dir.is_absolute(), "{:?}", config.node.data_dir);
    }
    std::fs::write(&file, b"# caf\xe9\n").expect("the file is written");
    let encoding = "windows-1252".parse().ok();
    load(&Sources { file: Some(file.clone()), encoding, ..Sources::default() })
        .expect("its encoding is named");
    let refused = load(&Sources { file: Some(file), ..Sources::default() }).expect_err("Latin-1");
    assert!(
        refused.to_string().contains("UTF-8") && refused.to_string().contains("rookery.toml"),
        "{refused}"
    );
}

#[test]
fn a_log_filter_needs_valid_levels() {
    for filter in ["inof", "warning,rookery::api=debug", "info,rookery::api=verbose"] {
        let error = with_file(&format!("[log]\nfilter = {filter:?}\n")).expect_err(filter).to_string();
        assert!(error.contains("log.filter") && error.contains("warn, info, debug"), "{error}");
    }
    assert_eq!(with_file("[log]\nfilter = \"WARN, hyper\"\n").expect("valid").log.filter, "WARN,hyper");
}

#[test]
fn likely_typos_cause_warnings_but_no_errors() {
    let note = environment::unread_variable("ROOKERY_NODE_NAME").expect("one underscore is missing");
    assert!(note.contains("ROOKERY_NODE__NAME"), "{note}");
    assert!(
        environment::unread_variable("ROOKERY_SECURITY_TLS_CERT").is_some(),
        "a key without a default, too"
    );
    for other in ["ROOKERY_DATA_DIR", "ROOKERY_NODE__NAME", "ROOKERY_PORT", "ROOKERY_TLS_NAME", "PATH"] {
        assert_eq!(environment::unread_variable(other), None, "{other}");
    }
}

#[test]
fn names_of_the_server_are_hosts() {
    let config =
        with_file("[security]\ntls_names = [\"https://a.example.com\", \"b:8883,c\"]\n").expect("valid");
    assert_eq!(config.security.tls_names, ["a.example.com", "b", "c"]);
}

#[test]
fn two_listeners_cannot_share_an_address() {
    let problems =
        with_file("[listen]\nmqtts = \"127.0.0.1:9000\"\napi = \"127.0.0.1:9000\"\n").expect_err("same");
    assert!(problems.to_string().contains("listen.api: must differ from listen.mqtts"), "{problems}");
}

/// The node failed with "Address already in use", as if another process had the port.
#[cfg(target_os = "linux")]
#[test]
fn a_wildcard_address_cannot_share_its_port() {
    let problems = with_file("[listen]\nmqtt = \"0.0.0.0:8080\"\n").expect_err("overlap").to_string();
    assert!(
        problems.contains("listen.ops: needs another port, because listen.mqtt has 0.0.0.0:8080"),
        "{problems}"
    );
    with_file("[listen]\nmqtt = \"192.0.2.1:8080,[::]:8080\"\n").expect("these addresses do not overlap");
}

#[test]
fn mqtt_has_one_address_or_several() {
    let expected = ["0.0.0.0:8883", "0.0.0.0:443", "[::]:8883"].map(|text| text.parse().expect("an address"));
    for written in
        ["[\"0.0.0.0:8883\", \"0.0.0.0:443\", \"[::]:8883\"]", "\"0.0.0.0:8883,0.0.0.0:443, [::]:8883\""]
    {
        let config = with_file(&format!("[listen]\nmqtts = {written}\nmqtt = []\n")).expect("valid");
        assert_eq!(
            (&config.listen.mqtts[..], &config.listen.mqtt[..]),
            (&expected[..], &[][..]),
            "{written}"
        );
    }
    let text = "[listen]\nproxies = [\"10.0.0.0/8\", \"192.0.2.7\"]\n\
        websocket_origins = [\"HTTPS://Console.example.com:443\", \"http://localhost:3000\", \"*\"]\n";
    let listen = with_file(text).expect("valid").listen;
    assert_eq!(
        listen.proxies.iter().map(ToString::to_string).collect::<Vec<_>>(),
        ["10.0.0.0/8", "192.0.2.7/32"]
    );
    assert_eq!(listen.websocket_origins, ["https://console.example.com", "http://localhost:3000", "*"]);
    for (text, told) in [
        (
            "mqtts = [\"127.0.0.1:1\", \"127.0.0.1:1\"]",
            "listen.mqtts: must be listed only once (got 127.0.0.1:1)",
        ),
        (
            "mqtts = [\"127.0.0.1:1\", \"off\"]",
            "listen.mqtts: cannot be combined with other addresses (got off)",
        ),
        ("mqtts = \"127.0.0.1:1,\"", "listen.mqtts: must be ADDRESS:PORT"),
        ("mqtt = 1883", "must be a string or a list of strings"),
        ("proxies = \"balancer.example.com\"", "listen.proxies: must be an address or a network"),
        ("websocket_origins = \"console.example.com\"", "listen.websocket_origins: must be an origin"),
        (
            "websocket_origins = \"https://console.example.com/\"",
            "listen.websocket_origins: must be an origin",
        ),
    ] {
        let problems = with_file(&format!("[listen]\n{text}\n")).expect_err(text);
        assert!(problems.to_string().contains(told), "{problems}");
    }
}

#[test]
fn a_cluster_is_described_by_file_or_flags() {
    let config = with_file(
        "[cluster]\njoin = [\"node-1:8550\", \"[2001:db8::1]:8550\"]\nexpect_voters = 3\nlease_ms = 3000\n",
    )
    .expect("valid");
    assert_eq!((config.cluster.expect_voters, config.cluster.join.len()), (Some(3), 2));
    assert_eq!(config.cluster.lease.map(|lease| lease.as_millis()), Some(3000));
    assert!(!config.cluster.founds_alone());
    let alone = load(&Sources::default()).expect("the defaults are valid");
    assert!(alone.cluster.founds_alone() && !alone.listen.peer_is_given);
    for (text, key) in [
        ("[cluster]\nexpect_voters = 2\n", "cluster.expect_voters"),
        ("[cluster]\njoin = [\"a:1\"]\n[listen]\npeer = \"off\"\n", "listen.peer"),
        ("[cluster]\njoin = [\"a:0\"]\n", "cluster.join"),
        ("[cluster]\nadvertise_peer = \"[::1:8550\"\n", "cluster.advertise_peer"),
        ("[cluster]\nlease_ms = 10\n", "cluster.lease_ms"),
        ("[queues]\ncommit_interval_ms = 51\n", "queues.commit_interval_ms"),
        ("[cluster]\nvoters = 4\n", "cluster.voters"),
        ("[cluster]\nvote = false\n", "cluster.vote"),
        ("[cluster]\nvote = false\njoin = [\"a:1\"]\nexpect_voters = 3\n", "cluster.vote"),
        ("[cluster]\njoin = [\"a:1\"]\nkubernetes_record = \"map\"\n", "cluster.kubernetes_record"),
        ("[cluster]\nkubernetes_record = \"map/key\"\n", "cluster.kubernetes_record"),
        ("[cluster]\njoin_secret_file = \"/nonexistent\"\n", "cluster.join_secret_file"),
    ] {
        let problems = with_file(text).expect_err(key).0;
        let keys: Vec<&str> = problems.iter().map(|problem| problem.key.as_str()).collect();
        assert_eq!(keys, [key], "{text}");
    }
}

/// A number as tables write it: `65,536` or `16 MiB`.
fn number(text: &str) -> Option<u64> {
    let (digits, unit) = text.split_once(' ').unwrap_or((text, ""));
    let unit = ["", "KiB", "MiB", "GiB"].iter().position(|known| *known == unit)?;
    digits.replace(',', "").parse::<u64>().ok().map(|number| number << (10 * unit))
}

/// `from 1` or `1 to 65,535`.
fn range(text: &str) -> Option<std::ops::RangeInclusive<u64>> {
    match text.strip_prefix("from ") {
        Some(least) => Some(number(least)?..=u64::MAX),
        None => text.split_once(" to ").and_then(|(least, largest)| Some(number(least)?..=number(largest)?)),
    }
}

/// The tables of the documentation by section: each key with the cells of its row.
fn documented() -> Vec<(String, String, Vec<String>)> {
    let (mut section, mut rows) = (String::new(), Vec::new());
    for line in include_str!("../../docs/reference/configuration.md").lines() {
        if let Some(heading) = line.strip_prefix("## ") {
            section = heading.trim_matches(['`', '[', ']']).to_owned();
        }
        let cells: Vec<String> = line.split('|').map(|cell| cell.trim().to_owned()).collect();
        if cells.len() > 3 {
            let keys = cells[1].split(", ").filter_map(|key| key.strip_circumfix('`', '`'));
            rows.extend(keys.map(|key| (section.clone(), key.to_owned(), cells[2..].to_vec())));
        }
    }
    rows
}

#[test]
fn the_documentation_has_each_key_with_its_default_and_range() {
    let rows = documented();
    let defaults = serde_json::to_value(settings::Raw::default()).expect("the defaults are plain values");
    for (section, keys) in settings::KEYS {
        for (key, allowed) in *keys {
            let row = rows.iter().find(|row| (row.0.as_str(), row.1.as_str()) == (*section, *key));
            let (_, _, cells) =
                row.unwrap_or_else(|| panic!("docs/reference/configuration.md lacks {section}.{key}"));
            let Some(allowed) = allowed else { continue };
            let default = defaults[section][key].as_u64();
            let is_told = cells[0].split("; ").any(|cell| number(cell) == default);
            assert!(default.is_some() && is_told, "{section}.{key}: {default:?}, not {}", cells[0]);
            // The remaining cells describe a rule between two keys, or the meaning of 0.
            if let Some(told) = range(&cells[1]) {
                assert_eq!(told, *allowed, "{section}.{key}");
            } else {
                assert!(
                    cells[1].contains('`') || cells[1].starts_with("0: "),
                    "{section}.{key}: {}",
                    cells[1]
                );
            }
        }
    }
}

#[test]
fn a_node_stores_if_it_may_vote_unless_it_says_otherwise() {
    let storage = |text: &str| with_file(text).map(|config| config.queues.storage);
    let edge = "cluster.vote = false\ncluster.join = ['n1:8550']\n";
    assert!(storage("queues.zone = ''").is_ok_and(|it| it.stores && it.zone.is_empty()));
    assert!(storage(edge).is_ok_and(|it| !it.stores));
    assert!(storage(&format!("{edge}queues.store = true")).is_ok_and(|it| it.stores));
    let problems = storage("queues.replicas = 4\nqueues.zone = 'a b'").expect_err("two mistakes").0;
    assert_eq!(problems.iter().map(|it| &it.key).collect::<Vec<_>>(), ["queues.replicas", "queues.zone"]);
}

/// Every starting node would reset a quota that the catalog does not know by its key.
#[test]
fn the_catalog_knows_every_quota_key() {
    let quotas = serde_json::to_value(settings::RawQuotas::default()).unwrap();
    assert_eq!(quotas.as_object().unwrap().keys().cloned().collect::<QuotaKeys>(), CatalogLimits::all_keys());
}
