//! Reads the columns `enabled` and `disabled`. An unclear cell is an error, because a guess could admit a device.

use super::{DeviceRow, DeviceTable, Field};

/// Spellings of booleans, including those of databases and localized spreadsheets.
const YES: [&str; 9] = ["true", "t", "yes", "y", "on", "1", "wahr", "vrai", "истина"];
const NO: [&str; 9] = ["false", "f", "no", "n", "off", "0", "falsch", "faux", "ложь"];

/// Whether the row's device must not connect, or the rule that its cell breaks.
pub(super) fn is_disabled<'a>(table: &DeviceTable<'a>, row: &DeviceRow<'a>) -> Result<bool, String> {
    let mut is_disabled = false;
    for (field, name) in [(Field::Enabled, "enabled"), (Field::Disabled, "disabled")] {
        if !table.columns.iter().any(|column| column.fields.contains(&field)) {
            continue;
        }
        let cell = table.cells(row).find(|(other, _)| **other == field).map(|(_, cell)| cell.to_lowercase());
        is_disabled |= match cell.as_deref() {
            None if field == Field::Disabled => false,
            Some("enabled" | "active") => false,
            Some("disabled" | "inactive") => true,
            Some(word) if YES.contains(&word) => field == Field::Disabled,
            Some(word) if NO.contains(&word) => field == Field::Enabled,
            _ => {
                return Err(format!(
                    "{name} must be true or false; rename the column if it means something else"
                ));
            }
        };
    }
    Ok(is_disabled)
}

/// Whether a column's name suggests that it says which devices may connect.
pub(super) fn may_restrict(column: &str) -> bool {
    const PARTS: [&str; 12] = [
        "activ", "allow", "banned", "block", "delet", "disab", "enab", "expir", "locked", "revok", "status",
        "suspend",
    ];
    let column = column.to_lowercase();
    PARTS.iter().any(|part| column.contains(part))
}
