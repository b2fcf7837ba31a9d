//! CONNECT, CONNACK, DISCONNECT, AUTH and wills.

use std::collections::HashSet;

use rookery_harness::{fixture::Role, runtime::run};

use super::script::{Case, Peer, Stage, play};
use crate::fixture;

/// CONNECT packets of MQTT 5 that are refused.
const REFUSED: &[Case] = &[
    ("3.1.0-1", "another packet comes first", "= c0 00; closed"),
    ("3.1.0-2", "CONNECT comes twice", "quiet; > 10 'MQTT' 05 02 003c {} 'x'; < e0 82 ..; closed"),
    ("3.1.2-1", "another protocol", "> 10 'MQTX' 05 c2 003c {} 'x' LOGIN; closed"),
    ("3.1.2-2", "a version that does not exist", "> 10 'MQTT' 06 c2 003c {} 'x' LOGIN; < 20 00 01; closed"),
    ("3.1.2-3", "the reserved flag", "> 10 'MQTT' 05 c3 003c {} 'x' LOGIN; < 20 00 81 ..; closed"),
    ("3.1.2-9", "a will that is missing", "> 10 'MQTT' 05 06 003c {} 'x'; < 20 00 81 ..; closed"),
    ("3.1.2-11", "QoS of no will", "> 10 'MQTT' 05 0a 003c {} 'x'; < 20 00 81 ..; closed"),
    ("3.1.2-12", "a will with QoS 3", "> 10 'MQTT' 05 1e 003c {} 'x' {} 't' 'm'; < 20 00 81 ..; closed"),
    ("3.1.2-13", "RETAIN of no will", "> 10 'MQTT' 05 22 003c {} 'x'; < 20 00 81 ..; closed"),
    (
        "3.1.2-16 3.1.2-18",
        "a login without its flags",
        "> 10 'MQTT' 05 02 003c {} 'x' LOGIN; < 20 00 81 ..; closed",
    ),
    ("3.1.2-17 3.1.2-19", "flags without a login", "> 10 'MQTT' 05 c2 003c {} 'x'; closed"),
    ("3.1.3-3", "no client identifier", "> 10 'MQTT' 05 02 003c {}; < 20 00 81 ..; closed"),
    (
        "3.1.3-4 3.1.3-8",
        "an identifier that is no text",
        "> 10 'MQTT' 05 02 003c {} 0002 c080; < 20 00 85 ..; closed",
    ),
    (
        "3.1.3-11",
        "a will topic that is no text",
        "> 10 'MQTT' 05 06 003c {} 'x' {} 0002 c080 'm'; < 20 00 81 ..; closed",
    ),
    ("3.1.3-12", "a user name that is no text", "> 10 'MQTT' 05 82 003c {} 'x' 0002 c080; closed"),
    ("3.1.4-2 3.2.2-6 3.2.2-7", "nobody", "> 10 'MQTT' 05 02 003c {} 'x'; < 20 00 87 ..; closed"),
    ("4.12.0-1", "enhanced authentication", "> 10 'MQTT' 05 02 003c {15 'x'} 'x'; < 20 00 8c ..; closed"),
    ("3.1.2-24", "a client that takes no CONNACK", "> 10 'MQTT' 05 c2 003c {27 0000000f} 'x' LOGIN; closed"),
    (
        "3.2.2-19",
        "a reason that is too long",
        "> 10 'MQTT' 05 02 003c {27 00000020} 'x'; < 20 00 87 {}; closed",
    ),
];

#[test]
fn connects_of_version_5_are_refused_with_a_reason() {
    run(play(5, Role::B, REFUSED));
}

/// What an accepted client is told, and what it must not do then.
const ACCEPTED: &[Case] = &[
    (
        "3.1.2-28 3.2.2-1 3.2.2-8 3.2.2-9 3.2.2-22 4.12.0-6",
        "CONNACK says what differs from the standard's defaults, and nothing else",
        "> 10 'MQTT' 05 c2 003c {19 00} 'x' LOGIN; < 20 00 00 {21 03e8 27 00040006 22 000a}",
    ),
    ("3.12.4-1", "PINGREQ", "> c0; < d0"),
    ("3.14.1-1", "flags of DISCONNECT", "quiet; > e1; < e0 81 ..; closed"),
    ("3.14.2-1", "a reason that DISCONNECT cannot have", "quiet; > e0 05; closed"),
    ("3.14.4-2", "a session expiry out of nothing", "quiet; > e0 00 {11 00000001}; < e0 82 ..; closed"),
    (
        "3.14.2-3 4.13.2-1",
        "no words for who takes small packets only",
        "> 10 'MQTT' 05 c2 003c {27 00000020} 'x' LOGIN; < 20 00 00 ..; > 60 0001; < e0 81; closed",
    ),
    ("3.15.1-1", "flags of AUTH", "quiet; > f1; < e0 82 ..; closed"),
    ("4.12.0-7", "AUTH without a method", "quiet; > f0; < e0 82 ..; closed"),
    ("4.13.1-1", "a packet type that does not exist", "quiet; = 00 00; < e0 82 ..; closed"),
    ("4.13.1-1", "a packet of servers", "quiet; > d0; < e0 82 ..; closed"),
    ("2.1.3-1", "flags of PINGREQ", "quiet; > c1; < e0 81 ..; closed"),
];

#[test]
fn connections_of_version_5_keep_their_rules() {
    run(play(5, Role::B, ACCEPTED));
}

#[test]
fn a_silent_client_of_version_5_is_told_why_it_is_closed() {
    let silent = "> 10 'MQTT' 05 c2 0001 {} 'x' LOGIN; < 20 00 00 ..; < e0 8d ..; closed";
    run(play(5, Role::B, &[("3.1.2-22", "keep-alive", silent)]));
}

#[test]
fn a_device_that_comes_again_ends_its_older_connection() {
    let twice = "a > 10 'MQTT' 05 c2 003c {} 'x' LOGIN; a < 20 00 00 ..
                 b > 10 'MQTT' 05 c2 003c {} 'x' LOGIN; a < e0 8e ..; a closed; b < 20 00 00 ..; b quiet";
    run(play(5, Role::D1, &[("3.1.4-3 3.14.0-1", "one identifier twice", twice)]));
}

#[test]
fn clients_without_an_identifier_get_one_each() {
    run(async {
        let fixture = fixture().await;
        let stage = Stage::new(&fixture, Role::B, 5).await;
        let mut assigned = HashSet::new();
        for _ in 0..3 {
            let mut peer = Peer::open(&fixture).await;
            peer.send_packet(&stage.encode("10 'MQTT' 05 c2 003c {} '' LOGIN").0).await;
            let connack = peer.next().await.expect("the client is answered");
            assert_eq!(connack[..3], [0x20, 0, 0], "3.1.3-6");
            let at = connack.iter().rposition(|byte| *byte == 0x12).expect("3.1.3-7: the identifier is told");
            let length = usize::from(connack[at + 2]);
            assert!(length > 0 && connack.len() >= at + 3 + length);
            assert!(assigned.insert(connack[at + 3..at + 3 + length].to_vec()), "3.2.2-16");
        }
    });
}

/// Client `a` receives the last will of `b`.
const WILLS: &[Case] = &[
    (
        "3.1.2-7 3.1.2-8 3.1.2-14 3.1.3-10 3.1.3-1",
        "a will goes out with its properties in their order",
        "a > 82 0001 {} 'w/1' 01; a < 90 0001 {} 01
         b > 10 'MQTT' 05 ce 003c {} 'w' {26 'k' '2' 18 00000000 26 'k' '1' 03 'c'} 'w/1' 'gone' LOGIN; b < 20 00 00 ..
         b > e0 04; b closed; a < 32 'w/1' 0001 {26 'k' '2' 26 'k' '1' 03 'c'} \"gone\"",
    ),
    (
        "3.1.2-10 3.14.4-3",
        "a normal end takes the will away",
        "a > 82 0001 {} 'w/2' 01; a < 90 0001 {} 01
         b > 10 'MQTT' 05 ce 003c {} 'w' {} 'w/2' 'gone' LOGIN; b < 20 00 00 ..; b > e0; b closed; a quiet",
    ),
    (
        "3.1.2-15",
        "a will is retained if it was to be",
        "a > 82 0001 {} 'w/3' 01; a < 90 0001 {} 01
         b > 10 'MQTT' 05 ee 003c {} 'w' {} 'w/3' 'gone' LOGIN; b < 20 00 00 ..; b > e0 04; b closed
         a < 32 'w/3' 0001 {} \"gone\"; c > 82 0001 {} 'w/3' 01; c < 90 0001 {} 01; c < 33 'w/3' 0001 {} \"gone\"",
    ),
    (
        "3.1.2-8",
        "a broken rule is no normal end",
        "a > 82 0001 {} 'w/4' 01; a < 90 0001 {} 01
         b > 10 'MQTT' 05 ce 003c {} 'w' {} 'w/4' 'gone' LOGIN; b < 20 00 00 ..; b > 60 0001; b < e0 81 ..; b closed
         a < 32 'w/4' 0001 {} \"gone\"",
    ),
];

#[test]
fn wills_of_version_5() {
    run(play(5, Role::B, WILLS));
}

/// What earlier versions have: a return code, or no answer at all.
const BEFORE: &[Case] = &[
    ("3.1.0-2", "CONNECT comes twice", "quiet; > 10 'MQTT' 04 02 003c 'x'; closed"),
    ("3.1.2-1", "another protocol", "> 10 'MQTX' 04 c2 003c 'x' LOGIN; closed"),
    ("3.1.2-2", "a version that does not exist", "> 10 'MQTT' 06 c2 003c 'x' LOGIN; < 20 00 01; closed"),
    ("3.1.2-18 3.1.2-20", "a login without its flags", "> 10 'MQTT' 04 02 003c 'x' LOGIN; closed"),
    ("3.1.2-19 3.1.2-21", "flags without a login", "> 10 'MQTT' 04 c2 003c 'x'; closed"),
    ("3.1.2-9", "a will that is missing", "> 10 'MQTT' 04 06 003c 'x'; closed"),
    ("3.1.2-11", "a will without its flag", "> 10 'MQTT' 04 02 003c 'x' 't' 'm'; closed"),
    ("3.1.3-6 3.2.2-1", "no identifier", "> 10 'MQTT' 04 c2 003c '' LOGIN; < 20 00 00"),
    ("3.1.3-7 3.1.3-8", "no identifier to keep", "> 10 'MQTT' 04 c0 003c '' LOGIN; < 20 00 02; closed"),
    ("3.2.2-4 3.2.2-5", "nobody", "> 10 'MQTT' 04 02 003c 'x'; < 20 00 05; closed"),
    ("3.14.1-1", "flags of DISCONNECT", "quiet; > e1; closed"),
    ("2.2.2-1", "flags of PINGREQ", "quiet; > c1; closed"),
    (
        "3.1.2-17 3.1.2-7",
        "a retained will outlives its session",
        "a > 82 0001 'w/5' 01; a < 90 0001 01
         b > 10 'MQTT' 04 ee 003c 'w' 'w/5' 'gone' LOGIN; b < 20 00 00; b = 00 00; b closed; a < 32 'w/5' 0001 \"gone\"
         c > 82 0001 'w/5' 01; c < 90 0001 01; c < 33 'w/5' 0001 \"gone\"",
    ),
];

#[test]
fn connections_of_version_3_1_1() {
    run(play(4, Role::B, BEFORE));
}
