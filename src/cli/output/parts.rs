//! Renders a list in parts, so that a list of any length needs the memory of one part.

use super::table::{self, Column, GrowingTable};
use super::value::Value;
use super::{render, terminal};
use crate::arguments::Format;

/// The state between the parts of one list.
pub(crate) struct ListParts {
    format: Format,
    is_first: bool,
    table: GrowingTable,
}

impl ListParts {
    pub(crate) fn new(format: Format) -> Self {
        Self { format, is_first: true, table: GrowingTable::default() }
    }

    /// The text of the next rows. `rows` may be empty only if the whole list is. A list that ends before its last part
    /// is not valid JSON, so that a program cannot mistake it for the whole.
    pub(crate) fn next(&mut self, columns: &[Column], rows: Vec<Value>, is_last: bool) -> String {
        let is_first = std::mem::take(&mut self.is_first);
        match self.format {
            // On a terminal, each part is a table of its own, with the columns that fit.
            Format::Text if (is_first && is_last) || terminal::width().is_some() => {
                table::shown(&table::needed(columns, &rows), &rows)
            }
            Format::Text => self.table.part(columns, &rows, is_last),
            Format::Yaml => render(self.format, &Value::List(rows)),
            Format::Json | Format::JsonRest => {
                let array = render(self.format, &Value::List(rows));
                let array = if is_last { &array } else { array.trim_suffix("\n]\n") };
                if is_first { array.to_owned() } else { array.replacen('[', ",", 1) }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::table::ID_AND_NAME;

    fn rows() -> Vec<Value> {
        serde_json::from_str(
            r#"[{"id":"a","name":"[pump]"},{"id":"b","labels":{"a":["]"]}},{"id":"a-long-id"}]"#,
        )
        .unwrap()
    }

    #[test]
    fn the_parts_of_a_list_equal_the_whole() {
        for format in [Format::Json, Format::Yaml] {
            let mut parts = ListParts::new(format);
            let text: String =
                (1..).zip(rows()).map(|(number, row)| parts.next(&[], vec![row], number == 3)).collect();
            assert_eq!(text, render(format, &Value::List(rows())));
            assert_eq!(ListParts::new(format).next(&[], Vec::new(), true), "[]\n");
        }
    }

    #[test]
    fn a_piped_table_has_one_header_and_never_wraps_a_later_cell() {
        let (mut table, rows) = (GrowingTable::default(), rows());
        let text = table.part(ID_AND_NAME, &rows[..2], false) + &table.part(ID_AND_NAME, &rows[2..], true);
        let expected = "\
+----+--------+
| ID |  NAME  |
+----+--------+
| a  | [pump] |
| b  |        |
| a-long-id |        |
+-----------+--------+
";
        assert_eq!(text, expected);
    }
}
