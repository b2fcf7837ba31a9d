//! Device presence: real clients go offline for each possible reason, and the explanation is checked.

mod cluster;
mod lists;

use std::sync::OnceLock;

use rookery_harness::api::{Api, Authorized, Entity};
use rookery_harness::client::{Client, Outcome, new_source};
use rookery_harness::fixture::unique_client_id;
use rookery_harness::node::Node;
use rookery_harness::packet::Connect;
use rookery_harness::rules::Rule;
use rookery_harness::runtime::{run, within};
use rookery_harness::tls::TlsOptions;
use rookery_harness::{certificates, ops};
use rookery_proto::rookery::fleet::v1::device_status::Reason;
use rookery_proto::rookery::fleet::v1::{self as pb, status_service_client::StatusServiceClient};

use crate::{PASSWORD, binary};

fn node() -> &'static Node {
    static NODE: OnceLock<Node> = OnceLock::new();
    NODE.get_or_init(|| Node::start(binary()))
}

fn service(api: &Api) -> StatusServiceClient<Authorized> {
    let (channel, bearer) = api.parts();
    StatusServiceClient::with_interceptor(channel, bearer)
}

/// A text with `TIME` for each time to the minute.
fn timeless(text: &str) -> String {
    const MINUTE: usize = "2026-12-23 08:05".len();
    let mut text = text.to_owned();
    while let Some(end) = text.find(" UTC") {
        text.replace_range(end - MINUTE..end + " UTC".len(), "TIME");
    }
    text
}

/// A device with a name and a password, in a registry of its own.
struct Pump {
    api: Api,
    registry: Entity,
    device: Entity,
    name: String,
    password_id: String,
}

impl Pump {
    async fn new(api: Api) -> Self {
        let registry = api.create_registry().await.expect("a registry is created");
        let device = api.create_device(&registry, &[]).await.expect("a device is created");
        let (device, name) = (Entity::Device(device.id), unique_client_id());
        api.rename_device(&device, &name).await.expect("the device is renamed");
        let password_id = api.add_password(&device, PASSWORD).await.expect("the password is added");
        Self { api, registry, device, name, password_id }
    }

    fn login(&self) -> Connect {
        Connect::new("pump").login(self.device.id(), PASSWORD)
    }

    async fn connect(&self) -> Client {
        Client::connected_tcp(node(), &self.login()).await
    }

    /// A login that must be refused.
    async fn refused(&self, connect: &Connect) {
        assert_ne!(Client::tcp(node().address("mqtt")).await.connect(connect).await, 0);
    }

    async fn status(&self, language: &str) -> pb::DeviceStatus {
        let request = pb::GetDeviceStatusRequest {
            device_id: self.device.id().to_owned(),
            language: language.to_owned(),
        };
        service(&self.api).get_device_status(request).await.expect("the status is known").into_inner()
    }

    /// The status as soon as `fits` holds: the end of a session takes a moment.
    async fn until(&self, what: &str, fits: impl Fn(&pb::DeviceStatus) -> bool) -> pb::DeviceStatus {
        let asking = async {
            loop {
                let status = self.status("").await;
                if fits(&status) {
                    return status;
                }
            }
        };
        within(what, asking).await
    }

    /// Waits until the cluster knows where the device was: it is told every few seconds.
    async fn until_known(&self) {
        let is_known = async || {
            let device = self.api.device(&self.device).await.expect("it is there");
            device.monitoring_data.is_some_and(|data| !data.last_auth_ip.is_empty())
        };
        within("the address of the device", async { while !is_known().await {} }).await;
    }

    /// The explanation shown for a device that is offline for this reason.
    async fn said(&self, reason: Reason) -> String {
        timeless(&self.until(reason.as_str_name(), |status| status.reason() == reason).await.sentence)
    }
}

/// Runs a test with a device of the shared node.
fn with_pump(test: impl AsyncFnOnce(Pump)) {
    run(async { test(Pump::new(Api::connect(node())).await).await });
}

#[test]
fn a_device_that_cannot_connect_is_told_what_it_lacks() {
    with_pump(async |pump| {
        assert_eq!(pump.said(Reason::NeverSeen).await, "The device has never connected.");
        pump.api.delete_password(&pump.device, &pump.password_id).await.expect("it is deleted");
        let sentence = "The device has neither a password nor a certificate, so it cannot authenticate.";
        assert_eq!(pump.said(Reason::NoCredential).await, sentence);
        pump.api.disable(&pump.registry).await.expect("it is disabled");
        let sentence =
            format!("The registry {} is disabled, so none of its devices can connect.", pump.registry.id());
        assert_eq!(pump.said(Reason::RegistryDisabled).await, sentence);
        let russian = pump.status("ru").await;
        let sentence =
            format!("Реестр {} отключён, поэтому его устройства не могут подключиться.", pump.registry.id());
        assert_eq!((russian.sentence, russian.advice.as_str()), (sentence, "Включите реестр."));
    });
}

#[test]
fn a_refusal_counts_until_the_device_gets_in() {
    with_pump(async |pump| {
        let wrong = Connect::new("pump").login(pump.device.id(), "Wr0ngPassword");
        pump.refused(&wrong).await;
        let refused = "The device tried to connect at TIME and was rejected: wrong password.";
        assert_eq!(pump.said(Reason::Refused).await, refused);
        let client = pump.connect().await;
        assert_eq!(pump.said(Reason::Online).await, "The device has been online since TIME.");
        pump.refused(&wrong).await;
        let online = pump.until("the second copy", |status| !status.advice.is_empty()).await;
        assert!(
            online.advice.starts_with("Another client with the same username, at 127."),
            "{}",
            online.advice
        );
        assert_eq!(online.reason(), Reason::Online);
        client.disconnect().await;
        let ended = "The device disconnected normally at TIME and has not reconnected.";
        assert_eq!(pump.said(Reason::Disconnected).await, ended);
        let evidence = pump.status("").await.evidence;
        assert_eq!(evidence[0].text, "disconnected: client disconnected");
        assert!(evidence.iter().filter(|it| it.text.contains("wrong login or password")).count() == 2);
    });
}

#[test]
fn a_topic_that_no_rule_allows_comes_with_the_rule() {
    with_pump(async |pump| {
        let topic = format!("dt/{}/temp", pump.name);
        assert_eq!(pump.connect().await.try_publish(&topic, b"21").await, Outcome::Closed);
        let status = pump.until("the end", |status| status.reason() == Reason::Disconnected).await;
        let sentence = format!(
            "The device was disconnected at TIME because it published to {topic} without permission."
        );
        assert_eq!(timeless(&status.sentence), sentence);
        let rule = status.missing_rule.expect("a rule would allow it");
        assert_eq!((&rule.publish[..], rule.devices.len()), (&["dt/{name}/temp".to_owned()][..], 0));
        pump.api.set_rules(&pump.registry, &[Rule(rule)]).await.expect("the rule is in order");
        let status = pump.status("").await;
        assert!(status.advice.starts_with("The topic is now allowed."), "{}", status.advice);
        assert_eq!(status.missing_rule, None);
        pump.connect().await.publish(&topic, b"21").await;

        let built_in = format!("$devices/{}/commands", pump.device.id());
        assert_eq!(pump.connect().await.try_publish(&built_in, b"x").await, Outcome::Closed);
        let status = pump.until("the other end", |status| status.sentence.contains(&built_in)).await;
        assert!(status.advice.starts_with("Topic rules cannot grant"), "{}", status.advice);
        assert_eq!(status.missing_rule, None);
    });
}

#[test]
fn a_device_that_falls_silent_was_last_heard_before_anybody_noticed() {
    with_pump(async |pump| {
        let client = Client::connected_tcp(node(), &pump.login().keep_alive_s(1)).await;
        let silent = "The device has been silent since TIME, and its keep-alive timed out.";
        assert_eq!(pump.said(Reason::Disconnected).await, silent);
        let russian = pump.status("ru-RU").await.sentence;
        assert!(russian.starts_with("Устройство не подаёт признаков жизни с "), "{russian}");
        drop(client);
    });
}

#[test]
fn two_clients_with_one_identity_are_told_from_one() {
    with_pump(async |pump| {
        let mut clients = vec![pump.connect().await];
        for _ in 0..3 {
            clients.push(pump.connect().await);
        }
        let rivals = "The device is online, but two clients with the same username and client ID keep disconnecting each \
                      other.";
        pump.until("the rivalry", |status| status.sentence == rivals).await;
    });
}

#[test]
fn a_credential_that_was_removed_ends_the_session_and_refuses_the_next() {
    with_pump(async |pump| {
        pump.api.add_password(&pump.device, "An0therPassword").await.expect("it is added");
        let mut client = pump.connect().await;
        pump.api.delete_password(&pump.device, &pump.password_id).await.expect("it is deleted");
        client.expect_closed().await;
        let removed = "The device was disconnected at TIME because its password or certificate was removed, or its registry \
                       was temporarily disabled.";
        assert_eq!(pump.said(Reason::Disconnected).await, removed);
        pump.refused(&pump.login()).await;
        assert!(pump.said(Reason::Refused).await.ends_with("wrong password."));
    });
}

#[test]
fn a_client_that_uses_the_name_for_the_id_is_recognised() {
    with_pump(async |pump| {
        pump.refused(&Connect::new("x").login(&pump.name, PASSWORD)).await;
        let sentence = format!(
            "A client identifying itself as {} tried to connect at TIME and was rejected: unknown username.",
            pump.name
        );
        assert_eq!(pump.said(Reason::Refused).await, sentence);
        let advice = pump.status("").await.advice;
        assert!(
            advice.contains(" is a name; its ID is ")
                && advice.ends_with("Use the ID as the username, not the name."),
            "{advice}"
        );
    });
}

#[test]
fn a_client_without_tls_is_recognised_by_its_address() {
    with_pump(async |pump| {
        let source = new_source();
        let mut client = Client::tcp_from(source, node().address("mqtt")).await;
        assert_eq!(client.connect(&pump.login()).await, 0);
        client.disconnect().await;
        pump.until_known().await;
        let mut without_tls = Client::tcp_from(source, node().address("mqtts")).await;
        without_tls.send(&pump.login().encode()).await;
        let sentence = format!(
            "A client at the device's last address, {source}, tried to connect at TIME and was rejected: the client \
             connected to a TLS port without TLS."
        );
        assert_eq!(pump.said(Reason::Refused).await, sentence);
    });
}

#[test]
fn an_unknown_certificate_becomes_that_of_the_device() {
    with_pump(async |pump| {
        let certificate = certificates::p256();
        let mut client =
            Client::tls(node().address("mqtts"), &node().ca_pem(), &TlsOptions::with(&certificate))
                .await
                .expect("any certificate passes the handshake");
        let mut connect = Connect::new("x");
        connect.user_name = Some(pump.device.id().as_bytes().to_vec());
        assert_eq!(client.connect(&connect).await, 5);
        let refused =
            "The device tried to connect at TIME and was rejected: the certificate is not registered.";
        assert_eq!(pump.said(Reason::Refused).await, refused);
        let request = pb::ListRefusedClientsRequest { limit: 1000, language: "ru".to_owned() };
        let listed = service(&pump.api).list_refused_clients(request).await.expect("they are listed");
        let is_it = |client: &pb::RefusedClient| client.fingerprint == certificate.fingerprint();
        let found = listed.into_inner().clients.into_iter().find(is_it).expect("it is listed");
        assert_eq!((found.entity_id.as_str(), found.attempts), (pump.device.id(), 1));
        assert_eq!(found.problem, "сертификат не зарегистрирован");
        pump.api.add_certificate(&pump.device, &found.certificate).await.expect("the text is a certificate");
        Client::connected(node(), &TlsOptions::with(&certificate), &connect).await.disconnect().await;
    });
}

#[test]
fn a_drained_node_and_an_administrator_are_named() {
    let node = Node::start(binary());
    run(async {
        let pump = Pump::new(Api::connect(&node)).await;
        let call = |arguments: &[&str]| {
            let mut command = std::process::Command::new(binary());
            command.args(arguments).env_clear().env("ROOKERY_DATA_DIR", node.data_directory());
            let output = command.env("ROOKERY_ENDPOINT", node.address("api").to_string()).output();
            let output = output.expect("the program starts");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        let mut client = Client::connected_tcp(&node, &pump.login()).await;
        let sessions: serde_json::Value =
            serde_json::from_str(&call(&["session", "list", "-o", "json"])).expect("it is JSON");
        call(&["session", "kick", sessions[0]["id"].as_str().expect("a text")]);
        client.expect_closed().await;
        assert!(pump.said(Reason::Disconnected).await.starts_with("An administrator disconnected"));
        let mut client = Client::connected_tcp(&node, &pump.login()).await;
        call(&["node", "drain"]);
        client.expect_closed().await;
        assert_eq!(ops::get(&node, "/readyz").0, 503);
        let away = |status: &pb::DeviceStatus| status.sentence.contains(" while draining or shutting down");
        let status = pump.until("the drain", away).await;
        assert!(status.advice.starts_with("Check that the client reconnects"), "{}", status.advice);
    });
}
