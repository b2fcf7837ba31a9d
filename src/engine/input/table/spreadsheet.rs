//! Detects spreadsheet artifacts: totals rows, formula errors and reformatted numbers.

use super::header::Field;

/// The labels of totals rows, in lower case.
const TOTALS: [&str; 12] = [
    "total",
    "totals",
    "grand total",
    "subtotal",
    "sum",
    "summe",
    "gesamt",
    "totale",
    "итого",
    "всего",
    "合计",
    "合計",
];

/// Formula error values.
const ERRORS: [&str; 12] = [
    "#N/A",
    "#REF!",
    "#VALUE!",
    "#NAME?",
    "#DIV/0!",
    "#NUM!",
    "#NULL!",
    "#NV",
    "#WERT!",
    "#Н/Д",
    "#ЗНАЧ!",
    "#ССЫЛКА!",
];

/// Whether a line's non-empty cells are a label such as `Total` followed by numbers. The label alone counts only on the
/// last line. A lowercase label never counts, because it could be a device name.
pub(super) fn is_total<'a>(mut cells: impl Iterator<Item = &'a str>, is_last: bool) -> bool {
    let Some(first) = cells.next() else { return false };
    let (word, count) = first.split_once(':').unwrap_or((first, ""));
    if word.starts_with(char::is_lowercase) || !TOTALS.contains(&word.trim().to_lowercase().as_str()) {
        return false;
    }
    // `Total:1` can be a name, `Total: 1` cannot.
    if count.starts_with(|next: char| !next.is_whitespace()) {
        return false;
    }
    let is_amount =
        |cell: &str| is_number(cell.split_whitespace().next().unwrap_or_default().trim_start_matches('-'));
    let mut others = cells.chain(Some(count).filter(|count| !count.is_empty())).peekable();
    (is_last || others.peek().is_some()) && others.all(is_amount)
}

/// An error message if a spreadsheet has corrupted an ID, name or credential.
pub(super) fn damage(field: &Field, cell: &str) -> Option<String> {
    let shown = match field {
        Field::Id | Field::Name => cell,
        _ if field.is_credential() => "the credential",
        _ => return None,
    };
    if ERRORS.contains(&cell.trim()) {
        return Some(format!("{} is a formula error, not a value", cell.trim()));
    }
    let (number, exponent) = cell.trim().split_once("E+")?;
    (is_number(number) && is_number(exponent)).then(|| {
        format!("{shown} looks like a long number rounded by a spreadsheet: format the column as text and re-enter \
             the value")
    })
}

/// Expands scientific notation such as `1.200E+03` to an integer, if no digits were lost.
pub(super) fn without_exponent(cell: &str) -> Option<String> {
    let (number, exponent) = cell.split_once("E+").or_else(|| cell.split_once("e+"))?;
    let (whole, fraction) = number.split_once(['.', ',']).unwrap_or((number, ""));
    let (more, rest) = fraction.split_at_checked(exponent.parse().ok()?)?;
    let digits = format!("{whole}{more}");
    let is_exact =
        digits.bytes().all(|digit| digit.is_ascii_digit()) && rest.bytes().all(|digit| digit == b'0');
    (whole.len() == 1 && is_exact).then_some(digits)
}

/// Unwraps `="0012"`, which exports use to stop spreadsheets from dropping leading zeros.
pub(super) fn without_formula(cell: &str) -> &str {
    let text = cell.strip_circumfix("=\"", '"');
    text.filter(|text| !text.is_empty() && !text.contains('"')).unwrap_or(cell)
}

/// Whether a cell is like `12.0`.
pub(super) fn is_whole_with_point(cell: &str) -> bool {
    cell.strip_suffix(".0")
        .is_some_and(|whole| !whole.is_empty() && whole.bytes().all(|it| it.is_ascii_digit()))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit() || b",.".contains(&byte))
}
