//! `rookery import csv`: a table with a device in each line. [`columns`] finds out what its columns are.

mod columns;

use std::collections::HashMap;
use std::path::Path;
use std::thread;

use rookery_engine::domain::credential::PASSWORD_BYTES_MAX;
use rookery_engine::domain::name::check_description;
use rookery_engine::input::file;
use rookery_engine::verify::certificate::parse_pem;
use rookery_engine::verify::hash::{HashCost, Hasher};
use rookery_engine::verify::stored::StoredHash;
use zeroize::Zeroizing;

use self::columns::{Field, Mapping, Table};
use super::files::FILE_BYTES_MAX;
use super::fleet::{ImportedCertificate, ImportedDevice, ImportedFleet, ImportedPassword};
use super::labels::{self, Changed};
use super::mistakes::{FileLine, ImportMistakes};
use super::names::NameMapper;
use super::registry_of;
use super::report::{ImportReport, code};
use crate::arguments::import::CsvArguments;
use crate::error::CliError;

/// The devices of a table, and the report on them.
///
/// # Errors
/// [`CliError`] with all mistakes of the table.
pub fn import(arguments: &CsvArguments) -> Result<(ImportedFleet, ImportReport), CliError> {
    let mapping = Mapping::parse(&arguments.map)?;
    let mut registry = registry_of(&arguments.registry)?;
    let mut report = ImportReport::new("a table");
    let path = file::expand(&arguments.file);
    let text = file::long_text(&path, FILE_BYTES_MAX).map_err(CliError::reading(&path))?;
    let location = FileLine::file(path.display().to_string());
    let mut mistakes = ImportMistakes::default();
    let Some(table) = columns::read(&text, &mapping, &location, &mut mistakes) else {
        mistakes.check()?;
        return Err(CliError::NotDone(format!("{location} has no table in it")));
    };
    let mut reader = RowReader {
        folder: path.parent().unwrap_or(Path::new("")),
        ids: names(&table, &Field::Id),
        names: names(&table, &Field::Name),
        changed: Changed::new(),
        passwords: Vec::new(),
        mistakes: &mut mistakes,
    };
    for (line, record) in &table.rows {
        let cells =
            table.columns.iter().zip(record).filter_map(|(field, cell)| Some((field.as_ref()?, cell)));
        let device = reader.device(&location.at(*line), cells, registry.devices.len());
        registry.devices.push(device);
    }
    check_unique(&registry.devices, &table, &location, reader.mistakes);
    reader.report(&table, &mut report);
    let passwords = reader.passwords;
    mistakes.check()?;
    for (device, hash) in hashed(&passwords)? {
        registry.devices[device].passwords.push(ImportedPassword::Hash(hash));
    }
    Ok((ImportedFleet { registries: vec![registry], brokers: Vec::new() }, report))
}

fn names(table: &Table, field: &Field) -> NameMapper {
    let column = table.columns.iter().position(|column| column.as_ref() == Some(field));
    let cells = table.rows.iter().filter_map(|(_, record)| record.get(column?));
    NameMapper::among(cells.map(str::trim))
}

/// What is known while lines become devices.
struct RowReader<'a> {
    /// Where the table is: files that it names are looked for from there.
    folder: &'a Path,
    ids: NameMapper,
    names: NameMapper,
    changed: Changed,
    /// Passwords with the number of their device.
    passwords: Vec<(usize, Zeroizing<String>)>,
    mistakes: &'a mut ImportMistakes,
}

impl RowReader<'_> {
    fn device<'c>(
        &mut self,
        location: &FileLine,
        cells: impl Iterator<Item = (&'c Field, &'c str)>,
        number: usize,
    ) -> ImportedDevice {
        let mut device = ImportedDevice::default();
        for (field, cell) in cells.filter(|(_, cell)| !cell.trim().is_empty()) {
            let text = cell.trim();
            match field {
                Field::Id | Field::Name if is_shortened(text) => self.mistakes.add(
                    location,
                    format!("{text} is what a spreadsheet makes of a long number: give the column the format text, and enter it anew"),
                ),
                Field::Id => device.id = self.ids.form(text),
                Field::Name => device.name = self.names.form(text),
                Field::Description => match check_description(text) {
                    Ok(()) => text.clone_into(&mut device.description),
                    Err(error) => self.mistakes.add(location, format!("description {error}")),
                },
                Field::CreatedAt => text.clone_into(&mut device.created_at),
                Field::Label(key) => {
                    device.labels.insert(key.clone(), labels::value(key, text, &mut self.changed));
                }
                Field::Alias(alias) => {
                    device.topic_aliases.insert(alias.clone(), text.to_owned());
                }
                Field::CertificateFile | Field::CertificatePem | Field::CertificateSha256 => {
                    device.certificates.extend(self.certificate(location, field, text));
                }
                // Spaces may belong to it.
                Field::Password => self.password(location, number, Zeroizing::new(cell.to_owned())),
                Field::PasswordFile => match file::text(&self.folder.join(text)) {
                    Ok(password) => {
                        let password = Zeroizing::new(password.trim_end_matches(['\r', '\n']).to_owned());
                        self.password(location, number, password);
                    }
                    Err(error) => self.mistakes.add(location, format!("cannot read {text}: {error}")),
                },
                Field::PasswordHash => match StoredHash::parse(text) {
                    Ok(_) => device.passwords.push(ImportedPassword::Hash(text.to_owned())),
                    Err(error) => self.mistakes.add(location, format!("password_hash {error}")),
                },
            }
        }
        if device.id.is_empty() && device.name.is_empty() {
            self.mistakes.add(location, "the device has neither a name nor an id");
        }
        device
    }

    fn certificate(&mut self, location: &FileLine, field: &Field, text: &str) -> Option<ImportedCertificate> {
        if *field == Field::CertificateSha256 {
            let digits = text.replace([':', ' '], "").to_lowercase();
            if digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                return Some(ImportedCertificate::Sha256(digits));
            }
            self.mistakes.add(location, "certificate_sha256 must have 64 hex digits");
            return None;
        }
        let pem = match field {
            Field::CertificateFile => match file::certificates(&self.folder.join(text)) {
                Ok(pem) => pem,
                Err(error) => {
                    self.mistakes.add(location, format!("cannot use {text}: {error}"));
                    return None;
                }
            },
            _ => Zeroizing::new(text.replace("\\n", "\n")),
        };
        match parse_pem(&pem) {
            Ok((_, pem)) => {
                Some(ImportedCertificate::Pem { pem: pem.into_owned(), fingerprint: String::new() })
            }
            Err(error) => {
                self.mistakes.add(location, error);
                None
            }
        }
    }

    fn password(&mut self, location: &FileLine, device: usize, password: Zeroizing<String>) {
        match password.len() {
            1..=PASSWORD_BYTES_MAX => self.passwords.push((device, password)),
            bytes => {
                self.mistakes.add(
                    location,
                    format!("password must have 1 to {PASSWORD_BYTES_MAX} bytes (got {bytes})"),
                );
            }
        }
    }

    fn report(&self, table: &Table, report: &mut ImportReport) {
        report.missing(
            "Columns that were not taken",
            "Import again with `--map FIELD=COLUMN` if one of them matters, for example `--map label.site=COLUMN`.",
            table.others.iter().map(|name| code(name)).collect(),
        );
        for (changed, heading) in
            [(&self.ids, "Ids that had to change"), (&self.names, "Names that had to change")]
        {
            report.missing(
                heading,
                "Ids and names have letters, digits and characters of `._:@-`, at most 50. A device logs in with its id.",
                changed.changed.iter().map(|(text, form)| format!("{} is {}", code(text), code(form))).collect(),
            );
        }
        labels::report(&self.changed, report);
    }
}

/// Whether a text is a number as spreadsheets show long ones: `4,90E+12`.
fn is_shortened(text: &str) -> bool {
    let Some((number, exponent)) = text.split_once("E+") else { return false };
    let is_number = |text: &str| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || b",.".contains(&byte))
    };
    is_number(number) && number.contains([',', '.']) && is_number(exponent)
}

fn check_unique(
    devices: &[ImportedDevice],
    table: &Table,
    location: &FileLine,
    mistakes: &mut ImportMistakes,
) {
    let (mut ids, mut names) = (HashMap::new(), HashMap::new());
    for (device, (line, _)) in devices.iter().zip(&table.rows) {
        for (seen, text, word) in [(&mut ids, &device.id, "id"), (&mut names, &device.name, "name")] {
            if text.is_empty() {
                continue;
            }
            if let Some(first) = seen.insert(text, *line) {
                mistakes.add(
                    &location.at(*line),
                    format!("the device of line {first} has the {word} {text:?}, too"),
                );
            }
        }
    }
}

/// Hashes passwords on all cores: each takes some 20 ms, on purpose.
fn hashed(passwords: &[(usize, Zeroizing<String>)]) -> Result<Vec<(usize, String)>, CliError> {
    let failed = || CliError::NotDone("a password cannot be hashed on this machine".to_owned());
    let hasher = Hasher::new(HashCost::default()).map_err(|_| failed())?;
    let threads = thread::available_parallelism().map_or(1, usize::from);
    let parts = passwords.chunks(passwords.len().div_ceil(threads).max(1));
    let hash = |part: &[(usize, Zeroizing<String>)]| -> Option<Vec<(usize, String)>> {
        part.iter().map(|(device, password)| Some((*device, hasher.hash(password.as_bytes())?))).collect()
    };
    let hashed: Option<Vec<Vec<_>>> = thread::scope(|scope| {
        let threads: Vec<_> = parts.map(|part| scope.spawn(move || hash(part))).collect();
        threads.into_iter().map(|thread| thread.join().ok().flatten()).collect()
    });
    Ok(hashed.ok_or_else(failed)?.concat())
}

#[cfg(test)]
mod tests;
