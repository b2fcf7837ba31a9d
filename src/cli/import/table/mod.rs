//! `rookery import csv`: imports one device per table row. [`columns`] selects the columns, and [`hash_column`]
//! reads the password hashes of EMQX.

mod columns;
mod hash_column;

use std::collections::HashMap;
use std::path::Path;

use rookery_engine::domain::name::check_description;
use rookery_engine::input::file;
use rookery_engine::input::table::{DeviceTable, Field};
use rookery_engine::verify::certificate::parse_pem;
use rookery_engine::verify::stored::StoredHashError;
use zeroize::Zeroizing;

use self::columns::Mapping;
use self::hash_column::{HashCell, HashCellError, HashColumn};
use super::errors::{FileLine, ImportErrors};
use super::fleet::{ImportedCertificate, ImportedDevice, ImportedFleet, ImportedPassword};
use super::hashes::{self, UnusableHash};
use super::hashing::{self, UnprotectedPassword};
use super::labels::{self, Changed};
use super::names::NameMapper;
use super::report::{ImportReport, code, codes};
use super::values::is_time;
use super::{SHARED_USERNAMES, registry_of, settings};
use crate::arguments::import::{CsvArguments, WiderAccess};
use crate::error::CliError;
use crate::large_file::{self, FileLayout};

/// MQTT's maximum password length. The stricter limit for new passwords does not apply to imported ones.
const PASSWORD_BYTES_MAX: usize = u16::MAX as usize;

/// Converts a table to a fleet and an import report.
///
/// # Errors
/// [`CliError`] listing all errors in the table.
pub fn import(arguments: &CsvArguments) -> Result<(ImportedFleet, ImportReport), CliError> {
    let mapping = Mapping::parse(&arguments.map, arguments.hash_algorithm.is_some())?;
    let mut registry = registry_of(&arguments.registry)?;
    let mut report = ImportReport::new("a table");
    let path = file::expand(&arguments.file);
    let text = large_file::read(&path, FileLayout::Table, arguments.text.encoding)
        .map_err(CliError::reading(&path))?;
    let location = FileLine::file(path.display().to_string());
    let mut errors = ImportErrors::default();
    let Some(table) = columns::read(&text, &mapping, &location, &mut errors) else {
        errors.check()?;
        return Err(CliError::NotDone(format!("{location} has no table in it")));
    };
    let hash_column = HashColumn::of(arguments, &table)
        .map_err(|error| CliError::NotDone(format!("{location}: {error}")))?;
    let mut reader = RowReader {
        hash_column,
        needs_hash_algorithm: false,
        folder: path.parent().unwrap_or(Path::new("")),
        ids: names(&table, &Field::Id),
        names: names(&table, &Field::Name),
        changed: Changed::new(),
        passwords: Vec::new(),
        foreign_hashes: Vec::new(),
        spaced_passwords: Vec::new(),
        unknown_times: Vec::new(),
        has_go_auth_hash: false,
        errors: &mut errors,
    };
    for row in &table.rows {
        let cells: Vec<_> = table.cells(row).collect();
        let device = reader.device(&location.at(row.line as u64), &cells, registry.devices.len());
        registry.devices.push(ImportedDevice { is_disabled: table.is_disabled(row), ..device });
    }
    check_unique(&registry.devices, &table, &location, reader.errors);
    reader.report(&table, &mut report);
    settings::report_table_settings(&registry.space, &mut report);
    report.step(SHARED_USERNAMES);
    let passwords = reader.passwords;
    errors.check()?;
    hashing::add_passwords(&mut registry.devices, &passwords, &arguments.destination, &mut report)?;
    report_generated_usernames(&registry.devices, &mut report);
    Ok((ImportedFleet { registries: vec![registry], brokers: Vec::new() }, report))
}

/// A row with a password usually describes a client that already has a username.
fn report_generated_usernames(devices: &[ImportedDevice], report: &mut ImportReport) {
    let affected = devices.iter().filter(|device| device.id.is_empty() && !device.passwords.is_empty());
    report.warning(
        "Devices with a password but no ID",
        "The ID is the MQTT username. A new device gets a generated one, which cannot be changed. To keep your \
         usernames, import again with `--map id=COLUMN --overwrite` before you apply the files.",
        affected.map(|device| code(&device.name)).collect(),
    );
}

fn names(table: &DeviceTable<'_>, field: &Field) -> NameMapper {
    let cells = table.rows.iter().flat_map(|row| table.cells(row));
    NameMapper::among(cells.filter(|(other, _)| *other == field).map(|(_, cell)| cell))
}

/// State for converting rows to devices.
struct RowReader<'a> {
    /// The table's directory, against which file paths in cells are resolved.
    folder: &'a Path,
    ids: NameMapper,
    names: NameMapper,
    changed: Changed,
    hash_column: Option<HashColumn>,
    /// Whether a hash was skipped that `--hash-algorithm` could import.
    needs_hash_algorithm: bool,
    /// The passwords that are yet to be hashed, each with its device's index.
    passwords: Vec<(usize, UnprotectedPassword)>,
    /// This list and the next two collect entries for the report.
    foreign_hashes: Vec<String>,
    spaced_passwords: Vec<String>,
    unknown_times: Vec<String>,
    has_go_auth_hash: bool,
    errors: &'a mut ImportErrors,
}

impl RowReader<'_> {
    fn device(&mut self, location: &FileLine, cells: &[(&Field, &str)], number: usize) -> ImportedDevice {
        let mut device = ImportedDevice::default();
        let (line, mut hash_error) = (location.line, None);
        for &(field, text) in cells {
            match field {
                Field::Id => device.id = self.ids.form(text),
                Field::Name => device.name = self.names.form(text),
                Field::Description => match check_description(text) {
                    Ok(()) => text.clone_into(&mut device.description),
                    Err(error) => self.errors.add(location, format!("description {error}")),
                },
                Field::Type if text == "device" => {}
                // Importing an application as a device would give it the permissions of the devices.
                Field::Type => self.errors.add(
                    location,
                    "device.type must be device; list users and services in a fleet file's devices_from instead",
                ),
                Field::CreatedAt if is_time(text) => text.clone_into(&mut device.created_at),
                Field::CreatedAt => self.unknown_times.push(format!("line {line}: {}", code(text))),
                Field::Label(key) => {
                    device.labels.insert(key.clone(), labels::value(key, text, &mut self.changed));
                }
                Field::Alias(alias) => {
                    device.topic_aliases.insert(alias.clone(), text.to_owned());
                }
                Field::CertificateFile | Field::CertificatePem | Field::CertificateSha256 => {
                    device.certificates.extend(self.certificate(location, field, text));
                }
                Field::Password => {
                    self.spaced_passwords.extend((text != text.trim()).then(|| format!("line {line}")));
                    self.password(location, number, Zeroizing::new(text.to_owned()));
                }
                Field::PasswordFile => match file::text(&self.folder.join(text)) {
                    Ok(password) => {
                        let password = Zeroizing::new(password.trim_end_matches(['\r', '\n']).to_owned());
                        self.password(location, number, password);
                    }
                    Err(error) => self.errors.add(location, format!("cannot read {text}: {error}")),
                },
                Field::PasswordHash if let Some(column) = self.hash_column => {
                    let salt = cells.iter().find(|(field, _)| **field == Field::Salt).map_or("", |(_, it)| it);
                    match column.read(text, salt) {
                        Ok(HashCell::Slow(hash)) => device.passwords.push(ImportedPassword::Hash(hash)),
                        Ok(HashCell::OneRound(hash)) => self.passwords.push((number, UnprotectedPassword::OneRound(hash))),
                        Err(HashCellError::Stored(error @ StoredHashError::BcryptCost { .. })) => hash_error = Some(error.into()),
                        Err(error) => self.errors.add(location, format!("password_hash {error}")),
                    }
                }
                Field::PasswordHash => match hashes::convert(text) {
                    Ok(hash) => {
                        self.has_go_auth_hash |= hashes::is_of_go_auth(text);
                        device.passwords.push(ImportedPassword::Hash(hash));
                    }
                    Err(error @ UnusableHash::Stored(StoredHashError::Damaged)) => {
                        self.errors.add(location, format!("password_hash {error}"));
                    }
                    Err(error) => {
                        self.needs_hash_algorithm |= hash_column::needs_algorithm(text);
                        hash_error = Some(error);
                    }
                },
                // Read together with the hash, or for the whole row.
                Field::Salt | Field::Enabled | Field::Disabled => {}
                // `columns` filters these fields out.
                Field::CertificateFingerprint | Field::PasswordEnv | Field::PasswordGenerate => {}
            }
        }
        self.foreign_hashes
            .extend(hash_error.map(|error| format!("{}, line {line}: {error}", codes(device.title()))));
        if device.id.is_empty() && device.name.is_empty() {
            self.errors.add(location, "the device has neither a name nor an ID");
        }
        device
    }

    fn certificate(&mut self, location: &FileLine, field: &Field, text: &str) -> Option<ImportedCertificate> {
        if *field == Field::CertificateSha256 {
            let digits = text.replace([':', ' '], "").to_lowercase();
            if digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
                return Some(ImportedCertificate::Sha256(digits));
            }
            self.errors.add(location, "certificate_sha256 must have 64 hex digits");
            return None;
        }
        let pem = match field {
            Field::CertificateFile => match file::certificates(&self.folder.join(text)) {
                Ok(pem) => pem,
                Err(error) => {
                    self.errors.add(location, format!("cannot use {text}: {error}"));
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
                self.errors.add(location, error);
                None
            }
        }
    }

    fn password(&mut self, location: &FileLine, device: usize, password: Zeroizing<String>) {
        match password.len() {
            1..=PASSWORD_BYTES_MAX => self.passwords.push((device, UnprotectedPassword::Clear(password))),
            bytes => {
                self.errors.add(
                    location,
                    format!("password must have 1 to {PASSWORD_BYTES_MAX} bytes (got {bytes})"),
                );
            }
        }
    }

    fn report(&mut self, table: &DeviceTable<'_>, report: &mut ImportReport) {
        let others = (1..).zip(&table.columns).filter(|(_, column)| column.fields.is_empty());
        let others = others.filter_map(|(number, column)| match column.name.is_empty() {
            true => {
                column.first_line.map(|line| format!("column {number}, without a name, from line {line}"))
            }
            false => Some(code(&column.name)),
        });
        report.missing(
            "Columns that were not imported",
            "Import again with `--map FIELD=COLUMN` if one of them matters, for example `--map label.site=COLUMN`.",
            others.collect(),
        );
        report.wider(
            WiderAccess::UnusedColumns,
            "Columns that may restrict access",
            "These columns are not imported, so every row becomes a device that can connect. Use `--map \
             enabled=COLUMN` or `--map disabled=COLUMN`, or remove the rows that must not connect.",
            table.restricting_columns().map(|column| code(&column.name)).collect(),
        );
        report.missing(
            "Skipped or suspicious lines",
            "Review these lines, and import again if you change the table.",
            table.notes.iter().map(|(line, remark)| format!("line {line}: {}", code(remark))).collect(),
        );
        self.report_hashes(table, report);
        report.missing(
            "Passwords that begin or end with a space",
            "The spaces are part of the password. If the device does not send them, remove them from the table.",
            std::mem::take(&mut self.spaced_passwords),
        );
        report.missing(
            "Creation times that were not imported",
            "These devices get the time of `rookery apply`. Day and month are not guessed: write `2026-03-24` or \
             `2026-03-24T09:55:21Z`.",
            std::mem::take(&mut self.unknown_times),
        );
        for (changed, heading) in
            [(&self.ids, "IDs that had to change"), (&self.names, "Names that had to change")]
        {
            report.missing(
                heading,
                "IDs and names have letters, digits and characters of `._:@-`, at most 50. A device logs in with \
                 its ID.",
                changed.changed.iter().map(|(text, form)| format!("{} is {}", code(text), code(form))).collect(),
            );
        }
        if self.has_go_auth_hash {
            hashes::report_go_auth(report);
        }
        labels::report(&self.changed, report);
    }

    fn report_hashes(&mut self, table: &DeviceTable<'_>, report: &mut ImportReport) {
        let advice = match self.hash_column {
            None => {
                "Hashes of other kinds, such as bcrypt or salted SHA-256, are left out. These devices need new \
                 passwords: import with `--generate-passwords`, or from a column `password`."
            }
            Some(_) => {
                "These devices need new passwords: import with `--generate-passwords`, or from a column `password`."
            }
        };
        report.warning(
            "Password hashes that cannot be kept",
            advice,
            std::mem::take(&mut self.foreign_hashes),
        );
        if self.needs_hash_algorithm {
            report.hint("to keep bcrypt, SHA-256 or SHA-512 hashes, import again with --hash-algorithm and --overwrite");
        }
        if self.hash_column.is_some_and(|column| column.ignores_salts(table)) {
            report.warning(
                "Salts that were not used",
                "If the hashes are salted, no password works: import again with `--salt-position prefix` or `suffix`.",
                vec![code("--salt-position disable")],
            );
        }
    }
}

fn check_unique(
    devices: &[ImportedDevice],
    table: &DeviceTable<'_>,
    location: &FileLine,
    errors: &mut ImportErrors,
) {
    let (mut ids, mut names) = (HashMap::new(), HashMap::new());
    for (device, line) in devices.iter().zip(table.rows.iter().map(|row| row.line as u64)) {
        for (seen, text, word) in [(&mut ids, &device.id, "id"), (&mut names, &device.name, "name")] {
            if text.is_empty() {
                continue;
            }
            if let Some(first) = seen.insert(text, line) {
                errors.add(
                    &location.at(line),
                    format!("the device on line {first} also has the {word} {text:?}"),
                );
            }
        }
    }
}

#[cfg(test)]
mod tests;
