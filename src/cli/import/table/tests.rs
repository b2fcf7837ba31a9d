use std::fs;

use rookery_engine::verify::stored::StoredHash;

use super::*;
use crate::arguments::import::{Destination, HashAlgorithm, RegistryArguments, SaltSetting};

fn import_bytes(bytes: &[u8], map: &[&str]) -> Result<(Vec<ImportedDevice>, String), String> {
    import_hashes(bytes, map, None, None)
}

fn import_hashes(
    bytes: &[u8],
    map: &[&str],
    hash_algorithm: Option<HashAlgorithm>,
    salt_position: Option<SaltSetting>,
) -> Result<(Vec<ImportedDevice>, String), String> {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("d.csv");
    fs::write(&file, bytes).unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(folder.path().join("c.pem"), made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    let destination =
        Destination { out: "fleet".into(), overwrite: false, generate_passwords: false, accept: Vec::new() };
    let registry = RegistryArguments { registry_name: Some("plant-7".into()), registry_id: None };
    let map = map.iter().map(|text| (*text).to_owned()).collect();
    let read = import(&CsvArguments {
        file,
        map,
        hash_algorithm,
        salt_position,
        registry,
        destination,
        text: Default::default(),
    });
    let (mut fleet, report) = read.map_err(|error| error.to_string())?;
    Ok((fleet.registries.remove(0).devices, report.to_markdown()))
}

/// A user with `enabled=false` could connect.
#[test]
fn rows_that_must_not_connect_become_disabled_devices() {
    let disabled = |table: &str, map: &[&str]| {
        import_bytes(table.as_bytes(), map)
            .map(|(devices, _)| Vec::from_iter(devices.iter().map(|it| it.is_disabled)))
    };
    assert_eq!(disabled("id,Enabled\na,TRUE\nb,f\nc,0\n", &[]), Ok(vec![false, true, true]));
    assert_eq!(disabled("id,disabled\na,\nb,yes\nc,no\n", &[]), Ok(vec![false, true, false]));
    assert_eq!(disabled("id,status\na,active\nb,Inactive\n", &["enabled=status"]), Ok(vec![false, true]));
    for unclear in ["id,enabled\na,\n", "id,enabled\na,soon\n"] {
        assert!(disabled(unclear, &[]).unwrap_err().contains("enabled must be true or false"), "{unclear}");
    }
}

#[test]
fn a_table_is_the_same_however_it_was_saved() {
    let plain = "Serial,Plant,colour,alias.O\np1,Riga Nord,red,$devices/{id}/events\n\"p \"\"2\"\"\",,,\n";
    let map = ["name=serial", "label.site=Plant"];
    let (expected, report) = import_bytes(plain.as_bytes(), &map).unwrap();
    assert_eq!((expected[0].name.as_str(), &expected[0].labels["site"][..10]), ("p1", "riga-nord-"));
    assert_eq!(expected[0].topic_aliases["O"], "$devices/{id}/events");
    assert!(expected[1].name.starts_with("p--2-"), "{expected:?}");
    for part in
        ["Columns that were not imported: 1", "- `colour`", "`p \"2\"` is", "`Riga Nord` is `riga-nord-"]
    {
        assert!(report.contains(part), "{part}: {report}");
    }
    let utf_16 =
        |text: &str| format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    let others = [
        plain.replace('\n', "\r").into_bytes(),
        plain.replace('\n', "\r\n").into_bytes(),
        format!("\u{feff}{}", plain.replace(',', ";")).into_bytes(),
        utf_16(&plain.replace(',', "\t").replace('\n', "\r\n")),
        format!("sep=;\r\n{}", plain.replace(',', ";")).into_bytes(),
        format!("Pumps of plant 7,,,\n\n{plain},,,\n").into_bytes(),
    ];
    for other in others {
        let (devices, _) = import_bytes(&other, &map).unwrap();
        assert_eq!(format!("{devices:?}"), format!("{expected:?}"), "{}", String::from_utf8_lossy(&other));
    }
}

#[test]
fn credentials_are_taken_and_passwords_are_hashed() {
    let table = format!(
        "id;certificate_file;certificate_sha256;password\na;c.pem;;\nb;;{};\nc;;; secret \n",
        "AB:".repeat(32)
    );
    let (devices, _) = import_bytes(table.as_bytes(), &[]).unwrap();
    let ImportedCertificate::Pem { pem, .. } = &devices[0].certificates[0] else { panic!("{devices:?}") };
    assert!(!pem.contains("PRIVATE"), "the key beside it stays where it is");
    assert_eq!(devices[1].certificates, [ImportedCertificate::Sha256("ab".repeat(32))]);
    let [ImportedPassword::Hash(hash)] = &devices[2].passwords[..] else { panic!("{devices:?}") };
    assert!(StoredHash::parse(hash).unwrap().matches(b" secret "));
}

#[test]
fn errors_come_all_at_once_with_their_lines() {
    let table = "name,password_hash,certificate_file\na,$7$x,\na,,none.pem\n4.90E+12,,\n,,c.pem\nb,,,more\nc,\"x\nd,,\n";
    let error = import_bytes(table.as_bytes(), &[]).unwrap_err();
    for part in [
        "d.csv:2: password_hash is cut off",
        "d.csv:3: cannot use none.pem",
        "d.csv:3: the device on line 2 also has the name \"a\"",
        "d.csv:4: 4.90E+12 looks like a long number",
        "d.csv:5: the device has neither",
        "d.csv:6: has 4 cells",
        "d.csv:7: a quotation mark here is never closed",
    ] {
        assert!(error.contains(part), "{part}: {error}");
    }
    let error = import_bytes(b"serial;colour\n1;red\n", &[]).unwrap_err();
    assert!(error.contains("--map name=COLUMN") && error.contains(r#"["serial", "colour"]"#), "{error}");
    assert!(import_bytes(b"serial\n1\n", &["name=type"]).unwrap_err().contains("--map (type)"));
    assert!(import_bytes(b"caf\xe9,name\n", &[]).unwrap_err().contains("UTF-8"));
    for map in ["name", "colour=x"] {
        assert!(import_bytes(b"name\n", &[map]).unwrap_err().contains("--map must"), "{map}");
    }
}

#[test]
fn one_column_gives_name_and_id() {
    // Regression: the second `--map` was ignored, so devices could not use their serial number as username.
    let (devices, _) = import_bytes(b"Serial;serial\nSN-1;x\n", &["name=Serial", "id=Serial"]).unwrap();
    assert_eq!((devices[0].id.as_str(), devices[0].name.as_str()), ("SN-1", "SN-1"));
    let error = import_bytes(b"name,Name\na,b\n", &[]).unwrap_err();
    assert!(error.contains("d.csv:1: Name: appears twice"), "{error}");
    assert_eq!(import_bytes(b"name,Name\na,b\n", &["name=Name"]).unwrap().0[0].name, "b");
}

#[test]
fn unsupported_values_are_reported_without_failing() {
    let table = format!(
        "id,password_hash,Created At,\na,{},24.03.2026,\nb,$2b$12$Secret,2026-03-24,x\nTotal,,,2\n",
        "c".repeat(64)
    );
    let (devices, report) = import_bytes(table.as_bytes(), &[]).unwrap();
    let taken: Vec<_> =
        devices.iter().map(|it| (it.id.as_str(), it.passwords.len(), it.created_at.as_str())).collect();
    assert_eq!(taken, [("a", 0, ""), ("b", 0, "2026-03-24")]);
    for part in [
        "Password hashes that cannot be kept: 2",
        "- `b`, line 3",
        "- line 2: `24.03.2026`",
        "line 4: `looks like a totals row",
        "column 4, without a name",
    ] {
        assert!(report.contains(part), "{part}: {report}");
    }
    assert!(!report.contains("Secret"), "{report}");
}

/// A column that locked devices out in the source was only one of the columns that were not imported.
#[test]
fn a_skipped_column_that_may_restrict_access_is_a_warning() {
    let (_, report) = import_bytes(b"name,colour,Is Enabled\np1,red,no\n", &[]).unwrap();
    assert!(report.contains("Columns that may restrict access: 1"), "{report}");
}

/// The advice was `--map name=COLUMN`, which silently replaced every username with a generated ID.
#[test]
fn a_user_table_of_emqx_keeps_its_usernames_or_gets_a_warning() {
    let table = b"user_id,password,is_superuser\nmeter-1,secret,false\n";
    let error = import_bytes(table, &[]).unwrap_err();
    assert!(error.split_once("--map ").unwrap().1.starts_with("id="), "{error}");
    let (devices, report) = import_bytes(table, &["id=user_id"]).unwrap();
    assert!(devices[0].id == "meter-1" && !report.contains("but no ID"), "{report}");
    assert!(import_bytes(table, &["name=user_id"]).unwrap().1.contains("password but no ID: 1"));
}

/// These hashes of `password` are test vectors of EMQX (`emqx_passwd_SUITE`). The salt is `salt`.
const SHA256_SUFFIX: &str = "7a37b85c8918eac19a9089c0fa5a2ab4dce3f90528dcdeec108b23ddf3607b99";
const SHA256_UNSALTED: &str = "5e884898da28047151d0e56f8dc6292773603d0d6aabbdd62a11ef721d1542d8";
const SHA512_SUFFIX: &str = "fa6a2185b3e0a9a85ef41ffb67ef3c1fb6f74980f8ebf970e4e72e353ed9537d\
    593083c201dfd6e43e1c8a7aac2bc8dbb119c7dfb7d4b8f131111395bd70e97f";
const SHA512_UNSALTED: &str = "b109f3bbbc244eb82441917ed06d618b9008dd09b3befd1b5e07394c706a8bb9\
    80b1d7785e5976ec049b46df5f1326af5a2ea6d103fd07c95385ffab0cacbc86";
const BCRYPT: &str = "$2b$12$wtY3h20mUjjmeaClpqZVvehyw7F.V78F3rbK2xDkCzRTMi6pmfUB6";

#[test]
fn the_hashes_of_emqx_verify_their_passwords() {
    use HashAlgorithm::{Bcrypt, Sha256, Sha512};
    use SaltSetting::{Disable, Prefix, Suffix};
    for (algorithm, position, hash, salt, password) in [
        (Sha256, Some(Suffix), SHA256_SUFFIX, "salt", "password"),
        (Sha256, Some(Prefix), SHA256_SUFFIX, "password", "salt"),
        (Sha256, Some(Disable), SHA256_UNSALTED, "salt", "password"),
        (Sha256, Some(Prefix), SHA256_UNSALTED, "", "password"),
        (Sha512, Some(Suffix), SHA512_SUFFIX.to_uppercase().as_str(), "salt", "password"),
        (Sha512, Some(Prefix), SHA512_SUFFIX, "password", "salt"),
        (Sha512, None, SHA512_UNSALTED, "", "password"),
        (Bcrypt, None, BCRYPT, BCRYPT, "password"),
    ] {
        let table = format!("id,salt,password_hash\na,{salt},{hash}\n");
        let (devices, report) = import_hashes(table.as_bytes(), &[], Some(algorithm), position).unwrap();
        let [ImportedPassword::Hash(stored)] = &devices[0].passwords[..] else { panic!("{devices:?}") };
        assert!(StoredHash::parse(stored).unwrap().matches(password.as_bytes()), "{table}");
        assert_eq!(stored.contains("$argon2id$"), algorithm != Bcrypt, "{stored}");
        assert_eq!(report.contains("Salts that were not used"), position == Some(Disable), "{report}");
        assert!(!report.contains("- `salt`") && !report.contains(hash), "{report}");
    }
}

#[test]
fn flags_that_do_not_fit_the_hashes_are_errors() {
    let (sha256, suffix) = (Some(HashAlgorithm::Sha256), Some(SaltSetting::Suffix));
    let row = |hash: &str| format!("id,password_hash,salt\na,{hash},salt\n");
    for (table, algorithm, position, expected) in [
        (row(SHA256_SUFFIX), sha256, None, "--salt-position is required"),
        (row(SHA256_SUFFIX).replacen("salt", "pepper", 1), sha256, suffix, "--map salt=COLUMN"),
        // The hashes would become passwords in clear text.
        (
            row(SHA256_SUFFIX).replace("password_hash", "password"),
            sha256,
            suffix,
            "--map password_hash=COLUMN",
        ),
        (
            row(SHA512_SUFFIX),
            sha256,
            suffix,
            "d.csv:2: password_hash must have 64 hexadecimal digits for sha256",
        ),
        (row(&SHA256_SUFFIX.replace("7a", "+a")), sha256, suffix, "64 hexadecimal digits"),
        (row(SHA256_SUFFIX), Some(HashAlgorithm::Bcrypt), None, "must be a bcrypt hash"),
        (row(&BCRYPT[..59]), Some(HashAlgorithm::Bcrypt), None, "is cut off"),
        ("id,password_hash,salt,Salt\n".to_owned(), sha256, suffix, "appears twice"),
    ] {
        let error = import_hashes(table.as_bytes(), &[], algorithm, position).unwrap_err();
        assert!(error.contains(expected) && !error.contains("b85c89"), "{expected}: {error}");
    }
    assert!(import_bytes(b"id,s\n", &["salt=s"]).unwrap_err().contains("only with --hash-algorithm"));
    let costly = row(&BCRYPT.replace("$12$", "$14$"));
    let (devices, report) = import_hashes(costly.as_bytes(), &[], Some(HashAlgorithm::Bcrypt), None).unwrap();
    assert!(devices[0].passwords.is_empty() && report.contains("a cost of at most 13 (got 14)"), "{report}");
}

#[test]
fn without_the_flags_hashes_of_emqx_and_their_salts_are_left_out() {
    let table = format!("id,password_hash,salt\na,{BCRYPT},\nb,{SHA256_SUFFIX},salt\n");
    let (devices, report) = import_bytes(table.as_bytes(), &[]).unwrap();
    assert!(devices.iter().all(|device| device.passwords.is_empty()), "{devices:?}");
    assert!(report.contains("cannot be kept: 2") && report.contains("- `salt`"), "{report}");
}
