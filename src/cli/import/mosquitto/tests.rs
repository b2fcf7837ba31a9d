use std::fs;

use rookery_engine::verify::stored::StoredHash;

use super::*;
use crate::arguments::import::{Destination, RegistryArguments};
use crate::import::fleet::ImportedRule;

/// Made by `mosquitto_passwd` 2.0, with and without `-H sha512`; the password of both is `Passw0rdForDevice`.
pub(super) const PASSWORDS: &str = "\
pump-1:$7$101$IgM73Ov+X2GyYJJm$D8/95J4Dq+4+IAT/EUCzufZAAJp3kcxqqUtHf+iiq+vlGEHHMqMp4ZLeiz4xQ8nzOn5k5hIFjUMa7dOszp/W0A==
old:$6$1RRsrNIGzCCkxSVw$utnanqxzVRDkt1z3WTwI2d7qxDweSk4G62HOzq4z3ZTSlhsJeLQ92qmBgbEg+5kE2Wcm3bIoXMDK8ZHVfRLQGg==
";

/// Imports a directory with these files. Without `mosquitto.conf`, the files are passed as flags.
pub(super) fn imported(files: &[(&str, &str)]) -> Result<(ImportedRegistry, String), String> {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("conf.d")).unwrap();
    for (name, text) in files {
        fs::write(folder.path().join(name), text).unwrap();
    }
    let [conf, passwords, acl, dynsec] = ["mosquitto.conf", "passwd", "acl", "dynsec.json"]
        .map(|name| Some(folder.path().join(name)).filter(|path| path.exists()));
    let destination =
        Destination { out: "fleet".into(), overwrite: false, generate_passwords: false, accept: Vec::new() };
    let registry = RegistryArguments { registry_name: Some("plant-7".into()), registry_id: None };
    let (passwords, source) = (passwords.into_iter().collect(), "m".to_owned());
    let read = import(&MosquittoArguments {
        conf,
        passwords,
        acl,
        dynsec,
        keep_sha512_hashes: false,
        source,
        registry,
        destination,
        text: Default::default(),
    });
    let (mut fleet, report) = read.map_err(|error| error.to_string())?;
    Ok((fleet.registries.remove(0), report.to_markdown()))
}

/// Formats each rule as `SELECTOR: PUBLISH; SUBSCRIBE`. The selector is a device ID or a label key.
pub(super) fn rules(registry: &ImportedRegistry) -> Vec<String> {
    let text = |rule: &ImportedRule| {
        let whose = rule.devices.get("id").or(rule.devices.keys().next()).unwrap();
        format!("{whose}: {}; {}", rule.publish.join(" "), rule.subscribe.join(" "))
    };
    registry.rules.iter().flatten().map(text).collect()
}

#[test]
fn users_keep_their_names_and_passwords_and_without_an_access_list_all_rights() {
    let (registry, report) = imported(&[("passwd", PASSWORDS)]).unwrap();
    let [old, pump] = &registry.devices[..] else { panic!("{registry:?}") };
    let [ImportedPassword::Hash(hash)] = &pump.passwords[..] else { panic!("{pump:?}") };
    assert!(StoredHash::parse(hash).unwrap().matches(b"Passw0rdForDevice"));
    assert_eq!((pump.id.as_str(), old.passwords.len()), ("pump-1", 0));
    assert!(
        report.contains("Passwords that cannot be kept: 1")
            && report.contains("`old`: is a hash of one round"),
        "{report}"
    );
    assert_eq!(rules(&registry), ["label.import-source: #; #"]);
}

#[test]
fn a_password_file_of_go_auth_is_imported() {
    let (registry, report) = imported(&[("passwd", &PASSWORDS.replace("$7$", "PBKDF2$sha512$"))]).unwrap();
    let [ImportedPassword::Hash(hash)] = &registry.devices[1].passwords[..] else { panic!("{registry:?}") };
    assert!(StoredHash::parse(hash).unwrap().matches(b"Passw0rdForDevice"));
    assert!(report.contains("assuming Base64 salts"), "{report}");
}

#[test]
fn an_access_list_becomes_rules() {
    let list = "\
# before the first user: clients without a login
topic read news/#

user homeassistant
topic readwrite #
topic read $SYS/#

user pump-1
topic write logs/my pump

user pump 2
topic deny dt/#

pattern write dt/%u/#
pattern read cmd/%u/+
pattern write c/%c
";
    let (registry, report) = imported(&[("passwd", PASSWORDS), ("acl", list)]).unwrap();
    let second = registry.devices.iter().find(|device| device.id.starts_with("pump-2-")).unwrap();
    let expected = [
        "homeassistant: #; #",
        "old: c/{client_id} dt/{id}/#; cmd/{id}/+",
        "pump-1: c/{client_id} dt/{id}/# logs/my pump; cmd/{id}/+",
    ];
    let of_second = format!("{}: c/{{client_id}}; cmd/pump 2/+", second.id);
    assert_eq!(rules(&registry), [expected[0], expected[1], &of_second, expected[2]], "{report}");
    for part in [
        &format!("`pump 2` is `{}`", second.id),
        "Topics of anonymous clients: 1",
        "Topics that depend on the client ID: 1",
        "subscribe `$SYS/#` of `homeassistant`",
        "--devices id=anonymous --publish='c/{client_id}' --subscribe='news/#'",
    ] {
        assert!(report.contains(part), "{part}: {report}");
    }
}

#[test]
fn the_plugins_clients_groups_and_roles_are_read() {
    let dynsec = r##"{
      "defaultACLAccess": {"publishClientSend": false, "publishClientReceive": true, "subscribe": false, "unsubscribe": true},
      "clients": [
        {"username": "pump-1", "textname": "Pump <1>", "clientid": "board-1", "roles": [{"rolename": "pump"}], "salt": "IgM73Ov+X2GyYJJm", "iterations": 101,
         "password": "D8/95J4Dq+4+IAT/EUCzufZAAJp3kcxqqUtHf+iiq+vlGEHHMqMp4ZLeiz4xQ8nzOn5k5hIFjUMa7dOszp/W0A=="},
        {"username": "pump-2", "encoded_password": "$argon2id$v=19$m=8,t=1,p=1$AAECAwQFBgcICQoL$AAECAwQFBgcICQoLAAECAwQFBgcICQoL"},
        {"username": "gone", "disabled": true}],
      "groups": [{"groupname": "pumps", "roles": [{"rolename": "pump"}], "clients": [{"username": "pump-2"}]}],
      "roles": [{"rolename": "pump", "acls": [
        {"acltype": "publishClientSend", "topic": "dt/%u/#", "priority": 0, "allow": true},
        {"acltype": "publishClientSend", "topic": "#", "priority": -1, "allow": false},
        {"acltype": "subscribeLiteral", "topic": "#", "priority": 9, "allow": false},
        {"acltype": "subscribePattern", "topic": "cmd/#", "priority": 0, "allow": true},
        {"acltype": "publishClientSend", "topic": "$CONTROL/#", "priority": 0, "allow": true}]}]
    }"##;
    let (registry, report) = imported(&[("dynsec.json", dynsec)]).unwrap();
    assert_eq!(registry.devices.iter().map(|device| device.passwords.len()).collect::<Vec<_>>(), [1, 1]);
    assert_eq!(registry.devices[0].description, "Pump <1>");
    assert_eq!(rules(&registry), ["label.import-source: dt/{id}/#; cmd/#"], "{report}");
    assert!(report.contains("Disabled users: 1") && report.contains("- `pump-1`, `board-1`"), "{report}");

    // In Mosquitto 2.0, the plugin treats `%u` as a literal.
    let (registry, report) = imported(&[("dynsec.json", &dynsec.replace("encoded_password", "x"))]).unwrap();
    assert_eq!(rules(&registry), ["label.import-source: ; cmd/#"]);
    assert!(report.contains("(from `dt/%u/#`) of `pump-1`, `pump-2`: the plugin supports"), "{report}");
}

#[test]
fn a_configuration_names_the_files_also_if_it_was_copied_from_elsewhere() {
    let with = |configuration: &str| {
        let included = ("conf.d/a.conf", "password_file /not/here/passwd\nacl_file acl\n");
        imported(&[
            ("mosquitto.conf", configuration),
            included,
            ("passwd", PASSWORDS),
            ("acl", "pattern write %u"),
        ])
    };
    let (registry, report) = with("allow_anonymous true\ninclude_dir /not/here/conf.d\n").unwrap();
    assert_eq!(rules(&registry), ["label.import-source: {id}; "]);
    assert!(report.contains("mosquitto.conf:1`: `allow_anonymous`"), "{report}");
    for (configuration, part) in [
        ("listener 1883\nallow_anonymous true\n", "rookery broker create anonymous --id anonymous"),
        (
            "include_dir conf.d\nplugin /go-auth.so\n",
            "mosquitto.conf:2: this plugin may deny what the files allow, and cannot be imported: for JWTs",
        ),
        (
            "per_listener_settings true\nport 2\ninclude_dir conf.d\nlistener 1\npassword_file passwd\n",
            "different permissions",
        ),
    ] {
        let error = with(configuration).unwrap_err();
        assert!(error.contains(part), "{part}: {error}");
    }
}

#[test]
fn broken_files_are_named_together_and_without_any_password() {
    let error = imported(&[
        ("passwd", "a:secret\n:x\n"),
        ("acl", "user\ntopic x y z\nallow a\n"),
        ("dynsec.json", "{\"x\": 1}"),
    ])
    .unwrap_err();
    let expected = [
        "6 errors",
        "passwd:1: the password is not hashed",
        "passwd:2: must be USER:HASH",
        "acl:1: needs a value",
        "acl:2: the word before the topic",
        "acl:3: must begin with user",
        "dynsec.json: has no `clients`",
    ];
    for part in expected {
        assert!(error.contains(part), "{part}: {error}");
    }
    assert!(!error.contains("secret"), "{error}");
}

/// The entries of a section of the report.
pub(super) fn section<'a>(report: &'a str, heading: &str) -> &'a str {
    let (_, rest) =
        report.split_once(&format!("### {heading}")).unwrap_or_else(|| panic!("{heading}: {report}"));
    rest.split("\n#").next().unwrap()
}

/// All but seven options were dropped silently, including `require_certificate` and listener addresses.
#[test]
fn every_option_is_converted_harmless_or_reported() {
    let configuration = "\
# a comment
log_dest syslog
max_queued_messages 10
listener 8883 10.0.0.1
certfile server.crt
require_certificate true
password_file passwd
message_size_limit 1024
future_option 7
connection cloud
remote_password Bridge-secret
";
    let (_, report) = imported(&[("mosquitto.conf", configuration), ("passwd", PASSWORDS)]).unwrap();
    let wider = section(&report, "Restrictions that were not imported: 3");
    for part in [
        ":6`: `require_certificate`",
        ":8`: `message_size_limit`: set `limits.payload_bytes_max` to 1024",
        ":9`: `future_option`",
    ] {
        assert!(wider.contains(part), "{part}: {wider}");
    }
    let others = section(&report, "Options that were not imported: 2");
    assert!(others.contains("`security.tls_cert`") && others.contains(":4`: `listener`"), "{others}");
    assert!(section(&report, "Bridges that were not imported: 1").contains("create an MQTT bridge"));
    assert!(report.contains("### Missing ACL") && report.contains("limits.subscriptions_max"), "{report}");
    assert!(!report.contains("Bridge-secret") && !report.contains("authority add"), "{report}");
}

/// The importing machine's own `conf.d` was preferred to the copy, so the ACL was skipped and every user got `#`.
#[test]
fn a_path_that_exists_both_here_and_in_the_copy_must_have_the_same_content() {
    let local = tempfile::tempdir().unwrap();
    let included = local.path().join("conf.d");
    fs::create_dir(&included).unwrap();
    let configuration = format!("password_file passwd\ninclude_dir {}\n", included.display());
    let files = [
        ("mosquitto.conf", configuration.as_str()),
        ("conf.d/a.conf", "acl_file acl\n"),
        ("passwd", PASSWORDS),
        ("acl", "pattern write %u"),
    ];
    let error = imported(&files).unwrap_err();
    assert!(error.contains("mosquitto.conf:2: ") && error.contains("both exist and differ"), "{error}");
    fs::write(included.join("a.conf"), "acl_file acl\n").unwrap();
    assert_eq!(rules(&imported(&files).unwrap().0), ["label.import-source: {id}; "]);
}

/// Patterns were evaluated only for listed users, so a certificate fleet got no rules and no report.
#[test]
fn patterns_for_certificates_are_reported_as_commands() {
    let configuration =
        "listener 8883\nrequire_certificate true\nuse_identity_as_username true\nacl_file acl\n";
    let list = "pattern write meters/%u/it's\npattern read c/%c\npattern read all/#\n";
    for files in [&[("mosquitto.conf", configuration), ("acl", list)][..], &[("acl", list)]] {
        let (_, report) = imported(files).unwrap();
        let commands = section(&report, "Clients with certificates");
        for part in [
            "rookery registry authority add mosquitto --registry-name plant-7 --certificate-file ca.crt",
            r"--devices label.ca=mosquitto --publish='meters/{name}/it'\''s' --subscribe='all/#'",
            "--subscribe='c/{client_id}'",
        ] {
            assert!(commands.contains(part), "{part}: {commands}");
        }
        assert!(!report.contains("Restrictions that were not imported"), "{report}");
    }
}

#[test]
fn anonymous_clients_get_commands_with_their_own_permissions_only() {
    let list = "topic read news/#\ntopic deny news/internal\ntopic write inbox\npattern write dt/%u\npattern read time\n";
    let with = |option: &str| {
        let configuration = format!("listener 1883\npassword_file passwd\nacl_file acl\n{option}\n");
        imported(&[("mosquitto.conf", &configuration), ("passwd", PASSWORDS), ("acl", list)]).unwrap()
    };
    let (registry, report) = with("allow_anonymous true");
    assert_eq!(registry.devices.len(), 2, "the import itself admits nobody");
    let commands = section(&report, "Anonymous clients");
    assert!(commands.contains("--devices id=anonymous --publish='inbox' --subscribe='time'\n"), "{commands}");
    assert!(commands.contains("--subscribe='news/#' --subscribe='{except}news/internal'\n"), "{commands}");
    assert!(report.contains("--anonymous-addresses 0.0.0.0:1883 "), "{report}");
    assert!(!with("allow_anonymous false").1.contains("--anonymous-username"));
}

/// A denial of go-auth was dropped, and the ACL of Home Assistant's add-on granted nothing, both without a warning.
#[test]
fn an_acl_of_go_auth_gets_warnings() {
    let passwords = PASSWORDS.replace("$7$", "PBKDF2$sha512$");
    let with = |passwords: &str, list: &str| imported(&[("passwd", passwords), ("acl", list)]).unwrap().1;
    let list =
        "topic read news\ntopic deny doors/#\npattern deny %u/key\npattern %u/#\nuser pump-1\ntopic #\n";
    let report = with(&passwords, list);
    let warning = section(&report, "Differences from go-auth's ACL rules: 2");
    assert!(warning.contains("acl:1`: `news` was allowed"), "{warning}");
    let denials = section(&report, "Denials that go-auth read differently: 2");
    for part in ["acl:2`: `doors/#` was denied", "acl:3`: `%u/key` was always"] {
        assert!(denials.contains(part), "{part}: {denials}");
    }
    assert!(!report.contains("### Anonymous") && !report.contains("No topic is granted"), "{report}");
    assert!(!with(PASSWORDS, list).contains("go-auth"));
    assert!(with(PASSWORDS, "user pump-1\n").contains("No topic is granted"));
}

/// With `config/` and `secrets/` copied from a container, the password file was not found.
#[test]
fn files_are_found_in_a_directory_next_to_the_configuration() {
    let copy = tempfile::tempdir().unwrap();
    let [config, secrets] = ["config", "secrets"].map(|name| copy.path().join(name));
    fs::create_dir(&config).and(fs::create_dir(&secrets)).unwrap();
    fs::write(secrets.join("users"), "wanted")
        .and(fs::write(copy.path().join("users"), "unrelated"))
        .unwrap();
    let read = |written| fs::read_to_string(paths::resolve(&config, written).unwrap()).ok();
    assert_eq!(read("/not/here/secrets/users").as_deref(), Some("wanted"));
    assert_eq!(read("/not/here/users"), None);
    let error = imported(&[("mosquitto.conf", "password_file /not/here/users")]).unwrap_err();
    assert!(error.contains("copy it next to the configuration"), "{error}");
}
