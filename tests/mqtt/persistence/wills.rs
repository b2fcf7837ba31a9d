//! Last wills are published once, after their delay, and reach offline sessions too (U-M9).

use rookery_harness::{
    fixture::{Fixture, Role, unique_client_id},
    packet::{Connect, Message},
    packet_5,
    runtime::run,
};

use super::steps::{
    HOUR_S, VERSIONS, WILL_DELAY, begin, expect_texts, leave_with_expiry, persistent, resume, same_client,
    subscribe_and_leave,
};
use crate::fixture;

const TOPIC: &str = "status";

/// A CONNECT of MQTT 5 with a will that has a delay.
fn delayed(text: &str, expiry_s: u32, delay_s: u32) -> Connect {
    let connect = Connect::new(&unique_client_id()).version_5(true).persistent(expiry_s);
    connect.will(TOPIC, text.as_bytes(), 1, false).will_property(&packet_5::number(WILL_DELAY, delay_s))
}

/// Has a will published that comes after all that are due.
async fn leave_last_will(fixture: &Fixture<'_>) {
    let connect = Connect::new(&unique_client_id()).will(TOPIC, b"last", 1, false);
    fixture.connect_with(Role::B, &connect).await.abort().await;
}

#[test]
fn a_will_waits_for_a_sleeping_session_behind_the_messages_of_its_client() {
    run(async {
        let fixture = fixture().await;
        let topic = fixture.expand("$devices/{D1}/events");
        for (speaks_5, is_clean) in VERSIONS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
            let backend = persistent(speaks_5);
            subscribe_and_leave(&fixture, Role::R, &backend, &topic).await;
            let connect = persistent(false).clean_session(is_clean).will(&topic, b"gone", 1, false);
            let mut device = fixture.connect_with(Role::D1, &connect).await;
            for number in 0..50 {
                let packet_identifier = device.identifier();
                let message = Message::new(&topic, number.to_string().as_bytes(), 1);
                device.send(&Message { packet_identifier, ..message }.encode()).await;
            }
            device.end_of_input().await;
            while device.next().await.is_some() {}
            // Offline never follows online.
            let mut device = fixture.connect_with(Role::D1, &connect).await;
            device.publish(&topic, b"back").await;
            device.disconnect().await;
            let mut backend = resume(&fixture, Role::R, &backend).await;
            expect_texts(&mut backend, 0..50).await;
            expect_texts(&mut backend, ["gone", "back"]).await;
        }
    });
}

#[test]
fn a_will_is_published_once_when_its_delay_is_over_and_its_session_goes_on() {
    run(async {
        let fixture = fixture().await;
        let mut clean = fixture.subscriber(Role::B, TOPIC).await;
        let mut kept = begin(&fixture, Role::B, &persistent(false), TOPIC).await;
        let connect = delayed("soon", HOUR_S, 1);
        fixture.connect_with(Role::B, &delayed("in an hour", HOUR_S, HOUR_S)).await.abort().await;
        fixture.connect_with(Role::B, &connect).await.abort().await;
        expect_texts(&mut clean, ["soon"]).await;
        leave_with_expiry(resume(&fixture, Role::B, &connect).await, 0).await;
        leave_last_will(&fixture).await;
        expect_texts(&mut clean, ["last"]).await;
        expect_texts(&mut kept, ["soon", "last"]).await;
    });
}

#[test]
fn a_client_that_is_back_within_the_delay_leaves_no_will() {
    run(async {
        let fixture = fixture().await;
        let mut watcher = fixture.subscriber(Role::B, TOPIC).await;
        let connect = delayed("gone", HOUR_S, HOUR_S);
        fixture.connect_with(Role::B, &connect).await.abort().await;
        fixture.api.until_offline(fixture.entity(Role::B), 1).await;
        let mut older = resume(&fixture, Role::B, &connect).await;
        let newer = resume(&fixture, Role::B, &connect).await;
        older.expect_closed().await;
        // A will that still waited would be published with the end of its session.
        leave_with_expiry(newer, 0).await;
        leave_last_will(&fixture).await;
        expect_texts(&mut watcher, ["last"]).await;
    });
}

#[test]
fn the_end_of_its_session_cuts_the_delay_of_a_will_short() {
    run(async {
        let fixture = fixture().await;
        let mut watcher = fixture.subscriber(Role::B, TOPIC).await;
        for (text, expiry_s) in [("no session", 0), ("expired", 1)] {
            fixture.connect_with(Role::B, &delayed(text, expiry_s, HOUR_S)).await.abort().await;
            expect_texts(&mut watcher, [text]).await;
        }
        let connect = delayed("clean start", HOUR_S, HOUR_S);
        fixture.connect_with(Role::B, &connect).await.abort().await;
        fixture.api.until_offline(fixture.entity(Role::B), 1).await;
        fixture.connect_with(Role::B, &same_client(&connect, true)).await.disconnect().await;
        leave_last_will(&fixture).await;
        expect_texts(&mut watcher, ["clean start", "last"]).await;
    });
}

#[test]
fn a_takeover_publishes_a_will_without_delay_before_the_newer_connection_speaks() {
    run(async {
        let fixture = fixture().await;
        for speaks_5 in VERSIONS {
            let topic = format!("{TOPIC}/{speaks_5}");
            let mut clean = fixture.subscriber(Role::B, &topic).await;
            let mut kept = begin(&fixture, Role::B, &persistent(false), &topic).await;
            let connect = persistent(speaks_5).will(&topic, b"offline", 1, false);
            let _older = fixture.connect_with(Role::B, &connect).await;
            let mut newer = resume(&fixture, Role::B, &connect).await;
            newer.publish(&topic, b"online").await;
            for watcher in [&mut clean, &mut kept] {
                expect_texts(watcher, ["offline", "online"]).await;
            }
        }
    });
}

#[test]
fn a_deleted_device_leaves_no_delayed_will() {
    run(async {
        let fixture = fixture().await;
        let mut backend = fixture.subscriber(Role::R, "$devices/+/events").await;
        let connect = delayed("", HOUR_S, HOUR_S).will("$me/device/events", b"deleted", 1, false);
        fixture.connect_with(Role::D1, &connect).await.abort().await;
        fixture.api.until_offline(fixture.entity(Role::D1), 1).await;
        fixture.api.delete(fixture.entity(Role::D1)).await.expect("the device is deleted");
        let connect = Connect::new(&unique_client_id()).will("$me/device/events", b"last", 1, false);
        fixture.connect_with(Role::D2, &connect).await.abort().await;
        expect_texts(&mut backend, ["last"]).await;
    });
}
