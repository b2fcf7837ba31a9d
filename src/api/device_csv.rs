//! Converts an uploaded CSV file to validated devices. Messages never quote a credential.

use std::collections::HashMap;

use rookery_engine::domain::credential::check_password;
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id;
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::name::{check_description, check_name};
use rookery_engine::input::document::{self, NoDocument, TextEncoding};
use rookery_engine::input::table::{
    self, DeviceRow, DeviceTable, Field, LineMessage, NoHeader, TableOptions,
};
use rookery_engine::verify::certificate::parse_pem;
use rookery_proto::rookery::devices::v1 as pb;

/// The only method whose requests may exceed the API's size limit.
pub const PARSE_PATH: &str = "/rookery.devices.v1.ImportService/ParseCsv";

/// Fits the largest file as Base64 in JSON.
pub const REQUEST_BYTES_MAX: usize = FILE_BYTES_MAX.div_ceil(3) * 4 + 1024;

const FILE_BYTES_MAX: usize = 16 * 1024 * 1024;
const DEVICES_MAX: usize = 10_000;
/// Leaves room for repeated headers and totals.
const RECORDS_MAX: usize = 2 * DEVICES_MAX;
const CELLS_MAX: usize = 100 * DEVICES_MAX;
/// Limits the label keys and aliases in a response, which repeats them for every device.
const KEY_BYTES_MAX: usize = FILE_BYTES_MAX;

/// The console calls the ID a username, and its file of generated passwords has the column `login`.
const USERNAME_COLUMNS: [&str; 3] = ["username", "user name", "login"];

/// Accepts the fields of `DeviceService.Create`. In particular, a cell never names a file on the server.
const OPTIONS: TableOptions<'static> = TableOptions {
    mapping: &[],
    accept: |field| match field {
        Field::Password | Field::CertificatePem => Some(field),
        Field::CreatedAt => None,
        _ => (!field.is_credential()).then_some(field),
    },
    has_many_credentials: false,
};

/// Returns either all devices of a file or its errors.
pub fn parse(content: &[u8], encoding: Option<TextEncoding>) -> pb::ParseCsvResponse {
    read(content, encoding)
        .unwrap_or_else(|error| pb::ParseCsvResponse { errors: messages(vec![error]), ..Default::default() })
}

fn read(content: &[u8], encoding: Option<TextEncoding>) -> Result<pb::ParseCsvResponse, LineMessage> {
    let too_large = |what: &str| (0, format!("the file has {what}; split it, or use rookery import csv"));
    let empty = || (0, "the file needs a header row and at least one device".to_owned());
    if content.len() > FILE_BYTES_MAX {
        return Err(too_large(&format!("more than {FILE_BYTES_MAX} bytes")));
    }
    let text = document::decode(content.to_vec().into(), encoding).map_err(|error| match error {
        NoDocument::NotUtf8 { line } => (line, "is not UTF-8 text; select the file's encoding".to_owned()),
        error => (0, format!("the file {error}")),
    })?;
    let table = read_table(&text).map_err(|error| match error {
        NoHeader::Empty => empty(),
        NoHeader::Broken(line, error) => (line, error.to_string()),
        NoHeader::Unknown(line, _) => (line, "no column is called name or id".to_owned()),
    })?;
    if table.is_truncated || table.rows.len() > DEVICES_MAX {
        return Err(too_large(&format!("more than {DEVICES_MAX} devices or {CELLS_MAX} values")));
    }
    let key_bytes = table.rows.iter().flat_map(|row| table.cells(row)).map(|(field, _)| match field {
        Field::Label(key) | Field::Alias(key) => key.len(),
        _ => 0,
    });
    if key_bytes.sum::<usize>() > KEY_BYTES_MAX {
        return Err(too_large(&format!("more than {KEY_BYTES_MAX} bytes of label keys and aliases")));
    }
    if table.rows.is_empty() && table.errors.is_empty() {
        return Err(empty());
    }
    Ok(response(table))
}

/// Without a column `id`, one of [`USERNAME_COLUMNS`] holds the IDs.
fn read_table(text: &str) -> Result<DeviceTable<'_>, NoHeader> {
    let is_username = |name: &&String| USERNAME_COLUMNS.iter().any(|it| name.eq_ignore_ascii_case(it));
    let table = table::read_up_to(text, &OPTIONS, RECORDS_MAX, CELLS_MAX);
    let username = match &table {
        Ok(table) if table.columns.iter().any(|it| it.fields.contains(&Field::Id)) => None,
        Ok(table) => table.columns.iter().map(|it| &it.name).find(is_username).cloned(),
        Err(NoHeader::Unknown(_, cells)) => cells.iter().find(is_username).cloned(),
        Err(_) => None,
    };
    let Some(username) = username else { return table };
    drop(table);
    let mapping = [(Field::Id, username)];
    table::read_up_to(text, &TableOptions { mapping: &mapping, ..OPTIONS }, RECORDS_MAX, CELLS_MAX)
}

fn response(table: DeviceTable<'_>) -> pb::ParseCsvResponse {
    let devices: Vec<_> = table.rows.iter().map(|row| device(&table, row)).collect();
    let restricting = table.unread_restrictions();
    let (mut errors, mut warnings, mut first_lines) = (table.errors, table.notes, HashMap::new());
    errors.extend(restricting);
    for device in &devices {
        let line = device.line as usize;
        errors.extend(violations(device).into_iter().map(|text| (line, text)));
        for (field, value) in [("id", &device.id), ("name", &device.name)] {
            let first = *first_lines.entry((field, value)).or_insert(line);
            if first != line && !value.is_empty() {
                errors.push((line, format!("the device on line {first} has the same {field}")));
            }
        }
        if device.password != device.password.trim() {
            warnings.push((line, "the password begins or ends with a space, which is kept".to_owned()));
        }
    }
    let unused = table.columns.into_iter().zip(1_usize..).filter(|(column, _)| column.fields.is_empty());
    let skipped = unused.filter_map(|(column, number)| match column.name.is_empty() {
        true => column.first_line.map(|_| format!("#{number}")),
        false => Some(column.name),
    });
    pb::ParseCsvResponse {
        devices: if errors.is_empty() { devices } else { Vec::new() },
        errors: messages(errors),
        warnings: messages(warnings),
        skipped_columns: skipped.collect(),
        ..Default::default()
    }
}

fn device<'a>(table: &DeviceTable<'a>, row: &DeviceRow<'a>) -> pb::CsvDevice {
    let mut device =
        pb::CsvDevice { line: row.line as u32, disabled: table.is_disabled(row), ..Default::default() };
    for (field, cell) in table.cells(row) {
        let value = match field {
            Field::Id => &mut device.id,
            Field::Name => &mut device.name,
            Field::Description => &mut device.description,
            Field::Type => &mut device.r#type,
            Field::Label(key) => device.labels.entry(key.clone()).or_default(),
            Field::Alias(alias) => device.topic_aliases.entry(alias.clone()).or_default(),
            Field::Password => &mut device.password,
            Field::CertificatePem => &mut device.certificate_pem,
            _ => continue,
        };
        value.push_str(without_formula_guard(cell));
    }
    device.certificate_pem = device.certificate_pem.replace("\\n", "\n");
    device
}

/// Removes the apostrophe that the console's export puts before text that a spreadsheet would run as a formula.
fn without_formula_guard(cell: &str) -> &str {
    let is_formula = cell.trim_start_matches('\'').starts_with(['=', '+', '-', '@', '\t', '\r']);
    cell.strip_prefix('\'').filter(|_| is_formula).unwrap_or(cell)
}

fn violations(device: &pb::CsvDevice) -> Vec<String> {
    let pb::CsvDevice { id, name, password, certificate_pem: pem, .. } = device;
    let checks = [
        (id.is_empty() && name.is_empty()).then(|| "the device has neither a name nor an ID".to_owned()),
        id::check(id).err().filter(|_| !id.is_empty()).map(|error| format!("id {error}")),
        check_name(name).err().map(|error| format!("name {error}")),
        check_description(&device.description).err().map(|error| format!("description {error}")),
        DeviceType::parse_optional(&device.r#type).err().map(|error| format!("device.type {error}")),
        Labels::parse(&device.labels).err().map(|error| format!("labels: {error}")),
        check_password(password)
            .err()
            .filter(|_| !password.is_empty())
            .map(|error| format!("password {error}")),
        parse_pem(pem).err().filter(|_| !pem.is_empty()).map(|error| error.to_string()),
    ];
    checks.into_iter().flatten().collect()
}

fn messages(mut messages: Vec<LineMessage>) -> Vec<pb::CsvMessage> {
    messages.sort_by_key(|(line, _)| *line);
    messages.into_iter().map(|(line, text)| pb::CsvMessage { line: line as u32, text }).collect()
}
