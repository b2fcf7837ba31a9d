//! `rookery audit`.

use clap::{ArgAction, Args};

/// Show the audit log of changes, denied API calls and reads of payloads
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example:\n  rookery audit --since 1d --subject contractor")]
pub struct AuditArguments {
    /// Start time, such as 2026-11-26T10:00:00Z, or an age such as 90s, 30m, 4h or 7d
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// End time (exclusive), in the same format
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Name or ID of the calling token, even if it has been revoked, or a person's e-mail address or subject
    #[arg(long, value_name = "NAME|ID")]
    pub subject: Option<String>,
    /// Name or ID of a registry, device, broker or other resource, even if it has been deleted
    #[arg(long, value_name = "NAME|ID")]
    pub resource: Option<String>,
    /// Request ID, from the x-request-id response header
    #[arg(long, value_name = "ID")]
    pub request_id: Option<String>,
    /// Include reads of payloads
    #[arg(long, value_name = "BOOL", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value_t = true, default_missing_value = "true")]
    pub reads: bool,
    /// Number of most recent records to show
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub limit: u32,
}
