//! Prints the plan, summary and errors of `rookery apply`.

use pb::apply_response::Change;
use rookery_engine::domain::plain_text::one_line;
use rookery_proto::rookery::fleet::v1 as pb;

use super::read::{FileErrors, Object};
use super::results::{ApplyResults, ObjectResult};
use crate::arguments::Format;
use crate::error::CliError;
use crate::output::extent::NAMED_MAX;
use crate::output::value::Value;
use crate::output::{grouped, note, print_object, write};

/// Prints the changes that a dry run found.
pub(super) fn plan(
    format: Format,
    answers: &ApplyResults,
    objects: &[Object],
    errors: &FileErrors,
) -> Result<(), CliError> {
    let title = |answer| title(answer, objects);
    if format == Format::Text {
        let mut text = String::new();
        for answer in &answers.changes {
            let details = answer.details.join(", ");
            let gap = if details.is_empty() { "" } else { "    " };
            text.push_str(&one_line(&format!("{} {}{gap}{details}", sign(answer.change), title(answer))));
            text.push('\n');
        }
        let [created, changed, deleted] = counts(answers);
        let [skipped, left] = answers.findings.counts();
        let parts = [
            (created, "to create"),
            (changed, "to change"),
            (deleted, "to remove"),
            (skipped, "to skip"),
            (left, "to leave"),
        ];
        text.push_str(&sentence(&parts, answers.unchanged));
        return write(&text);
    }
    let changes = answers.changes.iter().map(|answer| {
        let details = answer.details.iter().cloned().map(Value::Text).collect();
        Value::Object(vec![
            ("change".to_owned(), Value::Text(word(answer.change).to_owned())),
            ("resource".to_owned(), Value::Text(title(answer))),
            ("id".to_owned(), Value::Text(answer.id.clone())),
            ("details".to_owned(), Value::List(details)),
        ])
    });
    let changes = ("changes".to_owned(), Value::List(changes.collect()));
    print_object(format, &numbers(answers, answers.unchanged, errors, Some(changes)))
}

/// The counts of a plan and its first deletions and updates, for the question of a protected context.
pub(super) fn extent(answers: &ApplyResults, objects: &[Object]) -> String {
    let of = |change| answers.changes.iter().filter(move |answer| answer.change == change);
    let named = of(Change::Delete).chain(of(Change::Update)).chain(of(Change::Create)).take(NAMED_MAX);
    let lines = named.map(|answer| {
        let line =
            format!("{} {} {}", sign(answer.change), title(answer, objects), answer.details.join(", "));
        format!("\n  {}", one_line(line.trim_end()))
    });
    let more = if answers.changes.len() > NAMED_MAX { "\n  … (--dry-run lists all)" } else { "" };
    let [created, changed, deleted] = counts(answers).map(grouped);
    format!(
        "make these changes:{}{more}\nIn total: {deleted} to remove, {changed} to change, {created} to create",
        lines.collect::<String>()
    )
}

fn title(answer: &ObjectResult, objects: &[Object]) -> String {
    match answer.object {
        Some(object) => objects[object].title.clone(),
        None => format!("{} {}", answer.kind, answer.name),
    }
}

/// Prints how many resources were created, changed and removed.
pub(super) fn summary(
    format: Format,
    answers: &ApplyResults,
    unchanged: usize,
    errors: &FileErrors,
) -> Result<(), CliError> {
    if format != Format::Text {
        return print_object(format, &numbers(answers, unchanged, errors, None));
    }
    let [created, changed, deleted] = counts(answers);
    let [skipped, left] = answers.findings.counts();
    write(&sentence(
        &[
            (created, "created"),
            (changed, "changed"),
            (deleted, "removed"),
            (skipped, "skipped"),
            (left, "left"),
        ],
        unchanged,
    ))
}

/// Prints the errors: to standard error in text format, and as part of the result in other formats.
pub(super) fn errors(format: Format, answers: &ApplyResults, errors: &FileErrors) -> Result<(), CliError> {
    if format != Format::Text {
        return print_object(format, &numbers(answers, 0, errors, None));
    }
    let told = errors.sorted();
    for error in &told {
        note(&one_line(&format!("{}: {}", errors.show(error.location), error.message)));
    }
    let omitted = errors.count() - told.len();
    if omitted > 0 {
        note(&format!("and {} more", grouped(omitted)));
    }
    Ok(())
}

/// Prints notes about ignored or ambiguous content.
pub(super) fn notes(errors: &FileErrors) {
    for remark in errors.notes() {
        note(&one_line(&format!("{}: note: {}", errors.show(remark.location), remark.message)));
    }
}

fn counts(answers: &ApplyResults) -> [usize; 3] {
    [Change::Create, Change::Update, Change::Delete].map(|change| answers.count(change))
}

fn sentence(parts: &[(usize, &str)], unchanged: usize) -> String {
    let parts = parts.iter().filter(|(count, _)| *count > 0);
    let parts: Vec<_> = parts.map(|(count, word)| format!("{} {word}", grouped(*count))).collect();
    let are = if unchanged == 1 { "is up to date" } else { "are up to date" };
    match (parts.is_empty(), unchanged) {
        (true, _) => format!("nothing changes: {} {are}\n", grouped(unchanged)),
        (false, 0) => format!("{}\n", parts.join(", ")),
        (false, _) => format!("{}; {} {are}\n", parts.join(", "), grouped(unchanged)),
    }
}

fn numbers(
    answers: &ApplyResults,
    unchanged: usize,
    errors: &FileErrors,
    more: Option<(String, Value)>,
) -> Value {
    let number = |count: usize| Value::Number((count as u64).into());
    let [created, changed, deleted] = counts(answers);
    let told = errors.sorted().into_iter().map(|error| {
        let mut fields = vec![("file".to_owned(), Value::Text(errors.file(error.location).to_owned()))];
        for (name, at) in [("line", error.location.line), ("column", error.location.column)] {
            if at > 0 {
                fields.push((name.to_owned(), Value::Number(at.into())));
            }
        }
        fields.push(("message".to_owned(), Value::Text(error.message.clone())));
        Value::Object(fields)
    });
    let mut fields = vec![
        ("created".to_owned(), number(created)),
        ("changed".to_owned(), number(changed)),
        ("unchanged".to_owned(), number(unchanged)),
        ("deleted".to_owned(), number(deleted)),
        ("mistakes".to_owned(), Value::List(told.collect())),
    ];
    fields.extend(answers.findings.to_fields());
    fields.extend(more);
    Value::Object(fields)
}

fn sign(change: Change) -> char {
    match change {
        Change::Create => '+',
        Change::Delete => '-',
        _ => '~',
    }
}

fn word(change: Change) -> &'static str {
    match change {
        Change::Create => "create",
        Change::Delete => "delete",
        _ => "change",
    }
}
