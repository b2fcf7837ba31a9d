//! Fuzzes snapshots, catalog commands and partition commands: decoding never panics or allocates beyond its input, and
//! accepted values round-trip.

#![cfg_attr(not(test), no_main)]

use rookery_engine::domain::queue::partition::Partition;
use rookery_engine::store::FORMATS;
use rookery_engine::store::wire::queue::{decode_batch, encode_batch};
use rookery_engine::store::wire::{decode_command, encode_command, read_snapshot, write_snapshot};

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

pub fn fuzz(input: &[u8]) {
    // Skip format 1, which cannot represent every value that can be decoded.
    (2..=FORMATS.newest()).for_each(|format| check(input, format));
    if let Ok(batch) = decode_batch(bytes::Bytes::copy_from_slice(input))
        && !batch.commands.is_empty()
    {
        assert_eq!(decode_batch(encode_batch(&batch)).as_ref(), Ok(&batch));
        let mut partition = Partition::default();
        partition.apply(Some((1, 1)), batch, |_, _| {});
        assert!(partition.queues().all(|(_, queue)| queue.unsaved.len() as u64 == queue.state.messages()));
    }
}

fn check(input: &[u8], format: u32) {
    if let Ok((catalog, _)) = read_snapshot(&mut { input }, format) {
        let mut written = Vec::new();
        write_snapshot(&catalog, format, &mut written).expect("a vector takes everything");
        assert_eq!(read_snapshot(&mut written.as_slice(), format).ok(), Some((catalog, format)));
    }
    if let Ok((command, _)) = decode_command(bytes::Bytes::copy_from_slice(input), format) {
        assert_eq!(
            decode_command(encode_command(&command, format), format).map(|(again, _)| again),
            Ok(command)
        );
    }
}
