//! What somebody changes outside a fleet file stays, and `--prune` takes back what the file no longer states.

use rookery_harness::certificates;
use rookery_harness::client::Client;
use rookery_harness::packet::Connect;
use rookery_harness::runtime::{run, until};
use rookery_harness::tls::TlsOptions;
use serde_json::{Value, json};

use crate::{PASSWORD, Site, told};

const FLEET: &str = "registries:
  - name: plant
    mailbox: 1h
    rules: [{subscribe: ['sites/{label.site}/#']}]
    authorities: [{name: supplier, certificate: {file: ca.pem}, admit: any}]
    outputs: [{name: hook, http: {url: 'https://hook.invalid/'}}]
    devices:
      - {name: display, labels: {site: riga}}
      - {name: meter, disabled: false}
authenticators: [{name: users, url: 'https://users.invalid/', registry: plant}]
";

impl Site {
    /// Applies `fleet.yaml` with this text and these flags.
    fn commit(&self, text: &str, flags: &str) -> (i32, String, String) {
        self.write("fleet.yaml", text);
        let line = format!("apply -f fleet.yaml --secrets-out new.csv {flags}");
        self.run(&line.split_whitespace().collect::<Vec<_>>())
    }

    fn must_commit(&self, text: &str, flags: &str) -> String {
        let (code, stdout, stderr) = self.commit(text, flags);
        assert_eq!(code, 0, "{stderr}");
        stdout
    }

    fn admits(&self, username: &str, password: &str) -> bool {
        run(async {
            let options = TlsOptions::default();
            let client = Client::tls(self.node.address("mqtts"), &self.node.ca_pem(), &options).await;
            client
                .expect("the handshake succeeds")
                .connect(&Connect::new("c").login(username, password))
                .await
                == 0
        })
    }

    /// The username and the password that `apply` has generated last.
    fn generated(&self) -> (String, String) {
        let table = self.read("new.csv");
        let row: Vec<_> = table.lines().last().expect("a password was generated").split(',').collect();
        (row[0].to_owned(), row[1].to_owned())
    }
}

fn site_with_ca() -> Site {
    let site = Site::new();
    certificates::issue_for_server(&site.folder);
    site.write("secret", PASSWORD);
    site
}

/// An unchanged file brought back a CA whose key had leaked, and returned a display to its former customer.
#[test]
fn an_unchanged_file_undoes_nothing_until_the_printed_flags_are_added() {
    let site = site_with_ca();
    site.must_commit(FLEET, "");
    let applied = site.export_without_seen();
    for line in [
        "registry authority remove supplier --registry-name plant --yes",
        "registry rule remove 1 --registry-name plant",
        "registry update plant --mailbox 2h",
        "output delete hook --registry-name plant",
        "authenticator delete users --yes",
        "device add-labels display --labels site=oslo",
        "device disable meter",
    ] {
        site.must(line);
    }
    let changed = site.export();
    let (code, stdout, _) = site.commit(FLEET, "--prune --dry-run --format json");
    let plan: Value = serde_json::from_str(&stdout).expect("it is JSON");
    let skipped = plan["skipped"].as_array().expect("it is a list");
    assert_eq!((code, skipped.len()), (3, 7), "{plan}");
    assert!(skipped.iter().all(|it| it["writer"] == "outside" && it["changed_at"].is_string()), "{plan}");
    let label = skipped.iter().find(|it| it["part"] == "label site").expect("the label is skipped");
    assert_eq!((&label["value"], &label["file_value"]), (&json!("oslo"), &json!("riga")));

    let site = Site { node: site.node.kill_and_restart(), ..site };
    let (code, stdout, stderr) = site.commit(FLEET, "--prune");
    assert_eq!((code, stdout.as_str(), site.export()), (1, "7 skipped\n", changed), "{stderr}");
    let last = stderr.lines().last().expect("there is a remedy");
    let flags: Vec<_> = last.split([' ', ';']).filter(|it| it.starts_with("--")).collect();
    assert_eq!(
        flags,
        ["--overwrite=plant,plant/display,plant/meter", "--restore-revoked=plant,plant/hook,users"]
    );

    assert_eq!(site.commit(FLEET, "--overwrite").0, 1);
    assert_eq!(site.json(&["device", "get", "meter"])["disabled"], true, "only its name enables a device");
    site.must_commit(FLEET, &flags.join(" "));
    assert_eq!(site.export_without_seen(), applied);
    assert_eq!(site.must_commit(FLEET, "--prune"), "nothing changes: 5 are up to date\n");
}

/// After `git revert` and `--prune`, a topic rule that was too wide and a contractor's password stayed in force.
#[test]
fn a_revert_takes_back_every_key_that_the_commit_added() {
    let site = site_with_ca();
    site.must("registry create plant");
    site.must("registry update plant --mailbox 2h");
    let before = "registries: [{name: plant, devices: [{name: display}]}]";
    site.must_commit(before, "--prune");
    let exported = site.export_without_seen();
    let keys =
        "    description: new\n    refused_publish: drop\n    passwords: {contractor: {file: secret}}\n";
    site.must_commit(&FLEET.replace("    mailbox", &format!("{keys}    mailbox")), "--prune --overwrite");

    site.write("other.yaml", before);
    let (code, stdout, stderr) = site.run(&["apply", "-f", "other.yaml", "--prune", "--dry-run"]);
    assert!(code == 3 && stdout.contains("to leave") && stderr.contains("leaving rule"), "{stdout}{stderr}");
    site.must_commit(before, "--prune");
    // The registry had a CA, so the name of the pruned device stays blocked for provisioning.
    let blocked = "    revocations:\n      - blocked_names:\n          - meter\n    certificates:";
    assert_eq!(site.export_without_seen(), exported.replacen("    certificates:", blocked, 1));
}

/// A revert gave a pruned device a new password and no twin, and said that it had brought the device back.
#[test]
fn a_pruned_device_comes_back_whole_unless_it_was_disabled_outside() {
    let site = Site::new();
    let fleet = |more: &str| format!("registries: [{{name: plant, devices: [{{name: other}}, {more}]}}]");
    let (with, without) = (fleet("{name: freezer, passwords: {main: {generate: true}}}"), fleet(""));
    site.must_commit(&with, "--prune");
    let (id, password) = site.generated();
    site.must(r#"twin set freezer {"limit":-18}"#);
    assert!(site.commit(&without, "--prune --dry-run").1.contains("- device plant/freezer    twin"));
    site.must_commit(&without, "--prune");
    assert!(!site.admits(&id, &password));

    let site = Site { node: site.node.kill_and_restart(), ..site };
    site.must_commit(&with, "--prune");
    assert!(site.admits(&id, &password) && site.must("twin get freezer").contains("-18"));
    assert_eq!(site.generated(), (id.clone(), password.clone()), "no password was generated");

    site.must_commit(&without, "--prune");
    site.must_commit(&with, "--prune --new-passwords=freezer");
    let (new_id, new_password) = site.generated();
    assert!(site.admits(&new_id, &new_password) && !site.admits(&id, &password));

    site.must("device disable freezer");
    site.must_commit(&without, "--prune");
    assert_eq!(site.commit(&with, "--prune").0, 1);
    assert!(!site.admits(&new_id, &new_password));
}

/// A deleted name blocked its replacement, and the only remedy also readmitted stolen devices.
#[test]
fn a_replacement_gets_in_and_a_stolen_credential_stays_out() {
    let site = site_with_ca();
    let fleet =
        |keys: &str| format!("registries: [{{name: plant, devices: [{{name: pump, id: pump, {keys}}}]}}]");
    let certificate = |digit: &str| format!("{{sha256: '{}'}}", digit.repeat(64));
    let stolen = format!("certificates: [{}], passwords: {{a: {{generate: true}}}}", certificate("1"));
    site.must_commit(&fleet(&stolen), "");
    site.must("device delete pump --yes");
    for keys in [
        "",
        &stolen,
        "passwords: {a: {generate: true}}",
        "passwords: {b: {file: secret}}",
        &format!("certificates: [{}, {}]", certificate("1"), certificate("2")),
    ] {
        let (code, stdout, stderr) = site.commit(&fleet(keys), "");
        assert_eq!((code, stdout.as_str()), (1, "1 skipped; 1 is up to date\n"), "{keys}: {stderr}");
    }
    site.must_commit(
        &fleet(&format!("certificates: [{}], passwords: {{b: {{generate: true}}}}", certificate("2"))),
        "",
    );
    assert_eq!(site.commit(&fleet(&stolen), "").0, 1);
    assert!(!site.export().contains(&"1".repeat(64)));
}

/// An export with a corrected owner changed nothing.
#[test]
fn an_export_overwrites_only_the_outside_changes_that_it_contains() {
    let site = site_with_ca();
    site.must_commit(FLEET, "");
    site.must("device add-labels display --labels site=oslo");
    let edited = site.export().replace("site: oslo", "site: bergen");
    site.write("export.yaml", &edited);
    assert_eq!(site.apply("export.yaml"), "1 changed; 4 are up to date\n");
    site.must("device add-labels display --labels site=turku");
    assert!(site.fails("apply -f export.yaml").contains("(cluster: \"turku\", file: \"bergen\")"));
}

/// The files of two teams deleted each other's devices. A file whose name changes must still prune its own.
#[test]
fn pruning_spares_an_unrelated_file_and_follows_a_renamed_one() {
    let site = Site::new();
    let apply = |name: &str, devices: &[&str]| {
        let devices: Value = devices.iter().map(|it| json!({"name": it})).collect();
        site.write(name, &json!({"registries": [{"name": "plant", "devices": devices}]}).to_string());
        site.run(&["apply", "-f", name, "--prune"]).1
    };
    apply("pumps-1.json", &["pump-1"]);
    assert_eq!(apply("fans.json", &["fan-1"]), "1 created, 1 left; 1 is up to date\n");
    site.write("export.yaml", &site.export());
    site.apply("export.yaml");
    assert_eq!(apply("pumps-2.json", &["pump-1", "pump-2"]), "1 created, 1 left; 2 are up to date\n");
    assert_eq!(apply("pumps-3.json", &["pump-1"]), "1 removed, 1 left; 2 are up to date\n");
    assert_eq!(apply("fans.json", &[]), "1 removed, 1 left; 1 is up to date\n");
    assert_eq!(site.json(&["device", "list"])[0]["name"], "pump-1");
}

/// One item that the cluster's state forbade stopped the whole file, so a stolen device was not disabled.
#[test]
fn an_output_with_a_backlog_or_a_taken_alias_holds_nothing_else_back() {
    let site = Site::new();
    let fleet = |outputs: &str, keys: &str| {
        format!(
            "registries: [{{name: plant, outputs: [{outputs}], devices: [{{name: stolen, id: stolen, {keys}}}]}}]"
        )
    };
    let hook = "{name: hook, http: {url: 'https://hook.invalid/'}}";
    site.must_commit(&fleet(hook, ""), "");
    site.must("output pause hook");
    site.must("device create other --registry-name plant --topic-aliases up=$devices/{id}/events");
    site.must(r#"twin set stolen {"a":1}"#);
    let waiting = || site.json(&["output", "get", "hook"])["status"]["waiting"].to_string().replace('"', "");
    run(until("the message is queued", || waiting() == "1"));

    let keys = "disabled: true, topic_aliases: {up: '$devices/{id}/events'}";
    let (code, _, stderr) = site.commit(&fleet("", keys), "--prune");
    assert!(
        code == 1 && stderr.contains("conflicts with") && stderr.contains("--discard=plant/hook"),
        "{stderr}"
    );
    assert_eq!(site.json(&["device", "get", "stolen"])["disabled"], true);
    site.must(r#"twin set stolen {"a":2}"#);
    assert!(site.commit(&fleet(hook, keys), "--dry-run").1.contains("takes messages again"));
    assert_eq!(waiting(), "1", "the intake is closed");
    site.must_commit(&fleet("", keys), "--prune --discard=plant/hook");
    assert_eq!(site.json(&["output", "list"]), json!([]));
}

/// A name or alias that somebody had given to another device of the file rejected the whole file, so a stolen device
/// stayed enabled.
#[test]
fn what_a_listed_device_got_outside_holds_nothing_else_back() {
    let site = Site::new();
    let fleet = |devices: &str| {
        format!("registries: [{{name: plant, devices: [{{id: d1, name: pump}}, {devices}]}}]")
    };
    site.must_commit(&fleet("{id: d2}"), "");
    site.must("device update pump --new-name fan");
    site.must("device add-topic-aliases fan --topic-aliases up=$devices/d1/events");
    for keys in ["name: fan", "topic_aliases: {up: '$devices/{id}/events'}"] {
        let (code, _, stderr) =
            site.commit(&fleet(&format!("{{id: d2, disabled: true}}, {{id: d3, {keys}}}")), "");
        assert!(code == 1 && stderr.contains("skipping it"), "{stderr}");
        assert_eq!(site.json(&["device", "get", "--id", "d2"])["disabled"], true);
        site.must("device enable --id d2");
    }
    // A conflict within the file still rejects it.
    let (code, _, stderr) = site.commit(&fleet("{id: d2, name: lamp}, {id: d3, name: lamp}"), "");
    assert!(code == 1 && stderr.contains("nothing was changed"), "{stderr}");
}

/// A device whose new name, alias or certificate was taken kept a leaked password.
#[test]
fn a_conflict_holds_back_only_its_own_part_of_a_device() {
    let site = Site::new();
    let fleet = |keys: &str| format!("registries: [{{name: plant, devices: [{{id: d1, {keys}}}]}}]");
    let certificate = |digit: &str| format!("certificates: [{{sha256: '{}'}}]", digit.repeat(64));
    let alias = |name: &str| format!("topic_aliases: {{{name}: '$devices/{{id}}/events'}}");
    let own = ["name: pump".to_owned(), alias("mine"), certificate("1")];
    let taken = ["name: fan".to_owned(), alias("theirs"), certificate("2")];
    let neighbor = format!("registries: [{{name: plant, devices: [{{id: d2, {}}}]}}]", taken.join(", "));
    site.write("neighbor.yaml", &neighbor);
    site.must("apply -f neighbor.yaml");
    for conflicts in 0..8_u32 {
        let keys = (0..3).map(|at| if conflicts >> at & 1 == 1 { &taken[at] } else { &own[at] }.as_str());
        let keys = keys.collect::<Vec<_>>().join(", ");
        let rest =
            format!("labels: {{round: '{conflicts}'}}, passwords: {{key{conflicts}: {{generate: true}}}}");
        let (code, _, stderr) = site.commit(&fleet(&format!("{keys}, {rest}")), "--prune");
        assert_eq!(code == 0, conflicts == 0, "{stderr}");
        assert_eq!(stderr.matches("skipping").count(), conflicts.count_ones() as usize, "{stderr}");
        let device = site.json(&["device", "get", "pump"]);
        assert_eq!(device["labels"]["round"], conflicts.to_string());
        let export = site.export();
        assert!(export.contains("mine") && export.contains(&"1".repeat(64)), "{export}");
        let passwords = site.json(&["device", "password", "list", "--device-id", "d1"]);
        assert_eq!(passwords.as_array().unwrap().len(), 1, "{passwords}");
        assert_eq!(passwords[0]["id"], format!("key{conflicts}"));
    }
}

/// One registry too many rejected the whole file, so a stolen device stayed enabled.
#[test]
fn a_quota_holds_nothing_else_back() {
    let site = Site::with(&[
        ("ROOKERY_QUOTAS__REGISTRIES_MAX", "1"),
        ("ROOKERY_QUOTAS__BROKERS_MAX", "1"),
        ("ROOKERY_QUOTAS__OUTPUTS_PER_SPACE_MAX", "1"),
    ]);
    let output = |name: &str| format!("outputs: [{{name: {name}, http: {{url: 'https://hook.invalid/'}}}}]");
    let plant = |name: &str, disabled: bool| {
        format!("{{name: plant, {}, devices: [{{id: d1, disabled: {disabled}}}]}}", output(name))
    };
    let (healthy, stolen) = (plant("hook", false), plant("hook", true));
    let farm = format!(
        "{{name: farm, {}, devices: [{{id: d2, passwords: {{main: {{generate: true}}}}}}]}}",
        output("hook")
    );
    let users = "authenticators: [{name: users, url: 'https://users.invalid/', registry: farm}]";
    for (rest, skipped) in [
        (format!("registries: [{farm}, {stolen}]\n{users}"), 4),
        (format!("  - {{name: yard, {}}}\nregistries: [{stolen}]", output("hook")), 2),
        // The old output stays until there is room for the new one.
        (format!("registries: [{}]", plant("renamed", true)), 2),
    ] {
        let commit = |text: &str| site.commit(&format!("brokers:\n  - {{name: hall}}\n{text}"), "--prune");
        let (code, _, stderr) = commit(&format!("registries: [{healthy}]"));
        assert_eq!(code, 0, "{stderr}");
        let (code, _, stderr) = commit(&rest);
        assert_eq!((code, stderr.matches("skipping it").count()), (1, skipped), "{stderr}");
        assert_eq!(site.json(&["device", "get", "--id", "d1"])["disabled"], true);
        assert_eq!(site.json(&["output", "list"])[0]["name"], "hook");
    }
}

/// A row that was enabled again stayed disabled, and a column `active` was ignored.
#[test]
fn a_table_enables_only_what_a_file_has_disabled() {
    let site = Site::new();
    let apply = |column: &str, value: &str| {
        site.write("devices.csv", &format!("name,{column}\nmeter,{value}\n"));
        let code = site.commit("registries: [{name: plant, devices_from: [devices.csv]}]", "").0;
        (code, site.export().contains("disabled: true"))
    };
    assert_eq!(apply("active", "false"), (1, false));
    assert_eq!(site.json(&["registry", "list"]), json!([]));
    assert_eq!([apply("enabled", "false"), apply("enabled", "true")], [(0, true), (0, false)]);
    apply("enabled", "false");
    site.must("device disable meter");
    assert_eq!([apply("enabled", "false"), apply("enabled", "true")], [(0, true), (1, true)]);
}

#[test]
fn a_text_setting_can_come_from_a_variable() {
    let site = Site::new();
    site.write(
        "fleet.yaml",
        "registries: [{name: a}]\nauthenticators: [{name: b, registry: a, url: {env: URL}}]",
    );
    assert!(site.fails("apply -f fleet.yaml").contains("the variable URL is not set"));
    let mut apply = site.command(&["apply", "-f", "fleet.yaml"]);
    assert_eq!(told(&apply.env("URL", "https://staging.invalid/").output().expect("it starts")).0, 0);
    assert!(site.export().contains("https://staging.invalid/"));
}
