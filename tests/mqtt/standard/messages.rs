//! PUBLISH and its answers.

use rookery_harness::{fixture::Role, runtime::run};

use super::script::{Case, Stage, play};
use crate::fixture;

/// Packets of MQTT 5 that end the connection.
const MALFORMED: &[Case] = &[
    ("1.5.4-1 3.3.2-1", "a surrogate", "quiet; > 30 0003 eda080 {}; < e0 81 ..; closed"),
    ("1.5.4-2 4.7.3-2", "U+0000", "quiet; > 30 0001 00 {}; < e0 81 ..; closed"),
    ("1.5.5-1", "a length that is longer than it needs", "quiet; = c0 80 00; < e0 81 ..; closed"),
    ("1.5.7-1", "half a pair that is no text", "quiet; > 30 't' {26 'k' 0002 c080}; < e0 81 ..; closed"),
    ("2.2.1-3", "packet identifier 0", "quiet; > 32 't' 0000 {}; < e0 82 ..; closed"),
    ("2.2.2-1", "no properties, not even none", "quiet; > 30 't'; < e0 81 ..; closed"),
    ("3.3.1-2", "DUP with QoS 0", "quiet; > 38 't' {}; < e0 81 ..; closed"),
    ("3.3.1-4", "QoS 3", "quiet; > 36 't' 0001 {}; < e0 81 ..; closed"),
    ("3.3.2-2 4.7.0-1", "a wildcard", "quiet; > 30 'a/+' {}; < e0 81 ..; closed"),
    ("4.7.3-1", "no topic", "quiet; > 30 '' {}; < e0 82 ..; closed"),
    ("3.3.2-8", "topic alias 0", "quiet; > 30 't' {23 0000}; < e0 94 ..; closed"),
    ("3.3.2-9 3.2.2-17", "a topic alias above the maximum", "quiet; > 30 't' {23 000b}; < e0 94 ..; closed"),
    (
        "3.3.2-7",
        "a topic alias of somebody else",
        "> 30 't' {23 0001}; quiet; b > 30 '' {23 0001}; b < e0 82 ..; b closed",
    ),
    ("3.3.2-13", "a response topic that is no text", "quiet; > 30 't' {08 0002 c080}; < e0 81 ..; closed"),
    ("3.3.2-14", "a response topic with a wildcard", "quiet; > 30 't' {08 'a/#'}; < e0 82 ..; closed"),
    ("3.3.2-19", "a content type that is no text", "quiet; > 30 't' {03 0002 c080}; < e0 81 ..; closed"),
    ("3.3.4-6", "a subscription identifier", "quiet; > 30 't' {0b 01}; < e0 82 ..; closed"),
    ("3.6.1-1", "flags of PUBREL", "quiet; > 60 0001; < e0 81 ..; closed"),
    ("3.4.2-1", "a reason that PUBACK cannot have", "quiet; > 40 0001 01; < e0 82 ..; closed"),
];

#[test]
fn malformed_messages_of_version_5() {
    run(play(5, Role::B, MALFORMED));
}

/// Messages as subscribers get them.
const DELIVERED: &[Case] = &[
    (
        "3.3.2-4 3.3.2-15 3.3.2-16 3.3.2-17 3.3.2-18 3.3.2-20",
        "properties travel as they are",
        "> 82 0001 {} 'p' 00; < 90 0001 {} 00
         > 30 'p' {26 'k' '2' 01 01 03 'text' 26 'k' '1' 08 'r' 09 0002 00ff} \"x\"
         < 30 'p' {26 'k' '2' 01 01 03 'text' 26 'k' '1' 08 'r' 09 0002 00ff} \"x\"",
    ),
    (
        "3.3.2-12 3.1.2-26 3.1.2-27 3.3.2-11",
        "numbers in place of topics, from clients only",
        "> 82 0001 {} 'long/#' 00; < 90 0001 {} 00; > 30 'long/1' {23 0001} \"1\"; < 30 'long/1' {} \"1\"
         > 30 'long/10' {23 000a} \"2\"; < 30 'long/10' {} \"2\"; > 30 '' {23 0001} \"3\"; < 30 'long/1' {} \"3\"
         > 30 'long/2' {23 0001} \"4\"; < 30 'long/2' {} \"4\"; > 30 '' {23 0001} \"5\"; < 30 'long/2' {} \"5\"",
    ),
    (
        "1.5.4-3 4.7.3-4",
        "U+FEFF is a character like others",
        "> 82 0001 {} 0004 efbbbf 61 00; < 90 0001 {} 00; > 30 'a' {}; > 30 0004 efbbbf 61 {}; < 30 0004 efbbbf 61 {}",
    ),
    (
        "3.1.2-24 3.1.2-25",
        "what is too large for a client is left out",
        "> 10 'MQTT' 05 c2 003c {27 00000020} 'x' LOGIN; < 20 00 00 ..; > 82 0001 {} 's' 01; < 90 0001 {} 01
         b > 32 's' 0001 {} \"more than the thirty-two bytes of a\"; b < 40 0001; b > 32 's' 0001 {} \"less\"; b < 40 0001
         < 32 's' 0001 {} \"less\"; quiet",
    ),
    (
        "3.3.4-9 3.3.4-10 4.9.0-1 4.9.0-2 4.9.0-3",
        "one message at a time, and other packets meanwhile",
        "> 10 'MQTT' 05 c2 003c {21 0001} 'x' LOGIN; < 20 00 00 ..; > 82 0001 {} 'o' 02; < 90 0001 {} 02
         b > 32 'o' 0001 {} \"1\"; b < 40 0001; b > 34 'o' 0002 {} \"2\"; b < 50 0002; b > 32 'o' 0003 {} \"3\"; b < 40 0003
         < 32 'o' 0001 {} \"1\"; quiet; > 40 0001; < 34 'o' 0002 {} \"2\"; quiet; > 50 0002; < 62 0002; quiet; > 70 0002
         < 32 'o' 0003 {} \"3\"; quiet",
    ),
];

#[test]
fn messages_of_version_5_arrive_as_they_were_sent() {
    run(play(5, Role::B, DELIVERED));
}

/// QoS 1 and 2 of MQTT 5, with the server as receiver and as sender.
const ACKNOWLEDGED: &[Case] = &[
    (
        "2.2.1-2 2.2.1-4 2.2.1-5 3.3.4-1 4.3.1-1 4.3.2-1 4.3.2-2 4.3.2-4 4.3.3-1 4.3.3-2 4.3.3-4 4.3.3-8 4.3.3-11",
        "each QoS has its exchange",
        "a > 82 0001 {} 'q/1' 02; a < 90 0001 {} 02; b > 30 'q/1' {} \"0\"; a < 30 'q/1' {} \"0\"
         b > 32 'q/1' 0007 {} \"1\"; b < 40 0007; a < 32 'q/1' 0001 {} \"1\"; a > 40 0001
         b > 34 'q/1' 0007 {} \"2\"; b < 50 0007; b > 62 0007; b < 70 0007
         a < 34 'q/1' 0002 {} \"2\"; a > 50 0002; a < 62 0002; a > 70 0002; a quiet",
    ),
    (
        "4.3.3-10 4.3.3-12",
        "a message with QoS 2 is taken once, until it is released",
        "a > 82 0001 {} 'q/2' 02; a < 90 0001 {} 02; b > 34 'q/2' 0007 {} \"x\"; b < 50 0007; a < 34 'q/2' 0001 {} \"x\"
         b > 3c 'q/2' 0007 {} \"x\"; b < 50 0007; a quiet; b > 62 0007; b < 70 0007
         b > 34 'q/2' 0007 {} \"y\"; b < 50 0007; a < 34 'q/2' 0002 {} \"y\"",
    ),
    (
        "4.6.0-2 4.6.0-3 4.6.0-4 4.6.0-5",
        "answers keep the order",
        "a > 82 0001 {} 'q/6' 02; a < 90 0001 {} 02; b > 34 'q/6' 0009 {} \"1\"; b > 34 'q/6' 0001 {} \"2\"
         b < 50 0009; b < 50 0001; b > 62 0009; b > 62 0001; b < 70 0009; b < 70 0001
         a < 34 'q/6' 0001 {} \"1\"; a < 34 'q/6' 0002 {} \"2\"; a > 50 0002; a > 50 0001; a < 62 0002; a < 62 0001",
    ),
    (
        "4.3.2-5 3.3.1-1 3.3.1-3",
        "an identifier is free after PUBACK, and DUP goes no further",
        "a > 82 0001 {} 'q/3' 01; a < 90 0001 {} 01; b > 32 'q/3' 0007 {} \"x\"; b < 40 0007; a < 32 'q/3' 0001 {} \"x\"
         b > 3a 'q/3' 0007 {} \"y\"; b < 40 0007; a < 32 'q/3' 0002 {} \"y\"",
    ),
    (
        "4.4.0-2 4.3.3-4",
        "who refuses a message does not get it again",
        "a > 82 0001 {} 'q/4' 02; a < 90 0001 {} 02; b > 32 'q/4' 0007 {}; b < 40 0007; a < 32 'q/4' 0001 {}; a > 40 0001 80
         b > 34 'q/4' 0007 {}; b < 50 0007; a < 34 'q/4' 0002 {}; a > 50 0002 80; a quiet",
    ),
    (
        "3.4.2-1 3.4.2-2 3.4.2-3 3.5.2-1 3.5.2-2 3.5.2-3 3.7.2-1 3.7.2-2 3.7.2-3 3.1.2-29",
        "answers have a reason at most, and no words",
        "> 32 'nobody' 0001 {}; < 40 0001 10; > 34 'nobody' 0002 {}; < 50 0002; > 62 0002; < 70 0002",
    ),
    (
        "4.3.3-3 4.3.3-5",
        "PUBACK is no answer to QoS 2, nor PUBREC to QoS 1",
        "a > 82 0001 {} 'q/5' 02; a < 90 0001 {} 02; c > 82 0001 {} 'q/5' 01; c < 90 0001 {} 01
         b > 34 'q/5' 0007 {}; b < 50 0007; a < 34 'q/5' 0001 {}; a > 40 0001; a < e0 82 ..; a closed
         c < 32 'q/5' 0001 {}; c > 50 0001; c < e0 82 ..; c closed",
    ),
];

#[test]
fn qos_1_and_2_of_version_5() {
    run(play(5, Role::B, ACKNOWLEDGED));
}

/// `b` publishes with RETAIN, others subscribe.
const RETAINED: &[Case] = &[
    (
        "3.3.1-5 3.3.1-8 3.3.1-9 3.3.1-12",
        "the last message with RETAIN is for who comes later",
        "b > 33 'r/1' 0001 {} \"1\"; b < 40 0001; b > 33 'r/1' 0002 {} \"2\"; b < 40 0002
         b > 32 'r/1' 0003 {} \"3\"; b < 40 0003 10
         a > 82 0001 {} 'r/1' 01; a < 90 0001 {} 01; a < 33 'r/1' 0001 {} \"2\"; a quiet
         b > 33 'r/1' 0004 {} \"4\"; b < 40 0004; a < 32 'r/1' 0002 {} \"4\"",
    ),
    (
        "3.3.1-6 3.3.1-7",
        "an empty one takes it away",
        "b > 33 'r/2' 0001 {} \"1\"; b < 40 0001; b > 33 'r/2' 0002 {}; b < 40 0002
         a > 82 0001 {} 'r/2' 01; a < 90 0001 {} 01; a quiet",
    ),
    (
        "3.3.1-10 3.3.1-11 3.8.4-4",
        "only for new subscriptions, or for none",
        "b > 33 'r/3' 0001 {} \"1\"; b < 40 0001
         a > 82 0001 {} 'r/3' 11; a < 90 0001 {} 01; a < 33 'r/3' 0001 {} \"1\"
         a > 82 0002 {} 'r/3' 11; a < 90 0002 {} 01; a quiet
         a > 82 0003 {} 'r/3' 01; a < 90 0003 {} 01; a < 33 'r/3' 0002 {} \"1\"
         c > 82 0001 {} 'r/3' 21; c < 90 0001 {} 01; c quiet",
    ),
    (
        "3.3.1-13",
        "RETAIN as published",
        "a > 82 0001 {} 'r/4' 09; a < 90 0001 {} 01; b > 33 'r/4' 0001 {} \"1\"; b < 40 0001; a < 33 'r/4' 0001 {} \"1\"
         b > 32 'r/4' 0001 {} \"2\"; b < 40 0001; a < 32 'r/4' 0002 {} \"2\"",
    ),
];

#[test]
fn retained_messages_of_version_5() {
    run(play(5, Role::B, RETAINED));
}

#[test]
fn a_retained_message_grows_old_and_is_gone() {
    run(async {
        let fixture = fixture().await;
        let stage = Stage::new(&fixture, Role::B, 5).await;
        let mut client = stage.connected().await;
        for message in ["33 'o/1' 0001 {02 00000001} \"x\"", "33 'o/2' 0001 {} \"stays\""] {
            client.send_packet(&stage.encode(message).0).await;
            assert_eq!(client.next().await, Some(vec![0x40, 0, 1]));
        }
        let (expiring, staying) =
            (stage.encode("31 'o/1' {02 00000001} \"x\"").0, stage.encode("31 'o/2' {} \"stays\"").0);
        loop {
            client.send_packet(&stage.encode("82 0001 {} 'o/+' 00").0).await;
            assert_eq!(client.next().await, Some(vec![0x90, 0, 1, 0, 0]));
            let first = client.next().await.expect("the one that stays is sent");
            if first == staying {
                break;
            }
            assert_eq!(first, expiring, "3.3.2-6: what is left of its time");
            assert_eq!(client.next().await.as_ref(), Some(&staying));
        }
    });
}

/// The corresponding cases for MQTT 3.1.1.
const BEFORE: &[Case] = &[
    (
        "2.3.1-5 2.3.1-6 3.3.4-1 4.3.1-1 4.3.2-1 4.3.2-2 4.3.3-1 4.3.3-2",
        "each QoS has its exchange",
        "a > 82 0001 'q/1' 02; a < 90 0001 02; b > 30 'q/1' \"0\"; a < 30 'q/1' \"0\"
         b > 32 'q/1' 0007 \"1\"; b < 40 0007; a < 32 'q/1' 0001 \"1\"; a > 40 0001
         b > 34 'q/1' 0007 \"2\"; b < 50 0007; b > 3c 'q/1' 0007 \"2\"; b < 50 0007; b > 62 0007; b < 70 0007
         a < 34 'q/1' 0002 \"2\"; a > 50 0002; a < 62 0002; a > 70 0002; a quiet
         b > 34 'q/1' 0007 \"3\"; b < 50 0007; a < 34 'q/1' 0003 \"3\"",
    ),
    (
        "3.3.1-5 3.3.1-6 3.3.1-8 3.3.1-9 3.3.1-12",
        "the last message with RETAIN is for who comes later",
        "b > 33 'r/1' 0001 \"1\"; b < 40 0001; b > 32 'r/1' 0002 \"2\"; b < 40 0002
         a > 82 0001 'r/1' 01; a < 90 0001 01; a < 33 'r/1' 0001 \"1\"
         b > 33 'r/1' 0003 \"3\"; b < 40 0003; a < 32 'r/1' 0002 \"3\"",
    ),
    (
        "3.3.1-10 3.3.1-11",
        "an empty one takes it away",
        "b > 33 'r/2' 0001 \"1\"; b < 40 0001; a > 82 0001 'r/2' 01; a < 90 0001 01; a < 33 'r/2' 0001 \"1\"
         b > 33 'r/2' 0001; b < 40 0001; a < 32 'r/2' 0002; c > 82 0001 'r/2' 01; c < 90 0001 01; c quiet",
    ),
    ("3.3.1-2", "DUP with QoS 0", "quiet; > 38 't'; closed"),
    ("3.6.1-1", "flags of PUBREL", "quiet; > 60 0001; closed"),
];

#[test]
fn messages_of_version_3_1_1() {
    run(play(4, Role::B, BEFORE));
}
