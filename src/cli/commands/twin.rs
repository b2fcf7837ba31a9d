//! `rookery twin`.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use prost_reflect::DynamicMessage;
use rookery_engine::clock;
use rookery_engine::domain::json_text;
use rookery_engine::input::document as text_file;
use rookery_proto::rookery::devices::v1::Twin;
use rookery_proto::rookery::fleet::v1::DeviceSummary;
use serde_json::json;

use super::CommandContext;
use crate::arguments::Format;
use crate::arguments::target::Reference;
use crate::arguments::twin::{SetTwin, TwinCommand};
use crate::error::CliError;
use crate::output::table::{self, Column};
use crate::output::value::Value;
use crate::output::{document, json, note, print_object, write};
use crate::period;
use crate::resource::{DEVICE, id_in, typed};

pub(super) const TWINS: &str = "rookery.devices.v1.TwinService";

/// No server takes a larger payload.
const FILE_BYTES_MAX: u64 = 16 * 1024 * 1024;

const COLUMNS: &[Column] =
    &[Column::new("KEY", "key"), Column::new("CONFIG", "config"), Column::new("STATE", "state")];

impl CommandContext {
    pub async fn twin(&mut self, command: &TwinCommand) -> Result<(), CliError> {
        let (device, part, method, mut request) = match command {
            TwinCommand::Get(twin) => (twin.device.as_str(), &twin.part, "Get", json!({})),
            TwinCommand::Resend(resend) => return self.resend_configs(resend).await,
            TwinCommand::Set(set) => {
                let (device, json) = set.positionals().unwrap_or_else(|error| error.exit());
                let config = config(set, json)?;
                if let Some(selection) = set.bulk.selection() {
                    let part = set.part.as_deref().unwrap_or_default();
                    let spec = json!({ "config": config, "part": part, "immediate": true });
                    return self.start_bulk_change("twin", selection, spec, set.bulk.dry_run, None).await;
                }
                let request =
                    json!({ "config": config, "replace": set.replace, "if_version": set.if_version });
                (device, &set.part, "Update", request)
            }
        };
        let device = DEVICE.find(&mut self.client, &Reference::Either(device.to_owned())).await?;
        request["device_id"] = json!(id_in(&device)?);
        request["part"] = json!(part.as_deref().unwrap_or_default());
        let answer = self.client.call(TWINS, method, request).await?;
        let twin: Twin = typed(&answer)?;
        if twin.unchanged {
            let flag = if twin.part.is_empty() { "" } else { " --part" };
            note(&format!(
                "note: the config is unchanged, so nothing was sent; `rookery twin resend{flag}` sends it again"
            ));
        }
        self.print_twin(&answer, &device).await
    }

    async fn print_twin(&mut self, answer: &DynamicMessage, device: &DynamicMessage) -> Result<(), CliError> {
        let mut twin = Value::facts_with_nulls(answer, self.format.spelling())?;
        for field in ["config", "state", "difference"] {
            twin.replace(field, document::parse(twin.text(field))?);
        }
        if self.format != Format::Text {
            return print_object(self.format, &twin);
        }
        let presence = self.summary_of(device).await.as_ref().and_then(presence);
        let state_error = Some(twin.text("state_error")).filter(|error| !error.is_empty());
        let unreadable = state_error.map(|error| format!("the reported state cannot be read: it {error}"));
        let verdict = [Some(agreement(&twin).to_owned()), unreadable, presence].into_iter().flatten();
        let verdict = verdict.collect::<Vec<_>>().join("; ");
        write(&format!("{}{verdict}\n", table::shown(COLUMNS, &rows(&twin))))
    }
}

/// Reads the config as raw JSON text, because parsing would round its numbers.
fn config(arguments: &SetTwin, json: Option<&str>) -> Result<String, CliError> {
    let encoding = arguments.text.encoding;
    let text = match (json, arguments.file.as_deref()) {
        (Some(text), _) if text != "-" => text.to_owned(),
        (_, Some(path)) if path != Path::new("-") => {
            text_file::read(path, FILE_BYTES_MAX, encoding).map_err(CliError::reading(path))?.to_string()
        }
        _ => text_file::read_stream(io::stdin(), FILE_BYTES_MAX, encoding)
            .map_err(|error| CliError::Stream { stream: "standard input", error })?
            .to_string(),
    };
    let rule = r#"the config must be a JSON object such as '{"interval": 30}'"#;
    match json_text::checked(&text) {
        Ok(config) if config.starts_with('{') => Ok(config.to_owned()),
        Ok(_) => Err(CliError::NotDone(rule.to_owned())),
        Err(error) => Err(CliError::NotDone(format!("{rule}: {error}"))),
    }
}

fn agreement(twin: &Value) -> &'static str {
    let has_no_config = twin.get("config") == Some(&Value::Null);
    match twin.get("in_sync") {
        _ if has_no_config && twin.number("config_version") == Some(0) => "no config",
        _ if has_no_config => "the config is not a JSON object",
        Some(Value::Bool(true)) => "in sync",
        _ => "not in sync",
    }
}

fn presence(device: &DeviceSummary) -> Option<String> {
    let now_s = clock::system_time().duration_since(std::time::UNIX_EPOCH).ok()?.as_secs();
    match device.since {
        _ if device.presence_unknown => None,
        _ if device.disabled => Some("disabled".to_owned()),
        _ if device.online => Some("online".to_owned()),
        Some(since) => {
            let offline_s = now_s.saturating_sub(since.seconds.try_into().ok()?);
            Some(format!("offline for {}", period::roughly(offline_s)))
        }
        None => Some("offline".to_owned()),
    }
}

/// One row for each leaf key of the config or state, sorted by path.
fn rows(twin: &Value) -> Vec<Value> {
    let mut rows = BTreeMap::new();
    for side in ["config", "state"] {
        if let Some(Value::Object(fields)) = twin.get(side) {
            add_rows(&mut rows, side, "", fields);
        }
    }
    rows.into_values().collect()
}

fn add_rows(rows: &mut BTreeMap<String, Value>, side: &str, prefix: &str, fields: &[(String, Value)]) {
    for (key, value) in fields {
        // Quote keys with dots, to distinguish them from nested keys.
        let needs_quotes = key.is_empty() || key.contains(['.', '"']);
        let path = if needs_quotes { format!("{prefix}{}", json!(key)) } else { format!("{prefix}{key}") };
        match value {
            Value::Object(inner) if !inner.is_empty() => add_rows(rows, side, &format!("{path}."), inner),
            // As JSON, so that 30 and "30", which differ, do not look the same.
            _ => rows
                .entry(path.clone())
                .or_insert_with(|| Value::Object(vec![("key".to_owned(), Value::Text(path))]))
                .push_text(side, json::line(value).trim_end()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_keys_are_paths_and_values_are_json() {
        let twin = r#"{"config":{"a":{"b":30},"a.b":[1.0]},"state":{"a":{"b":"30"},"c":{}}}"#;
        let rows = rows(&document::parse(twin).unwrap());
        let cells: Vec<_> =
            rows.iter().map(|row| ["key", "config", "state"].map(|it| row.text(it))).collect();
        assert_eq!(cells, [["\"a.b\"", "[1.0]", ""], ["a.b", "30", "\"30\""], ["c", "", "{}"]]);
    }
}
