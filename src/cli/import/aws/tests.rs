use std::fs;

use sha2::{Digest as _, Sha256};

use super::*;
use crate::arguments::import::{Destination, RegistryArguments};
use crate::import::fleet::ImportedRegistry;

fn imported(files: &[(&str, String)]) -> Result<(ImportedRegistry, String), String> {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in files {
        fs::write(folder.path().join(name), text).unwrap();
    }
    let destination =
        Destination { out: "fleet".into(), overwrite: false, generate_passwords: false, accept: Vec::new() };
    let registry = RegistryArguments { registry_name: Some("plant-7".into()), registry_id: None };
    let read = import(&AwsArguments {
        path: folder.path().to_owned(),
        source: "aws".into(),
        registry,
        destination,
        text: Default::default(),
    });
    let (mut fleet, report) = read.map_err(|error| error.to_string())?;
    Ok((fleet.registries.remove(0), report.to_markdown()))
}

/// Output of `describe-certificate`, and the ID.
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

/// Output of `get-policy`. Each statement is `EFFECT ACTION RESOURCE`; a `!` makes the last `NotResource`.
fn policy(name: &str, statements: &[&str]) -> String {
    let statement = |text: &&str| {
        let [effect, action, resource] = text.split(' ').collect::<Vec<_>>()[..] else { panic!("{text}") };
        let (key, resource) =
            resource.strip_prefix('!').map_or(("Resource", resource), |it| ("NotResource", it));
        let resource = resource.replace("NAME", "${iot:Connection.Thing.ThingName}");
        serde_json::json!({"Effect": effect, "Action": format!("iot:{action}"), key: format!("arn:aws:iot:eu-west-1:1:{resource}")})
    };
    let document = serde_json::json!({"Statement": statements.iter().map(statement).collect::<Vec<_>>()});
    serde_json::json!({"policyName": name, "policyDocument": document.to_string()}).to_string()
}

/// The registry and report of one thing whose only policy lets it connect and has these statements.
fn with_policy(statements: &[&str], more: &[(&str, String)]) -> (ImportedRegistry, String) {
    let id = "ab".repeat(32);
    let files = [
        (
            "things.json",
            r#"{"things":[{"thingName":"p","attributes":{"Site":"riga","hall":"b/1"}}]}"#.to_owned(),
        ),
        ("principals-p.json", arns("principals", &[&id])),
        ("policy.json", policy("own", &[statements, &["Allow Connect client/NAME"]].concat())),
        ("targets-own.json", arns("targets", &[&id])),
    ];
    imported(&[&files, more].concat()).unwrap()
}

#[test]
fn usual_policies_are_converted_without_loss() {
    let cases: [(&[&str], &str, &str); 7] = [
        (&["Allow * *"], "#", "#"),
        (&["Allow * topic/dt/NAME/*", "Allow * topicfilter/*"], "dt/{name}/+/#", "dt/{name}/+/#"),
        (&["Allow Receive topic/c/*", "Allow Subscribe topicfilter/c/+/x"], "", "c/+/x"),
        (&["Allow Publish topic/*", "Deny Publish !topic/NAME/*"], "{name}/+/#", ""),
        (&["Allow Publish topic/dt/NAME/*", "Deny Publish topic/dt/secret*"], "dt/{name}/+/#", ""),
        (&["Allow Publish topic/${iot:Connection.Thing.Attributes[Site]}"], "{label.site}", ""),
        (&["Allow Publish topic/${iot:Connection.Thing.Attributes[hall]}/${iot:ClientId}"], "b/1/{name}", ""),
    ];
    for (statements, publish, subscribe) in cases {
        let (registry, report) = with_policy(statements, &[]);
        let rule = &registry.rules.unwrap()[0];
        assert_eq!(
            (rule.publish.join(" ").as_str(), rule.subscribe.join(" ").as_str()),
            (publish, subscribe)
        );
        assert!(!report.contains("Topics that no rule allows"), "{statements:?}: {report}");
    }
}

#[test]
fn a_denial_for_a_group_holds_for_all_that_may_be_in_it() {
    let mut files = vec![
        ("policy-q.json", policy("quarantine", &["Deny Connect *"])),
        (
            "targets-quarantine.json",
            r#"{"targets":["arn:aws:iot:eu-west-1:1:thinggroup/stolen"]}"#.to_owned(),
        ),
    ];
    let (registry, report) = with_policy(&[], &files);
    assert!(registry.devices[0].is_locked_out && report.contains("- `quarantine`, `stolen`"), "{report}");
    for (members, is_locked_out) in [(r#"["p"]"#, true), ("[]", false)] {
        files.push(("group-stolen.json", format!(r#"{{"things":{members}}}"#)));
        let (registry, report) = with_policy(&[], &files);
        assert_eq!(registry.devices[0].certificates.is_empty(), is_locked_out);
        assert_eq!(report.contains("of `p`: `quarantine` denies it"), is_locked_out, "{report}");
    }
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
        ("policy-a.json", policy("all", &["Allow Connect client/NAME", "Allow Publish topic/dt/NAME/*"])),
        ("policy-b.json", policy("pumps", &["Allow Publish topic/pumps/x"])),
        ("policy-c.json", policy("unused", &["Allow Publish topic/y"])),
        ("targets-all.json", arns("targets", &[&first_id, &second_id, &missing])),
        ("targets-pumps.json", arns("targets", &[&first_id])),
    ])
    .unwrap();
    let names: Vec<_> =
        registry.devices.iter().map(|device| (device.name.as_str(), device.certificates.len())).collect();
    assert_eq!(names, [("1", 0), ("meter:7", 1), ("pump-1", 1)]);
    assert_eq!(registry.devices[1].certificates, [ImportedCertificate::Sha256(missing)]);
    assert_eq!(registry.devices[2].labels["site"], "riga");
    let rules: Vec<_> = registry
        .rules
        .iter()
        .flatten()
        .map(|rule| (format!("{:?}", rule.devices), rule.publish.join(" ")))
        .collect();
    let expected =
        [(r#"{"name": "meter:7"}"#, "dt/{name}/+/#"), (r#"{"name": "pump-1"}"#, "dt/{name}/+/# pumps/x")];
    assert_eq!(rules, expected.map(|(devices, publish)| (devices.to_owned(), publish.to_owned())));
    for part in ["Certificates that are not active: 1", "Policies with unknown targets: 1", "`unused`"] {
        assert!(report.contains(part), "{part}: {report}");
    }
}

#[test]
fn inconsistent_exports_are_reported() {
    let error = imported(&[
        ("things.json", r#"{"things":[{"thingName":"pump-1"}]}"#.to_owned()),
        ("principals.json", arns("principals", &[])),
        ("targets-x.json", arns("targets", &[])),
        ("c.json", r#"{"certificateDescription":{"certificateId":"x","certificatePem":"x"}}"#.to_owned()),
        ("policy.json", r#"{"policyName":"p","policyDocument":"{"}"#.to_owned()),
    ])
    .unwrap_err();
    for part in [
        "4 errors",
        "principals.json:1: the file name must end",
        "targets-x.json:1:",
        "c.json:1: certificate text",
        "policy.json:1: the policy",
    ] {
        assert!(error.contains(part), "{part}: {error}");
    }
    assert!(imported(&[("a.json", "{}".to_owned())]).unwrap_err().contains("contains no things"));
}

/// Cognito identities were dropped silently, and expired certificates connected.
#[test]
fn skipped_principals_and_restrictions_are_reported() {
    let targets = r#"{"targets":["eu-west-1:0b1c"]}"#.to_owned();
    let (registry, report) = with_policy(&[], &[("more-targets-own.json", targets)]);
    let settings = &registry.source.new_registry;
    assert_eq!((settings.reject_expired_certificates, settings.strict_topics), (Some(true), Some(true)));
    for part in ["Principals that are not certificates: 1", "- `eu-west-1:0b1c`", "iot:RetainPublish"] {
        assert!(report.contains(part), "{part}: {report}");
    }
}

/// The report advised a rule for `evse/+/#`, which would have let the devices command each other.
#[test]
fn a_wildcard_in_the_middle_is_reported_with_its_rule() {
    let (_, report) = with_policy(&["Allow Publish topic/evse/*/status"], &[]);
    for part in ["evse/*/status` is `evse/+/status`", "usually enough", "sessions_per_device"] {
        assert!(report.contains(part), "{part}: {report}");
    }
}
