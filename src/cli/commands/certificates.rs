//! Lists client certificates with their subject, expiry and last use, for all owners or for one.

use prost_reflect::DynamicMessage;
use rookery_proto::rookery::devices::v1::CertificateSummary;
use serde_json::json;
use tonic::Code;

use super::CommandContext;
use super::listing::Listing;
use crate::arguments::Format;
use crate::arguments::credential::AllCertificatesCommand;
use crate::error::CliError;
use crate::output::table::{CREATED_AT, Column};
use crate::output::value::Value;
use crate::resource::{Pages, REGISTRY, ResourceKind, entries, typed};

pub(super) const CREDENTIALS: &str = "rookery.devices.v1.CredentialService";

const PAGE_MAX: u32 = 1000;

pub(super) const SUBJECT: Column = Column::new("SUBJECT", "subject").place(1);
pub(super) const EXPIRY: Column = Column::new("EXPIRES AT", "ends_time");
const FINGERPRINT: Column = Column::new("FINGERPRINT", "fingerprint").whole();
const ISSUER: Column = Column::new("ISSUER", "issuer").place(4);
const LAST_USED: Column = Column::new("LAST USED", "last_used_time").place(2);
const SERIAL_NUMBER: Column = Column::new("SERIAL NUMBER", "serial_number").whole().place(6);
const REVOKED: Column = Column::new("REVOKED", "revoked_mark");

const COLUMNS_OF_ALL: &[Column] = &[
    Column::new("OWNER", "owner"),
    SUBJECT.place(3),
    ISSUER,
    EXPIRY,
    LAST_USED,
    FINGERPRINT.place(5),
    SERIAL_NUMBER,
    REVOKED,
];

const COLUMNS_OF_ONE: &[Column] =
    &[FINGERPRINT, CREATED_AT.place(5), SUBJECT, ISSUER, EXPIRY, LAST_USED, SERIAL_NUMBER, REVOKED];

impl CommandContext {
    /// `rookery certificate list`
    pub async fn all_certificates(&mut self, command: &AllCertificatesCommand) -> Result<(), CliError> {
        let AllCertificatesCommand::List { expires_within, registry, limit } = command;
        let space_id = match registry.reference() {
            Some(reference) => REGISTRY.id_of(&mut self.client, &reference).await?,
            None => String::new(),
        };
        let request = json!({ "space_id": space_id, "ends_within_s": expires_within });
        let pages = Pages::of_service(CREDENTIALS, "ListCertificates", "certificates", request);
        let format = self.format;
        let listing = Listing::new(format, COLUMNS_OF_ALL, limit.limit).with_folders("space_id");
        listing.print(self, pages, |certificate| row_with_owner(certificate, format)).await
    }

    /// Whether the owner has connected with this certificate, and with none of its others. Only a warning depends on
    /// the result, so a failed lookup counts as false.
    pub(super) async fn is_only_used_certificate(&mut self, id: &str, fingerprint: &str) -> bool {
        let pages =
            Pages::of_service(CREDENTIALS, "ListCertificates", "certificates", json!({ "entity_id": id }));
        let (summaries, _) = pages.take(&mut self.client, u32::MAX, PAGE_MAX).await.unwrap_or_default();
        let summaries = summaries.iter().flat_map(typed::<CertificateSummary>);
        summaries.filter(|it| it.last_used_time.is_some()).map(|it| it.fingerprint).eq([fingerprint])
    }

    /// `certificate list` of a registry, device or broker: the Yandex API's fields, plus details and last use.
    pub(super) async fn certificates_of(&mut self, kind: &ResourceKind, id: &str) -> Result<(), CliError> {
        let spelling = self.format.spelling();
        let answer = self.client.call(kind.service, "ListCertificates", kind.by_id(id)).await?;
        let pages =
            Pages::of_service(CREDENTIALS, "ListCertificates", "certificates", json!({ "entity_id": id }));
        let summaries = match pages.take(&mut self.client, u32::MAX, PAGE_MAX).await {
            Ok((summaries, _)) => summaries,
            // Omit the details if the token lacks permission.
            Err(CliError::Refused { code: Code::PermissionDenied, .. }) => Vec::new(),
            Err(error) => return Err(error),
        };
        let summaries = summaries.iter().map(|summary| Value::facts(summary, spelling));
        let summaries = summaries.collect::<Result<Vec<_>, _>>()?;
        let mut rows = Vec::new();
        for certificate in entries(&answer, "certificates") {
            let mut row = Value::from_message(&certificate, spelling)?;
            let summary = summaries.iter().find(|it| it.text("fingerprint") == row.text("fingerprint"));
            for name in
                ["details", "last_used_time", "lastUsedTime", "serial_number", "serialNumber", "revoked"]
            {
                if let Some(value) = summary.and_then(|summary| summary.get(name)) {
                    row.push(name, value.clone());
                }
            }
            rows.push(if self.format == Format::Text { table_row(row) } else { row });
        }
        self.print_rows(COLUMNS_OF_ONE, rows)
    }
}

fn row_with_owner(certificate: &DynamicMessage, format: Format) -> Result<Value, CliError> {
    let mut row = Value::facts(certificate, format.spelling())?;
    if format != Format::Text {
        return Ok(row);
    }
    let name = Some(row.text("entity_name")).filter(|name| !name.is_empty());
    let owner = format!("{} {}", row.text("entity_type"), name.unwrap_or(row.text("entity_id")));
    row.push_text("owner", &owner);
    Ok(table_row(row))
}

/// Leaves the column REVOKED empty for a valid certificate, so that a terminal shows the column only when needed.
fn table_row(mut row: Value) -> Value {
    if matches!(row.get("revoked"), Some(Value::Bool(true))) {
        row.push_text("revoked_mark", "yes");
    }
    with_flat_details(row)
}

/// Copies the fields of `details` to the top level of the row, where table columns can read them.
pub(super) fn with_flat_details(mut row: Value) -> Value {
    if let Some(Value::Object(details)) = row.get("details").cloned() {
        details.into_iter().for_each(|(name, value)| row.push(&name, value));
    }
    row
}
