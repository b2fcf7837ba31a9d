//! Throttles incoming snapshots: one at a time, at a limited byte rate.
//!
//! A sender waits for the response to each piece, so delaying a piece applies backpressure to the transfer.

use std::collections::VecDeque;
use std::time::Duration;

use rookery_proto::rookery::cluster::v1::FrameItem;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use tokio::time::Instant;

/// How far a transfer may run ahead of the rate limit, which sets the burst size.
const AHEAD: Duration = Duration::from_millis(5);
/// A transfer loses its turn if no piece arrives for this long.
const STALLED: Duration = Duration::from_secs(3);
/// While a transfer waits for compaction, one piece passes at this interval, so that its sender does not give up.
const TRICKLE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct PieceIntake {
    bytes_per_second: u64,
    /// At most one piece of each partition, the oldest first.
    waiting: VecDeque<FrameItem>,
    /// The partition whose turn it is.
    current: Option<u32>,
    /// The time at which the bytes admitted so far are within the rate limit.
    paid_at: Instant,
}

impl PieceIntake {
    pub(super) fn new(bytes_per_second: u64, now: Instant) -> PieceIntake {
        let bytes_per_second = bytes_per_second.max(1);
        PieceIntake { bytes_per_second, waiting: VecDeque::new(), current: None, paid_at: now }
    }

    /// Queues a piece. Returns the piece of the same partition that it replaces, which the caller must reject: after a
    /// leader change, either sender may still be waiting.
    pub(super) fn offer(&mut self, item: FrameItem) -> Option<FrameItem> {
        // A transfer that keeps restarting must not starve the others.
        let begins = matches!(&item.body, Some(Body::Piece(piece)) if piece.number == 0);
        self.current.take_if(|current| begins && *current == item.partition);
        if let Some(known) = self.waiting.iter_mut().find(|known| known.partition == item.partition) {
            return Some(std::mem::replace(known, item));
        }
        self.waiting.push_back(item);
        None
    }

    /// Whether the rate limit may be delaying a piece.
    pub(super) fn is_throttling(&self, now: Instant) -> bool {
        !self.waiting.is_empty() && self.paid_at > now
    }

    /// Whether the next piece must be written even if compaction is behind.
    pub(super) fn is_overdue(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.paid_at) >= TRICKLE_INTERVAL
    }

    /// The next piece that may be written now.
    pub(super) fn next(&mut self, now: Instant) -> Option<FrameItem> {
        if self.paid_at > now + AHEAD {
            return None;
        }
        let of_current = self.waiting.iter().position(|item| Some(item.partition) == self.current);
        let is_free = self.current.is_none() || now.saturating_duration_since(self.paid_at) >= STALLED;
        let item = self.waiting.remove(of_current.or(is_free.then_some(0))?)?;
        if let Some(Body::Piece(piece)) = &item.body {
            let bytes: usize = piece.records.iter().map(|record| record.key.len() + record.value.len()).sum();
            let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
            self.paid_at = self.paid_at.max(now) + cost;
            self.current = (!piece.is_last).then_some(item.partition);
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use rookery_proto::rookery::cluster::v1::{SnapshotPiece, TreeRecord};

    use super::*;

    fn piece(partition: u32, number: u64, is_last: bool) -> FrameItem {
        let records = vec![TreeRecord { key: "k".into(), value: vec![0; 999].into() }];
        let piece = SnapshotPiece { number, records, is_last, ..SnapshotPiece::default() };
        FrameItem { partition, body: Some(Body::Piece(piece)), ..FrameItem::default() }
    }

    #[test]
    fn one_snapshot_arrives_at_a_time_and_at_its_rate() {
        let start = Instant::now();
        let mut intake = PieceIntake::new(1000, start);
        let at = |ms| start + Duration::from_millis(ms);
        [piece(1, 0, false), piece(2, 0, false)]
            .into_iter()
            .for_each(|item| assert_eq!(intake.offer(item), None));
        assert_eq!(intake.next(at(0)), Some(piece(1, 0, false)));
        assert_eq!(intake.next(at(1000)), None, "it is not the turn of the other");
        intake.offer(piece(1, 1, true));
        assert_eq!(intake.next(at(1000)), Some(piece(1, 1, true)));
        assert_eq!(intake.next(at(1800)), None, "the last piece is not paid for");
        assert_eq!(intake.next(at(1995)), Some(piece(2, 0, false)));
    }

    #[test]
    fn a_sender_that_stalls_loses_its_turn_and_a_repeated_piece_keeps_its_place() {
        let start = Instant::now();
        let mut intake = PieceIntake::new(u64::MAX, start);
        let pieces = [piece(1, 0, false), piece(2, 5, false), piece(3, 0, true), piece(2, 0, true)];
        let replaced = pieces.map(|item| intake.offer(item));
        assert_eq!(replaced, [None, None, None, Some(piece(2, 5, false))], "its sender must get an answer");
        assert_eq!([intake.next(start), intake.next(start)], [Some(piece(1, 0, false)), None]);
        let later = [(); 3].map(|()| intake.next(start + STALLED));
        assert_eq!(later, [Some(piece(2, 0, true)), Some(piece(3, 0, true)), None]);
    }
}
