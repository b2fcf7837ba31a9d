//! `rookery registry|device|broker logs`.

use clap::{Args, ValueEnum};

use super::target::Target;

/// Selects a resource's connection log and filters its records.
#[derive(Args, Clone, Debug)]
pub struct LogsArguments {
    /// The registry, device or broker
    #[command(flatten)]
    pub target: Target,
    /// Start time, such as 2026-11-26T10:00:00Z, or an age such as 90s, 30m, 4h or 7d
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// End time (exclusive), in the same format
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Number of most recent records to show
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub limit: u32,
    /// Only these levels
    #[arg(long, value_delimiter = ',', value_name = "LEVEL,...")]
    pub levels: Vec<RecordLevel>,
    /// Only records that contain this text
    #[arg(long, value_name = "TEXT")]
    pub filter: Option<String>,
    /// Print new records until interrupted
    #[arg(long, short = 'f')]
    pub follow: bool,
}

/// Severity of a connection log record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum RecordLevel {
    /// Normal operation
    Info,
    /// A request was rejected, or the client was disconnected
    Warn,
    /// The client was disconnected for a violation
    Error,
}

impl RecordLevel {
    /// The level's name in the API.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Info => "INFO",
            Self::Warn => "WARN",
            Self::Error => "ERROR",
        }
    }
}
