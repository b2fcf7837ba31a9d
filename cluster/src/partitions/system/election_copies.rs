//! Keeps elections from waiting behind bulk data.
//!
//! All frames for a node share one stream, which can be seconds behind on a slow link, and a vote must be answered
//! within one second. The messages of an election are therefore *copied* to a second connection. Raft tolerates
//! duplicates and reordering, and the originals still travel in the numbered frames, so a lost copy needs no retry.

use std::collections::BTreeMap;
use std::time::Duration;

use prost::Message as _;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{FrameItem, PartitionFrame};
use tokio::time::Instant;

use crate::consensus::config::LARGE_APPEND_BYTES;

/// How long after a large frame the stream may still be behind. Without large frames, nothing is copied.
const BEHIND_FOR: Duration = Duration::from_secs(60);
/// How long after a vote small appends are copied too, so that the winner can commit its first entry.
const FIRST_COMMIT_WITHIN: Duration = Duration::from_secs(5);

/// Selects the items to copy for one node.
#[derive(Default)]
pub(super) struct ElectionCopies {
    large_frame_at: Option<Instant>,
    /// For each partition, when a vote request or response was last sent.
    voted_at: BTreeMap<u32, Instant>,
}

impl ElectionCopies {
    /// The items to copy from an outgoing frame of `frame_bytes`.
    pub(super) fn select(
        &mut self,
        frame: &PartitionFrame,
        frame_bytes: usize,
        now: Instant,
    ) -> Vec<FrameItem> {
        if frame_bytes > LARGE_APPEND_BYTES.get() {
            self.large_frame_at = Some(now);
        }
        if !self.may_be_behind(now) {
            return Vec::new();
        }
        frame.items.iter().filter(|item| self.is_copied(item, now)).cloned().collect()
    }

    /// Whether a large frame was sent recently. Otherwise this state can be dropped.
    pub(super) fn may_be_behind(&self, now: Instant) -> bool {
        self.large_frame_at.is_some_and(|at| now - at < BEHIND_FOR)
    }

    fn is_copied(&mut self, item: &FrameItem, now: Instant) -> bool {
        match item.body {
            Some(Body::Probe(_) | Body::Probed(_)) => true,
            Some(Body::Vote(_) | Body::Voted(_)) => {
                self.voted_at.insert(item.partition, now);
                true
            }
            Some(Body::Append(_) | Body::Appended(_)) => {
                self.voted_at.get(&item.partition).is_some_and(|at| now - *at < FIRST_COMMIT_WITHIN)
                    && item.encoded_len() <= LARGE_APPEND_BYTES.get()
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_proto::rookery::cluster::v1::{PartitionAppend, VoteRequest};

    use super::*;
    use crate::partitions::peers::item;

    #[test]
    fn only_elections_are_copied_and_only_behind_large_frames() {
        let append = |partition| item(partition, 1, Body::Append(PartitionAppend::default()));
        let vote = item(1, 2, Body::Vote(VoteRequest::default()));
        let (mut copies, start) = (ElectionCopies::default(), Instant::now());
        let mut select = |items: &[FrameItem], frame_bytes, seconds| {
            let frame = PartitionFrame { serial: 0, items: items.to_vec() };
            copies.select(&frame, frame_bytes, start + Duration::from_secs(seconds))
        };
        let election = [vote, append(1), append(2)];
        assert_eq!(select(&election, 100, 0), []);
        assert_eq!(select(&[append(1)], 250_000, 10), []);
        assert_eq!(select(&election, 100, 11), election[..2]);
        assert_eq!(select(&[append(1)], 100, 16), []);
        assert_eq!(select(&election, 100, 70), []);
    }
}
