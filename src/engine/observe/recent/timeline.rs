//! Merges what all nodes have of a device into one timeline.

use super::entry::{
    GapCause, MESSAGES_MAX, MessageDirection, RecentEntry, RecentGap, RecentMessage, merge_by_time,
    oldest_shown,
};
use crate::domain::timestamp::Timestamp;

/// The entries of one ring, or a node's gaps.
#[derive(Debug, Clone)]
pub struct EntrySequence<'a> {
    pub node: &'a str,
    /// `None` for gaps that concern both directions.
    pub direction: Option<MessageDirection>,
    pub entries: Vec<RecentEntry<'a>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimelineMessage<'a> {
    pub node: &'a str,
    pub direction: MessageDirection,
    pub message: RecentMessage<'a>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimelineGap<'a> {
    pub node: &'a str,
    /// `None` if both directions may lack messages.
    pub direction: Option<MessageDirection>,
    pub gap: RecentGap,
}

/// A device's last messages in each direction, and the gaps that could hide any of them. Both are oldest first.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceTimeline<'a> {
    pub messages: Vec<TimelineMessage<'a>>,
    pub gaps: Vec<TimelineGap<'a>>,
}

impl<'a> DeviceTimeline<'a> {
    /// Omits the gaps that end before `begin`, when the device was created or its registry's lists were erased.
    pub fn merge(sequences: &[EntrySequence<'a>], begin: Timestamp, now: Timestamp) -> Self {
        let oldest = oldest_shown(now);
        let [received, sent] = MessageDirection::BOTH.map(|direction| newest(sequences, direction, oldest));
        // A gap matters only if it ends after the oldest of a direction's messages, or if those are too few.
        let [received_from, sent_from] = [&received, &sent].map(|messages| match messages.first() {
            Some(first) if messages.len() == MESSAGES_MAX => first.message.at,
            _ => begin.max(oldest),
        });
        let mut timeline =
            Self { messages: merge_by_time(vec![received, sent], |it| it.message.at), gaps: Vec::new() };
        for EntrySequence { node, direction, entries } in sequences {
            let from = match direction {
                Some(MessageDirection::In) => received_from,
                Some(MessageDirection::Out) => sent_from,
                None => received_from.min(sent_from),
            };
            for entry in entries {
                if let RecentEntry::Gap(gap) = entry
                    && gap.until >= from
                {
                    let gap = RecentGap { until: gap.until.min(now), ..*gap };
                    timeline.add_gap(TimelineGap { node, direction: *direction, gap });
                }
            }
        }
        timeline.gaps.sort_by_key(|it| it.gap.until);
        timeline
    }

    /// Floods stay separate. Each node has one gap of each other cause, and the cluster has one of the setting.
    fn add_gap(&mut self, added: TimelineGap<'a>) {
        let cause = added.gap.cause;
        let is_same = |known: &&mut TimelineGap<'a>| {
            known.gap.cause == cause
                && cause != GapCause::Rate
                && (known.node == added.node || cause == GapCause::Off)
        };
        match self.gaps.iter_mut().find(is_same) {
            None => self.gaps.push(added),
            Some(known) => {
                let direction = known.direction.filter(|_| known.direction == added.direction);
                let later = if added.gap.until > known.gap.until { added } else { *known };
                *known = TimelineGap { direction, ..later };
            }
        }
    }
}

fn newest<'a>(
    sequences: &[EntrySequence<'a>],
    direction: MessageDirection,
    oldest: Timestamp,
) -> Vec<TimelineMessage<'a>> {
    let messages_of = |sequence: &EntrySequence<'a>| -> Vec<TimelineMessage<'a>> {
        let shown = |entry: &RecentEntry<'a>| match *entry {
            RecentEntry::Message(message) if message.at >= oldest => {
                Some(TimelineMessage { node: sequence.node, direction, message })
            }
            _ => None,
        };
        sequence.entries.iter().filter_map(shown).collect()
    };
    let own = sequences.iter().filter(|sequence| sequence.direction == Some(direction));
    let mut messages = merge_by_time(own.map(messages_of).collect(), |it| it.message.at);
    messages.drain(..messages.len().saturating_sub(MESSAGES_MAX));
    messages
}
