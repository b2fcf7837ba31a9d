//! Checks that documentation links resolve and that the manual describes only current behavior.

use std::path::{Component, Path, PathBuf};

use crate::repository::{File, Finding, files, report, root};

/// The Yandex IoT Core shutdown date, and the last day on which its backups are available.
const DATES: [&str; 2] = ["2026-12-01", "2027-01-31"];

const INDEX: &str = "docs/README.md";

const COMMON_TASKS: [&str; 5] = [
    "restrict a device's topics",
    "revoke a certificate",
    "a device cannot connect",
    "replace a failed node",
    "load-balance consumers",
];

/// Lines outside of blocks of commands and output, with their numbers.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_block = false;
    text.lines().enumerate().filter_map(move |(index, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_block ^= is_fence;
        (!is_block && !is_fence).then_some((index + 1, line))
    })
}

/// The name by which a link finds a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim_start_matches('#').trim().to_lowercase();
    let kept = kept.chars().filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter));
    kept.map(|letter| if letter == ' ' { '-' } else { letter }).collect()
}

/// The path that a link means, from the root.
fn linked(from: &str, to: &str) -> PathBuf {
    let mut path = PathBuf::from(from);
    if !to.is_empty() {
        path.pop();
    }
    for part in Path::new(to).components() {
        match part {
            Component::ParentDir => drop(path.pop()),
            part => path.push(part),
        }
    }
    path
}

fn broken(file: &File, link: &str) -> bool {
    let (path, place) = link.split_once('#').unwrap_or((link, ""));
    let target = root().join(linked(&file.path, path));
    if place.is_empty() {
        return !target.exists();
    }
    let Ok(text) = std::fs::read_to_string(target) else { return true };
    !prose(&text).any(|(_, line)| line.starts_with('#') && anchor(line) == place)
}

/// The targets of a line's links within the repository.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let links = line.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
    links.map(|(link, _)| link).filter(|link| !link.contains(':'))
}

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(root().join(path)).expect("the page exists")
}

#[test]
fn the_index_lists_every_page() {
    let index = read(INDEX);
    let listed: Vec<_> = index.lines().flat_map(links).map(|link| linked(INDEX, link)).collect();
    let pages = files(&[".md"]).into_iter().filter(|it| it.path.starts_with("docs/") && it.path != INDEX);
    let missing = pages.filter(|page| !listed.contains(&PathBuf::from(&page.path)));
    report(missing.map(|page| Finding::new(&page.path, 0, format!("add this page to {INDEX}"))).collect());
}

/// One click on the index entry that names the task, and at most one more on the heading.
#[test]
fn common_tasks_are_two_clicks_from_the_index() {
    let index = read(INDEX);
    for task in COMMON_TASKS {
        let names_task = |line: &str| line.to_lowercase().contains(task);
        let mut pages = index.lines().filter(|line| names_task(line)).flat_map(links);
        let is_found = pages.any(|link| {
            let page = link.split_once('#').map_or(link, |(page, _)| page);
            prose(&read(linked(INDEX, page))).any(|(_, line)| line.starts_with('#') && names_task(line))
        });
        assert!(is_found, "{INDEX} must mention {task:?} beside a link to a page with that heading");
    }
}

#[test]
fn links_lead_somewhere() {
    let mut findings = Vec::new();
    for file in files(&[".md"]) {
        for (number, line) in prose(&file.text) {
            for link in links(line).filter(|link| broken(&file, link)) {
                findings.push(Finding::new(&file.path, number, format!("the link {link} leads nowhere")));
            }
        }
    }
    report(findings);
}

#[test]
fn the_guides_to_the_code_name_files_by_their_full_paths() {
    let mut findings = Vec::new();
    let guides = [
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "src/api/DESIGN.md",
        "src/engine/DESIGN.md",
        "src/engine/actors/shard/backpressure/DESIGN.md",
        "src/outputs/DESIGN.md",
        "tests/README.md",
    ];
    for file in files(&guides).into_iter().filter(|file| guides.contains(&file.path.as_str())) {
        for (number, line) in prose(&file.text) {
            let code = line.split('`').skip(1).step_by(2);
            for path in code.filter(|it| is_source_path(it) && !root().join(it).exists()) {
                findings.push(Finding::new(&file.path, number, format!("{path} is no path from the root")));
            }
        }
    }
    report(findings);
}

/// A source file or folder, other than the files that every folder has.
fn is_source_path(code: &str) -> bool {
    let is_plain = code.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-./".contains(letter));
    let is_source = [".rs", ".js", ".proto", "/"].iter().any(|end| code.ends_with(end));
    is_plain && is_source && !["mod.rs", "lib.rs", ".proto"].contains(&code)
}

#[test]
fn the_manual_is_no_diary() {
    let mut findings = Vec::new();
    let manual = files(&[".md"]).into_iter().filter(|file| {
        ["README.md", "ARCHITECTURE.md"].contains(&file.path.as_str()) || file.path.starts_with("docs/")
    });
    // The reference of commands is their help, whose dates are examples.
    for file in manual.filter(|file| file.path != "docs/reference/cli.md") {
        for (number, line) in prose(&file.text) {
            // A date in a code span is an example.
            let text = line.split('`').step_by(2);
            let words =
                text.flat_map(|it| it.split(|letter: char| !letter.is_ascii_digit() && letter != '-'));
            for date in words.filter(|word| is_date(word) && !DATES.contains(word)) {
                findings.push(Finding::new(&file.path, number, format!("{date}: history is in git")));
            }
        }
    }
    report(findings);
}

fn is_date(word: &str) -> bool {
    word.len() == 10 && word.starts_with("20") && word.match_indices('-').map(|(at, _)| at).eq([4, 7])
}

#[test]
fn headings_and_links_are_understood() {
    assert_eq!(anchor("## What `--join` means, today"), "what---join-means-today");
    assert_eq!(linked("docs/operations/a.md", "../cluster.md"), Path::new("docs/cluster.md"));
    assert_eq!(linked("docs/a.md", ""), Path::new("docs/a.md"));
    assert!(is_date("2026-11-26") && !is_date("2026-11-2") && !is_date("1797979879"));
}
