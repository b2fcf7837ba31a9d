//! Sessions that outlive their connections. Each case has a client identifier and topics of its own.

use rookery_harness::{fixture::Role, runtime::run};

use super::script::{Case, Stage, play};
use crate::fixture;

/// `a`, `c` and `d` are one client, and `b` writes to it.
const KEPT: &[Case] = &[
    (
        "3.1.2-5 3.1.2-6 3.1.2-23 3.2.2-3 4.1.0-1",
        "a session goes on with its subscriptions and what has come for them",
        "a > 10 'MQTT' 05 c0 003c {11 00000e10} 'k1' LOGIN; a < 20 00 00 ..; a > 82 0001 {0b 07} 'k/1' 01; a < 90 0001 {} 01
         a > e0; a closed; b > 32 'k/1' 0001 {03 'c'} \"x\"; b < 40 0001
         c > 10 'MQTT' 05 c0 003c {11 00000e10} 'k1' LOGIN; c < 20 01 00 ..; c < 32 'k/1' ID {0b 07 03 'c'} \"x\"",
    ),
    (
        "3.1.2-4 3.2.2-2",
        "a clean start discards it",
        "a > 10 'MQTT' 05 c0 003c {11 00000e10} 'k2' LOGIN; a < 20 00 00 ..; a > 82 0001 {} 'k/2' 01; a < 90 0001 {} 01
         a > e0; a closed; c > 10 'MQTT' 05 c2 003c {11 00000e10} 'k2' LOGIN; c < 20 00 00 ..
         b > 32 'k/2' 0001 {}; b < 40 0001 10",
    ),
    (
        "4.1.0-2",
        "so does an expiry of 0 in DISCONNECT",
        "a > 10 'MQTT' 05 c0 003c {11 00000e10} 'k3' LOGIN; a < 20 00 00 ..; a > e0 00 {11 00000000}; a closed
         c > 10 'MQTT' 05 c0 003c {11 00000e10} 'k3' LOGIN; c < 20 00 00 ..",
    ),
    (
        "3.1.4-3 3.3.1-1 4.4.0-1 4.6.0-1",
        "the next connection ends the older, and gets what is unacknowledged again",
        "a > 10 'MQTT' 05 c0 003c {11 00000e10} 'k4' LOGIN; a < 20 00 00 ..; a > 82 0001 {} 'k/4' 01; a < 90 0001 {} 01
         b > 32 'k/4' 0001 {} \"1\"; b < 40 0001; a < 32 'k/4' ID {} \"1\"
         c > 10 'MQTT' 05 c0 003c {11 00000e10} 'k4' LOGIN; a < e0 8e ..; a closed; c < 20 01 00 ..
         c < 3a 'k/4' SAME {} \"1\"",
    ),
    (
        "4.4.0-2",
        "who refuses a message does not get it again",
        "a > 10 'MQTT' 05 c0 003c {11 00000e10} 'k5' LOGIN; a < 20 00 00 ..; a > 82 0001 {} 'k/5' 01; a < 90 0001 {} 01
         b > 32 'k/5' 0001 {} \"1\"; b < 40 0001; a < 32 'k/5' ID {} \"1\"; a > 40 SAME 80; a > e0; a closed
         b > 32 'k/5' 0001 {} \"2\"; b < 40 0001
         c > 10 'MQTT' 05 c0 003c {11 00000e10} 'k5' LOGIN; c < 20 01 00 ..; c < 32 'k/5' ID {} \"2\"",
    ),
    (
        "3.1.2-5 4.3.3-3 4.3.3-5 4.3.3-6 4.4.0-1",
        "an exchange of QoS 2 with a subscriber goes on with PUBLISH, and after PUBREC with PUBREL",
        "a > 10 'MQTT' 05 c0 003c {11 00000e10} 'k8' LOGIN; a < 20 00 00 ..; a > 82 0001 {} 'k/8' 02; a < 90 0001 {} 02
         b > 34 'k/8' 0001 {} \"1\"; b < 50 0001; a < 34 'k/8' ID {} \"1\"; a > e0; a closed
         c > 10 'MQTT' 05 c0 003c {11 00000e10} 'k8' LOGIN; c < 20 01 00 ..; c < 3c 'k/8' SAME {} \"1\"
         c > 50 SAME; c < 62 SAME; c > e0; c closed
         d > 10 'MQTT' 05 c0 003c {11 00000e10} 'k8' LOGIN; d < 20 01 00 ..; d < 62 SAME; d > 70 SAME; d quiet",
    ),
    (
        "3.1.2-5 4.3.3-10 4.3.3-11 4.3.3-12",
        "so does one with a publisher, whose message goes out once",
        "b > 82 0001 {} 'k/9' 00; b < 90 0001 {} 00; a > 10 'MQTT' 05 c0 003c {11 00000e10} 'k9' LOGIN; a < 20 00 00 ..
         a > 34 'k/9' 0001 {} \"1\"; a < 50 0001; a > e0; a closed
         c > 10 'MQTT' 05 c0 003c {11 00000e10} 'k9' LOGIN; c < 20 01 00 ..; c > 3c 'k/9' 0001 {} \"1\"; c < 50 0001
         c > 62 0001; c < 70 0001; c > e0; c closed
         d > 10 'MQTT' 05 c0 003c {11 00000e10} 'k9' LOGIN; d < 20 01 00 ..; d > 62 0001; d < 70 0001 ..
         d > 34 'k/9' 0001 {} \"2\"; d < 50 0001; b < 30 'k/9' {} \"1\"; b < 30 'k/9' {} \"2\"; b quiet",
    ),
    (
        "4.3.3-4 4.4.0-2",
        "a PUBREC that refuses gets no PUBREL, and its message does not come again",
        "a > 10 'MQTT' 05 c0 003c {11 00000e10} 'ka' LOGIN; a < 20 00 00 ..; a > 82 0001 {} 'k/a' 02; a < 90 0001 {} 02
         b > 34 'k/a' 0001 {} \"1\"; b < 50 0001; a < 34 'k/a' ID {} \"1\"; a > 50 SAME 80; a quiet; a > e0; a closed
         b > 34 'k/a' 0002 {} \"2\"; b < 50 0002
         c > 10 'MQTT' 05 c0 003c {11 00000e10} 'ka' LOGIN; c < 20 01 00 ..; c < 34 'k/a' ID {} \"2\"",
    ),
    (
        "3.3.2-7",
        "topic aliases do not go on",
        "a > 10 'MQTT' 05 c0 003c {11 00000e10} 'k6' LOGIN; a < 20 00 00 ..; a > 30 'k/6' {23 0001}; a > e0; a closed
         c > 10 'MQTT' 05 c0 003c {11 00000e10} 'k6' LOGIN; c < 20 01 00 ..; c > 30 '' {23 0001}; c < e0 82 ..; c closed",
    ),
    (
        "3.2.2.3.2",
        "CONNACK names the expiry if it is less than the client has asked for",
        "a > 10 'MQTT' 05 c0 003c {11 ffffffff} 'k7' LOGIN; a < 20 00 00 {11 00093a80 21 03e8 27 00040006}
         c > 10 'MQTT' 05 c0 003c {11 0000003c} 'k7' LOGIN; c < 20 01 00 {21 03e8 27 00040006}",
    ),
];

#[test]
fn sessions_of_version_5_are_kept() {
    run(play(5, Role::B, KEPT));
}

/// The corresponding cases for MQTT 3.1.1.
const BEFORE: &[Case] = &[
    (
        "3.1.2-4 3.1.2-5 3.1.4-3 3.2.2-2 3.2.2-3 4.1.0-1",
        "a session goes on with its subscriptions and what has come for them",
        "a > 10 'MQTT' 04 c0 003c 'k1' LOGIN; a < 20 00 00; a > 82 0001 'k/1' 01; a < 90 0001 01; a > e0; a closed
         b > 32 'k/1' 0001 \"x\"; b < 40 0001; c > 10 'MQTT' 04 c0 003c 'k1' LOGIN; c < 20 01 00; c < 32 'k/1' ID \"x\"",
    ),
    (
        "3.1.2-6 3.2.2-1",
        "a clean session discards it, and is not kept",
        "a > 10 'MQTT' 04 c0 003c 'k2' LOGIN; a < 20 00 00; a > e0; a closed
         c > 10 'MQTT' 04 c2 003c 'k2' LOGIN; c < 20 00 00; c > e0; c closed; d > 10 'MQTT' 04 c0 003c 'k2' LOGIN; d < 20 00 00",
    ),
    (
        "3.1.4-2 3.3.1-1 4.4.0-1",
        "the next connection ends the older, and gets what is unacknowledged again",
        "a > 10 'MQTT' 04 c0 003c 'k3' LOGIN; a < 20 00 00; a > 82 0001 'k/3' 01; a < 90 0001 01
         b > 32 'k/3' 0001 \"1\"; b < 40 0001; a < 32 'k/3' ID \"1\"
         c > 10 'MQTT' 04 c0 003c 'k3' LOGIN; a closed; c < 20 01 00; c < 3a 'k/3' SAME \"1\"",
    ),
    (
        "3.1.2-4 3.1.2-5 4.3.3-1 4.4.0-1",
        "a message of QoS 2 waits, and its exchange goes on with PUBREL",
        "a > 10 'MQTT' 04 c0 003c 'k5' LOGIN; a < 20 00 00; a > 82 0001 'k/5' 02; a < 90 0001 02; a > e0; a closed
         b > 34 'k/5' 0001 \"1\"; b < 50 0001
         c > 10 'MQTT' 04 c0 003c 'k5' LOGIN; c < 20 01 00; c < 34 'k/5' ID \"1\"; c > 50 SAME; c < 62 SAME; c > e0; c closed
         d > 10 'MQTT' 04 c0 003c 'k5' LOGIN; d < 20 01 00; d < 62 SAME; d > 70 SAME; d quiet",
    ),
    (
        "3.1.2-4 4.3.3-2",
        "a message of QoS 2 that is repeated in the next connection goes out once",
        "b > 82 0001 'k/6' 00; b < 90 0001 00; a > 10 'MQTT' 04 c0 003c 'k6' LOGIN; a < 20 00 00
         a > 34 'k/6' 0001 \"1\"; a < 50 0001; a > e0; a closed
         c > 10 'MQTT' 04 c0 003c 'k6' LOGIN; c < 20 01 00; c > 3c 'k/6' 0001 \"1\"; c < 50 0001; c > 62 0001; c < 70 0001
         b < 30 'k/6' \"1\"; b quiet",
    ),
    (
        "MQTT 3.1",
        "its CONNACK has no flag for a session that is present",
        "a > 10 'MQIsdp' 03 c0 003c 'k4' LOGIN; a < 20 00 00; a > 82 0001 'k/4' 01; a < 90 0001 01; a > e0; a closed
         b > 32 'k/4' 0001 \"x\"; b < 40 0001; c > 10 'MQIsdp' 03 c0 003c 'k4' LOGIN; c < 20 00 00; c < 32 'k/4' ID \"x\"",
    ),
];

#[test]
fn sessions_of_version_3_1_1_are_kept() {
    run(play(4, Role::B, BEFORE));
}

/// MQTT 3.1 sets DUP in every packet that it repeats, where later versions have reserved flags.
#[test]
fn a_pubrel_of_version_3_1_is_repeated_with_dup() {
    let script =
        "a > 10 'MQIsdp' 03 c0 003c 'k' LOGIN; a < 20 00 00; a > 34 'k' 0001; a < 50 0001; a > e0; a closed
                  c > 10 'MQIsdp' 03 c0 003c 'k' LOGIN; c < 20 00 00; c > 6a 0001; c < 70 0001
                  d > 6a 0001; d closed";
    run(play(4, Role::B, &[("MQTT 3.1", "PUBREL with DUP, which MQTT 3.1.1 must not send", script)]));
}

#[test]
fn connack_says_so_where_no_session_is_kept() {
    let twice = "a > 10 'MQTT' 05 c2 003c {11 0000003c} 'x' LOGIN; a < 20 00 00 {11 00000000 21 03e8 27 00040006}
                 b > 10 'MQTT' 05 c0 003c {11 0000003c} 'x' LOGIN; b < 20 00 00 {11 00000000 21 03e8 27 00040006}
                 b > e0 00 {11 0000003c}; b closed; c > 10 'MQTT' 05 c0 003c {11 0000003c} 'x' LOGIN; c < 20 00 00 ..";
    run(async {
        let fixture = fixture().await;
        fixture.api.set_session_expiry(fixture.entity(Role::B), 0).await;
        let case = ("3.2.2-2 3.2.2-3 3.1.4-4", "a new session, whatever the client asks for", twice);
        Stage::new(&fixture, Role::B, 5).await.play(&[case]).await;
    });
}
