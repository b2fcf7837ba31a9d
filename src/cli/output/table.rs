//! Tables in the style of `yc`. Piped output has all columns; on a terminal the table is fitted to the width.

use rookery_engine::domain::plain_text;
use unicode_width::UnicodeWidthStr as _;

use super::terminal;
use super::value::Value;

/// One column: its heading and the field it shows.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    /// The heading, in capitals.
    pub heading: &'static str,
    /// The field of the listed objects.
    pub field: &'static str,
    /// See [`Self::place`].
    place: u8,
    /// See [`Self::whole`].
    is_whole: bool,
    /// See [`Self::only_if`].
    is_needed_by: Option<fn(&Value) -> bool>,
}

impl Column {
    /// A column that a terminal always shows.
    pub const fn new(heading: &'static str, field: &'static str) -> Self {
        Self { heading, field, place: 0, is_whole: false, is_needed_by: None }
    }

    /// On a terminal, columns with a higher `place` come later, and are left out first if there is no room.
    #[must_use]
    pub const fn place(self, place: u8) -> Self {
        Self { place, ..self }
    }

    /// Avoids wrapping this column, because users copy its values into other commands.
    #[must_use]
    pub const fn whole(self) -> Self {
        Self { is_whole: true, ..self }
    }

    /// Lets [`needed`] omit this column unless a row needs it.
    #[must_use]
    pub const fn only_if(self, is_needed_by: fn(&Value) -> bool) -> Self {
        Self { is_needed_by: Some(is_needed_by), ..self }
    }

    fn is_time(&self) -> bool {
        self.field.ends_with("_time")
            || [
                CREATED_AT,
                CONNECTED_AT,
                STORED_AT,
                SINCE,
                SINCE_TIME,
                OFFLINE_SINCE,
                OLDEST_AT,
                EXPIRES_AT,
                LAST_USED_AT,
            ]
            .iter()
            .any(|time| time.field == self.field)
    }
}

pub const ID_AND_NAME: &[Column] = &[ID, NAME];

pub const ID: Column = Column::new("ID", "id").whole();

pub const NAME: Column = Column::new("NAME", "name");

/// This and the following timestamp columns are shown as `YYYY-MM-DD HH:MM:SS` (UTC).
pub const CREATED_AT: Column = Column::new("CREATED AT", "created_at").place(1);

pub const CONNECTED_AT: Column = Column::new("CONNECTED AT", "connected_at").place(3);

pub const STORED_AT: Column = Column::new("STORED AT", "at").place(1);

pub const SINCE: Column = Column::new("SINCE", "since").place(1);

pub const SINCE_TIME: Column = Column::new("SINCE", "time").place(1);

pub const OFFLINE_SINCE: Column = Column::new("OFFLINE SINCE", "offline_since").place(3);

pub const OLDEST_AT: Column = Column::new("OLDEST", "oldest_at").place(4);

pub const EXPIRES_AT: Column = Column::new("EXPIRES AT", "expires_at").place(5);

pub const LAST_USED_AT: Column = Column::new("LAST USED", "last_used_at").place(5);

/// Optional columns are dropped before any text is wrapped to less than this width.
const LINE_WANTED: usize = 24;

/// Text is never wrapped to less than this width, even if the table then overflows the terminal.
const LINE_MIN: usize = 8;

/// A table of objects for standard output, with a newline at the end.
pub fn shown(columns: &[Column], rows: &[Value]) -> String {
    match terminal::width() {
        Some(width) => narrow(columns, rows, width),
        None => to_table(columns, rows),
    }
}

/// The columns without the optional ones that no row needs.
pub fn needed(columns: &[Column], rows: &[Value]) -> Vec<Column> {
    columns.iter().copied().filter(|it| it.is_needed_by.is_none_or(|needs| rows.iter().any(needs))).collect()
}

/// A table for a pipe that is rendered in parts. It has one header, and a column widens when a later cell needs that.
#[derive(Default)]
pub(super) struct GrowingTable {
    /// Empty before the first part.
    widths: Vec<usize>,
}

impl GrowingTable {
    pub(super) fn part(&mut self, columns: &[Column], rows: &[Value], is_last: bool) -> String {
        let headings: Vec<String> = columns.iter().map(|column| column.heading.to_owned()).collect();
        let cells = cells(columns, rows);
        let earlier = std::mem::replace(&mut self.widths, widths(&headings, &cells));
        self.widths.iter_mut().zip(&earlier).for_each(|(width, earlier)| *width = (*width).max(*earlier));
        let mut out = if earlier.is_empty() { header(&headings, &self.widths) } else { String::new() };
        draw_rows(&mut out, &cells, &self.widths);
        if is_last { out + &rule(&self.widths) } else { out }
    }
}

/// Renders all columns without wrapping.
pub fn to_table(columns: &[Column], rows: &[Value]) -> String {
    GrowingTable::default().part(columns, rows, true)
}

/// Renders a table for a terminal: orders columns by `place`, drops empty and overflowing ones, and wraps long text.
pub(crate) fn narrow(columns: &[Column], rows: &[Value], room: usize) -> String {
    let has_content =
        |column: &Column| rows.is_empty() || rows.iter().any(|row| !cell(row, column).is_empty());
    let mut columns: Vec<Column> = columns.iter().copied().filter(has_content).collect();
    columns.sort_by_key(|column| column.place);
    let headings = columns.iter().map(|column| match column.is_time() {
        true => format!("{} (UTC)", column.heading),
        false => column.heading.to_owned(),
    });
    let mut headings: Vec<String> = headings.collect();
    let mut widths = widths(&headings, &cells(&columns, rows));
    let wanted = |column: &Column, width: usize| match column.is_whole {
        true => width,
        false => width.min(LINE_WANTED.max(column.heading.len())),
    };
    while columns.last().is_some_and(|last| last.place > 0)
        && frame(columns.iter().zip(&widths).map(|(column, width)| wanted(column, *width))) > room
    {
        columns.pop();
    }
    headings.truncate(columns.len());
    widths.truncate(columns.len());
    while frame(widths.iter().copied()) > room {
        let can_shrink =
            |(place, width): &(usize, &mut usize)| **width > LINE_MIN.max(headings[*place].len());
        let shrinkable = widths.iter_mut().enumerate().filter(can_shrink);
        // Shrink text columns before ID columns, widest first.
        let widest = shrinkable.max_by_key(|(place, width)| (!columns[*place].is_whole, **width));
        let Some((_, width)) = widest else { break };
        *width -= 1;
    }
    draw(&headings, &cells(&columns, rows), &widths)
}

/// How wide a table with columns of these widths is.
fn frame(widths: impl Iterator<Item = usize>) -> usize {
    widths.map(|width| width + 3).sum::<usize>() + 1
}

fn cells(columns: &[Column], rows: &[Value]) -> Vec<Vec<String>> {
    rows.iter().map(|row| columns.iter().map(|column| cell(row, column)).collect()).collect()
}

fn widths(headings: &[String], cells: &[Vec<String>]) -> Vec<usize> {
    let width_of = |(place, heading): (usize, &String)| {
        let contents = cells.iter().map(|row| row[place].width());
        contents.chain([heading.width()]).max().unwrap_or_default()
    };
    headings.iter().enumerate().map(width_of).collect()
}

fn draw(headings: &[String], cells: &[Vec<String>], widths: &[usize]) -> String {
    let mut out = header(headings, widths);
    draw_rows(&mut out, cells, widths);
    out + &rule(widths)
}

fn rule(widths: &[usize]) -> String {
    widths.iter().map(|width| format!("+{}", "-".repeat(width + 2))).collect::<String>() + "+\n"
}

fn header(headings: &[String], widths: &[usize]) -> String {
    let line: String =
        headings.iter().zip(widths).map(|(heading, width)| format!("| {heading:^width$} ")).collect();
    format!("{0}{line}|\n{0}", rule(widths))
}

fn draw_rows(out: &mut String, cells: &[Vec<String>], widths: &[usize]) {
    for row in cells {
        let row: Vec<_> =
            row.iter().zip(widths).map(|(text, width)| terminal::broken(text, *width)).collect();
        for line in 0..row.iter().map(Vec::len).max().unwrap_or_default() {
            for (lines, width) in row.iter().zip(widths) {
                let content = lines.get(line).map(String::as_str).unwrap_or_default();
                let padding = " ".repeat(width.saturating_sub(content.width()));
                out.push_str(&format!("| {content}{padding} "));
            }
            out.push_str("|\n");
        }
    }
}

fn cell(row: &Value, column: &Column) -> String {
    let text = match row.get(column.field) {
        Some(Value::Text(text)) => text.clone(),
        Some(Value::Number(number)) => number.to_string(),
        Some(Value::Bool(value)) => value.to_string(),
        _ => String::new(),
    };
    if column.is_time() {
        return seconds(&text);
    }
    // Escaped here, not on output: a row must stay on one line, and column widths must match what is shown.
    plain_text::one_line(&text).into_owned()
}

/// Shortens an RFC 3339 timestamp in UTC to `YYYY-MM-DD HH:MM:SS`.
pub fn seconds(time: &str) -> String {
    time.chars().take(19).map(|character| if character == 'T' { ' ' } else { character }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(json: &str) -> Vec<Value> {
        let Value::List(rows) = serde_json::from_str(json).unwrap() else { panic!("a list") };
        rows
    }

    #[test]
    fn a_table_has_centred_headings_and_short_times() {
        let rows = rows(r#"[{"id":"are1","created_at":"2019-09-16T10:41:06.489Z"},{"id":"are22\u001b[2J"}]"#);
        let expected = "\
+----------------+---------------------+
|       ID       |     CREATED AT      |
+----------------+---------------------+
| are1           | 2019-09-16 10:41:06 |
| are22\\u{1b}[2J |                     |
+----------------+---------------------+
";
        assert_eq!(to_table(&[ID, CREATED_AT], &rows), expected);
        let narrow = narrow(&[ID, CREATED_AT], &rows, 80);
        assert!(
            narrow.contains("| CREATED AT (UTC) ") || narrow.contains("|  CREATED AT (UTC)   |"),
            "{narrow}"
        );
    }

    #[test]
    fn cells_are_as_wide_as_a_terminal_shows_them() {
        let rows = rows(r#"[{"name":"温度计"},{"name":"a😀"},{"name":"e\u0301"}]"#);
        let expected =
            "+--------+\n|  NAME  |\n+--------+\n| 温度计 |\n| a😀    |\n| e\u{301}      |\n+--------+\n";
        assert_eq!(to_table(&[NAME], &rows), expected);
    }

    const COLUMNS: [Column; 4] =
        [Column::new("TERM", "term").place(2), NAME, Column::new("LAG", "lag").place(1), REASON];
    const REASON: Column = Column::new("REASON", "reason");

    #[test]
    fn a_narrow_table_keeps_what_matters_and_breaks_the_longest_text() {
        let rows = rows(
            r#"[{"name":"n1","term":7,"lag":0,"reason":"connection refused by the other machine"},
                {"name":"n2","term":7,"lag":1234567890}]"#,
        );
        let expected = "\
+------+--------------------------+
| NAME |          REASON          |
+------+--------------------------+
| n1   | connection refused by    |
|      | the other machine        |
| n2   |                          |
+------+--------------------------+
";
        assert_eq!(narrow(&COLUMNS, &rows, 35), expected);
        for room in 20..120 {
            let table = narrow(&COLUMNS, &rows, room);
            assert!(table.lines().all(|line| line.len() <= room), "{room}:\n{table}");
        }
        assert!(narrow(&COLUMNS, &rows, 100).contains("| NAME | "), "what says nothing is left out");
        assert!(!narrow(&COLUMNS, &rows[1..], 100).contains("REASON"));
        assert!(narrow(&COLUMNS, &[], 100).contains("REASON"), "but not of an empty table");
    }

    #[test]
    fn identifiers_are_broken_last() {
        let rows = rows(r#"[{"id":"0123456789012345678901234567","name":"a-name-of-twenty-six-signs"}]"#);
        let table = narrow(ID_AND_NAME, &rows, 50);
        assert!(table.contains("| 0123456789012345678901234567 | a-name-of-twent"), "{table}");
        assert!(table.lines().all(|line| line.len() <= 50), "{table}");
    }
}
