//! The release before this one, as far as a cluster can tell: it has another version and cannot write the newest
//! format.

use std::process::ExitCode;

use rookery_engine::store::{Formats, Release};

fn main() -> ExitCode {
    let this = rookery::release();
    let version = format!("{}-previous", this.version);
    let formats = Formats::new(this.formats.oldest(), this.formats.newest() - 1);
    rookery::run::main(&Release { version, formats })
}
