//! When a persistent session begins, goes on and ends (U-M5, U-M6).

use rookery_harness::{
    fixture::{Fixture, PASSWORD, Role, unique_client_id},
    packet::{self, Connect},
    packet_5,
    runtime::{eventually, run},
};
use rookery_proto::rookery::admin::v1::ListSessionsRequest;

use super::steps::{
    HOUR_S, VERSIONS, WEEK_S, begin, expect_line, expect_texts, leave_with_expiry, persistent, publish_texts,
    resume, same_client, strict_fixture, subscribe_and_leave,
};
use crate::{fixture, standard::script::Peer};

/// Each kind of login, with who writes to it and where.
const READERS: [(Role, Role, &str); 3] = [
    (Role::D1, Role::R, "$devices/{D1}/commands"),
    (Role::R, Role::D1, "$devices/{D1}/events"),
    (Role::B, Role::B, "news"),
];

const SESSION_TAKEN_OVER: u8 = 0x8e;

/// The expiry of the only session of a login, once it is offline.
async fn expiry_s(fixture: &Fixture<'_>, role: Role) -> u32 {
    let session = fixture.api.until_offline(fixture.entity(role), 1).await.remove(0);
    session.persistence.expect("an offline session is persistent").expiry_s
}

/// Waits until a client has neither a connection nor a session.
async fn until_gone(fixture: &Fixture<'_>, role: Role, connect: &Connect) {
    let is_listed = async |offline: bool| {
        let request =
            ListSessionsRequest { entity_id: fixture.id(role).into(), offline, ..Default::default() };
        let listed = fixture.api.session_service().list(request).await.expect("the sessions are listed");
        listed.into_inner().sessions.iter().any(|session| session.client_id.as_bytes() == connect.client_id)
    };
    let look = async || (!is_listed(false).await && !is_listed(true).await).then_some(());
    eventually("the session has expired", look).await;
}

/// A back end that restarted got none of the messages that were acknowledged meanwhile.
#[test]
fn every_kind_of_login_gets_what_it_has_missed() {
    run(async {
        let fixture = fixture().await;
        for (speaks_5, (reader, writer, topic)) in
            VERSIONS.into_iter().flat_map(|it| READERS.map(|to| (it, to)))
        {
            let (connect, topic) = (persistent(speaks_5), fixture.expand(topic));
            let mut writer = fixture.connect(writer).await;
            subscribe_and_leave(&fixture, reader, &connect, &topic).await;
            publish_texts(&mut writer, &topic, 0..20).await;
            let mut client = resume(&fixture, reader, &connect).await;
            expect_texts(&mut client, 0..20).await;
            // The same when the connection breaks.
            client.abort().await;
            fixture.api.until_offline(fixture.entity(reader), 1 + usize::from(speaks_5)).await;
            publish_texts(&mut writer, &topic, 20..23).await;
            let mut client = resume(&fixture, reader, &connect).await;
            publish_texts(&mut writer, &topic, 23..25).await;
            expect_texts(&mut client, 20..25).await;
        }
    });
}

#[test]
fn a_clean_start_ends_the_session_with_its_messages_and_subscriptions() {
    run(async {
        let fixture = fixture().await;
        for (speaks_5, (reader, writer, topic)) in
            VERSIONS.into_iter().flat_map(|it| READERS.map(|to| (it, to)))
        {
            let (connect, topic) = (persistent(speaks_5), fixture.expand(topic));
            let mut writer = fixture.connect(writer).await;
            let mut older = begin(&fixture, reader, &connect, &topic).await;
            older.acknowledges = false;
            writer.publish(&topic, b"waits").await;
            let clean = fixture.connect_with(reader, &same_client(&connect, speaks_5)).await;
            older.expect_closed().await;
            clean.disconnect().await;
            writer.publish(&topic, b"not subscribed").await;
            let mut client = begin(&fixture, reader, &connect, &topic).await;
            writer.publish(&topic, b"new").await;
            expect_texts(&mut client, ["new"]).await;
        }
    });
}

#[test]
fn a_clean_start_of_version_5_with_an_expiry_begins_a_session_that_is_kept() {
    run(async {
        let fixture = fixture().await;
        let (connect, mut writer) = (persistent(true), fixture.connect(Role::B).await);
        subscribe_and_leave(&fixture, Role::B, &connect, "old").await;
        writer.publish("old", b"waits").await;
        subscribe_and_leave(&fixture, Role::B, &connect.clone().clean_session(true), "new").await;
        writer.publish("old", b"not subscribed").await;
        writer.publish("new", b"kept").await;
        expect_texts(&mut resume(&fixture, Role::B, &connect).await, ["kept"]).await;
    });
}

#[test]
fn a_session_that_is_resumed_without_an_expiry_ends_with_that_connection() {
    run(async {
        let fixture = fixture().await;
        let (connect, mut writer) = (persistent(true), fixture.connect(Role::B).await);
        subscribe_and_leave(&fixture, Role::B, &connect, "news").await;
        writer.publish("news", b"missed").await;
        let mut client = resume(&fixture, Role::B, &same_client(&connect, true).clean_session(false)).await;
        writer.publish("news", b"live").await;
        expect_texts(&mut client, ["missed", "live"]).await;
        client.disconnect().await;
        assert!(!fixture.connect_with(Role::B, &connect).await.session_present());
    });
}

#[test]
fn a_session_expires_when_its_client_stays_away_and_never_while_it_is_connected() {
    run(async {
        let fixture = fixture().await;
        let [stays, leaves] =
            [(); 2].map(|()| Connect::new(&unique_client_id()).version_5(true).persistent(1));
        let mut writer = fixture.connect(Role::B).await;
        // It has been away once, and that time must not go on counting.
        subscribe_and_leave(&fixture, Role::B, &stays, "news").await;
        let mut connected = fixture.connect_with(Role::B, &stays).await;
        connected.subscribe_one("news").await;
        subscribe_and_leave(&fixture, Role::B, &leaves, "news").await;
        writer.publish("news", b"first").await;
        until_gone(&fixture, Role::B, &leaves).await;
        let mut late = begin(&fixture, Role::B, &leaves, "news").await;
        writer.publish("news", b"second").await;
        expect_texts(&mut late, ["second"]).await;
        expect_texts(&mut connected, ["first", "second"]).await;
    });
}

#[test]
fn the_setting_caps_what_clients_ask_for_and_the_sessions_that_exist() {
    run(async {
        let fixture = fixture().await;
        let for_ever = Connect::new(&unique_client_id()).version_5(true).persistent(u32::MAX);
        let cases = [
            (Role::D1, persistent(false), WEEK_S),
            (Role::D2, persistent(true), HOUR_S),
            (Role::R, for_ever, WEEK_S),
        ];
        for (role, connect, granted_s) in &cases {
            fixture.connect_with(*role, connect).await.disconnect().await;
            assert_eq!(expiry_s(&fixture, *role).await, *granted_s, "{role:?}");
        }
        fixture.connect_with(Role::D3, &persistent(false)).await.disconnect().await;
        fixture.api.set_session_expiry(fixture.entity(Role::R), 1).await;
        for (role, connect, _) in &cases {
            fixture.api.until_offline(fixture.entity(*role), 0).await;
            assert!(!fixture.connect_with(*role, connect).await.session_present(), "{role:?}");
        }
        assert_eq!(expiry_s(&fixture, Role::D3).await, WEEK_S, "another registry is not concerned");
    });
}

#[test]
fn disconnect_changes_the_expiry_within_the_setting() {
    run(async {
        let fixture = fixture().await;
        let connect = Connect::new(&unique_client_id()).version_5(true).persistent(1);
        leave_with_expiry(fixture.connect_with(Role::D1, &connect).await, u32::MAX).await;
        assert_eq!(expiry_s(&fixture, Role::D1).await, WEEK_S);
        // This one leaves later, so when it has expired the second of the first is over.
        let shortened = persistent(true);
        leave_with_expiry(fixture.connect_with(Role::D2, &shortened).await, 1).await;
        until_gone(&fixture, Role::D2, &shortened).await;

        let connect = same_client(&connect, true).persistent(HOUR_S);
        leave_with_expiry(resume(&fixture, Role::D1, &connect).await, 0).await;
        assert!(!fixture.connect_with(Role::D1, &connect).await.session_present());
    });
}

#[test]
fn a_client_without_an_identifier_resumes_with_the_assigned_one() {
    run(async {
        let fixture = fixture().await;
        fixture.api.add_password(fixture.entity(Role::B), PASSWORD).await.expect("the password is added");
        let connect =
            Connect::new("").version_5(true).persistent(HOUR_S).login(fixture.id(Role::B), PASSWORD);
        let mut peer = Peer::open(&fixture).await;
        peer.send(&connect.encode()).await;
        let connack = peer.next().await.expect("the client is answered");
        assert_eq!(connack[..3], [0x20, 0, 0]);
        let at = connack.iter().rposition(|byte| *byte == 0x12).expect("the identifier is told");
        let client_id = connack[at + 3..][..usize::from(connack[at + 2])].to_vec();
        peer.send(&packet_5::with_properties(&packet::subscribe(1, &[("news", 1)]), &[])).await;
        assert_eq!(peer.next().await, Some(vec![0x90, 0, 1, 0, 1]));
        drop(peer);

        fixture.connect(Role::B).await.publish("news", b"missed").await;
        assert!(!fixture.connect_with(Role::B, &connect).await.session_present(), "this is somebody else");
        expect_texts(&mut resume(&fixture, Role::B, &Connect { client_id, ..connect }).await, ["missed"])
            .await;
    });
}

#[test]
fn a_newer_connection_takes_a_persistent_session_over_with_what_is_unacknowledged() {
    run(async {
        let fixture = fixture().await;
        for (speaks_5, (reader, writer, topic)) in
            VERSIONS.into_iter().flat_map(|it| READERS.map(|to| (it, to)))
        {
            let (connect, topic) = (persistent(speaks_5), fixture.expand(topic));
            let mut writer = fixture.connect(writer).await;
            let mut older = begin(&fixture, reader, &connect, &topic).await;
            older.acknowledges = false;
            writer.publish(&topic, b"open").await;
            let first = older.receive().await;
            let mut newer = resume(&fixture, reader, &connect).await;
            older.expect_closed().await;
            assert_eq!(older.end_reason(), speaks_5.then_some(SESSION_TAKEN_OVER));
            writer.publish(&topic, b"next").await;
            assert_eq!(newer.receive().await, packet::Message { duplicate: true, ..first });
            let next = newer.receive().await;
            assert_eq!((next.text().as_str(), next.duplicate), ("next", false));
        }
    });
}

#[test]
fn one_identifier_names_a_session_of_its_own_for_each_login() {
    run(async {
        let fixture = fixture().await;
        let connect = persistent(false);
        for role in [Role::D1, Role::D2] {
            subscribe_and_leave(&fixture, role, &connect, "$me/device/commands").await;
        }
        for role in [Role::R, Role::D3, Role::B] {
            assert!(!fixture.connect_with(role, &connect).await.session_present(), "{role:?}");
            fixture.connect_with(role, &same_client(&connect, false)).await.disconnect().await;
        }
        let mut backend = fixture.connect(Role::R).await;
        backend.publish(&fixture.expand("$devices/{D1}/commands"), b"for the first").await;
        backend.publish(&fixture.expand("$devices/{D2}/commands"), b"for the second").await;
        expect_texts(&mut resume(&fixture, Role::D2, &connect).await, ["for the second"]).await;
        expect_texts(&mut resume(&fixture, Role::D1, &connect).await, ["for the first"]).await;
    });
}

/// Programs asked for a session, got none, and nothing said so.
#[test]
fn with_session_expiry_0_no_session_is_kept_and_the_log_names_the_setting() {
    run(async {
        let fixture = strict_fixture().await;
        for (speaks_5, role) in [(false, Role::B), (true, Role::B2)] {
            fixture.api.set_session_expiry(fixture.entity(role), 0).await;
            let (connect, mut writer) = (persistent(speaks_5), fixture.connect(role).await);
            subscribe_and_leave(&fixture, role, &connect, "news").await;
            expect_line(fixture.node, &["session_expiry", fixture.id(role)]);
            writer.publish("news", b"while away").await;
            let mut first = begin(&fixture, role, &connect, "news").await;
            // Back ends that share an identifier stay side by side, and QoS 2 is granted.
            let mut second = fixture.connect_with(role, &connect).await;
            assert_eq!(second.subscribe(&[("news", 2)]).await, [2]);
            writer.publish("news", b"live").await;
            for client in [&mut first, &mut second] {
                assert_eq!(client.receive_exactly(1).await[0].text(), "live");
            }
        }
    });
}

#[test]
fn setting_session_expiry_to_0_ends_the_sessions_that_were_kept() {
    run(async {
        let fixture = fixture().await;
        let (away, here) = (persistent(false), persistent(false));
        subscribe_and_leave(&fixture, Role::B, &away, "news").await;
        let mut connected = begin(&fixture, Role::B, &here, "news").await;
        fixture.api.until_offline(fixture.entity(Role::B), 1).await;
        fixture.api.set_session_expiry(fixture.entity(Role::B), 0).await;
        fixture.api.until_offline(fixture.entity(Role::B), 0).await;
        fixture.connect(Role::B).await.publish("news", b"live").await;
        expect_texts(&mut connected, ["live"]).await;
        connected.disconnect().await;
        for connect in [&away, &here] {
            assert!(!fixture.connect_with(Role::B, connect).await.session_present());
        }
    });
}
