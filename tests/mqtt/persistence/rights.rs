//! Rights count when a message is sent. Revocation ends connections, and only deletion ends sessions.

use rookery_harness::{
    certificates,
    client::Client,
    fixture::{PASSWORD, Role},
    ops,
    rules::Rule,
    runtime::{run, until},
    tls::TlsOptions,
};
use rookery_proto::rookery::admin::v1::{DeleteSessionRequest, KickSessionRequest};

use super::steps::{
    begin, expect_texts, persistent, publish_message, publish_texts, resume, retained, subscribe_and_leave,
};
use crate::fixture;

#[test]
fn what_waits_is_not_sent_once_the_right_to_read_it_is_gone() {
    run(async {
        let fixture = fixture().await;
        let set = async |filters: &[&str]| {
            let rules = [Rule::new(&[], filters)];
            fixture.api.set_rules(fixture.entity(Role::R), &rules).await.expect("the rules are set");
        };
        set(&["site/secret", "site/open"]).await;
        let (connect, mut backend) = (persistent(false), fixture.connect(Role::R).await);
        let mut device = begin(&fixture, Role::D1, &connect, "site/#").await;
        device.acknowledges = false;
        backend.publish("site/secret", b"sent before").await;
        device.receive().await;
        device.disconnect().await;
        backend.publish("site/secret", b"waits").await;
        publish_message(&mut backend, retained("site/secret", "waits and is stored")).await;
        publish_message(&mut backend, retained("site/open", "allowed")).await;
        fixture.api.until_queued(fixture.entity(Role::D1), 4).await;

        // A right that is gained in sleep counts at once, too.
        set(&["site/open", "site/new"]).await;
        backend.publish("site/new", b"newly allowed").await;
        let mut device = resume(&fixture, Role::D1, &connect).await;
        expect_texts(&mut device, ["allowed", "newly allowed"]).await;
        let counted = r#"rookery_queue_dropped_total{reason="forbidden"}"#;
        until("the drops are counted", || ops::metric(fixture.node, counted) >= Some(3.0)).await;
    });
}

#[test]
fn a_revoked_credential_ends_the_connection_and_another_resumes_the_session() {
    run(async {
        let fixture = fixture().await;
        let (device, topic) = (fixture.entity(Role::D1), fixture.expand("$devices/{D1}/commands"));
        let password_id = fixture.api.add_password(device, PASSWORD).await.expect("the password is added");
        let connect = persistent(false);
        let mut client =
            Client::connected_tcp(fixture.node, &connect.clone().login(device.id(), PASSWORD)).await;
        client.subscribe_one(&topic).await;
        fixture.api.delete_password(device, &password_id).await.expect("the password is deleted");
        client.expect_closed().await;
        fixture.connect(Role::R).await.publish(&topic, b"missed").await;

        // A rejected CONNECT leaves the session unchanged, even with a clean start.
        let refused = connect.clone().clean_session(true).login(device.id(), PASSWORD);
        assert_eq!(Client::tcp(fixture.node.address("mqtt")).await.connect(&refused).await, 4);
        expect_texts(&mut resume(&fixture, Role::D1, &connect).await, ["missed"]).await;
    });
}

#[test]
fn a_disabled_registry_keeps_its_sessions() {
    run(async {
        let fixture = fixture().await;
        let (connect, topic) = (persistent(true), fixture.expand("$devices/{D1}/commands"));
        let mut device = begin(&fixture, Role::D1, &connect, &topic).await;
        device.acknowledges = false;
        fixture.connect(Role::R).await.publish(&topic, b"open").await;
        fixture.api.disable(fixture.entity(Role::R)).await.expect("the registry is disabled");
        device.expect_closed().await;
        fixture.api.enable(fixture.entity(Role::R)).await.expect("the registry is enabled");
        fixture.connect(Role::R).await.publish(&topic, b"later").await;
        expect_texts(&mut resume(&fixture, Role::D1, &connect).await, ["open", "later"]).await;
    });
}

#[test]
fn deleting_a_device_ends_its_sessions_and_the_next_owner_of_its_certificate_gets_nothing() {
    run(async {
        let fixture = fixture().await;
        let (connect, certificate) = (persistent(false), certificates::p256());
        let (options, topic) = (TlsOptions::with(&certificate), fixture.expand("$registries/{R}/commands"));
        let mut backend = fixture.connect(Role::R).await;
        for role in [Role::D1, Role::D2] {
            let device = fixture.entity(role);
            fixture.api.add_certificate(device, &certificate.pem).await.expect("the certificate is free");
            let mut client = Client::connected(fixture.node, &options, &connect).await;
            assert!(!client.session_present());
            client.subscribe_one(&topic).await;
            backend.publish(&topic, device.id().as_bytes()).await;
            expect_texts(&mut client, [device.id()]).await;
            client.disconnect().await;
            publish_texts(&mut backend, &topic, 0..3).await;
            fixture.api.until_queued(device, 3).await;
            fixture.api.delete(device).await.expect("the device is deleted");
        }
        let counted = r#"rookery_queue_dropped_total{reason="session_ended"}"#;
        until("the drops are counted", || ops::metric(fixture.node, counted) >= Some(6.0)).await;
    });
}

#[test]
fn a_kick_ends_the_connection_and_deleting_the_session_ends_both() {
    run(async {
        let fixture = fixture().await;
        let (connect, mut writer) = (persistent(true), fixture.connect(Role::B).await);
        subscribe_and_leave(&fixture, Role::B, &connect, "news").await;
        let session = fixture.api.until_offline(fixture.entity(Role::B), 1).await.remove(0);
        let session_id = session.persistence.expect("it is persistent").session_id;

        let mut client = resume(&fixture, Role::B, &connect).await;
        let kick = KickSessionRequest { session_id: session_id.clone() };
        fixture.api.session_service().kick(kick).await.expect("the client is kicked");
        client.expect_closed().await;
        writer.publish("news", b"missed").await;
        let mut client = resume(&fixture, Role::B, &connect).await;
        expect_texts(&mut client, ["missed"]).await;

        let deleted =
            fixture.api.session_service().delete(DeleteSessionRequest { session_id, discard: false }).await;
        deleted.expect("the session is deleted");
        client.expect_closed().await;
        assert!(!fixture.connect_with(Role::B, &connect).await.session_present());
    });
}
