//! An operator's mistakes. `command_table.py` classifies every CLI command, and `run.py` runs a single case.

use rookery_harness::paths::{binary, repository};
use rookery_harness::script;
use serde_json::json;

fn run(file: &str, case: &str) {
    let root = repository();
    script::run_python(
        root,
        &root.join("tests/mistakes/run.py"),
        &[file, case],
        &json!({ "program": binary() }),
    );
}

/// A module with a test for each case of a file in `cases/`.
macro_rules! cases {
    ($file:ident { $($case:ident),+ $(,)? }) => {
        mod $file {
            $(#[test]
            fn $case() {
                crate::run(stringify!($file), stringify!($case));
            })+
        }
    };
}

cases!(commands { all_are_classified, resources, files, membership });

cases!(selectors { other_folder, empty_values });

cases!(restores { paused_outputs, replaced_admin_tokens });
