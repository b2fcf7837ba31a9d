//! Builds `report.md`, which lists imported items, missing items and next steps. Text from the export is written in
//! code spans, so that it cannot inject headings, links or HTML.

use std::fmt::Write as _;

use clap::ValueEnum as _;
use rookery_engine::domain::plain_text::{abridged, one_line};

use crate::arguments::import::WiderAccess;

/// How every report begins.
pub const TITLE: &str = "# Import from ";

/// Longer text from an export is truncated.
const TEXT_CHARACTERS_MAX: usize = 200;

/// The terminal shows at most this many entries of a section.
const PRINTED_ENTRIES_MAX: usize = 20;

const LAST_STEP: &str = "Move a few clients, and check `rookery refused` and `rookery status`. TLS clients must \
    trust the node's `pki/ca.pem`, unless the node serves your own certificate.";

/// The parts of the report in their order.
#[derive(Debug, Default)]
pub struct ImportReport {
    /// The source product's name, for the title.
    pub source: String,
    taken: Vec<String>,
    missing: Vec<ReportSection>,
    unrestricted: Option<&'static str>,
    steps: Vec<String>,
    hints: Vec<&'static str>,
}

#[derive(Debug)]
struct ReportSection {
    heading: String,
    advice: String,
    entries: Vec<String>,
    /// Shell commands that resolve the entries.
    commands: Vec<String>,
    emphasis: Emphasis,
}

impl ReportSection {
    /// The commands and entries, as lines for the terminal.
    fn details(&self) -> impl Iterator<Item = String> {
        let commands = self.commands.iter().map(|command| format!("    {}", one_line(command)));
        let entries = self.entries.iter().take(PRINTED_ENTRIES_MAX).map(|entry| format!("  - {entry}"));
        let omitted = self.entries.len().saturating_sub(PRINTED_ENTRIES_MAX);
        commands.chain(entries).chain((omitted > 0).then(|| format!("  - and {omitted} more")))
    }
}

/// How much of a section the terminal shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Emphasis {
    /// Nothing, because the section may not apply to this source.
    Hidden,
    /// Only the heading.
    Heading,
    /// Everything, as a numbered step.
    Step,
    /// Everything, as a warning, because access differs from that in the source.
    Warning,
    /// Everything, as an error until the user accepts it, and then only the heading.
    Wider(WiderAccess),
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
        self.add(Emphasis::Heading, heading, advice, entries);
    }

    /// Like [`Self::missing`], for items that change access or lock clients out. The terminal shows them too.
    pub fn warning(&mut self, heading: &str, advice: &str, entries: Vec<String>) {
        self.add(Emphasis::Warning, heading, advice, entries);
    }

    /// Like [`Self::missing`], for items that allow what the source rejected. They stop the import.
    pub fn wider(&mut self, kind: WiderAccess, heading: &str, advice: &str, entries: Vec<String>) {
        self.add(Emphasis::Wider(kind), heading, advice, entries);
    }

    /// The error for the wider access that the user has not accepted, if there is any.
    pub fn refusal(&self, accepted: &[WiderAccess]) -> Option<String> {
        let (mut lines, mut kinds) = (Vec::new(), Vec::new());
        for section in &self.missing {
            let Emphasis::Wider(kind) = section.emphasis else { continue };
            if !accepted.contains(&kind) {
                lines.push(format!("{}. {}", section.heading, section.advice));
                lines.extend(section.details());
                kinds.extend(kind.to_possible_value().map(|value| value.get_name().to_owned()));
            }
        }
        kinds.sort_unstable();
        kinds.dedup();
        (!kinds.is_empty()).then(|| {
            format!(
                "the import would allow more than its source, so no fleet file was written\n{}\nTo import anyway, \
                 add --accept {}",
                lines.join("\n"),
                kinds.join(",")
            )
        })
    }

    /// Adds a subsection with shell commands to run after `rookery apply`. The terminal shows it as the next step.
    pub fn commands(&mut self, heading: &str, advice: &str, entries: Vec<String>, commands: Vec<String>) {
        let (heading, advice) = (heading.to_owned(), advice.to_owned());
        self.missing.push(ReportSection { heading, advice, entries, commands, emphasis: Emphasis::Step });
    }

    /// Like [`Self::commands`], for advice that applies only to some sources. The terminal does not show it.
    pub fn advice(&mut self, heading: &str, advice: &str, entries: Vec<String>, commands: Vec<String>) {
        let (heading, advice) = (heading.to_owned(), advice.to_owned());
        self.missing.push(ReportSection { heading, advice, entries, commands, emphasis: Emphasis::Hidden });
    }

    fn add(&mut self, emphasis: Emphasis, heading: &str, advice: &str, entries: Vec<String>) {
        if !entries.is_empty() {
            let (heading, advice) = (format!("{heading}: {}", entries.len()), advice.to_owned());
            self.missing.push(ReportSection { heading, advice, entries, commands: Vec::new(), emphasis });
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

    /// Adds advice that only the terminal shows. A change in the report would make a repeated import fail without
    /// `--overwrite`.
    pub fn hint(&mut self, text: &'static str) {
        self.hints.push(text);
    }

    /// The text for the terminal: the warnings, and then one numbered list of steps. `file` is the report's path, and
    /// `apply` is the command of the first step.
    pub fn summary(&self, file: &str, apply: &str) -> Vec<String> {
        let sections = |emphasis| self.missing.iter().filter(move |section| section.emphasis == emphasis);
        let (mut lines, file) = (Vec::new(), one_line(file));
        let brief =
            self.missing.iter().filter(|it| matches!(it.emphasis, Emphasis::Heading | Emphasis::Wider(_)));
        lines.extend(brief.map(|section| format!("{}; see {file}", section.heading)));
        for section in sections(Emphasis::Warning) {
            lines.push(format!("warning: {}; see {file}", section.heading));
            lines.push(format!("  {}", section.advice));
            lines.extend(section.details());
        }
        lines.extend(self.hints.iter().map(|text| format!("hint: {text}")));
        lines.extend([String::new(), "Next steps:".to_owned()]);
        lines.push("1. Apply the files to a running node:".to_owned());
        lines.push(format!("    {}", one_line(apply)));
        for (number, section) in (2..).zip(sections(Emphasis::Step)) {
            lines.push(format!("{number}. {}. {}", section.heading, section.advice));
            lines.extend(section.details());
        }
        lines.push(format!("{}. {LAST_STEP}", sections(Emphasis::Step).count() + 2));
        lines
    }

    pub fn to_markdown(&self) -> String {
        let mut out = format!("{TITLE}{}\n\n## Imported\n\n", self.source);
        for taken in &self.taken {
            let _ = writeln!(out, "- {taken}");
        }
        out.push_str("\n## Missing or changed\n");
        if self.missing.is_empty() {
            out.push_str("\nNothing.\n");
        }
        for section in &self.missing {
            let _ = write!(out, "\n### {}\n\n{}\n\n", section.heading, section.advice);
            // An indented code block, unlike a fenced one, cannot be closed by text from the export.
            for command in &section.commands {
                let _ = writeln!(out, "    {}", one_line(command));
            }
            if !section.commands.is_empty() && !section.entries.is_empty() {
                out.push('\n');
            }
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
    let shown = abridged(text, TEXT_CHARACTERS_MAX, "…");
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
        assert_eq!(report.summary("report.md", "apply")[0], "Devices without a credential: 1; see report.md");
    }

    /// An import only warned that it admitted clients that its source had rejected.
    #[test]
    fn each_kind_of_wider_access_must_be_accepted() {
        let mut report = ImportReport::new("a test");
        report.wider(WiderAccess::LostDenials, "Nothing", "", Vec::new());
        assert_eq!(report.refusal(&[]), None);
        report.wider(WiderAccess::UnusedColumns, "Columns", "Map them.", vec![code("banned")]);
        report.wider(WiderAccess::AnyClientId, "Users", "Check them.", vec![code("pump")]);
        assert!(report.refusal(&[]).unwrap().ends_with("--accept any-client-id,unused-columns"));
        let refusal = report.refusal(&[WiderAccess::AnyClientId]).unwrap();
        assert!(
            refusal.ends_with(
                "Columns: 1. Map them.\n  - `banned`\nTo import anyway, add --accept unused-columns"
            )
        );
        assert_eq!(report.refusal(&[WiderAccess::AnyClientId, WiderAccess::UnusedColumns]), None);
    }

    /// Restrictions that an import dropped were at best a count on the terminal.
    #[test]
    fn the_terminal_shows_wider_access_and_commands_in_full() {
        let mut report = ImportReport::new("a test");
        report.warning(
            "Lost restrictions",
            "Check them.",
            (0..22).map(|number| number.to_string()).collect(),
        );
        report.commands("Next", "Run:", Vec::new(), vec!["echo 'a\nb'".to_owned()]);
        let lines = report.summary("r.md", "apply");
        assert_eq!(lines[0], "warning: Lost restrictions: 22; see r.md");
        assert_eq!(lines[21..25], ["  - 19", "  - and 2 more", "", "Next steps:"]);
        assert_eq!(
            lines[26..],
            ["    apply", "2. Next. Run:", "    echo 'a\\nb'", &format!("3. {LAST_STEP}")]
        );
        assert!(report.to_markdown().contains("Run:\n\n    echo 'a\\nb'\n"));
    }
}
