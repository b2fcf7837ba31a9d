//! The release after this one, as far as a cluster can tell: it has another version, writes one more format, and no
//! longer the oldest.

use std::process::ExitCode;

use rookery_engine::store::{Formats, Release};

fn main() -> ExitCode {
    let this = rookery::release();
    let version = format!("{}-next", this.version);
    let formats = Formats::new(this.formats.newest(), this.formats.newest() + 1);
    rookery::run::main(&Release { version, formats })
}
