//! Fleet files that still list a device or credential after its deletion.

use std::time::Duration;

use rookery_harness::api::Api;
use rookery_harness::certificates;
use rookery_harness::runtime::{let_time_pass, run};
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::fleet_object::Object;
use rookery_proto::rookery::fleet::v1::fleet_service_client::FleetServiceClient;
use serde_json::json;
use tonic::Code;

use crate::{PASSWORD, Site, devices};

/// A node with this fleet.
fn site_with(fleet: &str) -> Site {
    let site = Site::new();
    site.write("secret", PASSWORD);
    site.write("fleet.yaml", fleet);
    site.must("apply -f fleet.yaml --no-revive --secrets-out new.csv");
    site
}

/// An empty node, and a `fleet.yaml` with a CA and the device `pump`, which has this certificate.
fn site_with_unapplied_ca(certificate_pem: &str) -> Site {
    let site = Site::new();
    certificates::issue_for_server(&site.folder);
    site.write("pump.pem", certificate_pem);
    site.write(
        "fleet.yaml",
        "registries:
  - name: shop
    authorities: [{name: factory, certificate: {file: ca.pem}}]
    devices: [{id: pump, certificates: [{file: pump.pem}]}]
",
    );
    site
}

/// `apply` let a stolen device back in, and exited with 0.
#[test]
fn a_deleted_device_is_skipped_until_it_is_restored_by_name() {
    let site = site_with("registries: [{name: shop, devices: [{name: stolen}, {name: repaired}]}]\n");
    site.must("device delete stolen --yes");
    site.must("device delete repaired --yes");
    let devices = "[{name: new}, {name: stolen}, {name: repaired}]";
    site.write("fleet.yaml", &format!("registries: [{{name: shop, devices: {devices}}}]\n"));
    let warning = "skipping device \"stolen\", because it was deleted at 2";
    let (code, _, stderr) = site.run(&["apply", "-f", "fleet.yaml", "--dry-run"]);
    assert!(code == 3 && stderr.contains(warning) && stderr.contains("will exit with 1"), "{stderr}");
    for (flags, summary) in [
        (&["--no-revive"][..], "1 created, 2 skipped; 1 is up to date\n"),
        (&[], "2 skipped; 2 are up to date\n"),
    ] {
        let (code, stdout, stderr) = site.run(&[&["apply", "-f", "fleet.yaml"], flags].concat());
        assert_eq!((code, stdout.as_str(), stderr.matches(warning).count()), (1, summary, 1), "{stderr}");
        assert!(stderr.contains("--restore-revoked=shop/stolen,shop/repaired"), "{stderr}");
    }
    assert_eq!(site.run(&["apply", "-f", "fleet.yaml", "--dry-run"]).0, 3);

    for name in ["", "repaird"] {
        assert!(
            site.fails(&format!("apply -f fleet.yaml --restore-revoked={name}"))
                .contains("--restore-revoked")
        );
    }
    assert!(site.fails("apply -f fleet.yaml --restore-revoked=shop/repaired").contains(warning));
    let export = site.export();
    assert!(export.contains("name: repaired") && !export.contains("name: stolen"), "{export}");
    run(let_time_pass(Duration::from_secs(3)));
    assert!(site.fails("apply -f fleet.yaml --restore-revoked --deleted-within 1s").contains(warning));
    site.must("apply -f fleet.yaml --restore-revoked --deleted-within 1h");
    assert_eq!(site.must("apply -f fleet.yaml --no-revive"), "nothing changes: 4 are up to date\n");
}

#[test]
fn a_deleted_password_is_skipped_unless_it_is_generated_or_was_rotated() {
    let fleet = |name: &str| {
        let passwords = format!("{{{name}: {{file: secret}}, spare: {{generate: true}}}}");
        format!("registries: [{{name: shop, devices: [{{id: pump, passwords: {passwords}}}]}}]\n")
    };
    let site = site_with(&fleet("blue"));
    site.must("device password delete --password-id spare --device-id pump");
    for name in ["green", "blue"] {
        site.write("fleet.yaml", &fleet(name));
        let output = site.must("apply -f fleet.yaml --prune --no-revive --secrets-out new.csv");
        assert!(!output.contains("was deleted"), "{output}");
    }
    site.must("device password delete --password-id blue --device-id pump");
    let stderr = site.fails("apply -f fleet.yaml");
    assert!(stderr.contains("skipping password blue of device \"pump\", because it was deleted"), "{stderr}");
    assert!(!site.export().contains("blue"));
    site.must("apply -f fleet.yaml --restore-revoked=pump");
    assert!(site.export().contains("blue"));
}

#[test]
fn a_fleet_that_is_pruned_and_applied_again_gets_one_summary() {
    let site = site_with("registries: [{name: shop, devices: []}]\n");
    site.write("devices.jsonl", &devices(30));
    site.write("all.yaml", "registries: [{name: shop, devices_from: [devices.jsonl]}]\n");
    site.apply("all.yaml");
    site.must("apply -f fleet.yaml --prune");
    site.must("registry delete shop --yes");
    let plan = site.json(&["apply", "-f", "all.yaml", "--dry-run"]);
    assert_eq!(plan["revivals"].as_array().map(Vec::len), Some(30), "{plan}");
    assert_eq!(plan["revivals"][29]["resource"], json!("device shop/pump-29"));
    let (code, stdout, stderr) = site.run(&["apply", "-f", "all.yaml"]);
    assert_eq!(
        (code, stdout.as_str(), stderr.matches("warning").count()),
        (0, "31 created\n", 1),
        "{stderr}"
    );
    assert!(stderr.contains("brings back 30 devices and credentials"), "{stderr}");

    site.write("other.yaml", "registries: [{name: shop, folder: other, devices_from: [devices.jsonl]}]\n");
    assert!(!site.must("apply -f other.yaml").contains("warning"), "another folder has its own history");
}

#[test]
fn a_revoked_certificate_stays_revoked_until_it_is_added_explicitly() {
    let certificate = certificates::p256();
    let site = site_with_unapplied_ca(&certificate.pem);
    site.must("apply -f fleet.yaml --no-revive");
    let fingerprint = certificate.fingerprint();
    site.must(&format!("device certificate delete --fingerprint {fingerprint} --device-id pump"));
    let stderr = site.fails("apply -f fleet.yaml");
    assert!(stderr.contains(&format!("warning: skipping certificate {fingerprint}")), "{stderr}");

    // The device comes back, but its certificate does not, even in a new registry with the same CA.
    site.must("device delete --id pump --yes");
    site.must("registry delete shop --yes");
    assert!(site.fails("apply -f fleet.yaml").contains("skipping certificate"));
    assert_eq!(site.json(&["device", "certificate", "list", "--device-id", "pump"]), json!([]));

    site.must("device certificate add --certificate-file pump.pem --device-id pump");
    assert_eq!(site.must("apply -f fleet.yaml"), "nothing changes: 2 are up to date\n");
}

/// A script that recreated such a fleet ended with exit code 0, and no device could connect.
#[test]
fn a_recreated_fleet_with_a_ca_gets_its_certificates_back() {
    let site = site_with_unapplied_ca(&certificates::p256().pem);
    let held =
        || site.json(&["device", "certificate", "list", "--device-id", "pump"]).as_array().map(Vec::len);
    site.must("apply -f fleet.yaml");
    site.must("device delete --id pump --yes");
    site.must("registry delete shop --yes");
    assert!(site.must("apply -f fleet.yaml").contains("brings it back"));
    assert_eq!(held(), Some(1));

    site.must("device delete --id pump --yes");
    assert!(site.fails("apply -f fleet.yaml").contains("skipping device"));
    site.fails("device get --id pump");
    site.must("apply -f fleet.yaml --restore-revoked");
    assert_eq!(held(), Some(1));
}

#[test]
fn no_revive_in_the_api_skips_a_deleted_device_and_applies_the_rest() {
    let site = site_with("registries: [{id: shop, devices: [{name: stolen}]}]\n");
    site.must("device delete stolen --yes");
    let apply = |no_revive: bool, names: Vec<String>| {
        let options = pb::ApplyOptions { no_revive, folder_id: "default".to_owned(), ..Default::default() };
        let mut requests = vec![pb::ApplyRequest { options: Some(options), ..Default::default() }];
        requests.extend(names.into_iter().map(|name| {
            let device = pb::Device { registry_id: "shop".to_owned(), name, ..Default::default() };
            let object = pb::FleetObject { object: Some(Object::Device(device)) };
            pb::ApplyRequest { object: Some(object), ..Default::default() }
        }));
        run(async {
            let (channel, bearer) = Api::connect(&site.node).parts();
            let mut client = FleetServiceClient::with_interceptor(channel, bearer);
            let mut stream =
                client.apply(tokio_stream::iter(requests)).await.expect("it starts").into_inner();
            let mut responses = Vec::new();
            loop {
                match stream.message().await {
                    Ok(Some(response)) => responses.push(response),
                    Ok(None) => break (responses, Code::Ok),
                    Err(status) => break (responses, status.code()),
                }
            }
        })
    };
    // More objects than the server applies concurrently.
    let names = (0..300).map(|number| format!("pump-{number}")).chain(["stolen".to_owned()]);
    let (responses, code) = apply(true, names.collect());
    let skipped: Vec<_> = responses.iter().filter(|it| it.revivals.iter().any(|it| it.is_skipped)).collect();
    assert_eq!((code, responses.len(), skipped.len(), skipped[0].number), (Code::Ok, 301, 1, 301));
    assert_eq!(site.export().matches("pump-").count(), 300);

    let (responses, _) = apply(false, vec!["stolen".to_owned()]);
    assert!(responses[0].revivals[0].is_skipped && !site.export().contains("stolen"), "{responses:?}");
}
