//! The tables of the MQTT standards: no statement is missing, and the tests that they name exist.

use std::collections::BTreeSet;

use crate::repository::{File, Finding, files, report, sources};

/// How many statements each section has, from number 1 on.
type Sections = &'static [(&'static str, u32)];

const MQTT_3_1_1: Sections = &[
    ("1.5.3", 3),
    ("2.2.2", 2),
    ("2.3.1", 7),
    ("3.1.0", 2),
    ("3.1.2", 24),
    ("3.1.3", 11),
    ("3.1.4", 5),
    ("3.2.0", 1),
    ("3.2.2", 6),
    ("3.3.1", 12),
    ("3.3.2", 3),
    ("3.3.4", 1),
    ("3.3.5", 2),
    ("3.6.1", 1),
    ("3.8.1", 1),
    ("3.8.3", 4),
    ("3.8.4", 6),
    ("3.9.3", 2),
    ("3.10.1", 1),
    ("3.10.3", 2),
    ("3.10.4", 6),
    ("3.12.4", 1),
    ("3.14.1", 1),
    ("3.14.4", 3),
    ("4.1.0", 2),
    ("4.3.1", 1),
    ("4.3.2", 2),
    ("4.3.3", 2),
    ("4.4.0", 1),
    ("4.5.0", 2),
    ("4.6.0", 6),
    ("4.7.1", 3),
    ("4.7.2", 1),
    ("4.7.3", 4),
    ("4.8.0", 2),
    ("6.0.0", 4),
    ("7.0.0", 2),
    ("7.1.1", 1),
    ("7.1.2", 1),
];

const MQTT_5: Sections = &[
    ("1.5.4", 3),
    ("1.5.5", 1),
    ("1.5.7", 1),
    ("2.1.3", 1),
    ("2.2.1", 6),
    ("2.2.2", 1),
    ("3.1.0", 2),
    ("3.1.2", 30),
    ("3.1.3", 12),
    ("3.1.4", 6),
    ("3.2.0", 2),
    ("3.2.2", 22),
    ("3.3.1", 13),
    ("3.3.2", 20),
    ("3.3.4", 10),
    ("3.4.2", 3),
    ("3.5.2", 3),
    ("3.6.1", 1),
    ("3.6.2", 3),
    ("3.7.2", 3),
    ("3.8.1", 1),
    ("3.8.3", 5),
    ("3.8.4", 8),
    ("3.9.2", 2),
    ("3.9.3", 2),
    ("3.10.1", 1),
    ("3.10.3", 2),
    ("3.10.4", 6),
    ("3.11.2", 2),
    ("3.11.3", 2),
    ("3.12.4", 1),
    ("3.14.0", 1),
    ("3.14.1", 1),
    ("3.14.2", 4),
    ("3.14.4", 3),
    ("3.15.1", 1),
    ("3.15.2", 3),
    ("4.1.0", 2),
    ("4.2.0", 1),
    ("4.3.1", 1),
    ("4.3.2", 5),
    ("4.3.3", 13),
    ("4.4.0", 2),
    ("4.5.0", 2),
    ("4.6.0", 6),
    ("4.7.0", 1),
    ("4.7.1", 2),
    ("4.7.2", 1),
    ("4.7.3", 4),
    ("4.8.2", 6),
    ("4.9.0", 3),
    ("4.12.0", 7),
    ("4.12.1", 2),
    ("4.13.1", 1),
    ("4.13.2", 1),
    ("6.0.0", 4),
];

/// The standard begins this section with number 2.
const NO_STATEMENT: &str = "2.2.1-1";

/// What a row without a test begins with.
const REASONS: [&str; 2] = ["not kept: ", "does not arise: "];

#[test]
fn every_statement_of_the_standard_has_a_row_with_its_test_or_a_reason() {
    let tests = names_of_tests();
    let mut findings = Vec::new();
    for (path, sections) in
        [("tests/mqtt/standard/mqtt-3.1.1.md", MQTT_3_1_1), ("tests/mqtt/standard/mqtt-5.md", MQTT_5)]
    {
        match files(&[".md"]).into_iter().find(|file| file.path == path) {
            Some(file) => check(&file, sections, &tests, &mut findings),
            None => findings.push(Finding::new(path, 0, "missing; it lists the statements of the standard")),
        }
    }
    report(findings);
}

fn names_of_tests() -> BTreeSet<&'static str> {
    let words = sources().iter().flat_map(|source| source.tokens.windows(2));
    words.filter(|pair| pair[0].text == "fn").map(|pair| pair[1].text.as_str()).collect()
}

fn check(file: &File, sections: Sections, tests: &BTreeSet<&str>, findings: &mut Vec<Finding>) {
    let of = |(section, count): &(&str, u32)| {
        (1..=*count).map(|number| format!("{section}-{number}")).collect::<Vec<_>>()
    };
    let mut missing: BTreeSet<_> = sections.iter().flat_map(of).filter(|it| it != NO_STATEMENT).collect();
    for (number, line) in file.text.lines().enumerate() {
        let mut find = |rule: String| findings.push(Finding::new(&file.path, number + 1, rule));
        let mut listed = Vec::new();
        if let Some(statements) = line.strip_prefix("For clients only: ") {
            listed.extend(statements.trim_end_matches('.').split(", "));
        } else if let Some((statement, shown)) = row(line) {
            listed.push(statement);
            let named: Vec<_> =
                shown.split('`').skip(1).step_by(2).filter(|word| word.contains('_')).collect();
            named.iter().filter(|name| !tests.contains(*name)).for_each(|name| {
                find(format!("there is no test {name}"));
            });
            if named.is_empty() && !REASONS.iter().any(|reason| shown.starts_with(reason)) {
                find(format!("{statement} has neither a test nor a reason"));
            }
        }
        listed.iter().filter(|statement| !missing.remove(**statement)).for_each(|statement| {
            find(format!("{statement} does not exist, or is listed twice"));
        });
    }
    if !missing.is_empty() {
        findings.push(Finding::new(&file.path, 0, format!("no row for {missing:?}")));
    }
}

/// Number and last column of a row that begins with a number.
fn row(line: &str) -> Option<(&str, &str)> {
    let mut cells = line.strip_circumfix("| ", " |")?.split(" | ");
    let statement = cells.next().filter(|cell| cell.starts_with(|first: char| first.is_ascii_digit()))?;
    Some((statement, cells.last()?))
}
