//! The specification's numbers: every topic case has its test, every undocumented choice its row in a list.

use std::collections::BTreeSet;

use crate::repository::{Finding, files, report, sources};

/// Topic cases of the specification.
const TOPIC_CASES: std::ops::RangeInclusive<u32> = 1..=158;

/// Undocumented Yandex IoT Core behaviors, counted by subject. Rookery makes its own choice for each.
const UNDOCUMENTED: [(char, u32); 6] = [('A', 12), ('D', 9), ('I', 9), ('M', 14), ('P', 10), ('T', 24)];

/// Where the choices are listed.
const CHOICES: &str = "tests/tidy/choices.md";

/// The manual's page, which lists the choices that matter to somebody who migrates.
const COMPATIBILITY: &str = "docs/reference/compatibility.md";

#[test]
fn every_topic_case_has_a_test_with_its_number() {
    let mut seen = BTreeSet::new();
    let mut findings = Vec::new();
    for source in sources().iter().filter(|source| source.path.starts_with("tests/topics/")) {
        for token in &source.tokens {
            let Some(number) = case_number(&token.text) else { continue };
            if TOPIC_CASES.contains(&number) {
                seen.insert(number);
            } else {
                findings.push(Finding::new(
                    &source.path,
                    token.line,
                    format!("there is no topic case {number}"),
                ));
            }
        }
    }
    let missing: Vec<_> = TOPIC_CASES.filter(|number| !seen.contains(number)).collect();
    if !missing.is_empty() {
        let rule = format!("no test is named case_NNN_… for the cases {missing:?}");
        findings.push(Finding::new("tests/topics", 0, rule));
    }
    report(findings);
}

/// The number in `case_NNN_…`.
fn case_number(word: &str) -> Option<u32> {
    let (digits, rest) = word.strip_prefix("case_")?.split_at_checked(3)?;
    if rest.starts_with('_') { digits.parse().ok() } else { None }
}

#[test]
fn every_undocumented_choice_is_listed_and_cited_unless_deferred() {
    let mut lists = files(&[".md"]);
    lists.retain(|file| file.path == CHOICES || file.path == COMPATIBILITY);
    let cited: String = sources()
        .iter()
        .filter(|it| !it.path.starts_with("tests/tidy/"))
        .map(|it| it.text.as_str())
        .collect();
    let mut findings = Vec::new();
    for id in undocumented() {
        let row = lists.iter().find_map(|list| {
            let mut lines = list.text.lines().enumerate();
            let (number, row) = lines.find(|(_, line)| line.starts_with('|') && mentions(line, &id))?;
            Some((list, number, row))
        });
        let Some((list, number, row)) = row else {
            findings.push(Finding::new(CHOICES, 0, format!("no row for {id}")));
            continue;
        };
        // What a row does not defer is implemented.
        if !row.to_lowercase().contains("deferred") && !mentions(&cited, &id) {
            let rule = format!("{id} is not deferred, but no source file cites it");
            findings.push(Finding::new(&list.path, number + 1, rule));
        }
    }
    report(findings);
}

fn undocumented() -> Vec<String> {
    let of = |(subject, count): (char, u32)| (1..=count).map(move |number| format!("U-{subject}{number}"));
    UNDOCUMENTED.into_iter().flat_map(of).collect()
}

/// Whether `text` has `id` and not merely a longer id that begins with it.
fn mentions(text: &str, id: &str) -> bool {
    text.match_indices(id)
        .any(|(at, _)| !text[at + id.len()..].starts_with(|next: char| next.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_case_numbers_are_not_mixed_up() {
        assert!(mentions("see U-T1, U-T12", "U-T1") && !mentions("U-T12", "U-T1"));
        assert_eq!(undocumented().len(), 78);
        assert_eq!(case_number("case_014_device_topic"), Some(14));
        assert_eq!(case_number("case_14_device_topic"), None);
    }
}
