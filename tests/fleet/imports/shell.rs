//! Runs the commands that an import prints exactly as they are, including those that use the default ports.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::{env, fs, thread};

use rookery_harness::log::Lines;
use rookery_harness::{janitor, skip};

use crate::{binary, told};

/// Set for a test process that has its own network namespace.
const ISOLATED: &str = "OWN_NETWORK_OF_TEST";

/// Starts the current test again in a new network namespace, where all ports are free, and runs `test` there.
pub fn in_own_network(test: fn()) {
    if env::var_os(ISOLATED).is_some() {
        return test();
    }
    let unshare = |flags: &str| {
        let mut command = Command::new("unshare");
        command.args([flags, "sh", "-c", r#"ip link set lo up && exec "$@""#, "sh"]).env(ISOLATED, "1");
        command
    };
    // Without root, a user namespace may provide the permission.
    let is_permitted = |flags: &&str| unshare(flags).arg("true").output().is_ok_and(|it| it.status.success());
    let Some(flags) = ["-n", "-rn"].into_iter().find(is_permitted) else {
        return skip::because("a network namespace cannot be created");
    };
    let mut command = unshare(flags);
    command.arg(env::current_exe().expect("the test is a file"));
    command.args(["--exact", thread::current().name().expect("a test's thread has its name")]);
    let (code, output, errors) = told(&command.output().expect("unshare starts"));
    assert!(code == 0 && output.contains(" 1 passed"), "{output}{errors}");
}

/// A process that is killed when the test is done with it.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
        janitor::release(self.0.id());
    }
}

/// A working directory with `rookery` on the path, and at most one node.
pub struct Shell {
    directory: PathBuf,
    node: Option<Running>,
}

impl Shell {
    pub fn new(directory: &Path) -> Self {
        let program = fs::canonicalize(binary()).expect("the program exists");
        std::os::unix::fs::symlink(program, directory.join("rookery")).expect("the directory is writable");
        Self { directory: directory.to_owned(), node: None }
    }

    fn command(&self, script: &str) -> Command {
        let path = format!("{}:{}", self.directory.display(), env::var("PATH").expect("PATH is set"));
        let mut command = Command::new("sh");
        command
            .args(["-ec", script])
            .current_dir(&self.directory)
            .env_clear()
            .env("PATH", path)
            .stdin(Stdio::null());
        command
    }

    /// Returns the exit code and standard error.
    pub fn attempt(&self, script: &str) -> (i32, String) {
        let (code, _, errors) = told(&self.command(script).output().expect("the shell starts"));
        (code, errors)
    }

    pub fn run(&self, script: &str) {
        let (code, errors) = self.attempt(script);
        assert_eq!(code, 0, "{script}\n{errors}");
    }

    /// Restarts the node with this command. Returns the ports of its listeners other than MQTT, which must all be open,
    /// and on loopback.
    pub fn serve(&mut self, line: &str) -> [u16; 3] {
        self.node = None;
        let spawned =
            self.command(&format!("exec {line}")).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let Running(node) = self.node.insert(Running(spawned.expect("the shell starts")));
        janitor::guard(node.id());
        let log = Lines::collect(node.stderr.take().expect("standard error is piped"));
        let output = Lines::collect(node.stdout.take().expect("standard output is piped"));
        assert!(output.wait_for(|it| it.trim() == "ready").is_some(), "{line}\n{}", log.tail(10));
        let printed = output.all().join("\n");
        let words: Vec<&str> = printed.split_whitespace().collect();
        ["api", "ops", "peer"].map(|name| {
            let address = words.iter().skip_while(|word| **word != name).nth(1);
            let port = address.and_then(|address| address.strip_prefix("127.0.0.1:")?.parse().ok());
            port.unwrap_or_else(|| panic!("{name} is not on loopback: {printed}"))
        })
    }
}
