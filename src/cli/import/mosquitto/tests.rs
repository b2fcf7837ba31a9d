use std::fs;

use super::*;
use crate::arguments::import::{Destination, RegistryArguments};
use crate::import::fleet::ImportedRule;

/// Made by `mosquitto_passwd` 2.0, with and without `-H sha512`; the password of both is `Passw0rdForDevice`.
const PASSWORDS: &str = "\
pump-1:$7$101$IgM73Ov+X2GyYJJm$D8/95J4Dq+4+IAT/EUCzufZAAJp3kcxqqUtHf+iiq+vlGEHHMqMp4ZLeiz4xQ8nzOn5k5hIFjUMa7dOszp/W0A==
old:$6$1RRsrNIGzCCkxSVw$utnanqxzVRDkt1z3WTwI2d7qxDweSk4G62HOzq4z3ZTSlhsJeLQ92qmBgbEg+5kE2Wcm3bIoXMDK8ZHVfRLQGg==
";

fn imported(files: [Option<&str>; 3]) -> Result<(ImportedRegistry, String), String> {
    let folder = tempfile::tempdir().unwrap();
    let [passwords, acl, dynsec] = [("passwd", 0), ("acl", 1), ("dynsec.json", 2)].map(|(name, index)| {
        files[index].map(|text| {
            let path = folder.path().join(name);
            fs::write(&path, text).unwrap();
            path
        })
    });
    let destination = Destination { out: "fleet".into(), overwrite: false, generate_passwords: false };
    let registry = RegistryArguments { registry_name: Some("plant-7".into()), registry_id: None };
    let read = import(&MosquittoArguments {
        passwords,
        acl,
        dynsec,
        registry,
        destination,
        text: Default::default(),
    });
    let (mut fleet, report) = read.map_err(|error| error.to_string())?;
    Ok((fleet.registries.remove(0), report.to_markdown()))
}

fn rule(devices: &[(&str, &str)], publish: &[&str], subscribe: &[&str]) -> ImportedRule {
    let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
    ImportedRule {
        devices: devices.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        publish: owned(publish),
        subscribe: owned(subscribe),
    }
}

#[test]
fn users_keep_their_names_and_passwords_and_without_an_access_list_all_rights() {
    let (registry, report) = imported([Some(PASSWORDS), None, None]).unwrap();
    let [old, pump] = &registry.devices[..] else { panic!("{registry:?}") };
    let [ImportedPassword::Hash(hash)] = &pump.passwords[..] else { panic!("{pump:?}") };
    assert!(StoredHash::parse(hash).unwrap().matches(b"Passw0rdForDevice"));
    assert_eq!((pump.id.as_str(), old.passwords.len()), ("pump-1", 0));
    assert!(
        report.contains("Passwords that cannot be kept: 1")
            && report.contains("`old`: is a hash of one round"),
        "{report}"
    );
    assert_eq!(registry.rules, [rule(&[], &["#"], &["#"])]);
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
    let (registry, report) = imported([Some(PASSWORDS), Some(list), None]).unwrap();
    let second = registry.devices.iter().find(|device| device.id.starts_with("pump-2-")).unwrap();
    // One user must not publish as the others do, so that is no rule for all.
    let expected = [
        rule(&[], &[], &["cmd/{id}/+"]),
        rule(&[("id", "homeassistant")], &["#", "dt/{id}/#"], &["#"]),
        rule(&[("id", "old")], &["dt/{id}/#"], &[]),
        rule(&[("id", "pump-1")], &["dt/{id}/#", "logs/my pump"], &[]),
    ];
    assert_eq!(registry.rules, expected, "{report}");
    for part in [
        "User names that had to change: 1",
        &format!("`pump 2` is `{}`", second.id),
        "Topics of clients without a login: 1",
        "Topics that no rule allows: 3",
        "`c/%c`: `%c` is the client identifier",
        "`$SYS/#` of `homeassistant`",
        &format!("`dt/{{id}}/#` of `{}`: a part of it was denied", second.id),
    ] {
        assert!(report.contains(part), "{part}: {report}");
    }
}

#[test]
fn the_plugins_clients_groups_and_roles_are_read() {
    let dynsec = r##"{
      "defaultACLAccess": {"publishClientSend": false, "publishClientReceive": true, "subscribe": false, "unsubscribe": true},
      "clients": [
        {"username": "pump-1", "textname": "Pump <1>", "roles": [{"rolename": "pump"}], "salt": "IgM73Ov+X2GyYJJm", "iterations": 101,
         "password": "D8/95J4Dq+4+IAT/EUCzufZAAJp3kcxqqUtHf+iiq+vlGEHHMqMp4ZLeiz4xQ8nzOn5k5hIFjUMa7dOszp/W0A=="},
        {"username": "pump-2", "encoded_password": "$argon2id$v=19$m=8,t=1,p=1$AAECAwQFBgcICQoL$AAECAwQFBgcICQoLAAECAwQFBgcICQoL"},
        {"username": "gone", "disabled": true}],
      "groups": [{"groupname": "pumps", "roles": [{"rolename": "pump"}], "clients": [{"username": "pump-2"}]}],
      "roles": [{"rolename": "pump", "acls": [
        {"acltype": "publishClientSend", "topic": "dt/%u/#", "priority": 0, "allow": true},
        {"acltype": "subscribePattern", "topic": "cmd/#", "priority": 0, "allow": true},
        {"acltype": "publishClientSend", "topic": "$CONTROL/#", "priority": 0, "allow": true}]}]
    }"##;
    let (registry, report) = imported([None, None, Some(dynsec)]).unwrap();
    assert_eq!(registry.devices.iter().map(|device| device.passwords.len()).collect::<Vec<_>>(), [1, 1]);
    assert_eq!(registry.devices[0].description, "Pump <1>");
    let expected = [rule(&[], &["dt/{id}/#"], &[]), rule(&[("label.access", "group-1")], &[], &["cmd/#"])];
    assert_eq!(registry.rules, expected, "{report}");
    assert!(report.contains("Users that were switched off: 1"));
}

#[test]
fn broken_files_are_named_together_and_without_any_password() {
    let error = imported([Some("a:secret\n:x\n"), Some("user\ntopic x y z\nallow a\n"), Some("{\"x\": 1}")])
        .unwrap_err();
    let expected = [
        "6 mistakes",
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
