//! Tests of the table parser with realistic, generated and corrupted input.

use proptest::collection::vec;
use proptest::prelude::{ProptestConfig, Strategy, any};
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use proptest::{prop_assert, prop_assert_eq, proptest};

use super::records::Records;
use super::*;

const ALL: TableOptions<'static> = TableOptions { mapping: &[], accept: Some, has_many_credentials: false };

const PLAIN: &str = "name,description,label.role,password\np1,\"Hall 1, \"\"north\"\"\",pump,a b\np2,,,\n";

/// Formats each row's fields and values, without line numbers.
fn devices(table: &DeviceTable<'_>) -> Vec<String> {
    let row =
        |row| table.cells(row).map(|(field, cell)| format!("{field:?}={cell}")).collect::<Vec<_>>().join("|");
    table.rows.iter().map(row).collect()
}

fn lines(messages: &[LineMessage]) -> Vec<usize> {
    messages.iter().map(|(line, _)| *line).collect()
}

#[test]
fn a_table_is_the_same_however_it_was_saved() {
    let expected = ["Name=p1|Description=Hall 1, \"north\"|Label(\"role\")=pump|Password=a b", "Name=p2"];
    let separated = |by: &str| PLAIN.replace(',', by).replace(&format!("1{by} "), "1, ");
    let tables = [
        PLAIN.to_owned(),
        PLAIN.trim_end().to_owned(),
        PLAIN.replace('\n', "\r\n") + "\u{1a}",
        PLAIN.replace('\n', "\r"),
        PLAIN.replace('\n', ",,\n"),
        PLAIN.replace("name,description,label.role", " Name ,\"DESCRIPTION\" ,LABEL.Role"),
        PLAIN.replace("p1,", "=\"p1\", "),
        separated(";"),
        separated("\t"),
        separated("|"),
        separated(", "),
        format!("sep=~\r\n{}", separated("~")),
        format!("\"Pumps\" of plant 7,,,\r\n,,,\r\nName,Plant 7\r\n{PLAIN},,,\n  \n"),
    ];
    for text in tables {
        let table = read(&text, &ALL).unwrap();
        assert_eq!(devices(&table), expected, "{text}");
        assert_eq!((table.errors, table.notes), (vec![], vec![]), "{text}");
    }
}

#[test]
fn lines_are_counted_as_an_editor_shows_them() {
    for end in ["\n", "\r\n", "\r", "\r\r\n"] {
        let text = "sep=,\nPumps\n\nname,description\n\n\na,\"1\r\n2\"\n,\nb,\n";
        let text = text.replace("\r\n", "<>").replace('\n', end).replace("<>", "\r\n");
        let table = read(&text, &ALL).unwrap();
        let rows: Vec<_> = table.rows.iter().map(|row| row.line).collect();
        assert_eq!((table.header_line, rows), (4, vec![7, 10]), "{end:?}");
    }
}

#[test]
fn a_broken_quotation_is_an_error_of_its_line_and_swallows_nothing() {
    // Regression: the rows after an unclosed quote became one cell, and `--prune` deleted their devices.
    for (text, broken, rows) in [
        ("name,description\na,\"Hall 1\nb,x\nc,y\n", vec![2], 2),
        ("name,description\na,\"Hall 1\nb,\"Hall 2\"\nc,y\n", vec![2], 2),
        ("name,description\na,\"Hall 1\nb,\"Hall 2\nc,5\" pipe", vec![2, 3], 1),
        ("name,description,id\na,x,1\nb,\"Hall 1,2", vec![3], 1),
        ("name,description,id\na,\"Hall 1,\"2\"\n", vec![2], 0),
    ] {
        let table = read(text, &ALL).unwrap();
        assert_eq!((lines(&table.errors), table.rows.len()), (broken, rows), "{text}");
    }
    let table = read("name,description\na,\"Hall 1\nb,pipe of 5\"\n", &ALL).unwrap();
    assert_eq!(
        (lines(&table.notes), table.rows.len()),
        (vec![2], 1),
        "it is well formed, and probably not meant"
    );
    assert!(matches!(read("name,\"id\na,1\n", &ALL), Err(NoHeader::Broken(1, _))));
}

#[test]
fn totals_and_repeated_headers_are_skipped() {
    let text =
        "name,label.n\na,1\n\u{feff}Name,label.n\ntotal,2\nSubtotal,3\nTotal,x\nname,\nИтого:,\"1 234,5\"\n";
    let table = read(text, &ALL).unwrap();
    assert_eq!(table.rows.iter().map(|row| row.line).collect::<Vec<_>>(), [2, 4, 6, 7]);
    assert_eq!(lines(&table.notes), [3, 5, 8]);
    assert_eq!(lines(&read("name\na\nname\nb\nTotal: 2\n", &ALL).unwrap().notes), [3, 5]);
    assert_eq!(lines(&read("name,id\na,1\nid,name\n2,b\n", &ALL).unwrap().errors), [3]);
}

#[test]
fn corrupted_cells_are_reported_without_quoting_passwords() {
    let text = "id;password;description\n4,9E+12;;\na;#N/A;\nb;1.23457E+15;\n7.0;;#N/A\n";
    let table = read(text, &ALL).unwrap();
    assert_eq!(lines(&table.errors), [2, 3, 4]);
    assert!(!table.errors[2].1.contains("23457"), "{:?}", table.errors);
    assert!(table.notes[0].1.contains("end in .0"), "{:?}", table.notes);
}

/// A column whose values were all in rows with errors was said to end in .0.
#[test]
fn rows_with_errors_cause_no_note_about_whole_numbers() {
    for text in ["id;label.site\n4,9E+12;riga\n", "id;label.site\n4,9E+12;riga\na;\n"] {
        let table = read(text, &ALL).unwrap();
        assert_eq!(lines(&table.errors), [2]);
        assert!(table.notes.is_empty(), "{:?}", table.notes);
    }
}

#[test]
fn an_exponent_is_written_out_only_if_no_digit_is_lost() {
    let text =
        "id;label.n;description\n4,90154E+05;1.200E+03;1.2E+01\na;3e+00;\nb;1.25E+01;\n4.90154E+06;;\n";
    let table = read(text, &ALL).unwrap();
    let expected = [
        "Id=490154|Label(\"n\")=1200|Description=1.2E+01",
        "Id=a|Label(\"n\")=3",
        "Id=b|Label(\"n\")=1.25E+01",
    ];
    assert_eq!(devices(&table), expected);
    assert_eq!(lines(&table.errors), [5]);
}

#[test]
fn an_alias_in_a_header_of_capitals_is_noted() {
    assert!(read("NAME,ALIAS.ORDERS\n", &ALL).unwrap().notes[0].1.contains("\"ORDERS\" contains upper case"));
    assert_eq!(read("NAME,alias.ORDERS,Alias.up\n", &ALL).unwrap().notes, []);
}

#[test]
fn a_table_may_be_wide_up_to_a_limit() {
    let header: String = (0..50_000).map(|number| format!(",alias.a{number}")).collect();
    let text = format!("name{header}\np{}\n", ",x".repeat(50_000));
    let table = read(&text, &ALL).unwrap();
    assert_eq!(table.cells(&table.rows[0]).count(), 50_001);
    let text = format!("name\np{}\nq\n", ",".repeat(100_000));
    assert_eq!(read(&text, &ALL).unwrap().errors, [(2, "must have at most 100000 cells".to_owned())]);
}

/// Text with a special meaning in CSV files, and some without.
const PIECES: [&str; 16] = [
    "\"", "\"\"", "'", ",", ";", "|", "\t", "\n", "\r\n", "\r", " ", "\0", "\u{feff}", "\u{a0}", "ж", "name",
];

fn seeded() -> ProptestConfig {
    let seed =
        std::env::var("ROOKERY_TEST_SEED").map_or(1, |seed| seed.parse().expect("the seed is a number"));
    ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(seed), ..ProptestConfig::default() }
}

fn text() -> impl Strategy<Value = String> {
    vec(select(&PIECES[..]), 0..6).prop_map(|pieces| pieces.concat())
}

/// Corrupts each input with a few random replacements.
fn damaged(texts: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
    (texts, vec((any::<Index>(), 0..4_usize, select(&PIECES[..])), 1..5)).prop_map(|(mut text, edits)| {
        for (place, length, piece) in edits {
            let start = text.floor_char_boundary(place.index(text.len() + 1));
            text.replace_range(start..text.floor_char_boundary(start + length), piece);
        }
        text
    })
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn what_the_csv_crate_writes_is_read(
        rows in vec(vec(text(), 0..4), 1..6),
        delimiter in select(&b",;\t"[..]),
        style in select(&[csv::QuoteStyle::Necessary, csv::QuoteStyle::Always][..]),
        end in select(&[csv::Terminator::CRLF, csv::Terminator::Any(b'\n')][..]),
    ) {
        let mut builder = csv::WriterBuilder::new();
        let mut writer = builder.delimiter(delimiter).quote_style(style).terminator(end).flexible(true).from_writer(Vec::new());
        let rows: Vec<Vec<String>> = rows.into_iter().map(|row| [vec!["p".to_owned()], row].concat()).collect();
        rows.iter().for_each(|row| writer.write_record(row).unwrap());
        let text = String::from_utf8(writer.into_inner().unwrap()).unwrap();
        let read = Records::new(&text, delimiter.into()).map(|(_, cells)| cells.unwrap());
        prop_assert_eq!(read.collect::<Vec<_>>(), rows);
    }

    #[test]
    fn no_device_of_a_damaged_table_is_lost_silently(
        body in damaged(vec(select(&["\"a, b\"", "c", "", "\"d\"\"\""][..]), 1..8).prop_map(|cells| {
            cells.iter().enumerate().map(|(number, cell)| format!("pump{number},{cell}\n")).collect()
        }))
    ) {
        let text = format!("name,description\n{body}");
        let table = read(&text, &ALL).unwrap();
        if table.errors.is_empty() && table.notes.is_empty() {
            prop_assert_eq!(devices(&table).concat().matches("pump").count(), body.matches("pump").count());
        }
        let last = text.split(['\r', '\n']).count();
        let numbers = table.rows.iter().map(|row| row.line).chain(lines(&table.errors));
        prop_assert!(numbers.into_iter().all(|line| (2..=last).contains(&line)));
    }
}
