//! The rules for QoS 2, with the sleepers of [`super::queues`].

use super::{PUBLISHER, SUBSCRIBER, Story};
use crate::{checker::Rule, history::Deed};

impl Story {
    fn gets_exactly(self, session: u32, message: u64, duplicate: bool, identifier: u16) -> Self {
        self.deed(session, Deed::Received { message, topic: Some(7), quality: 2, duplicate, identifier })
    }
}

#[test]
fn a_message_of_qos_2_may_be_repeated_until_its_pubrel() {
    let got = || Story::asleep().sends(1, 2).acknowledged(1).wakes(101, true).gets_exactly(101, 1, false, 1);
    assert_eq!(got().wakes(102, true).gets_exactly(102, 1, true, 1).rules(), []);
    let released = got().deed(101, Deed::Released(1)).wakes(102, true);
    assert_eq!(released.gets_exactly(102, 1, true, 1).rules(), [Rule::Duplicate]);
    assert_eq!(Story::asleep().sends(1, 2).acknowledged(1).wakes(101, true).rules(), [Rule::Missed]);
}

#[test]
fn a_message_with_an_identifier_that_is_in_use_is_lost() {
    let got = || Story::asleep().sends(1, 2).sends(2, 2).wakes(101, true).gets_exactly(101, 1, false, 1);
    assert_eq!(got().deed(101, Deed::Released(1)).gets_exactly(101, 2, false, 1).rules(), []);
    assert_eq!(got().wakes(102, true).gets_exactly(102, 2, false, 1).rules(), [Rule::Missed]);
}

#[test]
fn a_clean_session_gets_a_repeated_publish_once() {
    let repeated = || Story::pair().sends(1, 2).deed(PUBLISHER, Deed::Repeating(1)).acknowledged(1);
    let got = || repeated().gets_exactly(SUBSCRIBER, 1, false, 1);
    assert_eq!(got().rules(), []);
    assert_eq!(got().gets_exactly(SUBSCRIBER, 1, false, 2).rules(), [Rule::Duplicate]);
    assert_eq!(repeated().rules(), [Rule::Missed]);
}

#[test]
fn only_who_has_subscribed_after_the_first_attempt_may_get_a_repetition_out_of_order() {
    let late = |story: Story, session| {
        let story = story.sends(2, 2).gets_exactly(session, 2, false, 1).deed(PUBLISHER, Deed::Repeating(1));
        story.gets_exactly(session, 1, false, 2).rules()
    };
    let sent = || Story::default().connected(PUBLISHER, 10).sends(1, 2);
    assert_eq!(late(sent().connected(SUBSCRIBER, 20).subscribes(SUBSCRIBER), SUBSCRIBER), []);
    assert_eq!(late(sent().wakes(100, false).subscribes(100), 100), []);
    assert_eq!(late(Story::pair().sends(1, 2), SUBSCRIBER), [Rule::Order]);
    assert_eq!(late(Story::asleep().sends(1, 2).wakes(101, true), 101), [Rule::Order]);
}
