//! `rookery audit`.

use serde_json::json;
use tonic::Code;

use super::CommandContext;
use super::logs::moment;
use crate::arguments::Format;
use crate::arguments::audit::AuditArguments;
use crate::error::{CliError, code_name};
use crate::output::table::{self, Column};
use crate::output::value::Value;
use crate::output::{print_object, remark, write};
use crate::resource::entries;

const AUDIT_SERVICE: &str = "rookery.admin.v1.AuditService";

const COLUMNS: &[Column] = &[
    Column::new("TIME", "at"),
    Column::new("WHO", "who"),
    Column::new("WHAT", "what"),
    Column::new("RESOURCE", "resource_id").whole().place(1),
    Column::new("RESULT", "result").place(2),
    Column::new("NAME", "resource_name").place(3),
    Column::new("DETAIL", "detail").only_if(|row| !row.text("detail").is_empty()).place(3),
    Column::new("ADDRESS", "address").place(3),
    Column::new("FOLDER", "folder_id").place(4),
    Column::new("NODE", "node").place(5),
];

impl CommandContext {
    /// Prints the audit log, newest record first.
    pub async fn audit(&mut self, arguments: &AuditArguments) -> Result<(), CliError> {
        let mut request = json!({ "limit": arguments.limit, "without_reads": !arguments.reads });
        for (field, flag, text) in
            [("since", "--since", &arguments.since), ("until", "--until", &arguments.until)]
        {
            if let Some(text) = text {
                request[field] = moment(flag, text)?.into();
            }
        }
        for (field, text) in [
            ("subject_id", &arguments.subject),
            ("resource_id", &arguments.resource),
            ("request_id", &arguments.request_id),
        ] {
            request[field] = text.as_deref().unwrap_or_default().into();
        }
        let answer = self.client.call(AUDIT_SERVICE, "List", request).await?;
        self.note_silent_nodes(&Value::facts(&answer, self.format.spelling())?);
        let records = entries(&answer, "records");
        let records = records.iter().map(|record| Value::facts(record, self.format.spelling()));
        let records = records.collect::<Result<Vec<_>, _>>()?;
        if self.format == Format::Text && records.len() >= arguments.limit as usize {
            remark("there may be earlier records: list them with a higher --limit, or with --until");
        }
        match self.format {
            Format::Text => write(&table::shown(COLUMNS, &records.into_iter().map(row).collect::<Vec<_>>())),
            _ => print_object(self.format, &Value::List(records)),
        }
    }
}

/// Adds the WHO, WHAT and RESULT cells to an audit record.
fn row(mut record: Value) -> Value {
    let who = match record.text("subject_name") {
        "" => record.text("subject_id"),
        name => name,
    };
    let who = if who.is_empty() { "unknown" } else { who }.to_owned();
    // Strip the package from the event type: `CreateDevice`, `TokenService.Create`.
    let event_type = record.text("event_type");
    let own = event_type.strip_prefix("rookery.audit.");
    let what = own.or_else(|| event_type.rsplit('.').next()).unwrap_or_default().to_owned();
    let code = match record.get("code") {
        Some(Value::Number(code)) => {
            code.as_i64().and_then(|code| i32::try_from(code).ok()).unwrap_or_default()
        }
        _ => 0,
    };
    let result = match code {
        0 => "done".to_owned(),
        code => format!("{}: {}", code_name(Code::from_i32(code)), record.text("error")),
    };
    record.push_text("who", &who);
    record.push_text("what", &what);
    record.push_text("result", &result);
    record
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_says_who_did_what_and_how_it_ended() {
        let row = |json: &str| row(serde_json::from_str(json).unwrap());
        let made = row(r#"{"event_type":"yandex.cloud.audit.iot.devices.CreateDevice","subject_id":"t1",
            "subject_name":"contractor","code":0}"#);
        assert_eq!(
            [made.text("who"), made.text("what"), made.text("result")],
            ["contractor", "CreateDevice", "done"]
        );
        let refused = row(
            r#"{"event_type":"rookery.audit.TokenService.Create","subject_id":"","code":16,"error":"no token"}"#,
        );
        assert_eq!(
            [refused.text("who"), refused.text("what"), refused.text("result")],
            ["unknown", "TokenService.Create", "UNAUTHENTICATED: no token"]
        );
    }
}
