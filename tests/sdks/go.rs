//! The unmodified SDK for Go, in the version that `go/go.mod` names. The scenarios are in `go/scenarios.go`.

use std::{fs, path::PathBuf, process::Command, sync::OnceLock};

use rookery_harness::{certificates, janitor};
use serde_json::{Value, json};

use crate::{binary, built, node, sources, succeed};

/// The SDK has clients for the whole cloud. Without optimization they build in a fraction of the time.
const FLAGS: [&str; 2] = ["-gcflags=github.com/yandex-cloud/...=-N -l -dwarf=false", "-ldflags=-s -w"];

fn program() -> &'static PathBuf {
    static PROGRAM: OnceLock<PathBuf> = OnceLock::new();
    PROGRAM.get_or_init(|| {
        let program = built("go").join("scenarios");
        let mut build = Command::new("go");
        build.args(["build", "-buildvcs=false"]).args(FLAGS).arg("-o").arg(&program);
        succeed(build.current_dir(sources("go")), "", "Go");
        program
    })
}

fn rookery(words: &[&str]) -> Value {
    let mut command = Command::new(binary());
    command.args(words).args(["--format", "json", "--endpoint", &endpoint(), "--data-dir"]);
    let said = succeed(command.arg(node().data_directory()), "", "rookery");
    serde_json::from_str(&said).expect("the answer is JSON")
}

fn endpoint() -> String {
    format!("localhost:{}", node().address("api").port())
}

/// A key as `yc iam key create` writes it, which the node is told of.
fn service_account_key() -> Value {
    let private = certificates::rsa(2048).key_pem;
    let public = succeed(Command::new("openssl").args(["pkey", "-pubout"]), &private, "openssl");
    let key = json!({
        "id": "ajekey00000000000000",
        "service_account_id": "ajeaccount0000000000",
        "key_algorithm": "RSA_2048",
        "public_key": public,
        "private_key": private,
    });
    let file = janitor::new_directory("key-").join("key.json");
    fs::write(&file, key.to_string()).expect("the directory is writable");
    rookery(&["token", "add-key", "--file", &file.display().to_string(), "--role", "editor"]);
    key
}

fn play(scenario: &str, mut plan: Value) {
    let mut command = Command::new(program());
    plan["endpoint"] = endpoint().into();
    plan["token"] = rookery(&["token", "create", scenario, "--role", "editor"])["secret"].clone();
    succeed(command.arg(scenario).env("SSL_CERT_FILE", node().ca_path()), &plan.to_string(), "Go");
}

#[test]
fn logs_in_by_iam_token_oauth_token_and_service_account_key() {
    play("logins", json!({"key": service_account_key()}));
}

#[test]
fn manages_registries_and_devices_and_publishes() {
    play("devices", json!({"certificate": certificates::p256().pem}));
}

#[test]
fn manages_brokers() {
    play("brokers", json!({}));
}

#[test]
fn iterates_over_pages() {
    play("pages", json!({}));
}

#[test]
fn repeats_a_call_with_its_idempotency_key() {
    play("idempotency", json!({}));
}

#[test]
fn finds_code_and_request_id_in_errors() {
    play("errors", json!({}));
}
