use std::fs;

use rookery_engine::verify::stored::StoredHash;

use super::*;
use crate::arguments::import::{Destination, RegistryArguments};

fn import_bytes(bytes: &[u8], map: &[&str]) -> Result<(Vec<ImportedDevice>, String), String> {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("d.csv");
    fs::write(&file, bytes).unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    fs::write(folder.path().join("c.pem"), made.cert.pem() + &made.signing_key.serialize_pem()).unwrap();
    let destination = Destination { out: "fleet".into(), overwrite: false, generate_passwords: false };
    let registry = RegistryArguments { registry_name: Some("plant-7".into()), registry_id: None };
    let map = map.iter().map(|text| (*text).to_owned()).collect();
    let read = import(&CsvArguments { file, map, registry, destination, text: Default::default() });
    let (mut fleet, report) = read.map_err(|error| error.to_string())?;
    Ok((fleet.registries.remove(0).devices, report.to_markdown()))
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
