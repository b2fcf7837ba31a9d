//! How the files of a command are read.

use clap::Args;
use rookery_engine::input::document::TextEncoding;

/// The encoding of files.
#[derive(Args, Clone, Copy, Debug, Default)]
pub struct TextArguments {
    /// Encoding of the files that are neither UTF-8 nor UTF-16, such as windows-1252 or windows-1251
    #[arg(long, value_name = "NAME")]
    pub encoding: Option<TextEncoding>,
}
