//! Builds `report.md`, which lists imported items, missing items and next steps. Text from the export is written in
//! code spans, so that it cannot inject headings, links or HTML.

use std::fmt::Write as _;

use rookery_engine::domain::plain_text::one_line;

/// Longer text from an export is truncated.
const TEXT_CHARACTERS_MAX: usize = 200;

/// The parts of the report in their order.
#[derive(Debug, Default)]
pub struct ImportReport {
    /// The source product's name, for the title.
    pub source: String,
    taken: Vec<String>,
    missing: Vec<ReportSection>,
    unrestricted: Option<&'static str>,
    steps: Vec<String>,
}

#[derive(Debug)]
struct ReportSection {
    heading: String,
    advice: String,
    entries: Vec<String>,
}

impl ImportReport {
    /// An empty report.
    pub fn new(source: &str) -> Self {
        Self { source: source.to_owned(), ..Self::default() }
    }

    /// Adds a line to the "Imported" section.
    pub fn took(&mut self, what: String) {
        self.taken.push(what);
    }

    /// Adds a subsection with advice to "Missing or changed", unless `entries` is empty.
    pub fn missing(&mut self, heading: &str, advice: &str, entries: Vec<String>) {
        if !entries.is_empty() {
            let heading = format!("{heading}: {}", entries.len());
            self.missing.push(ReportSection { heading, advice: advice.to_owned(), entries });
        }
    }

    /// Describes the source's restrictions that topic rules cannot express.
    pub fn unrestricted(&mut self, text: &'static str) {
        self.unrestricted = Some(text);
    }

    /// A step to take after the import.
    pub fn step(&mut self, step: impl Into<String>) {
        self.steps.push(step.into());
    }

    /// The headings under "Missing or changed", for the terminal summary.
    pub fn headings(&self) -> impl Iterator<Item = &str> {
        self.missing.iter().map(|section| section.heading.as_str())
    }

    pub fn to_markdown(&self) -> String {
        let mut out = format!("# Import from {}\n\n## Imported\n\n", self.source);
        for taken in &self.taken {
            let _ = writeln!(out, "- {taken}");
        }
        out.push_str("\n## Missing or changed\n");
        if self.missing.is_empty() {
            out.push_str("\nNothing.\n");
        }
        for section in &self.missing {
            let _ = write!(out, "\n### {}\n\n{}\n\n", section.heading, section.advice);
            for entry in &section.entries {
                let _ = writeln!(out, "- {entry}");
            }
        }
        if let Some(text) = self.unrestricted {
            let _ = write!(out, "\n## What rules do not restrict\n\n{text}\n");
        }
        out.push_str("\n## What to do\n\n");
        for (number, step) in (1..).zip(&self.steps) {
            let _ = writeln!(out, "{number}. {step}");
        }
        out
    }
}

/// Formats untrusted text as a Markdown code span.
pub fn code(text: &str) -> String {
    let mut shown: String = text.chars().take(TEXT_CHARACTERS_MAX).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    let shown = one_line(&shown);
    // The fence must be longer than any run of backticks inside.
    let mut longest = 0;
    let mut row = 0;
    for character in shown.chars() {
        row = if character == '`' { row + 1 } else { 0 };
        longest = longest.max(row);
    }
    let fence = "`".repeat(longest + 1);
    let needs_space = shown.starts_with(['`', ' ']) || shown.ends_with(['`', ' ']);
    match needs_space {
        _ if shown.is_empty() => "(empty)".to_owned(),
        true => format!("{fence} {shown} {fence}"),
        false => format!("{fence}{shown}{fence}"),
    }
}

/// Formats texts as comma-separated code spans.
pub fn codes<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    texts.into_iter().map(code).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_an_export_stay_code() {
        for (text, expected) in [
            ("pump-1", "`pump-1`"),
            ("<img onerror=x>", "`<img onerror=x>`"),
            ("a`](http://x)", "``a`](http://x)``"),
            ("``", "``` `` ```"),
            ("a\n# b\u{202e}", "`a\\n# b\\u{202e}`"),
            ("", "(empty)"),
        ] {
            assert_eq!(code(text), expected);
        }
        assert!(code(&"ж".repeat(300)).len() < 450);
    }

    #[test]
    fn a_report_has_its_three_parts() {
        let mut report = ImportReport::new("a test");
        report.took("1 device".into());
        report.missing("Nothing of it", "Do nothing.", Vec::new());
        report.missing("Devices without a credential", "Set a password.", vec![code("pump-1")]);
        report.step("Look.");
        let expected = "# Import from a test\n\n## Imported\n\n- 1 device\n\n## Missing or changed\n\n\
                        ### Devices without a credential: 1\n\nSet a password.\n\n- `pump-1`\n\n## What to do\n\n1. Look.\n";
        assert_eq!(report.to_markdown(), expected);
        assert_eq!(report.headings().collect::<Vec<_>>(), ["Devices without a credential: 1"]);
    }
}
