//! Size limits, naming rules and forbidden words.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use crate::repository::{Finding, files, report, root, sources};
use crate::tokens::{Token, tokens};

/// Lines of a file past which it does too much.
const LINES_MAX: usize = 600;
/// Characters in a line of a comment. Rows of tables cannot be broken, and are exempt.
const COMMENT_WIDTH_MAX: usize = 120;
/// Names that say nothing about a file's job.
const EMPTY_NAMES: [&str; 5] = ["utils", "util", "common", "helpers", "misc"];
/// As [`EMPTY_NAMES`], in the root package only.
const EMPTY_NAMES_IN_ROOT: [&str; 1] = ["types"];
/// Modules beside the product's that only tests use.
const TEST_TOOLS: [&str; 2] = ["/fixture", "/simulation"];
/// Macros that mark unfinished work.
const UNFINISHED: [&str; 3] = ["todo", "unimplemented", "dbg"];
/// Places on somebody's machine that mean nothing to a reader of the repository.
const MACHINE_PATHS: [&str; 4] = ["/work/", "../shared", "/home/", "/root/"];

/// The one function in which a test may sleep, for when the passing of time is what it tests.
const SLEEPING_FUNCTION: &str = "let_time_pass";

/// Test files that sleep to inject a fault at a random moment.
const SLEEP_IS_THE_ATTACK: [&str; 2] =
    ["cluster/tests/replication/crash.rs", "cluster/src/node/tests/testbed.rs"];

/// The clock of a simulation is paused: a sleep moves the simulated time, and takes no real time.
const SIMULATED_CLOCK: &str = "simulation";

#[test]
fn files_are_short() {
    let long = sources().iter().map(|source| (source.text.lines().count(), &source.path));
    let long = long.filter(|(lines, _)| *lines > LINES_MAX);
    report(
        long.map(|(lines, path)| Finding::new(path, 0, format!("{lines} lines, at most {LINES_MAX}")))
            .collect(),
    );
}

#[test]
fn comments_fit_on_a_screen() {
    let mut findings = Vec::new();
    for source in sources() {
        let comments = (1..).zip(source.text.lines()).filter(|(_, line)| line.trim_start().starts_with("//"));
        for (line, text) in comments {
            let width = text.chars().count();
            if width > COMMENT_WIDTH_MAX && !text.ends_with('|') {
                let rule = format!("{width} characters, at most {COMMENT_WIDTH_MAX}");
                findings.push(Finding::new(&source.path, line, rule));
            }
        }
    }
    report(findings);
}

#[test]
fn names_say_something() {
    let mut findings = Vec::new();
    for source in sources() {
        let in_root = source.path.starts_with("src/");
        let parts = source.path.trim_end_matches(".rs").split('/');
        for part in parts {
            if EMPTY_NAMES.contains(&part) || in_root && EMPTY_NAMES_IN_ROOT.contains(&part) {
                findings.push(Finding::new(&source.path, 0, format!("the name {part} says nothing")));
            }
        }
    }
    report(findings);
}

/// The folder of the package that a file belongs to.
fn package_of(path: &str) -> &Path {
    let mut folders = Path::new(path).ancestors().skip(1);
    folders.find(|folder| root().join(folder).join("Cargo.toml").exists()).expect("the root is a package")
}

/// A type that is private to its file may have any name, such as `State`.
#[test]
fn a_type_name_is_unique_in_its_package() {
    let (mut known, mut findings) = (BTreeMap::new(), Vec::new());
    let is_product = |path: &str| path.starts_with("src/") || path.starts_with("cluster/src/");
    let is_test_tool = |path: &str| TEST_TOOLS.iter().any(|name| path.contains(name));
    let product =
        sources().iter().filter(|it| is_product(&it.path) && !it.is_test_file() && !is_test_tool(&it.path));
    for source in product {
        let package = package_of(&source.path);
        for [visibility, keyword, name] in source.tokens.array_windows() {
            if ["pub", ")"].contains(&visibility.text.as_str())
                && ["struct", "enum", "trait"].contains(&keyword.text.as_str())
                && name.text.starts_with(char::is_uppercase)
                && !name.in_test
                && let Some(other) =
                    known.insert((package, &name.text), &source.path).filter(|other| **other != source.path)
            {
                findings.push(Finding::new(
                    &source.path,
                    name.line,
                    format!("{other} has a {} too", name.text),
                ));
            }
        }
    }
    report(findings);
}

#[test]
fn imports_are_named() {
    let mut findings = Vec::new();
    for source in sources() {
        for path in source.paths.iter().filter(|path| path.segments.last().is_some_and(|it| it == "*")) {
            let in_test = path.in_test || source.is_test_file();
            if !(in_test && path.segments == ["super", "*"]) {
                let rule = format!("glob import {}", path.segments.join("::"));
                findings.push(Finding::new(&source.path, path.line, rule));
            }
        }
    }
    report(findings);
}

#[test]
fn nothing_is_left_undone_or_ignored() {
    let mut findings = Vec::new();
    for source in sources() {
        for (at, token) in source.tokens.iter().enumerate() {
            let after = source.tokens.get(at + 1).map_or("", |token| token.text.as_str());
            let before = at.checked_sub(1).map_or("", |at| source.tokens[at].text.as_str());
            if UNFINISHED.contains(&token.text.as_str()) && after == "!" {
                findings.push(Finding::new(
                    &source.path,
                    token.line,
                    format!("{}! in the repository", token.text),
                ));
            }
            let attribute = before == "[" && (after == "]" || after == "=" || after == "(");
            if attribute && (token.text == "ignore" || token.text == "should_panic") {
                findings.push(Finding::new(&source.path, token.line, format!("#[{}] on a test", token.text)));
            }
        }
    }
    report(findings);
}

/// The `sleep` calls that take real time, outside [`SLEEPING_FUNCTION`].
///
/// An asynchronous sleep takes none in a test with `start_paused`, or in a helper if all of the file's asynchronous
/// tests have that option.
fn real_sleeps(tokens: &[Token]) -> Vec<&Token> {
    let text = |at: usize| tokens.get(at).map_or("", |token| token.text.as_str());
    let follows = |at: usize, module: &str| at >= 2 && text(at - 2) == module && text(at - 1) == "::";
    let is_async_test = |at: usize| text(at) == "test" && (follows(at, "tokio") || follows(at, "actix_rt"));
    let async_tests = (0..tokens.len()).filter(|at| is_async_test(*at)).count();
    let paused_tests = tokens.iter().filter(|token| token.text == "start_paused").count();
    let is_file_paused = paused_tests > 0 && paused_tests >= async_tests;

    let (mut function, mut is_paused, mut is_next_paused) = ("", false, false);
    let mut sleeps = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        match token.text.as_str() {
            "start_paused" => is_next_paused |= at >= 2 && is_async_test(at - 2),
            "fn" => (function, is_paused) = (text(at + 1), std::mem::take(&mut is_next_paused)),
            "sleep" if text(at + 1) == "(" && function != SLEEPING_FUNCTION => {
                let is_simulated = (is_paused || is_file_paused) && !follows(at, "thread");
                sleeps.extend((!is_simulated).then_some(token));
            }
            _ => {}
        }
    }
    sleeps
}

#[test]
fn tests_do_not_sleep() {
    let mut findings = Vec::new();
    for source in sources() {
        let is_tool = source.path.starts_with("tests/harness/") || source.path.starts_with("tests/load/");
        if SLEEP_IS_THE_ATTACK.contains(&source.path.as_str()) || source.path.contains(SIMULATED_CLOCK) {
            continue;
        }
        let is_test_file = source.is_test_file() && !is_tool;
        for token in real_sleeps(&source.tokens).into_iter().filter(|token| is_test_file || token.in_test) {
            let rule = "a test sleeps; wait for a condition, pause the clock, or call let_time_pass";
            findings.push(Finding::new(&source.path, token.line, rule));
        }
    }
    report(findings);
}

#[test]
fn only_a_paused_clock_permits_sleeping() {
    let count = |parts: &[&str]| real_sleeps(&tokens(&parts.concat())).len();
    let helper = "async fn helper() { sleep(A).await }";
    let paused = "#[tokio::test(start_paused = true)] async fn paused() { sleep(A).await }";
    let real = "#[tokio::test] async fn real() { sleep(A).await }";
    assert_eq!(count(&[helper, paused]), 0);
    assert_eq!(count(&[helper]), 1);
    assert_eq!(count(&[helper, paused, real]), 2);
    assert_eq!(count(&[paused, "fn blocking() { std::thread::sleep(A) }"]), 1);
}

#[test]
fn no_place_on_a_machine_is_named() {
    let mut findings = Vec::new();
    let files = files(&[".rs", ".md", ".toml", ".json", ".yaml", ".yml", ".py", ".sh", ".proto"]);
    for file in files.iter().filter(|file| !file.path.starts_with("tests/tidy/")) {
        for (number, line) in file.text.lines().enumerate() {
            if let Some(place) = MACHINE_PATHS.iter().find(|place| line.contains(**place)) {
                findings.push(Finding::new(&file.path, number + 1, format!("names the place {place}")));
            }
        }
    }
    report(findings);
}

#[test]
fn what_the_readme_makes_cannot_be_committed() {
    // Keys, tokens and data that its commands put into the checkout.
    let made = [
        "data/admin.token",
        "data/pki/ca.key",
        "rookery-data/raft/identity.json",
        "pump.key",
        "pump.pem",
        "join.secret",
    ];
    // A repository of its own, because an export has none.
    let repository = format!("--git-dir={}/tidy.git", env!("CARGO_TARGET_TMPDIR"));
    let git = |arguments: &[&str]| {
        Command::new("git")
            .arg("-C")
            .arg(root())
            .args([&repository, "--work-tree=."])
            .args(arguments)
            .output()
    };
    assert!(git(&["init", "--quiet"]).expect("git runs").status.success());
    let ignored = git(&[&["check-ignore", "--no-index"], &made[..]].concat());
    let ignored = String::from_utf8(ignored.expect("git runs").stdout).expect("paths are UTF-8");
    assert_eq!(ignored.lines().collect::<Vec<_>>(), made);
}
