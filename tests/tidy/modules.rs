//! Allowed imports and forbidden identifiers for each module.

use std::collections::BTreeMap;

use crate::repository::{Finding, Source, report, root, sources};
use crate::tokens::Path;

/// The modules of `src/` by rank. A module imports modules of lower rank only; equal ranks do not see each other.
/// (`run` is the edge of the program and `main` the binary's entry; both count as above all.)
const RANKS: [(usize, &[&str]); 12] = [
    (0, &["background", "console", "mqtt", "thresholds", "tls"]),
    (1, &["budget", "domain", "input", "message_properties"]),
    (2, &["config", "clock", "diagnosis", "observe", "verify"]),
    (3, &["logging", "pki", "store"]),
    (4, &["actors"]),
    (5, &["egress", "net", "ops"]),
    (6, &["identity", "outputs"]),
    (7, &["fleet"]),
    (8, &["api"]),
    (9, &["app", "cli"]),
    (10, &["demo", "doctor", "founding"]),
    (11, &["main", "run"]),
];

/// Modules that are pure: values in, values out.
const PURE: [&str; 3] = ["mqtt", "domain", "diagnosis"];

/// Names forbidden in pure modules, including their tests.
const IMPURE: &[&str] = &[
    "actix",
    "actix_rt",
    "aws_lc_rs",
    "fjall",
    "futures",
    "hyper",
    "log",
    "openraft",
    "prost",
    "prost_reflect",
    "prost_types",
    "rand",
    "ring",
    "rookery_cluster",
    "rookery_proto",
    "rustls",
    "socket2",
    "std::env",
    "std::fs",
    "std::net::TcpListener",
    "std::net::TcpStream",
    "std::net::UdpSocket",
    "std::process",
    "std::thread",
    "std::time::Instant",
    "std::time::SystemTime",
    "tempfile",
    "tokio",
    "tokio_rustls",
    "tokio_stream",
    "tonic",
    "tower",
    "tracing",
];

/// Words that a pure module must not use, wherever they come from.
const IMPURE_WORDS: &[&str] = &["async", "await", "println", "eprintln", "SystemTime"];

/// Crates of [`RESERVED`] that test code may use anywhere.
const FREE_IN_TESTS: &[&str] = &["anyhow", "rcgen", "std::env"];

/// Path prefixes that only some modules may name, with their names. Packages stand by their folder.
const RESERVED: &[(&str, &[&str])] = &[
    ("openraft", &["cluster"]),
    ("fjall", &["cluster", "store"]),
    ("actix", &["actors", "app"]),
    ("actix_rt", &["actors", "app", "run", "instructions"]),
    ("anyhow", &["demo", "run", "harness", "instructions", "load", "proto", "suites"]),
    ("hyper::server", &["ops", "demo"]),
    ("cel", &["outputs"]),
    ("rsasl", &["outputs"]),
    ("tokio_postgres", &["outputs"]),
    ("toml", &["config"]),
    ("rcgen", &["pki", "cli", "demo", "harness", "load", "suites", "cluster"]),
    ("rookery", &["main", "releases"]),
    ("rookery_cluster", &["store", "api", "clock", "cluster", "instructions"]),
    ("rookery_harness", &["suites", "instructions"]),
    (
        "rookery_proto",
        &[
            "api",
            "store",
            "message_properties",
            "egress",
            "outputs",
            "cli",
            "cluster",
            "app",
            "demo",
            "harness",
            "load",
            "suites",
            "proto",
        ],
    ),
    (
        "std::env",
        &[
            "config",
            "cli",
            "input",
            "demo",
            "main",
            "harness",
            "instructions",
            "load",
            "releases",
            "suites",
            "proto",
            "thresholds",
        ],
    ),
    ("tonic", &["api", "app", "cli", "cluster", "proto", "harness", "load", "suites"]),
    ("tonic_health", &["api", "app"]),
    ("tonic_reflection", &["api", "app"]),
];

#[test]
fn modules_import_lower_ones_only() {
    let mut findings = Vec::new();
    for source in sources() {
        let Some(module) = source.module() else { continue };
        for path in &source.paths {
            if let Some(finding) = wrong_direction(source, &module, path) {
                findings.push(finding);
            }
        }
    }
    report(findings);
}

#[test]
fn every_module_has_a_rank() {
    let known = |module: &str| rank(module).is_some();
    let modules =
        sources().iter().filter_map(|source| Some((source.module()?.first()?.clone(), &source.path)));
    let unknown = modules.filter(|(module, _)| !known(module));
    report(unknown.map(|(name, path)| Finding::new(path, 0, format!("module {name} has no rank"))).collect());
}

/// The tables for readers: in ARCHITECTURE.md, and of the package `cluster` in its own.
#[test]
fn the_tables_of_modules_are_right() {
    let rows = |path: &str| {
        let text = std::fs::read_to_string(root().join(path)).expect("the table is there");
        let mut rows = BTreeMap::new();
        for line in text.lines() {
            let cells: Vec<_> = line.trim_start_matches("//! ").split('|').map(str::trim).collect();
            let [_, rank, names, ..] = cells[..] else { continue };
            let Ok(rank) = rank.parse::<usize>() else { continue };
            rows.extend(names.split(", ").map(|name| (name.trim_matches(['`', '[', ']']).to_owned(), rank)));
        }
        rows
    };
    let ranks = RANKS.iter().flat_map(|(rank, names)| names.iter().map(|name| ((*name).to_owned(), *rank)));
    assert_eq!(rows("ARCHITECTURE.md"), ranks.collect());

    let ranks = rows("cluster/src/lib.rs");
    let mut findings = Vec::new();
    for source in sources().iter().filter(|source| !source.is_test_file()) {
        let module = source.path.strip_prefix("cluster/src/").and_then(|rest| rest.split_once('/'));
        let Some((module, _)) = module else { continue };
        let Some(rank) = ranks.get(module) else {
            findings.push(Finding::new(&source.path, 0, format!("module {module} has no rank")));
            continue;
        };
        for path in source.paths.iter().filter(|path| !path.in_test && path.segments[0] == "crate") {
            let target = &path.segments[1];
            if target != module && ranks.get(target).is_some_and(|of_target| of_target >= rank) {
                let rule = format!("{module} (rank {rank}) must not import {target}");
                findings.push(Finding::new(&source.path, path.line, rule));
            }
        }
    }
    report(findings);
}

#[test]
fn pure_modules_know_nothing_of_the_world() {
    let mut findings = Vec::new();
    for source in sources().iter().filter(|source| PURE.contains(&place(source).as_str())) {
        let place = place(source);
        for path in &source.paths {
            if let Some(word) = IMPURE.iter().find(|word| names(path, word)) {
                findings.push(Finding::new(
                    &source.path,
                    path.line,
                    format!("{place} is pure and must not name {word}"),
                ));
            }
        }
        for token in source.tokens.iter().filter(|token| IMPURE_WORDS.contains(&token.text.as_str())) {
            let rule = format!("{place} is pure and must not use {}", token.text);
            findings.push(Finding::new(&source.path, token.line, rule));
        }
    }
    report(findings);
}

#[test]
fn only_the_clock_reads_the_time() {
    let mut findings = Vec::new();
    for source in sources() {
        let is_outside =
            source.path.starts_with("src/") && place(source) != "clock" && !source.is_test_file();
        for path in source.paths.iter().filter(|path| is_outside && !path.in_test) {
            // Tokio's instants follow its own, possibly paused, clock and serve its timers only.
            let reads = path.segments.ends_with(&["SystemTime".to_owned(), "now".to_owned()])
                || path.segments.ends_with(&["Instant".to_owned(), "now".to_owned()]);
            if reads && path.segments[0] != "tokio" {
                let rule = format!("{} outside of the clock", path.segments.join("::"));
                findings.push(Finding::new(&source.path, path.line, rule));
            }
        }
    }
    report(findings);
}

#[test]
fn reserved_crates_stay_in_their_modules() {
    let mut findings = Vec::new();
    for source in sources() {
        let place = place(source);
        for path in &source.paths {
            let in_test = path.in_test || source.is_test_file();
            for (word, modules) in RESERVED {
                let allowed = modules.contains(&place.as_str()) || in_test && FREE_IN_TESTS.contains(word);
                if !allowed && names(path, word) {
                    let rule = format!("{word} belongs in {}, not in {place}", modules.join(", "));
                    findings.push(Finding::new(&source.path, path.line, rule));
                }
            }
        }
    }
    report(findings);
}

/// See `src/engine/lib.rs`.
#[test]
fn the_engine_names_the_targets_of_its_log() {
    let mut findings = Vec::new();
    for source in sources().iter().filter(|source| source.path.starts_with("src/engine/")) {
        for [level, bang, _, first] in source.tokens.array_windows() {
            let is_event = ["trace", "debug", "info", "warn", "error"].contains(&level.text.as_str())
                && bang.text == "!";
            if is_event && first.text != "target" {
                findings.push(Finding::new(&source.path, level.line, "a log event without `target:`"));
            }
        }
    }
    report(findings);
}

/// The suites know the program from outside only.
#[test]
fn suites_do_not_use_the_engine() {
    let mut findings = Vec::new();
    for source in sources().iter().filter(|source| place(source) == "suites") {
        let uses = source.paths.iter().filter(|path| names(path, "rookery_engine"));
        findings.extend(
            uses.map(|path| Finding::new(&source.path, path.line, "a suite must not use the engine")),
        );
    }
    report(findings);
}

/// The published API, through which it makes devices, is no code of the product.
#[test]
fn the_load_generator_shares_no_code_with_the_product() {
    let mut findings = Vec::new();
    for source in sources().iter().filter(|it| place(it) == "load" || it.path.starts_with("tests/packets/")) {
        let is_ours = |name: &str| {
            name.starts_with("rookery") && !["rookery_proto", "rookery_test_packets"].contains(&name)
        };
        for path in source.paths.iter().filter(|path| is_ours(&path.segments[0])) {
            let rule = format!("the load generator must not use {}", path.segments[0]);
            findings.push(Finding::new(&source.path, path.line, rule));
        }
    }
    report(findings);
}

fn rank(module: &str) -> Option<usize> {
    RANKS.iter().find(|(_, modules)| modules.contains(&module)).map(|(rank, _)| *rank)
}

/// The module of `src/`, or the package, or `suites`.
fn place(source: &Source) -> String {
    if let Some(module) = source.module() {
        let binary = if source.path.ends_with("/lib.rs") { "lib" } else { "main" };
        return module.first().map_or(binary, String::as_str).to_owned();
    }
    let mut parts = source.path.split('/');
    match (parts.next(), parts.next()) {
        (Some("tests"), Some("releases")) if !source.path.contains("/other/") => "suites".to_owned(),
        (Some("tests"), Some(package @ ("harness" | "instructions" | "load" | "fuzz" | "releases"))) => {
            package.to_owned()
        }
        (Some("tests"), _) => "suites".to_owned(),
        (Some(package), _) => package.to_owned(),
        (None, _) => String::new(),
    }
}

/// Whether a path begins with `word` (which may have several parts).
fn names(path: &Path, word: &str) -> bool {
    let words: Vec<_> = word.split("::").collect();
    path.segments.len() >= words.len()
        && path.segments.iter().zip(&words).all(|(segment, word)| segment == word)
}

/// The module that a path inside `src/` leads to, if it leads to one.
fn target(module: &[String], path: &Path) -> Option<String> {
    let place: Vec<_> = module.iter().chain(&path.inside).cloned().collect();
    let supers = path.segments.iter().take_while(|segment| *segment == "super").count();
    let rest = match path.segments.first()?.as_str() {
        "rookery_cli" => return Some("cli".to_owned()),
        "rookery_egress" => return Some("egress".to_owned()),
        "rookery_identity" => return Some("identity".to_owned()),
        "rookery_outputs" => return Some("outputs".to_owned()),
        // These are packages of their own.
        "crate" if matches!(module[0].as_str(), "cli" | "egress" | "identity" | "outputs") => return None,
        "crate" | "rookery_engine" => &path.segments[1..],
        "super" if supers == place.len() => &path.segments[supers..],
        _ => return None,
    };
    rest.first().cloned()
}

fn wrong_direction(source: &Source, module: &[String], path: &Path) -> Option<Finding> {
    let name = module.first()?;
    let target = target(module, path)?;
    let (from, to) = (rank(name)?, rank(&target)?);
    if *name == target || to < from {
        return None;
    }
    let rule = format!("{name} (rank {from}) must not import {target} (rank {to})");
    Some(Finding::new(&source.path, path.line, rule))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::{paths, tokens};

    fn check(path: &str, text: &str) -> Vec<String> {
        let tokens = tokens(text);
        let paths = paths(&tokens);
        let source = Source { path: path.to_owned(), text: text.to_owned(), tokens, paths };
        let module = source.module().unwrap();
        let found = source.paths.iter().filter_map(|path| wrong_direction(&source, &module, path));
        found.map(|finding| finding.to_string()).collect()
    }

    #[test]
    fn upward_and_sideward_imports_are_found_in_every_spelling() {
        let text =
            "use crate::{mqtt::Name, actors::Shard};\nfn f() { crate::api::g() }\n// use crate::cli;\n";
        let rule = "src/engine/store/mod.rs:1: store (rank 3) must not import actors (rank 4)";
        assert_eq!(
            check("src/engine/store/mod.rs", text),
            [rule, "src/engine/store/mod.rs:2: store (rank 3) must not import api (rank 8)"]
        );
        assert_eq!(check("src/engine/net/a.rs", "use super::super::api::X;").len(), 1);
        assert_eq!(
            check("src/engine/net/a.rs", "use super::api::X; use crate::actors::Y;"),
            Vec::<String>::new()
        );
        assert_eq!(check("src/engine/net/a.rs", "mod b { use super::super::super::api::X; }").len(), 1);
    }
}
