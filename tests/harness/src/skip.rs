//! Skips tests that this machine cannot run, such as those needing root for mounts or namespaces.
//!
//! Such a test says so through [`because`] and returns. A script prints a line that begins with [`SCRIPT_PREFIX`],
//! which [`script`](crate::script) passes on. `tests/run` finds the lines in the logs and lists them last. A missing
//! tool is no reason to skip: the test fails and names the package.

use std::{
    env,
    io::{self, Write as _},
    thread,
};

/// The prefix of the line in which a script gives its reason.
pub const SCRIPT_PREFIX: &str = "not checked, because ";

/// Reports that the current test skips a check. Fails the test if `CI` is set.
pub fn because(reason: &str) {
    let line = format!("\nnot checked: {}, because {reason}\n", thread::current().name().unwrap_or("a test"));
    // A single write. The test harness captures `eprint!`, and shows it only for failed tests.
    io::stderr().write_all(line.as_bytes()).expect("standard error is open");
    assert!(env::var_os("CI").is_none_or(|value| value.is_empty()), "CI is set, so nothing may be left out");
}
