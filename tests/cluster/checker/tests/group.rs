//! The rules for the group. Its persistent members have the connections from 100 and from 200 on.

use super::{PUBLISHER, SUBSCRIBER, Story};
use crate::{checker::Rule, history::Deed};

impl Story {
    fn joins(self, session: u32) -> Self {
        self.wakes(session, false).deed(session, Deed::Sharing).subscribes(session)
    }

    fn group() -> Self {
        Self::default().connected(PUBLISHER, 10).joins(100).joins(200)
    }
}

#[test]
fn each_promised_message_must_reach_some_member() {
    let promised = || Story::group().promised(1).promised(2);
    assert_eq!(promised().gets(200, 2).gets(100, 1).rules(), []);
    assert_eq!(promised().gets(100, 1).gets(200, 1).gets(200, 2).rules(), [], "a member may have been lost");
    assert_eq!(promised().gets(100, 1).deed(100, Deed::Lost).deed(200, Deed::Lost).rules(), [Rule::Missed]);
    assert_eq!(Story::group().gets(100, 1).rules(), [Rule::Foreign]);
}

#[test]
fn a_group_is_promised_nothing_before_its_first_persistent_member() {
    let clean = Story::default().connected(PUBLISHER, 10).connected(SUBSCRIBER, 20);
    let story = clean.deed(SUBSCRIBER, Deed::Sharing).subscribes(SUBSCRIBER).promised(1).joins(100);
    assert_eq!(story.rules(), []);
    assert_eq!(story.promised(2).gets(SUBSCRIBER, 2).promised(3).rules(), [Rule::Missed]);
}

#[test]
fn qos_0_reaches_one_member_at_most() {
    let received =
        || Deed::Received { message: 1, topic: Some(7), quality: 0, duplicate: false, identifier: 0 };
    let story = Story::group().sends(1, 0).deed(100, received());
    assert_eq!(story.rules(), []);
    assert_eq!(story.deed(200, received()).rules(), [Rule::Duplicate]);
}
