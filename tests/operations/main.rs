//! The pages of `docs/operations`: every command that they show is executed, and what they show of the output is
//! compared.
//!
//! The work is done by `guide.py` beside this file. The pages share two clusters, whose machines get the package as
//! install.md says; so the node runs as another user than the one who types.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rookery_harness::paths::{binary, repository};
use rookery_harness::{janitor, script};

/// Pages that follow each other on one cluster. Those that show the output of an untouched cluster come first.
const TROUBLE: [&str; 2] = ["troubleshooting", "recover"];

/// The pages of a second cluster. Certificates are last: a node that is added later would lack their files.
const MAINTENANCE: [&str; 5] = ["scale", "backup", "restore-drill", "upgrade", "certificates"];

fn python(program: &str, arguments: &[&Path]) -> String {
    let root = repository();
    script::finish(script::python(root).arg(root.join(program)).args(arguments), "").output
}

/// The `.deb` of this program, and one that apt takes for newer.
fn packages() -> &'static [PathBuf; 2] {
    static PACKAGES: OnceLock<[PathBuf; 2]> = OnceLock::new();
    PACKAGES.get_or_init(|| {
        ["1", "2"].map(|revision| {
            let directory = janitor::new_directory("package-");
            let binary = Path::new(binary());
            let words = ["--quick", "--revision", revision, "--binary"].map(Path::new);
            let output = [binary, Path::new("--output"), &directory];
            let told = python("deploy/packages/build", &[words.as_slice(), &output].concat());
            let made = told.lines().find(|path| path.ends_with(".deb"));
            PathBuf::from(made.expect("dpkg-deb is there"))
        })
    })
}

fn execute<const N: usize>(pages: [&str; N]) {
    let [package, newer] = packages();
    let directory = janitor::new_directory("operations-");
    let arguments = [[package.as_path(), newer, &directory].as_slice(), &pages.map(Path::new)].concat();
    println!("{}", python("tests/operations/guide.py", &arguments));
    // The machines of all pages together fill a small disk, and `rookery doctor` then finds a problem.
    fs::remove_dir_all(&directory).expect("the machines are gone");
}

#[test]
fn every_page_is_tested() {
    let pages = repository().join("docs/operations");
    let mut found: Vec<_> = pages
        .read_dir()
        .expect("the pages are there")
        .map(|entry| entry.expect("it can be read").path())
        .filter(|page| fs::read_to_string(page).expect("the page is readable").contains("```sh"))
        .map(|page| page.file_stem().unwrap_or_default().display().to_string())
        .collect();
    let mut expected = [["install"].as_slice(), &TROUBLE, &MAINTENANCE].concat();
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
}

#[test]
fn output_is_compared_by_whole_lines() {
    python("tests/operations/page.py", &[]);
}

#[test]
fn install_inspect_repair_failures_and_recover() {
    execute(TROUBLE);
}

#[test]
fn install_scale_back_up_upgrade_and_renew_certificates() {
    execute(MAINTENANCE);
}
