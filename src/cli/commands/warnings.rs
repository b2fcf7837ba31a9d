//! The warnings in `rookery status`: conditions that harm some clients without making the cluster unhealthy.

use rookery_engine::domain::plain_text::one_line;
use rookery_proto::rookery::fleet::v1 as pb;
use serde_json::json;

use super::CommandContext;
use super::presence::STATUS;
use crate::arguments::Format;
use crate::error::CliError;
use crate::output::value::Value;
use crate::output::{counted, print_facts, write};
use crate::resource::{entries, typed};

/// The most cases of one kind that the server lists.
const CASES_MAX: u32 = 1000;

/// The one kind of warning that makes the cluster unhealthy: no quota explains it, and only an operator can end it.
const PUBLISHERS_REJECTED: &str = "publishers_rejected";

/// The server's warnings, as the status summary needs them.
#[derive(Default)]
pub(super) struct WarningReport {
    pub(super) warnings: Vec<pb::Warning>,
    /// The same warnings for JSON and YAML.
    pub(super) details: Vec<Value>,
    /// Conditions that may be intended, which `--strict` ignores.
    pub(super) notices: Vec<pb::Warning>,
    /// The same notices for JSON and YAML.
    pub(super) notice_details: Vec<Value>,
    /// Why some warnings may be missing.
    pub(super) gap: Option<String>,
}

impl WarningReport {
    /// The warnings that count as problems of the cluster.
    pub(super) fn problems(&self) -> impl Iterator<Item = String> {
        self.warnings.iter().filter(|warning| warning.kind == PUBLISHERS_REJECTED).map(headline)
    }
}

impl CommandContext {
    /// A failed call is only a gap in the report, which fails `--strict`.
    pub(super) async fn warning_report(&mut self) -> Result<WarningReport, CliError> {
        let answer = match self.client.call(STATUS, "ListWarnings", json!({})).await {
            Ok(answer) => answer,
            Err(error) => {
                let gap = format!("cannot list warnings: {error}");
                return Ok(WarningReport { gap: Some(gap), ..WarningReport::default() });
            }
        };
        let list: pb::ListWarningsResponse = typed(&answer)?;
        let details = |field| -> Result<Vec<_>, _> {
            entries(&answer, field).iter().map(|entry| Value::facts(entry, self.format.spelling())).collect()
        };
        Ok(WarningReport {
            gap: gap(&list),
            warnings: list.warnings,
            details: details("warnings")?,
            notices: list.notices,
            notice_details: details("notices")?,
        })
    }

    /// `status --warnings`
    pub(super) async fn list_warnings(&mut self, is_strict: bool) -> Result<(), CliError> {
        let answer = self.client.call(STATUS, "ListWarnings", json!({ "limit": CASES_MAX })).await?;
        let list: pb::ListWarningsResponse = typed(&answer)?;
        match self.format {
            Format::Text => write(&listing(&list))?,
            format => print_facts(format, &answer)?,
        }
        if is_strict { strict_verdict(list.warnings.len(), gap(&list)) } else { Ok(()) }
    }
}

/// Fails if there are warnings, or if there may be some that could not be collected.
pub(super) fn strict_verdict(warnings: usize, gap: Option<String>) -> Result<(), CliError> {
    let reason = (warnings > 0).then(|| counted(warnings as u64, "warning")).or(gap);
    reason.map_or(Ok(()), |reason| Err(CliError::NotDone(format!("--strict: {reason}"))))
}

/// Summarizes a warning and its worst case in one line.
pub(super) fn headline(warning: &pb::Warning) -> String {
    let worst = warning.cases.first().map(describe).unwrap_or_default();
    match warning.total {
        1 => format!("{}: {worst}", warning.summary),
        total => format!("{} ({total}), such as {worst}", warning.summary),
    }
}

fn describe(case: &pb::WarningCase) -> String {
    match [&case.subject, &case.node].into_iter().find(|text| !text.is_empty()) {
        Some(who) => format!("{who}: {}", case.detail),
        None => case.detail.clone(),
    }
}

fn gap(list: &pb::ListWarningsResponse) -> Option<String> {
    let mut silent = list.silent_nodes.clone();
    if !list.silent_partitions.is_empty() {
        silent.push(counted(list.silent_partitions.len() as u64, "partition"));
    }
    (!silent.is_empty()).then(|| format!("warnings are missing from {}", silent.join(", ")))
}

fn listing(list: &pb::ListWarningsResponse) -> String {
    let mut lines = Vec::new();
    if list.warnings.is_empty() && gap(list).is_none() {
        lines.push("no warnings".to_owned());
    }
    let notices = list.notices.iter().map(|notice| ("notice: ", notice));
    for (prefix, warning) in list.warnings.iter().map(|warning| ("", warning)).chain(notices) {
        lines.push(format!("{prefix}{} ({})", warning.summary, warning.total));
        for case in &warning.cases {
            let ids = [("ID", &case.entity_id), ("session", &case.session_id), ("node", &case.node)];
            let ids: Vec<_> = ids
                .iter()
                .filter(|(_, id)| !id.is_empty())
                .map(|(label, id)| format!("{label} {id}"))
                .collect();
            let ids = if ids.is_empty() { String::new() } else { format!(" [{}]", ids.join(", ")) };
            lines.push(format!("  {}{ids}", describe(case)));
        }
        if let Some(more @ 1..) = warning.total.checked_sub(warning.cases.len() as u64) {
            lines.push(format!("  and {more} more"));
        }
        lines.push(format!("  fix: {}", warning.advice));
    }
    lines.extend(gap(list));
    lines.iter().map(|line| one_line(line).into_owned() + "\n").collect()
}
