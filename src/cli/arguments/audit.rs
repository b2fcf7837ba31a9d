//! `rookery audit`.

use clap::Args;

/// Who changed what, or was refused
#[derive(Args, Clone, Debug)]
#[command(after_help = "Example:\n  rookery audit --since 1d --subject contractor")]
pub struct AuditArguments {
    /// Not before: a time such as 2026-11-26T10:00:00Z, or an age, such as 90s, 30m, 4h, 7d
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Before, in the same form
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Name or id of the token that called, also if it was revoked
    #[arg(long, value_name = "NAME|ID")]
    pub subject: Option<String>,
    /// Name or id of the registry, device, broker or other resource, also if it was deleted
    #[arg(long, value_name = "NAME|ID")]
    pub resource: Option<String>,
    /// Id of one call: the header x-request-id of its answer
    #[arg(long, value_name = "ID")]
    pub request_id: Option<String>,
    /// Show this many of the newest records
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub limit: u32,
}
