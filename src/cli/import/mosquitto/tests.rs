use std::fs;

use super::*;
use crate::arguments::import::{Destination, RegistryArguments};
use crate::import::fleet::ImportedRule;

/// Made by `mosquitto_passwd` 2.0, with and without `-H sha512`; the password of both is `Passw0rdForDevice`.
const PASSWORDS: &str = "\
pump-1:$7$101$IgM73Ov+X2GyYJJm$D8/95J4Dq+4+IAT/EUCzufZAAJp3kcxqqUtHf+iiq+vlGEHHMqMp4ZLeiz4xQ8nzOn5k5hIFjUMa7dOszp/W0A==
old:$6$1RRsrNIGzCCkxSVw$utnanqxzVRDkt1z3WTwI2d7qxDweSk4G62HOzq4z3ZTSlhsJeLQ92qmBgbEg+5kE2Wcm3bIoXMDK8ZHVfRLQGg==
";

/// Imports a directory with these files. Without `mosquitto.conf`, the files are passed as flags.
fn imported(files: &[(&str, &str)]) -> Result<(ImportedRegistry, String), String> {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("conf.d")).unwrap();
    for (name, text) in files {
        fs::write(folder.path().join(name), text).unwrap();
    }
    let [conf, passwords, acl, dynsec] = ["mosquitto.conf", "passwd", "acl", "dynsec.json"]
        .map(|name| Some(folder.path().join(name)).filter(|path| path.exists()));
    let destination = Destination { out: "fleet".into(), overwrite: false, generate_passwords: false };
    let registry = RegistryArguments { registry_name: Some("plant-7".into()), registry_id: None };
    let (passwords, source) = (passwords.into_iter().collect(), "m".to_owned());
    let read = import(&MosquittoArguments {
        conf,
        passwords,
        acl,
        dynsec,
        source,
        registry,
        destination,
        text: Default::default(),
    });
    let (mut fleet, report) = read.map_err(|error| error.to_string())?;
    Ok((fleet.registries.remove(0), report.to_markdown()))
}

/// Formats each rule as `SELECTOR: PUBLISH; SUBSCRIBE`. The selector is a device ID or a label key.
fn rules(registry: &ImportedRegistry) -> Vec<String> {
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
    let expected =
        ["homeassistant: #; #", "old: dt/{id}/#; cmd/{id}/+", "pump-1: dt/{id}/# logs/my pump; cmd/{id}/+"];
    let of_second = format!("{}: ; cmd/pump 2/+", second.id);
    assert_eq!(rules(&registry), [expected[0], expected[1], &of_second, expected[2]], "{report}");
    for part in [
        &format!("`pump 2` is `{}`", second.id),
        "Topics of anonymous clients: 1",
        "publish `c/+/#` (from `c/%c`) of `old`, `pump-2-",
        "subscribe `$SYS/#` of `homeassistant`",
        "publish and subscribe `devices/+/state/#` of `homeassistant`",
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
        ("listener 1883\n", "has no password_file"),
        ("include_dir conf.d\nplugin /go-auth.so\n", "mosquitto.conf:2: this plugin may deny"),
        (
            "per_listener_settings true\ninclude_dir conf.d\nlistener 1\npassword_file passwd\n",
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
