//! Clients that need a toolchain of their own: the original service's SDK for Go, and Paho for Java. Both are fetched
//! and built on the first run, which takes minutes; `tests/run --all` includes them.

mod go;
mod java;

use std::{
    io::Write as _,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
};

use rookery_harness::node::Node;
use rookery_harness::paths::{binary, repository};

fn node() -> &'static Node {
    static NODE: OnceLock<Node> = OnceLock::new();
    NODE.get_or_init(|| Node::start(binary()))
}

/// The folder with the sources in a language.
fn sources(language: &str) -> PathBuf {
    repository().join("tests/sdks").join(language)
}

/// Where what is built from them stays between runs.
fn built(language: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("sdks").join(language);
    std::fs::create_dir_all(&folder).expect("the target directory is writable");
    folder
}

/// Runs a program that must succeed, and returns what it has printed. `package` is what provides it.
fn succeed(command: &mut Command, input: &str, package: &str) -> String {
    let program = command.get_program().display().to_string();
    let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child = started.unwrap_or_else(|error| panic!("{program} (from {package}): {error}"));
    let mut pipe = child.stdin.take().expect("standard input was asked for");
    // If it has ended already, its status says why.
    let _ = pipe.write_all(input.as_bytes());
    drop(pipe);
    let output = child.wait_with_output().expect("it is our child");
    let (said, complaint) =
        (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{program} (from {package}) failed:\n{said}{complaint}");
    said.into_owned()
}
