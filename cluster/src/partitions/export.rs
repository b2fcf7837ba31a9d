//! The leader's side of a backup: exports a point-in-time copy of a partition in pieces.

use std::collections::BTreeMap;
use std::io;
use std::iter::Peekable;
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use rookery_proto::rookery::cluster::v1::{BackupPiece, ExportRequest};
use tokio::time::Instant;

use super::environment::Scan;
use super::records;

/// Maximum concurrent exports. A further export evicts the least recently used one, whose reader must restart.
const EXPORTS_MAX: usize = 4;
/// Idle timeout of an export, which pins files of the tree.
const IDLE_MAX: Duration = Duration::from_mins(5);

#[derive(Default)]
pub(super) struct Exports(BTreeMap<u64, Export>);

struct Export {
    scan: Peekable<Scan>,
    /// The last piece with its number, for a request that is repeated.
    last: (u64, Bytes),
    asked_at: Instant,
}

impl Exports {
    /// Returns the requested piece. For an unknown export, as after a leader change, calls `begin` and returns the
    /// first piece of the new scan.
    pub(super) fn answer(
        &mut self,
        partition: u16,
        request: ExportRequest,
        now: Instant,
        begin: impl FnOnce() -> io::Result<Scan>,
    ) -> io::Result<Bytes> {
        let (mut scan, number) = match self.0.remove(&request.transfer) {
            Some(export) if export.last.0 == request.number => {
                return Ok(self.0.entry(request.transfer).or_insert(export).last.1.clone());
            }
            Some(export) if export.last.0 + 1 == request.number => (export.scan, request.number),
            _ => (begin()?.peekable(), 0),
        };
        let (records, is_last) = records::next_piece(&mut scan)?;
        let piece = BackupPiece { partition: partition.into(), number, records, is_last, backup_began_at: 0 };
        let piece = Bytes::from(piece.encode_to_vec());
        let oldest = self.0.iter().min_by_key(|(_, export)| export.asked_at).map(|(transfer, _)| *transfer);
        if let Some(oldest) = oldest.filter(|_| self.0.len() >= EXPORTS_MAX) {
            self.0.remove(&oldest);
        }
        if !is_last {
            self.0.insert(request.transfer, Export { scan, last: (number, piece.clone()), asked_at: now });
        }
        Ok(piece)
    }

    pub(super) fn prune(&mut self, now: Instant) {
        self.0.retain(|_, export| now - export.asked_at < IDLE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_request_gets_the_same_piece_and_an_unknown_one_the_first() {
        let mut exports = Exports::default();
        let now = Instant::now();
        let mut ask = |transfer, number| {
            let record = |key: u8| Ok((Bytes::from(vec![key]), Bytes::from(vec![0; 1 << 20])));
            let begin = || Ok(Box::new((0..3).map(record)) as Scan);
            let piece = exports.answer(7, ExportRequest { transfer, number }, now, begin).unwrap();
            let piece = BackupPiece::decode(piece).unwrap();
            (piece.number, piece.records[0].key[0], piece.is_last)
        };
        assert_eq!([ask(1, 0), ask(1, 1), ask(1, 1)], [(0, 0, false), (1, 1, false), (1, 1, false)]);
        assert_eq!([ask(2, 2), ask(1, 2)], [(0, 0, false), (2, 2, true)]);
        assert_eq!(ask(1, 2), (0, 0, false), "the last piece was lost on its way");
    }
}
