//! Any bytes, as a snapshot and as a command of the log: nothing panics or takes memory beyond its input, and what is
//! accepted is written and read again as the same.

#![no_main]

use libfuzzer_sys::fuzz_target;
use rookery_engine::store::wire::{decode_command, encode_command, read_snapshot, write_snapshot};

/// The newest format that the release writes.
const FORMAT: u32 = 2;

fuzz_target!(|input: &[u8]| {
    if let Ok(catalog) = read_snapshot(&mut { input }, FORMAT) {
        let mut written = Vec::new();
        write_snapshot(&catalog, FORMAT, &mut written).expect("a vector takes everything");
        assert_eq!(read_snapshot(&mut written.as_slice(), FORMAT).ok(), Some(catalog));
    }
    if let Ok(command) = decode_command(bytes::Bytes::copy_from_slice(input), FORMAT) {
        assert_eq!(decode_command(encode_command(&command, FORMAT), FORMAT), Ok(command));
    }
});
