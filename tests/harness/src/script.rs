//! Runs scripts in other languages as external clients of a node.

use std::{
    env,
    io::Write,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use serde_json::{Value, json};

use crate::paths::{binary, repository};
use crate::skip;

/// The output of a script.
pub struct Printed {
    /// To standard output.
    pub output: String,
    /// To standard error.
    pub errors: String,
}

/// The Python that `tests/run` has set up, or the one that `ROOKERY_TEST_PYTHON` names. `root` is the folder of the
/// repository.
pub fn python(root: &Path) -> Command {
    let interpreter =
        env::var_os("ROOKERY_TEST_PYTHON").map_or_else(|| root.join("tests/.venv/bin/python"), PathBuf::from);
    let mut command = Command::new(interpreter);
    // Hundreds of scripts import the same modules, so their bytecode is cached, outside the sources.
    command.env_remove("PYTHONDONTWRITEBYTECODE").env("PYTHONPYCACHEPREFIX", root.join("target/pycache"));
    command.env("PYTHONPATH", root.join("tests/harness/python"));
    command
}

/// Runs a script of [`python`] with the plan on its standard input; it must exit with 0.
pub fn run_python(root: &Path, script: &Path, arguments: &[&str], plan: &Value) {
    finish(python(root).arg(script).args(arguments), &plan.to_string());
}

/// Runs the function `case` of `tests/SUITE/cases/FILE.py` against the binary under test.
pub fn run_case(suite: &str, file: &str, case: &str) {
    let script = repository().join("tests").join(suite).join("run.py");
    run_python(repository(), &script, &[file, case], &json!({ "program": binary() }));
}

/// Declares a module with a test for each listed function of the suite's `cases/FILE.py`: `FILE { CASE, CASE }`.
#[macro_export]
macro_rules! cases {
    ($file:ident { $($case:ident),+ $(,)? }) => {
        mod $file {
            $(#[test]
            fn $case() {
                $crate::script::run_case(env!("CARGO_CRATE_NAME"), stringify!($file), stringify!($case));
            })+
        }
    };
}

/// As [`run_python`], with any interpreter.
pub fn run(interpreter: &Path, script: &Path, arguments: &[&str], plan: &Value) {
    finish(Command::new(interpreter).arg(script).args(arguments), &plan.to_string());
}

/// Runs a command with `input` on standard input, and expects exit code 0. Skipped checks are reported to [`skip`].
pub fn finish(command: &mut Command, input: &str) -> Printed {
    let program = command.get_program().to_owned();
    let started = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut child =
        started.unwrap_or_else(|error| panic!("{program:?} does not start ({error}); tests/run sets it up"));
    let sent = child.stdin.take().expect("standard input was asked for").write_all(input.as_bytes());
    let ended = child.wait_with_output().expect("the script ends");
    let [output, errors] = [ended.stdout, ended.stderr].map(|it| String::from_utf8_lossy(&it).into_owned());
    let arguments: Vec<_> = command.get_args().collect();
    assert!(ended.status.success(), "{program:?} {arguments:?} failed:\n{output}\n{errors}");
    sent.expect("the script reads its input");
    let lines = output.lines().chain(errors.lines());
    lines.filter_map(|line| line.strip_prefix(skip::SCRIPT_PREFIX)).for_each(skip::because);
    Printed { output, errors }
}
