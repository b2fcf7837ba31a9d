//! `docs/reference/cli.md` is generated from the command definitions, so it cannot miss a command or flag.
//! With `UPDATE_COMMANDS=1` the test rewrites the page.

use std::collections::BTreeMap;
use std::path::Path;
use std::{env, fs};

use clap::builder::StyledStr;
use clap::{Arg, Command, CommandFactory as _};

use crate::Cli;

const PAGE: &str = "docs/reference/cli.md";

/// A set of flags is described only once if that saves at least this many table rows. Smaller sets are easier to read
/// in place.
const SAVED_ROWS_MIN: usize = 8;

/// Maps the table row of each shared flag to the full name of the command that describes it.
type SharedFlags<'a> = BTreeMap<String, &'a str>;

const HEAD: &str = "\
# Commands

<!-- Generated from src/cli/arguments. Do not edit: UPDATE_COMMANDS=1 ./tests/run --lib reference_tests -->

Every command of `rookery` with its flags. Flags that several commands share are described under the first of \
them and linked from the others; `rookery COMMAND --help` describes them all. See also the \
[common flags](#common-flags) and the [exit codes](configuration.md#signals-and-exit-codes).
";

#[test]
fn the_reference_has_every_command_and_flag() {
    let (path, made) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(PAGE), page());
    if env::var_os("UPDATE_COMMANDS").is_some() {
        fs::write(&path, &made).unwrap();
    }
    let kept = fs::read_to_string(&path).unwrap();
    let difference = kept.lines().zip(made.lines()).find(|(kept, made)| kept != made);
    assert!(kept == made, "{PAGE} is outdated; run this test with UPDATE_COMMANDS=1. First: {difference:#?}");
    for command in ["registry disable", "session kick", "node snapshot", "device certificate add"] {
        assert!(kept.contains(&format!("# rookery {command}\n")), "{command}");
    }
}

#[test]
fn help_texts_do_not_become_markup() {
    assert_eq!(markdown("<DIR>/*.pem,\n`a|<b>` or $me"), r"\<DIR>/\*.pem, `a\|<b>` or \$me");
}

#[test]
fn shared_flags_are_described_once() {
    let page = page();
    for flag in ["--async", "--no-logging", "--log-only"] {
        assert_eq!(page.matches(&format!("\n| `{flag}` |")).count(), 1, "{flag}");
    }
    assert!(page.contains("`--log-only` (see [`rookery serve`](#rookery-serve))"));
}

fn page() -> String {
    let mut root = Cli::command();
    root.build();
    let mut blocks = vec![HEAD.trim_end().to_owned(), overview(&root), "## Common flags".to_owned()];
    blocks.push("Every command accepts these, except `serve` and `demo`.".to_owned());
    blocks.extend(flags(root.get_arguments().filter(|flag| flag.is_global_set())));
    let shared = shared_flags(&root);
    for command in subcommands(&root) {
        describe(command, 2, &shared, &mut blocks);
    }
    blocks.join("\n\n") + "\n"
}

/// Groups identical flags by the commands that accept them, and returns the groups that are large enough to share.
fn shared_flags(root: &Command) -> SharedFlags<'_> {
    let mut commands_by_row = BTreeMap::new();
    for command in subcommands(root) {
        index_flags(command, &mut commands_by_row);
    }
    let mut shared = SharedFlags::new();
    for (row, commands) in &commands_by_row {
        let group_size = commands_by_row.values().filter(|others| *others == commands).count();
        if group_size * (commands.len() - 1) >= SAVED_ROWS_MIN {
            shared.insert(row.clone(), commands[0]);
        }
    }
    shared
}

/// Records which commands accept each flag, in page order.
fn index_flags<'a>(command: &'a Command, commands_by_row: &mut BTreeMap<String, Vec<&'a str>>) {
    for flag in own_arguments(command).filter(|flag| flag.get_long().is_some()) {
        commands_by_row.entry(row(flag)).or_default().push(full_name(command));
    }
    for subcommand in subcommands(command) {
        index_flags(subcommand, commands_by_row);
    }
}

fn own_arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|flag| !flag.is_global_set() && is_shown(flag))
}

fn is_shown(flag: &Arg) -> bool {
    !flag.is_hide_set() && flag.get_id() != "help"
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help")
}

fn full_name(command: &Command) -> &str {
    command.get_bin_name().expect("building names every command")
}

fn text(help: Option<&StyledStr>) -> String {
    help.map(ToString::to_string).unwrap_or_default()
}

/// A table that links to the commands below this one.
fn overview(command: &Command) -> String {
    let rows = subcommands(command).map(|it| {
        let (name, anchor) = (it.get_name(), full_name(it).replace(' ', "-"));
        format!("\n| [`{name}`](#{anchor}) | {} |", markdown(&text(it.get_about())))
    });
    "| Command | Purpose |\n| --- | --- |".to_owned() + &rows.collect::<String>()
}

/// The section of a command, and those of the commands below it.
fn describe(command: &Command, level: usize, shared: &SharedFlags<'_>, blocks: &mut Vec<String>) {
    blocks.push(format!("{} {}", "#".repeat(level), full_name(command)));
    let about = text(command.get_long_about().or(command.get_about()));
    blocks.extend(about.split("\n\n").filter(|it| !it.is_empty()).map(markdown));
    let aliases: Vec<_> = command.get_visible_aliases().map(|alias| format!("`{alias}`")).collect();
    if !aliases.is_empty() {
        blocks.push(format!("Also written {}.", aliases.join(", ")));
    }
    if command.has_subcommands() {
        blocks.push(overview(command));
    } else {
        let usage = command.clone().render_usage().to_string();
        let lines: Vec<_> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
        blocks.push(format!("```\n{}\n```", lines.join("\n")));
    }
    describe_arguments(command, shared, blocks);
    if let Some(more) = command.get_after_long_help().or(command.get_after_help()) {
        blocks.push(format!("```\n{}\n```", more.to_string().trim_end()));
    }
    for subcommand in subcommands(command) {
        describe(subcommand, level + 1, shared, blocks);
    }
}

/// Adds the table of a command's arguments, and links to the shared flags that other commands describe.
fn describe_arguments(command: &Command, shared: &SharedFlags<'_>, blocks: &mut Vec<String>) {
    let mut described = Vec::new();
    let mut linked: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for flag in own_arguments(command) {
        match (shared.get(&row(flag)).copied(), flag.get_long()) {
            (Some(other), Some(long)) if other != full_name(command) => {
                linked.entry(other).or_default().push(format!("`--{long}`"));
            }
            _ => described.push(flag),
        }
    }
    blocks.extend(flags(described.into_iter()));
    if !linked.is_empty() {
        let links = linked.iter().map(|(other, names)| {
            format!("{} (see [`{other}`](#{}))", names.join(", "), other.replace(' ', "-"))
        });
        blocks.push(format!("Shared flags: {}.", links.collect::<Vec<_>>().join("; ")));
    }
}

/// A table of the arguments that the help shows, if there are any.
fn flags<'a>(arguments: impl Iterator<Item = &'a Arg>) -> Option<String> {
    let shown = arguments.filter(|flag| is_shown(flag));
    let rows: String = shown.map(row).collect();
    (!rows.is_empty()).then(|| format!("| Argument | Meaning |\n| --- | --- |{rows}"))
}

fn row(flag: &Arg) -> String {
    let short = flag.get_short().filter(|_| flag.get_long().is_some());
    let short = short.map(|letter| format!("-{letter}, ")).unwrap_or_default();
    let mut meaning = vec![text(flag.get_long_help().or(flag.get_help()))];
    if flag.get_action().takes_values() {
        let values = flag.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
        let values = values.map(|value| match value.get_help() {
            Some(help) => format!("`{}` ({help})", value.get_name()),
            None => format!("`{}`", value.get_name()),
        });
        meaning.extend(note("values", values));
        meaning.extend(note(
            "default",
            flag.get_default_values().iter().map(|it| format!("`{}`", it.display())),
        ));
    }
    meaning.extend(note("variable", flag.get_env().iter().map(|name| format!("`{}`", name.display()))));
    format!("\n| {} | {} |", markdown(&format!("`{short}{flag}`")), markdown(&meaning.join(" ")))
}

/// `[default: 5]`, as the help writes it.
fn note(name: &str, values: impl Iterator<Item = String>) -> Option<String> {
    let values: Vec<_> = values.collect();
    (!values.is_empty()).then(|| format!("[{name}: {}]", values.join(", ")))
}

/// Joins a help text into one line and escapes it for a Markdown table cell.
fn markdown(help: &str) -> String {
    let (mut escaped, mut is_code) = (String::new(), false);
    for character in help.split_whitespace().collect::<Vec<_>>().join(" ").chars() {
        is_code ^= character == '`';
        if character == '|' || (!is_code && "<*$~\\".contains(character)) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
