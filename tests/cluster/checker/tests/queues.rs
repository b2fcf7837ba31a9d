//! The rules for persistent sessions. A sleeper's connections have the numbers from 100 on, another's from 200.

use std::sync::Arc;

use super::{PUBLISHER, Story};
use crate::{
    checker::Rule,
    history::{Deed, What},
};

/// A second publisher.
const OTHER: u32 = 3;

impl Story {
    /// A publisher, and a sleeper that has subscribed to topic 7 and left.
    pub(super) fn asleep() -> Self {
        Self::default().connected(PUBLISHER, 10).wakes(100, false).subscribes(100).deed(100, Deed::Left)
    }

    pub(super) fn wakes(self, session: u32, is_present: bool) -> Self {
        self.deed(session, Deed::Connecting { client: session / 100, node: 0 })
            .deed(session, Deed::Resuming)
            .deed(session, Deed::Connected)
            .deed(session, Deed::Resumed { is_present })
    }

    pub(super) fn subscribes(self, session: u32) -> Self {
        let topics: Arc<[u32]> = [7].into();
        self.deed(session, Deed::Subscribing(Arc::clone(&topics))).deed(session, Deed::Subscribed(topics))
    }

    pub(super) fn promised(self, message: u64) -> Self {
        self.sends(message, 1).acknowledged(message)
    }

    pub(super) fn gets(self, session: u32, message: u64) -> Self {
        self.gets_as(session, message, false, message as u16)
    }

    fn gets_as(self, session: u32, message: u64, duplicate: bool, identifier: u16) -> Self {
        self.deed(session, Deed::Received { message, topic: Some(7), quality: 1, duplicate, identifier })
    }

    fn stored(self, message: u64) -> Self {
        self.add(What::Stored { topic: 7, message: Some(message) })
    }
}

#[test]
fn a_backlog_must_come_whole_and_before_what_is_live() {
    let back = || Story::asleep().promised(1).promised(2).wakes(101, true).promised(3);
    assert_eq!(back().gets(101, 1).gets(101, 2).gets(101, 3).rules(), []);
    assert_eq!(back().gets(101, 1).gets(101, 3).rules(), [Rule::Missed]);
    assert_eq!(back().gets(101, 1).gets(101, 2).deed(101, Deed::Lost).rules(), [Rule::Missed]);
    assert_eq!(back().gets(101, 1).gets(101, 3).gets(101, 2).rules(), [Rule::Order]);
    assert_eq!(back().gets(101, 1).gets(101, 3).wakes(102, true).gets(102, 2).rules(), [Rule::Order]);
    assert_eq!(Story::asleep().sends(1, 1).wakes(101, true).rules(), [], "nobody has promised it");
    assert_eq!(Story::asleep().wakes(101, true).gets(101, 1).rules(), [Rule::Foreign]);
}

#[test]
fn a_repetition_needs_another_connection_dup_and_its_identifier() {
    let got = || Story::asleep().promised(1).promised(2).wakes(101, true).gets(101, 1).gets(101, 2);
    let back = || got().deed(101, Deed::Lost).wakes(102, true);
    assert_eq!(back().gets_as(102, 1, true, 1).gets_as(102, 2, true, 2).rules(), []);
    assert_eq!(back().gets_as(102, 2, true, 2).gets_as(102, 1, true, 1).rules(), [Rule::Order]);
    assert_eq!(back().gets_as(102, 2, false, 2).rules(), [Rule::Duplicate]);
    assert_eq!(back().gets_as(102, 2, true, 9).rules(), [Rule::Duplicate]);
    assert_eq!(got().gets_as(101, 2, true, 2).rules(), [Rule::Duplicate]);
    assert_eq!(got().promised(3).gets_as(101, 3, true, 3).rules(), [Rule::Duplicate]);
    assert_eq!(got().promised(3).wakes(102, true).gets_as(102, 3, true, 3).rules(), [], "it was on its way");
}

#[test]
fn a_session_is_present_from_its_first_connack_on() {
    assert_eq!(Story::asleep().wakes(101, false).rules(), [Rule::Presence]);
    assert_eq!(Story::default().wakes(100, true).rules(), [Rule::Presence]);
    let unanswered =
        Story::default().deed(100, Deed::Connecting { client: 1, node: 0 }).deed(100, Deed::Resuming);
    assert_eq!(unanswered.deed(100, Deed::Lost).wakes(101, true).rules(), []);
}

#[test]
fn two_writers_leave_every_sleeper_with_the_stored_value() {
    let written = || {
        let story = Story::asleep().wakes(200, false).subscribes(200).connected(OTHER, 30).promised(1);
        story.deed(OTHER, Deed::Publishing { message: 2, topic: 7, quality: 1 }).promised(3).wakes(101, true)
    };
    let get = |story: Story, session, messages: &[u64]| {
        messages.iter().fold(story, |it, one| it.gets(session, *one))
    };
    let both = |one: &[u64], other: &[u64]| get(get(written(), 101, one), 200, other);
    assert_eq!(both(&[2, 1, 3], &[2, 1, 3]).stored(3).rules(), []);
    assert_eq!(both(&[1, 3, 2], &[1, 3]).stored(2).rules(), [Rule::Stale]);
    assert_eq!(both(&[2, 1, 3], &[1, 2, 3]).stored(3).rules(), [Rule::Order]);
    assert_eq!(both(&[1, 3, 3], &[1, 3]).stored(3).rules(), [Rule::Duplicate]);
    assert_eq!(both(&[1, 3], &[1, 3]).subscribes(101).gets_as(101, 3, false, 4).stored(3).rules(), []);
}

#[test]
fn a_will_comes_once_and_only_when_its_connection_has_ended() {
    let mortal = || {
        let story = Story::asleep().wakes(101, true).deed(OTHER, Deed::Connecting { client: 30, node: 0 });
        story.deed(OTHER, Deed::Will { message: 1, topic: 7 }).deed(OTHER, Deed::Connected)
    };
    let dead = || mortal().deed(OTHER, Deed::Lost);
    assert_eq!(dead().gets(101, 1).rules(), []);
    assert_eq!(dead().rules(), [Rule::Missed]);
    assert_eq!(dead().gets(101, 1).wakes(102, true).gets_as(102, 1, false, 2).rules(), [Rule::Duplicate]);
    assert_eq!(mortal().gets(101, 1).deed(OTHER, Deed::Answered(1000)).rules(), [Rule::Will]);
    assert_eq!(mortal().deed(OTHER, Deed::Disconnecting).deed(OTHER, Deed::Left).rules(), []);
    assert_eq!(mortal().add(What::Quiet).deed(OTHER, Deed::Lost).rules(), [], "it may still come");
}
