//! The pages of `docs/operations`: every command that they show is executed, and what they show of the output is
//! compared.
//!
//! The work is done by `guide.py` beside this file. Each page gets machines of its own, on which the package is
//! installed as install.md says; so the node runs as another user than the one who types.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use rookery_harness::{janitor, script};

const REPOSITORY: &str = env!("CARGO_MANIFEST_DIR");

const PAGES: [&str; 9] =
    ["README", "install", "scale", "upgrade", "backup", "recover", "certificates", "metrics", "failures"];

fn python(program: &str, arguments: &[&Path]) -> String {
    let root = Path::new(REPOSITORY);
    script::finish(script::python(root).arg(root.join(program)).args(arguments), "").output
}

/// The `.deb` of this program, and one that apt takes for newer.
fn packages() -> &'static [PathBuf; 2] {
    static PACKAGES: OnceLock<[PathBuf; 2]> = OnceLock::new();
    PACKAGES.get_or_init(|| {
        ["1", "2"].map(|revision| {
            let directory = janitor::new_directory("package-");
            let binary = Path::new(env!("CARGO_BIN_EXE_rookery"));
            let words = ["--quick", "--revision", revision, "--binary"].map(Path::new);
            let output = [binary, Path::new("--output"), &directory];
            let told = python("deploy/packages/build", &[words.as_slice(), &output].concat());
            let made = told.lines().find(|path| path.ends_with(".deb"));
            PathBuf::from(made.expect("dpkg-deb is there"))
        })
    })
}

/// A folder with what the installation of the first package changes on a machine, made once for all pages but its own.
fn installed() -> &'static Path {
    static INSTALLED: OnceLock<PathBuf> = OnceLock::new();
    INSTALLED.get_or_init(|| {
        let directory = janitor::new_directory("installed-");
        PathBuf::from(python("tests/operations/machines.py", &[&packages()[0], &directory]).trim())
    })
}

fn execute(page: &str) {
    let [package, newer] = packages();
    let directory = janitor::new_directory("operations-");
    let mut arguments = vec![package, newer, &directory, Path::new(page)];
    if page != "install" {
        arguments.push(installed());
    }
    println!("{}", python("tests/operations/guide.py", &arguments));
    // The machines of all pages together fill a small disk, and `rookery doctor` then finds a problem.
    fs::remove_dir_all(&directory).expect("the machines are gone");
}

#[test]
fn every_page_is_tested() {
    let pages = Path::new(REPOSITORY).join("docs/operations");
    let mut found: Vec<_> = pages
        .read_dir()
        .expect("the pages are there")
        .map(|entry| {
            entry.expect("it can be read").path().file_stem().unwrap_or_default().display().to_string()
        })
        .collect();
    let mut expected = PAGES.map(str::to_owned).to_vec();
    found.sort();
    expected.sort();
    assert_eq!(found, expected);
}

#[test]
fn an_ordinary_look() {
    execute("README");
}

#[test]
fn install() {
    execute("install");
}

#[test]
fn scale() {
    execute("scale");
}

#[test]
fn upgrade() {
    execute("upgrade");
}

#[test]
fn back_up_and_restore() {
    execute("backup");
}

#[test]
fn recover_from_a_lost_majority() {
    execute("recover");
}

#[test]
fn renew_certificates() {
    execute("certificates");
}

#[test]
fn read_the_metrics() {
    execute("metrics");
}

#[test]
fn see_common_failures() {
    execute("failures");
}
