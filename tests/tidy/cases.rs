//! Python cases are listed by hand in the Rust suites. A case that is not listed would never run.

use std::collections::BTreeSet;

use crate::repository::{File, Finding, files, report};

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric() && character != '_')
}

#[test]
fn every_python_case_is_run() {
    let files = files(&[".rs", ".py"]);
    let mut findings = Vec::new();
    for suite in [
        "tests/api/",
        "tests/console/",
        "tests/damage/",
        "tests/devices/",
        "tests/mistakes/",
        "tests/aging/",
        "tests/outputs/",
    ] {
        let (rust, python): (Vec<&File>, Vec<&File>) = files
            .iter()
            .filter(|file| file.path.starts_with(suite))
            .partition(|file| file.path.ends_with(".rs"));
        let listed: BTreeSet<_> = rust.iter().flat_map(|file| words(&file.text)).collect();
        // A function that another one calls is a helper. Its definition is the first match.
        let is_called = |name: &str| {
            python.iter().map(|file| file.text.matches(&format!("{name}(")).count()).sum::<usize>() > 1
        };
        for file in &python {
            for name in cases(file).into_iter().filter(|name| !listed.contains(name) && !is_called(name)) {
                findings.push(Finding::new(&file.path, 0, format!("no test runs the case {name}")));
            }
        }
    }
    report(findings);
}

/// A case is a unittest module, a function that takes the stage, or a console function without parameters.
fn cases(file: &File) -> Vec<&str> {
    if let Some(module) = file.path.strip_prefix("tests/api/cases/").filter(|name| name.starts_with("test_"))
    {
        return vec![module.trim_end_matches(".py")];
    }
    let parameters = match &file.path {
        path if path.starts_with("tests/console/") => ")",
        path if path.contains("/cases/") => "stage",
        _ => return Vec::new(),
    };
    let functions = file.text.lines().filter_map(|line| line.strip_prefix("def ")?.split_once('('));
    functions.filter(|(_, rest)| rest.starts_with(parameters)).map(|(name, _)| name).collect()
}
