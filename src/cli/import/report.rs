//! Builds `report.md`, which lists imported items, missing items and next steps. Text from the export is written in
//! code spans, so that it cannot inject headings, links or HTML.

use std::fmt::Write as _;

use rookery_engine::domain::plain_text::one_line;

/// Longer text from an export is truncated.
const TEXT_CHARACTERS_MAX: usize = 200;

/// The terminal shows at most this many entries of a section.
const PRINTED_ENTRIES_MAX: usize = 20;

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
    /// Shell commands that resolve the entries.
    commands: Vec<String>,
    emphasis: Emphasis,
}

/// How much of a section the terminal shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Emphasis {
    /// Only the heading.
    Heading,
    /// Everything, because the user has to act.
    Whole,
    /// Everything, as a warning, because access differs from that in the source.
    Warning,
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

    /// Like [`Self::missing`], for items that widen access or lock clients out. The terminal shows them too.
    pub fn warning(&mut self, heading: &str, advice: &str, entries: Vec<String>) {
        self.add(Emphasis::Warning, heading, advice, entries);
    }

    /// Adds a subsection with shell commands to run after `rookery apply`. The terminal shows it too.
    pub fn commands(&mut self, heading: &str, advice: &str, entries: Vec<String>, commands: Vec<String>) {
        let (heading, advice) = (heading.to_owned(), advice.to_owned());
        self.missing.push(ReportSection { heading, advice, entries, commands, emphasis: Emphasis::Whole });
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

    /// The summary of "Missing or changed" for the terminal, with the warnings last. `file` is the report's path.
    pub fn summary(&self, file: &str) -> Vec<String> {
        let (mut lines, file) = (Vec::new(), one_line(file));
        for emphasis in [Emphasis::Heading, Emphasis::Whole, Emphasis::Warning] {
            for section in self.missing.iter().filter(|section| section.emphasis == emphasis) {
                let prefix = if emphasis == Emphasis::Warning { "warning: " } else { "" };
                lines.push(format!("{prefix}{}; see {file}", section.heading));
                if emphasis == Emphasis::Heading {
                    continue;
                }
                lines.push(format!("  {}", section.advice));
                lines.extend(section.entries.iter().take(PRINTED_ENTRIES_MAX).map(|it| format!("  - {it}")));
                if section.entries.len() > PRINTED_ENTRIES_MAX {
                    lines.push(format!("  - and {} more", section.entries.len() - PRINTED_ENTRIES_MAX));
                }
                lines.extend(section.commands.iter().map(|command| format!("    {}", one_line(command))));
            }
        }
        lines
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
        assert_eq!(report.summary("report.md"), ["Devices without a credential: 1; see report.md"]);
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
        let lines = report.summary("r.md");
        let expected =
            ["Next; see r.md", "  Run:", "    echo 'a\\nb'", "warning: Lost restrictions: 22; see r.md"];
        assert_eq!(lines[..4], expected);
        assert_eq!(lines[lines.len() - 2..], ["  - 19", "  - and 2 more"]);
        assert!(report.to_markdown().contains("Run:\n\n    echo 'a\\nb'\n"));
    }
}
