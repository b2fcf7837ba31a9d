//! What the numbered cases need: one node for all of them, and for each its own registries, devices and brokers.

use std::sync::OnceLock;

pub use rookery_harness::paths::binary;
use rookery_harness::{
    api::{Entity, result},
    certificates,
    client::{Client, Outcome},
    fixture::{Fixture, Role, unique_client_id},
    node::Node,
    packet::Connect,
    rules::Rule,
    tls::TlsOptions,
};
use rookery_proto::yandex::cloud::iot::devices::v1::{CreateDeviceRequest, Device};
use tonic::metadata::MetadataValue;

fn node() -> &'static Node {
    static NODE: OnceLock<Node> = OnceLock::new();
    NODE.get_or_init(|| Node::start(binary()))
}

/// New entities; the registry under test has the rules of this run.
pub async fn fixture() -> Fixture<'static> {
    let fixture = fixture_on(node()).await;
    if !crate::RULES.is_empty() {
        let reader = Rule::new(&[], &["$devices/#"]).only("type", "service");
        let rules = [Rule::new(crate::RULES, crate::RULES), reader];
        fixture.api.set_rules(fixture.entity(Role::R), &rules).await.expect("the rules are set");
        subscribe_a_service(&fixture).await;
    }
    fixture
}

/// Leaves a persistent session of a service that reads `$devices/#`, which must change nothing for other clients.
async fn subscribe_a_service(fixture: &Fixture<'_>) {
    let registry_id = fixture.id(Role::R).into();
    let mut request = tonic::Request::new(CreateDeviceRequest { registry_id, ..Default::default() });
    request.metadata_mut().insert("device-type", MetadataValue::from_static("service"));
    let operation = fixture.api.devices().create(request).await.expect("the service is created");
    let service = Entity::Device(result::<Device>(operation.into_inner()).id);
    let certificate = certificates::p256();
    fixture.api.add_certificate(&service, &certificate.pem).await.expect("the certificate is registered");
    let connect = Connect::new(&unique_client_id()).persistent(3600);
    let mut client = Client::connected(fixture.node, &TlsOptions::with(&certificate), &connect).await;
    assert_eq!(client.subscribe_one("$devices/#").await, 1);
    client.disconnect().await;
}

/// New entities on another node; their clients speak the version of this run. The cases describe Yandex IoT Core, so
/// the registry under test has its settings.
pub async fn fixture_on(node: &Node) -> Fixture<'_> {
    let mut fixture = Fixture::create(node).await;
    fixture.api.behave_as_yandex(fixture.entity(Role::R)).await;
    fixture.speaks_5 = crate::SPEAKS_5;
    fixture
}

/// Whether a filter was refused because its owner may not read it.
pub fn is_refused(code: u8) -> bool {
    code == if crate::SPEAKS_5 { 0x87 } else { 0x80 }
}

/// What becomes of a forbidden publish: only MQTT 5 can answer it.
pub fn refusal() -> Outcome {
    if crate::SPEAKS_5 { Outcome::Refused(0x87) } else { Outcome::Closed }
}

/// The role that may read a canonical topic of the fixture.
pub fn reader(canonical: &str) -> Role {
    let from_device = canonical.contains("/events") || canonical.contains("/state");
    match canonical {
        _ if !canonical.starts_with('$') => Role::B,
        _ if from_device => Role::R,
        _ if canonical.contains("{D2}") => Role::D2,
        _ => Role::D1,
    }
}

/// Whether the last message of a canonical topic is kept.
pub fn is_permanent(canonical: &str) -> bool {
    canonical.starts_with('$') && (canonical.contains("/state") || canonical.contains("/config"))
}

/// Connects as an entity that is not in the fixture, with a new certificate.
pub async fn connect_new(fixture: &Fixture<'_>, entity: &Entity) -> Client {
    let certificate = certificates::p256();
    let added = fixture.api.add_certificate(entity, &certificate.pem).await;
    added.expect("the certificate is registered");
    let connect = Connect::new(&unique_client_id()).version_5(crate::SPEAKS_5);
    Client::connected(fixture.node, &TlsOptions::with(&certificate), &connect).await
}
