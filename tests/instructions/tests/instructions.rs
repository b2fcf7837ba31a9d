//! Compares the instructions per message of each workload with those that are written down in `counts.json`.
//!
//! Instructions, because they hardly differ between a busy machine and an idle one. A count that rises by more than
//! [`TOLERANCE_PERCENT`] fails the test: either the change that did it is worth it, or it is a mistake. One that falls
//! by more fails it too, so that what was gained is not lost again unseen. `UPDATE_COUNTS=1` writes the file anew.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Beyond this a count has changed. Runs of one build differ by less than 1 %, compilers by some more.
const TOLERANCE_PERCENT: u64 = 8;

/// What recent messages may add to a workload of devices. The name of its variant without them ends with [`NONE`].
const RECENT_MESSAGES_PERCENT: u64 = 2;
const NONE: &str = "-none";

/// How often a workload that exceeds that is counted again. Each tick of the clock lets ten more messages of a flood be
/// recorded, so only a round without a tick shows what the flood itself costs.
const RECOUNTS_MAX: u32 = 8;

/// How often a workload is counted at most.
const RUNS_MAX: u32 = 3;

/// Instructions per message by workload, by architecture.
type Counts = BTreeMap<String, BTreeMap<String, u64>>;

#[test]
fn the_hot_path_takes_as_many_instructions_as_before() {
    let program = build();
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("counts.json");
    let text = std::fs::read_to_string(&path).expect("counts.json can be read");
    let mut counts: Counts = serde_json::from_str(&text).expect("counts.json is as this test writes it");
    let mut totals = BTreeMap::new();
    let mut measured = BTreeMap::new();
    // In reverse, so that the variant without recent messages comes first.
    for (name, messages) in workloads(&program).into_iter().rev() {
        let before = counts.get(std::env::consts::ARCH).and_then(|counts| counts.get(&name)).copied();
        let without: Option<u64> = totals.get(&format!("{name}{NONE}")).copied();
        let total = match without {
            Some(without) => {
                least_count(&program, &name, RECOUNTS_MAX, Some(plus(without, RECENT_MESSAGES_PERCENT)))
            }
            None => least_count(
                &program,
                &name,
                RUNS_MAX,
                before.map(|it| plus(it * messages, TOLERANCE_PERCENT)),
            ),
        };
        println!("{name}: {:.1} instructions per message", total as f64 / messages as f64);
        measured.insert(name.clone(), total / messages);
        totals.insert(name, total);
    }
    for (name, without) in totals.iter().filter_map(|(name, total)| Some((name.strip_suffix(NONE)?, *total)))
    {
        let with = totals[name];
        assert!(
            with <= plus(without, RECENT_MESSAGES_PERCENT),
            "recent messages add more than {RECENT_MESSAGES_PERCENT} % to {name}: {with} instructions instead of {without}"
        );
    }
    if std::env::var_os("UPDATE_COUNTS").is_some() {
        counts.insert(std::env::consts::ARCH.to_owned(), measured);
        let text = serde_json::to_string_pretty(&counts).expect("counts are text and numbers") + "\n";
        std::fs::write(&path, text).expect("counts.json can be written");
        return;
    }
    let Some(expected) = counts.get(std::env::consts::ARCH) else {
        // Who changes something else there must not have to measure first; that all workloads run was checked.
        let reason = format!("{} has no counts: write them with UPDATE_COUNTS=1", std::env::consts::ARCH);
        return rookery_harness::skip::because(&reason);
    };
    let known: Vec<_> = expected.keys().collect();
    assert_eq!(measured.keys().collect::<Vec<_>>(), known, "other workloads than in counts.json");
    let changed: Vec<String> = measured
        .iter()
        .filter_map(|(name, count)| {
            let before = expected[name];
            let change = count.abs_diff(before) * 100;
            (change > before * TOLERANCE_PERCENT)
                .then(|| format!("{name}: {count} instructions per message, {before} before"))
        })
        .collect();
    assert!(
        changed.is_empty(),
        "the hot path has changed by more than {TOLERANCE_PERCENT} %:\n{}\nIf that is meant (or the compiler is another \
         one), write the new counts with UPDATE_COUNTS=1 and say why in the commit.",
        changed.join("\n")
    );
}

/// Builds the workloads with the profile `counted`.
fn build() -> PathBuf {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).parent().expect("it lies in the target directory");
    let mut cargo = Command::new(env!("CARGO"));
    // Build scripts watch what cargo tells a test about its package: most of what `tests/run` has built ahead would be
    // compiled again.
    for (name, _) in std::env::vars() {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            cargo.env_remove(name);
        }
    }
    let status = cargo
        .args([
            "build",
            "--quiet",
            "--profile",
            "counted",
            "--package",
            "rookery-instructions",
            "--target-dir",
        ])
        .arg(target)
        // Valgrind hides from programs where the kernel has put its clock, which this crate insists on otherwise.
        .env("RUSTFLAGS", "--cfg=rustix_use_libc")
        .current_dir(workspace)
        .status()
        .expect("cargo runs");
    assert!(status.success(), "the workloads cannot be built");
    target.join("counted/hot-path")
}

/// The workloads with their numbers of messages.
fn workloads(program: &Path) -> Vec<(String, u64)> {
    let output = Command::new(program).output().expect("the program runs");
    let text = String::from_utf8(output.stdout).expect("names are ASCII");
    let line = |line: &str| {
        let (name, messages) = line.split_once(' ').expect("name and number");
        (name.to_owned(), messages.parse().expect("a number"))
    };
    text.lines().map(line).collect()
}

fn plus(count: u64, percent: u64) -> u64 {
    count * (100 + percent) / 100
}

/// On a busy machine a run takes longer, and work that is due by the clock is counted with it. That only ever adds, so
/// a count above `bound` is taken again, and the least one is true.
fn least_count(program: &Path, workload: &str, runs_max: u32, bound: Option<u64>) -> u64 {
    let mut least = count(program, workload);
    for _ in 1..runs_max {
        if bound.is_some_and(|bound| least > bound) {
            least = least.min(count(program, workload));
        }
    }
    least
}

/// The instructions of one round of a workload.
fn count(program: &Path, workload: &str) -> u64 {
    let output = Command::new("valgrind")
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null", "--toggle-collect=*hot_path*measured*"])
        .arg(program)
        .arg(workload)
        // One instruction that copies a whole buffer would be counted once for each byte.
        .env("GLIBC_TUNABLES", "glibc.cpu.x86_rep_movsb_threshold=1073741824")
        .output()
        .expect("valgrind runs: the Debian package valgrind has it");
    let report = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{workload} failed:\n{report}");
    let collected = report.lines().find_map(|line| line.split_once("Collected : "));
    let (_, total) = collected.unwrap_or_else(|| panic!("no count of {workload}:\n{report}"));
    let total: u64 = total.trim().parse().expect("a number");
    assert!(total > 0, "nothing of {workload} was counted:\n{report}");
    total
}
