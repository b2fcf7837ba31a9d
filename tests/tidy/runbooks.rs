//! The pages of `docs/operations` are safe to paste: what their test stages is invisible, each block of commands names
//! its machines, and a warning comes before each destructive command. `tests/operations/page.py` describes the markup.

use crate::repository::{Finding, files, report};

/// Commands that only test setup needs, each with its purpose.
const STAGING: [(&str, &str); 11] = [
    ("rm ", "erases data"),
    ("kill ", "makes a process fail"),
    ("fallocate ", "fills a disk"),
    ("head -c ", "damages a file"),
    ("--password ", "sets a password that the manual prints"),
    ("-P ", "uses a password that the manual prints"),
    ("until ! ", "waits for a failure"),
    ("|| true", "hides a failure"),
    ("timeout ", "ends what a reader would interrupt"),
    ("cmp ", "asserts"),
    ("exit ", "asserts, and would close the reader's shell"),
];

/// Commands that stop a node, disconnect clients, or remove or overwrite data.
const DESTRUCTIVE: [&str; 19] = [
    "systemctl stop ",
    "systemctl restart ",
    "systemctl disable ",
    "mv ",
    "cat > /etc/rookery/",
    "-keyout ",
    "--keep ",
    "--prune ",
    "--replace ",
    "backup restore ",
    "cluster rebalance ",
    "cluster recover ",
    "cluster remove ",
    "node drain ",
    "node leave ",
    "node rejoin ",
    "session kick ",
    "delete ",
    "revoke ",
];

const WARNING: &str = "> **Warning.**";

#[test]
fn runbooks_are_safe_to_paste() {
    let pages: Vec<_> = files(&[".md"])
        .into_iter()
        .filter(|it| it.path.starts_with("docs/operations/") && it.text.contains("```sh"))
        .collect();
    assert!(!pages.is_empty(), "the runbooks have moved");
    let mut findings = Vec::new();
    for page in pages {
        findings
            .extend(faults(&page.text).into_iter().map(|(line, rule)| Finding::new(&page.path, line, rule)));
    }
    report(findings);
}

/// The lines that a reader sees, with their numbers.
fn visible(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_comment = false;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let is_hidden = is_comment || line.starts_with("<!--");
        is_comment = is_hidden && !line.contains("-->");
        !is_hidden && !line.is_empty()
    })
}

fn faults(text: &str) -> Vec<(usize, String)> {
    let mut faults = Vec::new();
    let (mut block, mut previous, mut is_warned) = (None, "", false);
    for (number, line) in visible(text) {
        match (block, line.strip_prefix("```")) {
            (Some(_), Some(_)) => block = None,
            (None, Some(language)) => {
                block = Some(language);
                if language == "sh" && !previous.starts_with("**On n") {
                    faults.push((number, "say before the block where it runs: **On n1:**".to_owned()));
                } else if language != "sh" && language != "text" {
                    faults.push((number, format!("readers do not see `{language}`; a block is sh or text")));
                }
            }
            (Some("sh"), None) => faults.extend(command_fault(line, is_warned).map(|rule| (number, rule))),
            (Some(_), None) => {}
            // A warning counts to the end of its section.
            (None, None) => is_warned = line.starts_with(WARNING) || (is_warned && !line.starts_with('#')),
        }
        previous = line;
    }
    faults
}

fn command_fault(line: &str, is_warned: bool) -> Option<String> {
    let line = format!(" {} ", line.replace([';', '('], " "));
    let has = |words: &str| line.contains(&format!(" {words}"));
    if let Some((words, why)) = STAGING.iter().find(|(words, _)| has(words)) {
        return Some(format!("`{}` {why}: hide it in a comment", words.trim()));
    }
    let destructive = DESTRUCTIVE.iter().find(|words| has(words) && !is_warned)?;
    Some(format!("`{}` needs a `{WARNING}` before it, in its section", destructive.trim()))
}

#[test]
fn visible_staging_missing_machines_and_late_warnings_are_found() {
    let lines = |text: &str| faults(text).into_iter().map(|(line, _)| line).collect::<Vec<_>>();
    let block = |commands: &str| format!("**On n1:**\n```sh\n{commands}\n```\n");
    let stop = block("systemctl stop rookery");
    assert_eq!(lines(&format!("{WARNING}\n{}", block("rm -rf /var/lib/rookery/*"))), [4]);
    assert_eq!(lines("```sh on n2 n3\nrookery status\n```"), [1]);
    assert_eq!(lines("<!--\n**On n2:**\n-->\n```sh\nrookery status\n```"), [4]);
    assert_eq!(lines(&format!("{stop}{WARNING}")), [3]);
    assert_eq!(lines(&format!("{WARNING}\n## Next\n{stop}")), [5]);
    let hidden = "<!-- stage on n2\nrm -rf /var/lib/rookery/*\n-->";
    assert!(lines(&format!("{hidden}\n{WARNING}\n{stop}")).is_empty());
}
