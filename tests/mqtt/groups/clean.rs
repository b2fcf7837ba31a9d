//! Groups of clean sessions: the node picks members in turn, and keeps nothing for a group without members.

use rookery_harness::{
    fixture::Role,
    members::expect_shared,
    packet::{self, Message},
    runtime::run,
};

use super::steps::{JOBS, clean, join, join_silently};
use crate::{
    fixture,
    persistence::steps::{VERSIONS, expect_texts, publish_message, publish_texts, receive, receive_maximum},
};

#[test]
fn members_take_turns_in_their_order_of_joining_each_with_its_qos() {
    run(async {
        let fixture = fixture().await;
        for (published, topic) in (0..=2).zip(["zero", "one", "two"]) {
            let mut members = Vec::new();
            for (speaks_5, asked) in [(true, 2), (false, 0), (false, 1)] {
                let mut member = fixture.connect_with(Role::B, &clean(speaks_5)).await;
                let granted = member.subscribe(&[(&format!("$share/workers/{topic}"), asked)]).await[0];
                assert_eq!(granted, asked.min(1));
                members.push((member, granted));
            }
            let mut writer = fixture.connect(Role::B).await;
            for number in 0..7 {
                let text = number.to_string();
                match published {
                    0 => writer.publish_unacknowledged(topic, text.as_bytes()).await,
                    _ => publish_message(&mut writer, Message::new(topic, text.as_bytes(), published)).await,
                }
                let (member, granted) = &mut members[number % 3];
                let message = member.receive_exactly(1).await.remove(0);
                assert_eq!((message.text(), message.quality), (text, published.min(*granted)));
            }
        }
    });
}

/// Each of many devices sends a single message, and the first member must not get them all.
#[test]
fn the_turn_goes_on_from_one_publisher_to_the_next_on_any_connection_thread() {
    run(async {
        let fixture = fixture().await;
        let mut members = Vec::new();
        for _ in 0..3 {
            members.push(join(&fixture, &clean(false)).await);
        }
        for number in 0..12 {
            fixture.connect(Role::B).await.publish("jobs", number.to_string().as_bytes()).await;
        }
        for (first, member) in members.iter_mut().enumerate() {
            expect_texts(member, (first..12).step_by(3)).await;
        }
    });
}

#[test]
fn publishers_on_several_connection_threads_reach_one_member_with_each_message() {
    run(async {
        let fixture = fixture().await;
        let mut members = Vec::new();
        for number in 0..5 {
            members.push(join(&fixture, &clean(number % 2 == 0)).await);
        }
        let write = async |from: u32| {
            publish_texts(&mut fixture.connect(Role::B).await, "jobs", from..from + 500).await
        };
        tokio::join!(write(0), write(500), write(1000), write(1500), expect_shared(&mut members, 0..2000));
    });
}

#[test]
fn a_member_with_a_full_window_is_passed_over_and_what_it_holds_goes_to_another_when_it_is_lost() {
    run(async {
        for (connect, window) in [(clean(true).property(&receive_maximum(2)), 2), (clean(false), 1000)] {
            let fixture = fixture().await;
            let (mut silent, mut writer) =
                (join_silently(&fixture, &connect).await, fixture.connect(Role::B).await);
            publish_texts(&mut writer, "jobs", 0..window).await;
            silent.receive_exactly(window).await;
            let mut other = [join(&fixture, &clean(false)).await];
            publish_texts(&mut writer, "jobs", window..window + 20).await;
            expect_shared(&mut other, window..window + 20).await;
            silent.expect_nothing().await;

            silent.abort().await;
            assert!(expect_shared(&mut other, 0..window).await.iter().all(|message| !message.duplicate));
        }
    });
}

#[test]
fn messages_wait_while_all_members_are_full() {
    run(async {
        let fixture = fixture().await;
        let one_at_a_time = || clean(true).property(&receive_maximum(1));
        let mut members = [join(&fixture, &one_at_a_time()).await, join(&fixture, &one_at_a_time()).await];
        publish_texts(&mut fixture.connect(Role::B).await, "jobs", 0..50).await;
        expect_shared(&mut members, 0..50).await;
    });
}

#[test]
fn a_member_that_disconnects_passes_on_what_is_unacknowledged_or_unsent_and_nothing_else() {
    run(async {
        let fixture = fixture().await;
        let mut leaving = join_silently(&fixture, &clean(true).property(&receive_maximum(3))).await;
        assert_eq!(leaving.subscribe_one("own").await, 1);
        let mut writer = fixture.connect(Role::B).await;
        writer.publish("own", b"not for the group").await;
        publish_texts(&mut writer, "jobs", 0..6).await;
        let sent = receive(&mut leaving, 3).await;
        let mut other = join(&fixture, &clean(false)).await;
        leaving.send(&packet::puback(sent[2].packet_identifier)).await;
        leaving.disconnect().await;
        expect_shared(std::slice::from_mut(&mut other), [0, 2, 3, 4, 5]).await;
    });
}

#[test]
fn a_member_that_unsubscribes_gets_no_more_and_a_clean_group_ends_with_its_last() {
    run(async {
        for speaks_5 in VERSIONS {
            let fixture = fixture().await;
            let mut first = join(&fixture, &clean(speaks_5)).await;
            let mut second = join_silently(&fixture, &clean(speaks_5)).await;
            let mut writer = fixture.connect(Role::B).await;
            // Neither of these is its subscription.
            for filter in ["jobs", "$share/others/jobs"] {
                first.unsubscribe(filter).await;
            }
            writer.publish("jobs", b"still a member").await;
            expect_texts(&mut first, ["still a member"]).await;
            first.unsubscribe(JOBS).await;
            publish_texts(&mut writer, "jobs", 0..4).await;
            expect_texts(&mut second, 0..4).await;
            first.expect_nothing().await;

            second.disconnect().await;
            writer.publish("jobs", b"for nobody").await;
            assert_eq!(first.subscribe_one(JOBS).await, 1);
            writer.publish("jobs", b"for a new group").await;
            assert_eq!(first.receive_exactly(1).await[0].text(), "for a new group");
        }
    });
}
