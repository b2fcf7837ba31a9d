//! SUBSCRIBE, UNSUBSCRIBE and topic filters.

use rookery_harness::{fixture::Role, runtime::run};

use super::script::{Case, play};

/// Packets of MQTT 5 that end the connection.
const MALFORMED: &[Case] = &[
    ("3.8.1-1", "flags of SUBSCRIBE", "quiet; > 80 0001 {} 'a' 00; < e0 81 ..; closed"),
    ("3.8.3-1", "a filter that is no text", "quiet; > 82 0001 {} 0002 c080 00; < e0 81 ..; closed"),
    ("3.8.3-2", "no filter", "quiet; > 82 0001 {}; < e0 81 ..; closed"),
    (
        "3.8.3-4",
        "no local with a shared subscription",
        "quiet; > 82 0001 {} '$share/g/t' 04; < e0 82 ..; closed",
    ),
    ("3.8.3-5", "reserved options", "quiet; > 82 0001 {} 'a' 40; < e0 81 ..; closed"),
    ("3.8.3-5", "QoS 3", "quiet; > 82 0001 {} 'a' 03; < e0 81 ..; closed"),
    ("3.8.3-5", "retain handling 3", "quiet; > 82 0001 {} 'a' 30; < e0 81 ..; closed"),
    ("3.10.1-1", "flags of UNSUBSCRIBE", "quiet; > a0 0001 {} 'a'; < e0 81 ..; closed"),
    ("3.10.3-1", "a filter that is no text", "quiet; > a2 0001 {} 0002 c080; < e0 81 ..; closed"),
    ("3.10.3-2", "no filter", "quiet; > a2 0001 {}; < e0 81 ..; closed"),
    ("4.7.3-1", "an empty filter", "quiet; > 82 0001 {} '' 00; < e0 81 ..; closed"),
    (
        "4.8.2-1",
        "a shared subscription without a name",
        "quiet; > 82 0001 {} '$share//t' 00; < e0 82 ..; closed",
    ),
    ("4.8.2-2", "a wildcard in its name", "quiet; > 82 0001 {} '$share/g+/t' 00; < e0 82 ..; closed"),
    (
        "4.8.2-2",
        "a shared subscription without a filter",
        "quiet; > 82 0001 {} '$share/g' 00; < e0 82 ..; closed",
    ),
];

#[test]
fn malformed_subscriptions_of_version_5() {
    run(play(5, Role::B, MALFORMED));
}

/// What subscriptions of MQTT 5 do.
const GRANTED: &[Case] = &[
    (
        "2.2.1-6 3.8.4-1 3.8.4-2 3.8.4-5 3.8.4-6 3.8.4-7 3.9.2-1 3.9.2-2 3.9.3-1 3.9.3-2",
        "one SUBACK with a reason for each filter, and no words",
        "> 82 1234 {} 'a' 00 'b+' 01 'c' 02 '$share/g/t' 01 'd' 01; < 90 1234 {} 00 8f 02 01 01",
    ),
    (
        "3.8.3-3",
        "no local",
        "a > 82 0001 {} 's/1' 05; a < 90 0001 {} 01; a > 32 's/1' 0001 {} \"own\"; a < 40 0001 ..
         b > 32 's/1' 0001 {} \"x\"; b < 40 0001; a < 32 's/1' 0001 {} \"x\"; a quiet",
    ),
    (
        "3.3.4-2 3.3.4-3 3.3.4-4 3.8.4-8 3.3.2-3",
        "one copy with the highest QoS and all identifiers",
        "a > 82 0001 {0b 01} 's/2/#' 00; a < 90 0001 {} 00; a > 82 0002 {0b 8001} 's/2/+' 01; a < 90 0002 {} 01
         a > 82 0003 {} 's/2/a' 00; a < 90 0003 {} 00; a > 82 0004 {0b 07} 's/2/b' 01; a < 90 0004 {} 01
         b > 34 's/2/a' 0001 {} \"x\"; b < 50 0001; a < 32 's/2/a' 0001 {0b 01 0b 8001} \"x\"; a quiet",
    ),
    (
        "3.8.4-3",
        "the same filter again replaces the subscription",
        "a > 82 0001 {0b 01} 's/3' 01; a < 90 0001 {} 01; a > 82 0002 {0b 02} 's/3' 00; a < 90 0002 {} 00
         b > 32 's/3' 0001 {} \"x\"; b < 40 0001; a < 30 's/3' {0b 02} \"x\"; a quiet",
    ),
    (
        "3.10.4-1 3.10.4-2 3.10.4-4 3.10.4-5 3.10.4-6 3.11.2-1 3.11.2-2 3.11.3-1 3.11.3-2",
        "one UNSUBACK with a reason for each filter",
        "a > 82 0001 {} 's/4' 01 's/5' 01; a < 90 0001 {} 01 01; a > a2 0002 {} 's/4' 's/+' 's/4'; a < b0 0002 {} 00 11 11
         b > 32 's/4' 0001 {}; b < 40 0001 10; b > 32 's/5' 0001 {}; b < 40 0001; a < 32 's/5' 0001 {}; a quiet",
    ),
    (
        "3.10.4-3",
        "what was begun is completed",
        "a > 82 0001 {} 's/6' 02; a < 90 0001 {} 02; b > 34 's/6' 0001 {}; b < 50 0001; a < 34 's/6' 0001 {}
         a > a2 0002 {} 's/6'; a < b0 0002 {} 00; a > 50 0001; a < 62 0001; a > 70 0001; a quiet",
    ),
    (
        "3.1.2-24",
        "a SUBACK that is larger than what the client takes",
        "> 10 'MQTT' 05 c2 003c {27 00000017} 'x' LOGIN; < 20 00 00 ..
         > 82 0001 {} 'a' 00 'a' 00 'a' 00 'a' 00 'a' 00 'a' 00 'a' 00 'a' 00 'a' 00 'a' 00 'a' 00 'a' 00 'a' 00 'a' 00 \
          'a' 00 'a' 00 'a' 00 'a' 00 'a' 00; < e0 95; closed",
    ),
    ("4.7.1-1", "# in the middle", "> 82 0001 {} 'a/#/b' 00 'a#' 00 'a/#' 00 '#' 00; < 90 0001 {} 8f 8f 00 00"),
    ("4.7.1-2", "+ beside other characters", "> 82 0001 {} 'a+/b' 00 '+/b' 00 'a/+' 00; < 90 0001 {} 8f 00 00"),
];

#[test]
fn subscriptions_of_version_5() {
    run(play(5, Role::B, GRANTED));
}

/// What shared subscriptions do. `a` and `c` are the members, and `b` writes to them.
const SHARED: &[Case] = &[
    (
        "4.8.2-3",
        "each member gets messages with the QoS that it was granted",
        "a > 82 0001 {} '$share/g/w/1' 00; a < 90 0001 {} 00; c > 82 0001 {} '$share/g/w/1' 01; c < 90 0001 {} 01
         b > 32 'w/1' 0001 {} \"1\"; b < 40 0001; a < 30 'w/1' {} \"1\"
         b > 32 'w/1' 0002 {} \"2\"; b < 40 0002; c < 32 'w/1' ID {} \"2\"; a quiet; c quiet",
    ),
    (
        "4.8.2-4 4.8.2-5",
        "no exchange of QoS 2 is begun with a member",
        "a > 82 0001 {} '$share/g/w/2' 02; a < 90 0001 {} 01; b > 34 'w/2' 0001 {}; b < 50 0001; a < 32 'w/2' ID {}",
    ),
    (
        "4.8.2-6",
        "what a member refuses goes to no other",
        "a > 82 0001 {} '$share/g/w/3' 01; a < 90 0001 {} 01; c > 82 0001 {} '$share/g/w/3' 01; c < 90 0001 {} 01
         b > 32 'w/3' 0001 {} \"1\"; b < 40 0001; a < 32 'w/3' ID {} \"1\"; a > 40 SAME 80; a > e0; a closed
         b > 32 'w/3' 0002 {} \"2\"; b < 40 0002; c < 32 'w/3' ID {} \"2\"; c quiet",
    ),
    (
        "3.10.4-1 3.10.4-2",
        "a member leaves by the whole filter, and the group ends with it",
        "a > 82 0001 {} '$share/g/w/4' 01; a < 90 0001 {} 01
         a > a2 0002 {} 'w/4' '$share/h/w/4' '$share/g/w/4'; a < b0 0002 {} 11 11 00
         b > 32 'w/4' 0001 {}; b < 40 0001 10; a quiet",
    ),
];

#[test]
fn shared_subscriptions_of_version_5() {
    run(play(5, Role::B, SHARED));
}

/// What subscriptions of MQTT 3.1.1 do.
const BEFORE: &[Case] = &[
    (
        "2.3.1-7 3.8.4-1 3.8.4-2 3.8.4-4 3.8.4-5 3.9.3-1 3.9.3-2",
        "one SUBACK with a code for each filter",
        "> 82 1234 'a' 00 'b+' 01 'c' 02 '$share/g/t' 01 '' 00 'd' 01; < 90 1234 00 80 02 01 80 01",
    ),
    (
        "3.10.4-1 3.10.4-2 3.10.4-4 3.10.4-5 3.10.4-6",
        "filters are compared as they are written",
        "a > 82 0001 's/1' 01 's/2' 01; a < 90 0001 01 01; a > a2 0002 's/+' 's/1'; a < b0 0002
         a > a2 0003 's/1'; a < b0 0003
         b > 32 's/1' 0001; b < 40 0001; b > 32 's/2' 0001; b < 40 0001; a < 32 's/2' 0001; a quiet",
    ),
    (
        "3.10.4-3",
        "what was begun is completed",
        "a > 82 0001 's/3' 02; a < 90 0001 02; b > 34 's/3' 0001; b < 50 0001; a < 34 's/3' 0001
         a > a2 0002 's/3'; a < b0 0002; a > 50 0001; a < 62 0001; a > 70 0001; a quiet",
    ),
    ("3.10.1-1", "flags of UNSUBSCRIBE", "quiet; > a0 0001 'a'; closed"),
    ("3.10.3-1", "a filter that is no text", "quiet; > a2 0001 0002 c080; closed"),
    ("3.10.3-2", "no filter", "quiet; > a2 0001; closed"),
    ("3.8.3-4", "reserved bits", "quiet; > 82 0001 'a' 05; closed"),
];

#[test]
fn subscriptions_of_version_3_1_1() {
    run(play(4, Role::B, BEFORE));
}
