//! Checks the commands in the manual's prose. Other tests run its `sh` blocks, but nothing runs an inline command.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Arg, Command, CommandFactory as _};

use crate::Cli;

/// The upgrade notes recommended `rookery session get`, which does not exist.
#[test]
fn inline_commands_exist() {
    let (root, repository) = (built(), Path::new(env!("CARGO_MANIFEST_DIR")).join("../.."));
    let mut pages = vec![repository.join("README.md"), repository.join("SECURITY.md")];
    add_pages(&repository.join("docs"), &mut pages);
    let (mut count, mut errors) = (0, Vec::new());
    for page in pages {
        let text = fs::read_to_string(&page).unwrap();
        for line in inline_commands(&text) {
            count += 1;
            if let Some(word) = unknown_word(&root, line) {
                errors.push(format!("{}: `rookery {line}` has the unknown word {word}", page.display()));
            }
        }
    }
    assert!(count > 100, "found only {count} commands");
    assert!(errors.is_empty(), "{errors:#?}");
}

#[test]
fn unknown_commands_and_flags_are_found() {
    let root = built();
    for (line, expected) in [
        ("session show ID --format json", None),
        ("--endpoint host:1 devices list | grep --count", None),
        ("COMMAND --anything", None),
        ("apply --discard -f fleet.yaml", None),
        ("session fetch", Some("fetch")),
        ("device list --no-such-flag=1", Some("--no-such-flag=1")),
        ("apply --discard -Z", Some("-Z")),
    ] {
        assert_eq!(unknown_word(&root, line), expected, "{line}");
    }
    let page = "Run `rookery a`, not rookery b.\n```sh\necho `rookery c`\n```\n`d` or `rookery e`";
    assert_eq!(inline_commands(page), ["a", "e"]);
}

/// The command tree, with the common flags on every subcommand.
fn built() -> Command {
    let mut root = Cli::command();
    root.build();
    root
}

fn add_pages(directory: &Path, pages: &mut Vec<PathBuf>) {
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            add_pages(&path, pages);
        } else if path.extension().is_some_and(|it| it == "md") {
            pages.push(path);
        }
    }
}

/// The arguments of each code span that begins with `rookery`.
fn inline_commands(page: &str) -> Vec<&str> {
    let prose = page.split("```").step_by(2).flat_map(str::lines);
    let spans = prose.flat_map(|line| line.split('`').skip(1).step_by(2));
    spans.filter_map(|span| span.strip_prefix("rookery ")).collect()
}

/// The first subcommand or flag that the CLI lacks. Prose omits required arguments and has placeholders for values, so
/// parsing would fail.
fn unknown_word<'a>(root: &Command, line: &'a str) -> Option<&'a str> {
    let (mut command, mut is_value) = (root, false);
    for word in line.split_whitespace().take_while(|word| !["|", "\\|", "&&"].contains(word)) {
        if word.len() > 1 && word.starts_with('-') {
            let Some(flag) = command.get_arguments().find(|flag| is_named(flag, word)) else {
                return Some(word);
            };
            is_value = flag.get_action().takes_values() && !word.contains('=');
        } else if !std::mem::take(&mut is_value) && command.has_subcommands() {
            match command.find_subcommand(word) {
                Some(subcommand) => command = subcommand,
                // Any other word is a placeholder for the subcommand.
                None => return word.starts_with(|it: char| it.is_ascii_lowercase()).then_some(word),
            }
        }
    }
    None
}

fn is_named(flag: &Arg, word: &str) -> bool {
    let name = word.split_once('=').map_or(word, |(name, _)| name);
    match name.strip_prefix("--") {
        Some(long) => {
            flag.get_long() == Some(long) || flag.get_all_aliases().is_some_and(|all| all.contains(&long))
        }
        None => flag.get_short().is_some_and(|short| name == format!("-{short}")),
    }
}
