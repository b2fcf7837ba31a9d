use std::fs;

use sha2::{Digest as _, Sha256};

use super::*;
use crate::arguments::import::{Destination, RegistryArguments};

fn imported(files: &[(&str, String)]) -> Result<(ImportedRegistry, String), String> {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        fs::write(folder.path().join(name), text).unwrap();
    }
    let destination = Destination { out: "fleet".into(), overwrite: false, generate_passwords: false };
    let registry = RegistryArguments { registry_name: Some("plant-7".into()), registry_id: None };
    let read = import(&AwsArguments {
        path: folder.path().to_owned(),
        registry,
        destination,
        text: Default::default(),
    });
    let (mut fleet, report) = read.map_err(|error| error.to_string())?;
    Ok((fleet.registries.remove(0), report.to_markdown()))
}

/// Output of `describe-certificate`, and the id.
fn certificate(status: &str) -> (String, String) {
    let made = rcgen::generate_simple_self_signed(["AWS IoT Certificate".to_owned()]).unwrap().cert;
    let id: String = Sha256::digest(made.der()).iter().map(|byte| format!("{byte:02x}")).collect();
    let pem = serde_json::to_string(&made.pem()).unwrap();
    let text = format!(
        r#"{{"certificateDescription":{{"certificateId":"{id}","status":"{status}","certificatePem":{pem}}}}}"#
    );
    (text, id)
}

fn arns(key: &str, ids: &[&str]) -> String {
    let arns: Vec<String> = ids.iter().map(|id| format!(r#""arn:aws:iot:eu-west-1:1:cert/{id}""#)).collect();
    format!(r#"{{"{key}":[{}]}}"#, arns.join(","))
}

fn policy(name: &str, topic: &str) -> String {
    let document = format!(
        r#"{{"Statement":[{{"Effect":"Allow","Action":"iot:Publish","Resource":"arn:aws:iot:eu-west-1:1:topic/{topic}"}}]}}"#
    );
    format!(r#"{{"policyName":"{name}","policyDocument":{}}}"#, serde_json::to_string(&document).unwrap())
}

#[test]
fn things_get_their_certificates_and_the_rights_of_their_policies() {
    let ((first, first_id), (second, second_id)) = (certificate("ACTIVE"), certificate("INACTIVE"));
    let missing = "ab".repeat(32);
    let things = r#"{"things":[{"thingName":"pump-1","attributes":{"Site":"riga"}},{"thingName":"1"},{"thingName":"meter:7"}]}"#;
    let (registry, report) = imported(&[
        ("things.json", things.to_owned()),
        ("c1.json", first),
        ("c2.json", second),
        ("principals-pump-1.json", arns("principals", &[&first_id])),
        ("principals-1.json", arns("principals", &[&second_id])),
        ("principals-meter:7.json", arns("principals", &[&missing])),
        ("policy-a.json", policy("all", "dt/${iot:Connection.Thing.ThingName}/*")),
        ("policy-b.json", policy("pumps", "pumps/x")),
        ("policy-c.json", policy("unused", "y")),
        ("targets-all.json", arns("targets", &[&first_id, &second_id, &missing])),
        ("targets-pumps.json", arns("targets", &[&first_id])),
    ])
    .unwrap();
    let names: Vec<_> =
        registry.devices.iter().map(|device| (device.name.as_str(), device.certificates.len())).collect();
    assert_eq!(names, [("1", 0), ("meter:7", 1), ("pump-1", 1)]);
    assert_eq!(registry.devices[1].certificates, [ImportedCertificate::Sha256(missing)]);
    assert_eq!(registry.devices[2].labels["site"], "riga");
    let rules: Vec<_> =
        registry.rules.iter().map(|rule| (format!("{:?}", rule.devices), rule.publish.join(" "))).collect();
    let expected = [("{}", "dt/{name}/#"), (r#"{"name": "pump-1"}"#, "pumps/x")];
    assert_eq!(rules, expected.map(|(devices, publish)| (devices.to_owned(), publish.to_owned())));
    for part in ["Certificates that are not active: 1", "nothing says whose they are: 1", "`unused`"] {
        assert!(report.contains(part), "{part}: {report}");
    }
}

#[test]
fn what_does_not_fit_together_is_named() {
    let error = imported(&[
        ("things.json", r#"{"things":[{"thingName":"pump-1"}]}"#.to_owned()),
        ("principals.json", arns("principals", &[])),
        ("targets-x.json", arns("targets", &[])),
        ("c.json", r#"{"certificateDescription":{"certificateId":"x","certificatePem":"x"}}"#.to_owned()),
        ("policy.json", r#"{"policyName":"p","policyDocument":"{"}"#.to_owned()),
    ])
    .unwrap_err();
    for part in [
        "4 mistakes",
        "principals.json:1: the file's name must end",
        "targets-x.json:1:",
        "c.json:1: certificate text",
        "policy.json:1: the policy",
    ] {
        assert!(error.contains(part), "{part}: {error}");
    }
    assert!(imported(&[("a.json", "{}".to_owned())]).unwrap_err().contains("has no things in it"));
}
