//! A scripted exchange between a device and its registry, run by a third-party client.

use std::path::{Path, PathBuf};

use rookery_harness::paths::repository;
use rookery_harness::{
    certificates::{self, Certificate},
    fixture::{Fixture, PASSWORD, Role},
    script,
};
use serde_json::{Value, json};

/// How a foreign client shows who it is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Credential {
    /// By certificate, made by the vendor's recipe for the device.
    Certificate,
    /// By id and password.
    Password,
}

/// What a sample does in its own way; the defaults are those of the Python sample.
pub struct Plan {
    /// Host to connect to: a name (sent as server name) or an address (no server name is sent).
    pub host: &'static str,
    /// Whether the server certificate is verified.
    pub verifies: bool,
    /// Whether MQTT travels in WebSocket frames.
    pub in_websocket: bool,
    /// Whether the connection is encrypted.
    pub tls: bool,
    /// Whether TLS 1.2 is the highest version.
    pub only_tls12: bool,
    /// Keep-alive in seconds.
    pub keep_alive_s: u16,
    /// Client identifiers of device and registry.
    pub client_ids: [&'static str; 2],
    /// Topic that the device publishes to, and filter of the registry.
    pub events: [&'static str; 2],
    /// Topic that the registry publishes to, and filter of the device.
    pub commands: [&'static str; 2],
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            host: "localhost",
            verifies: true,
            in_websocket: false,
            tls: true,
            only_tls12: false,
            keep_alive_s: 60,
            client_ids: ["Test_Device_Client", "Test_Registry_Client"],
            events: ["$devices/{D1}/events", "$devices/{D1}/events"],
            commands: ["$devices/{D1}/commands", "$devices/{D1}/commands"],
        }
    }
}

impl Plan {
    /// Registers the credentials and writes the plan down for a script.
    pub async fn prepare(&self, fixture: &Fixture<'_>, credential: Credential) -> Value {
        let device = identity(fixture, Role::D1, credential).await;
        let registry = identity(fixture, Role::R, credential).await;
        let with = |mut identity: Value, client_id: &str, topic: &str, filter: &str| {
            identity["client_id"] = client_id.into();
            identity["topic"] = fixture.expand(topic).into();
            identity["filter"] = fixture.expand(filter).into();
            identity
        };
        json!({
            "host": self.host,
            "port": fixture.node.address(if self.tls { "mqtts" } else { "mqtt" }).port(),
            "transport": if self.in_websocket { "websockets" } else { "tcp" },
            "tls": self.tls,
            "ca": self.verifies.then(|| fixture.node.ca_path()),
            "tls12": self.only_tls12,
            "keep_alive_s": self.keep_alive_s,
            "device": with(device, self.client_ids[0], self.events[0], self.commands[1]),
            "registry": with(registry, self.client_ids[1], self.commands[0], self.events[1]),
        })
    }
}

async fn identity(fixture: &Fixture<'_>, role: Role, credential: Credential) -> Value {
    let id = fixture.id(role);
    match credential {
        Credential::Certificate => {
            let certificate = certificate(fixture, role).await;
            json!({"id": id, "password": null, "certificate": certificate.path, "key": certificate.key_path})
        }
        Credential::Password => {
            let added = fixture.api.add_password(fixture.entity(role), PASSWORD).await;
            added.expect("the password is added");
            json!({"id": id, "password": PASSWORD, "certificate": null, "key": null})
        }
    }
}

/// RSA-2048, the commonest kind in the field. (The vendor's RSA-4096 recipe has its own test in the mqtt suite.)
pub async fn certificate(fixture: &Fixture<'_>, role: Role) -> Certificate {
    let certificate =
        tokio::task::spawn_blocking(|| certificates::rsa(2048)).await.expect("openssl made a certificate");
    let added = fixture.api.add_certificate(fixture.entity(role), &certificate.pem).await;
    added.expect("the certificate is registered");
    certificate
}

/// Runs a script of Python beside this file with the plan on its standard input; it must exit with 0.
pub fn run_script(name: &str, plan: &Value) {
    script::run_python(repository(), &beside(name), &[], plan);
}

/// As [`run_script`], with any interpreter.
pub fn run_program(interpreter: &Path, name: &str, plan: &Value) {
    script::run(interpreter, &beside(name), &[], plan);
}

fn beside(name: &str) -> PathBuf {
    repository().join("tests/clients").join(name)
}
