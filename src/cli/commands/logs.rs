//! `rookery registry|device|broker logs`: the connection log, in the format of Yandex IoT Core.

use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::domain::plain_text;
use rookery_engine::domain::timestamp::Timestamp;
use serde_json::json;

use super::CommandContext;
use crate::arguments::Format;
use crate::arguments::logs::{LogsArguments, RecordLevel};
use crate::error::CliError;
use crate::output::table::seconds;
use crate::output::value::Value;
use crate::output::{json, print_object, terminal, write_while_read};
use crate::resource::{ResourceKind, entries};

const LOGS: &str = "rookery.admin.v1.ConnectionLogService";

/// Polling interval for `--follow`.
const FOLLOW_POLL: Duration = Duration::from_secs(1);

const SECOND_NS: u64 = 1_000_000_000;

impl CommandContext {
    /// Prints the connection log of one resource.
    pub(super) async fn logs(
        &mut self,
        kind: &'static ResourceKind,
        arguments: &LogsArguments,
    ) -> Result<(), CliError> {
        let entity = kind.id_allowing_stale(&mut self.client, &arguments.target.reference()).await?;
        let levels: Vec<_> = arguments.levels.iter().copied().map(RecordLevel::name).collect();
        let mut request = json!({ "entity_id": entity, "levels": levels, "limit": arguments.limit });
        for (field, flag, text) in
            [("since", "--since", &arguments.since), ("until", "--until", &arguments.until)]
        {
            if let Some(text) = text {
                request[field] = moment(flag, text)?.into();
            }
        }
        let fits = |record: &Value| {
            arguments.filter.as_ref().is_none_or(|part| record.text("message").contains(part.as_str()))
        };
        let mut records = self.records(request.clone()).await?;
        if !arguments.follow && self.format != Format::Text {
            records.retain(fits);
            return print_object(self.format, &Value::List(records));
        }
        let mut seen = Vec::new();
        loop {
            for record in records.iter().filter(|record| fits(record)) {
                if !write_while_read(&self.line(record))? {
                    return Ok(());
                }
            }
            if !arguments.follow {
                return Ok(());
            }
            // Records with the same timestamp as the last one are returned again.
            if let Some(last) = records.last() {
                request["since"] = last.text("at").into();
                seen = records;
            }
            tokio::time::sleep(FOLLOW_POLL).await;
            records = self.records(request.clone()).await?;
            records.retain(|record| !seen.contains(record));
        }
    }

    async fn records(&mut self, request: serde_json::Value) -> Result<Vec<Value>, CliError> {
        let answer = self.client.call(LOGS, "List", request).await?;
        self.note_silent_nodes(&Value::facts(&answer, self.format.spelling())?);
        entries(&answer, "records")
            .iter()
            .map(|record| Value::facts(record, self.format.spelling()))
            .collect()
    }

    /// One record as a line.
    fn line(&self, record: &Value) -> String {
        if self.format != Format::Text {
            return json::line(record);
        }
        // Scripts expect five spaces between time and message.
        let zone = if terminal::width().is_some() { " UTC " } else { "     " };
        format!("{}{zone}{}\n", seconds(record.text("at")), plain_text::one_line(record.text("message")))
    }
}

/// Converts a time, or an age such as `30m`, to a time for the API.
pub(super) fn moment(flag: &'static str, text: &str) -> Result<String, CliError> {
    let unit = |unit| match unit {
        's' => Some(1),
        'm' => Some(60),
        'h' => Some(3600),
        'd' => Some(24 * 3600),
        _ => None,
    };
    let last = text.chars().next_back();
    let seconds = last.and_then(unit).and_then(|seconds: u64| {
        let number: u64 = text[..text.len() - 1].parse().ok()?;
        number.checked_mul(seconds)?.checked_mul(SECOND_NS)
    });
    if let Some(ago) = seconds {
        let at = clock::now().nanoseconds.saturating_sub(ago);
        return Ok(Timestamp::from_nanoseconds(at).rfc3339());
    }
    let is_moment = text.len() >= 20 && text.as_bytes()[10] == b'T' && text.ends_with('Z');
    if is_moment && text.is_ascii() {
        return Ok(text.to_owned());
    }
    let rule =
        "must be a time such as 2026-11-26T10:00:00Z, or a duration such as 90s, 30m, 4h, 7d".to_owned();
    Err(CliError::Argument { flag, rule, value: text.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_times_or_durations() {
        assert_eq!(moment("--since", "2026-11-26T10:00:00Z").unwrap(), "2026-11-26T10:00:00Z");
        assert!(moment("--since", "1d").unwrap() < moment("--since", "1h").unwrap());
        for text in ["", "h", "1w", "-1h", "yesterday", "99999999999999999999d", "день"] {
            assert!(moment("--since", text).is_err(), "{text}");
        }
    }
}
