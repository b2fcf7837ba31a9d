//! Commands for provisioning CAs and for maintaining certificates and tokens.

use std::path::Path;

use rookery_harness::{certificates, janitor};
use serde_json::json;

use crate::devices::cells;
use crate::{Folder, field, id, text, unique};

fn path(directory: &Path, name: &str) -> String {
    directory.join(name).to_str().expect("the path is UTF-8").to_owned()
}

#[test]
fn an_authority_onboards_refuses_with_a_remedy_and_is_removed() {
    let (folder, directory) = (Folder::new(), janitor::new_directory("factory-"));
    let registry = folder.registry("plant");
    // The certificate has the common name `localhost`.
    certificates::issue_for_server(&directory);
    let [ca, cert, key] = ["ca.pem", "server.pem", "server.key"].map(|name| path(&directory, name));
    let of_plant =
        |words: &[&str]| folder.run(&[&["registry"], words, &["--registry-name", "plant"]].concat());
    let publish = ["mqtt", "publish", "--cert", &cert, "--key", &key, "-t", "$me/device/events", "-m", "1"];

    let added = of_plant(&["authority", "add", "factory", "--certificate-file", &ca]);
    assert!(added.contains("admit: listed\n") && added.contains("subject: CN=Plant CA\n"), "{added}");
    folder.fail(&publish);
    let refused = folder.json(&["refused", "--limit", "1000"]);
    let client = refused.as_array().unwrap().iter().find(|it| it["registry_id"] == registry).unwrap();
    let table = folder.run(&["refused", "--limit", "1000"]);
    let rows = cells(&table);
    let row = rows.iter().find(|row| row.contains(&field(client, "fingerprint").as_str())).unwrap();
    // The clients of other tests on this node can add the optional column NAME.
    assert_eq!(rows[0][8..11], ["CODE", "COMMON NAME", "REMEDY"]);
    assert_eq!(row[8..11], ["refused-not-listed", "localhost", &field(client, "remedy")]);

    assert_eq!(of_plant(&["authority", "remove", "factory"]), "");
    assert_eq!(of_plant(&["authority", "list", "--format", "json"]), "[]\n");
    let flags = ["--admit", "any", "--labels", "batch=7", "--per-minute", "60"];
    of_plant(&[&["authority", "add", "factory", "--certificate-file", &ca][..], &flags].concat());
    let table = of_plant(&["authority", "list"]);
    let row = &cells(&table)[1];
    assert_eq!([row[0], row[1], row[2], row[4], row[5]], ["factory", "any", "CN=Plant CA", "batch=7", "60"]);
    folder.run(&publish);
    assert_eq!(folder.json(&["device", "get", "localhost"])["labels"], json!({"batch": "7"}));

    let own = folder.json(&["device", "certificate", "list", "--device-name", "localhost"]);
    assert_eq!(own[0]["details"]["issuer"], "CN=Plant CA");
    assert!(own[0]["last_used_time"].is_string() && own[0]["certificate_data"].is_string(), "{own}");

    let unblock = ["registry", "unblock", "localhost", "--registry-name", "plant"];
    assert!(folder.fail(&unblock).contains("NOT_FOUND"));
    folder.run(&["device", "delete", "localhost"]);
    assert_eq!(folder.run(&unblock), "");
}

#[test]
fn a_ca_that_is_added_as_a_login_is_pointed_to_authorities() {
    let (folder, directory) = (Folder::new(), janitor::new_directory("factory-"));
    folder.registry("plant");
    certificates::issue_for_server(&directory);
    let said = ["ca.pem", "server.pem"].map(|name| {
        let add = ["registry", "certificate", "add", "--registry-name", "plant", "--certificate-file"];
        let output = folder.command(&add).arg(directory.join(name)).output().unwrap();
        assert!(output.status.success());
        text(&output.stderr)
    });
    assert!(said[0].contains("rookery registry authority add") && said[1].is_empty(), "{said:?}");
}

#[test]
fn certificates_are_listed_by_their_end() {
    let folder = Folder::new();
    folder.registry("plant");
    let (lasting, ended) = (certificates::with_alternative_name(), certificates::expired());
    for (name, certificate) in [("new", &lasting), ("old", &ended)] {
        let file = certificate.path.to_str().unwrap();
        folder.run(&["device", "create", name, "--registry-name", "plant", "--certificate-file", file]);
    }
    let list = ["certificate", "list", "--registry-name", "plant"];
    let table = folder.run(&list);
    let rows = cells(&table);
    assert_eq!(rows[0][..6], ["OWNER", "SUBJECT", "ISSUER", "EXPIRES AT", "LAST USED", "FINGERPRINT"]);
    assert_eq!(rows[0][6..], ["SERIAL NUMBER", "REVOKED"]);
    assert_eq!(
        rows[1][..6],
        ["device old", "CN=localhost", "CN=localhost", "2021-01-01 00:00:00", "", &ended.fingerprint()]
    );
    assert_eq!(rows[2][0], "device new");
    let soon = folder.json(&[&list[..], &["--ends-within", "30d"]].concat());
    assert_eq!((soon.as_array().unwrap().len(), field(&soon[0], "entity_name")), (1, "old".to_owned()));

    let table = folder.run(&["device", "certificate", "list", "--device-name", "old"]);
    assert_eq!(
        cells(&table)[0][..6],
        ["FINGERPRINT", "CREATED AT", "SUBJECT", "ISSUER", "EXPIRES AT", "LAST USED"]
    );
    assert_eq!(cells(&table)[1][4], "2021-01-01 00:00:00");
}

#[test]
fn a_token_is_listed_with_its_end() {
    let (folder, name) = (Folder::new(), unique("contractor"));
    let token = folder.json(&["token", "create", &name, "--role", "viewer", "--expires", "90d"]);
    let ends = field(&token, "expires_at");
    assert!(ends > field(&token, "created_at"), "{token}");
    let table = folder.run(&["token", "list"]);
    let rows = cells(&table);
    assert_eq!(rows[0][5..], ["EXPIRES AT", "LAST USED"]);
    let row = rows.iter().find(|row| row[0] == id(&token)).unwrap();
    assert_eq!(row[5..], [&ends[..19].replace('T', " "), ""]);
}
