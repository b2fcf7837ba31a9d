//! No file access or name lookup blocks a thread that runs Raft, leases, connections or health checks.
//!
//! A function *blocks* if it names a blocking API, or calls a function that blocks. Async code and the message path
//! must not, except inside the arguments of a [hand-off](HAND_OFFS). Calls are resolved by name, so the check misses
//! trait objects, and methods of types that the calling file does not name. The scenario `hanging_files` of the cluster
//! suite tests real nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use crate::repository::{Finding, Source, report, sources};
use crate::tokens::Token;

/// Everything in these modules and types blocks.
const BLOCKING_QUALIFIERS: &[&str] =
    &["fs", "File", "OpenOptions", "DirBuilder", "tempfile", "rustls_native_certs"];

const BLOCKING_METHODS: &[&str] = &[
    "canonicalize",
    "exists",
    "is_dir",
    "is_file",
    "is_symlink",
    "read_dir",
    "symlink_metadata",
    "sync_all",
    "sync_data",
    "to_socket_addrs",
    "try_exists",
];

/// Calls whose arguments run on a thread that may block, besides `file_access::run` and the `spawn` of a thread.
const HAND_OFFS: &[&str] = &["spawn_blocking", "block_in_place", "blocking", "with_files", "read_if_changed"];

/// Synchronous code in these places runs on connection threads, or answers health checks.
const NEVER_BLOCKING: &[&str] =
    &["src/engine/actors/", "src/engine/net/", "src/ops.rs", "src/app/metrics/", "src/app/monitor/"];

/// Programs other than a node, and code that reads only `/proc` and `/sys`.
const UNCHECKED: &[&str] = &[
    "src/cli/",
    "src/demo/",
    "src/doctor",
    "src/app/monitor/usage.rs",
    "src/engine/observe/memory",
    "src/pki/names.rs",
];

/// Async functions that may block, by file and name. They run before the node serves, or in another command.
const EXCEPTIONS: &[(&str, &str)] = &[
    ("src/run.rs", "serve"),
    ("src/app/mod.rs", "start"),
    ("src/app/listeners.rs", "open"),
    ("src/app/setup/first_start.rs", "ensure_admin_token"),
    ("src/engine/store/open.rs", "open"),
    ("src/engine/store/directory/departure.rs", "settle_storage"),
    ("src/engine/store/directory/departure.rs", "judge"),
    ("cluster/src/recovery/stopped.rs", "ask_if_removed"),
    ("cluster/src/membership/foreign_clusters.rs", "foreign_clusters_of"),
];

struct Function<'a> {
    source: &'a Source,
    /// The type of the surrounding `impl`, or empty.
    owner: &'a str,
    name: &'a str,
    takes_self: bool,
    /// The identifiers in the function's file.
    words: Rc<BTreeSet<&'a str>>,
    /// The calls and paths outside hand-offs.
    uses: Vec<NameUse<'a>>,
}

/// `qualifier::name`, `.name(…)` or `name(…)`.
struct NameUse<'a> {
    /// `.` for a method, and `Self` for a method of `self`.
    qualifier: &'a str,
    name: &'a Token,
    is_async: bool,
}

/// The index after the bracket that closes the one at `open`.
fn after_group(tokens: &[Token], open: usize) -> usize {
    let mut depth = 0;
    let length = tokens[open..].iter().position(|token| {
        depth += i32::from(matches!(&*token.text, "(" | "[" | "{"))
            - i32::from(matches!(&*token.text, ")" | "]" | "}"));
        depth == 0
    });
    open + length.expect("brackets are balanced") + 1
}

/// The braces of the item that begins at `start`; `None` for a declaration.
fn body(tokens: &[Token], start: usize) -> Option<Range<usize>> {
    let mut at = start;
    loop {
        match &*tokens.get(at)?.text {
            "{" => return Some(at..after_group(tokens, at)),
            ";" | ")" | "}" => return None,
            "(" | "[" => at = after_group(tokens, at),
            _ => at += 1,
        }
    }
}

/// The type in the header of an `impl`.
fn implemented_type(header: &[Token]) -> &str {
    let (mut depth, mut name) = (0, "");
    for token in header.iter().take_while(|token| token.text != "where") {
        depth += i32::from(token.text == "<") - i32::from(token.text == ">");
        if depth == 0 && token.text.starts_with(char::is_uppercase) {
            name = &token.text;
        }
    }
    name
}

fn functions(source: &Source) -> Vec<Function<'_>> {
    let (tokens, mut functions, mut owner, mut at) = (&source.tokens, Vec::new(), ("", 0), 0);
    let words = Rc::new(tokens.iter().map(|it| &*it.text).filter(|it| it.len() > 1).collect::<BTreeSet<_>>());
    while at < tokens.len() {
        match (&*tokens[at].text, tokens[at].in_test) {
            ("impl", false) if at == 0 || matches!(&*tokens[at - 1].text, "}" | ";" | "]") => {
                owner =
                    body(tokens, at).map_or(owner, |it| (implemented_type(&tokens[at..it.start]), it.end));
            }
            ("fn", false) if tokens[at + 1].text != "(" => {
                if let Some(body) = body(tokens, at) {
                    let is_async = at > 0 && tokens[at - 1].text == "async"
                        || NEVER_BLOCKING.iter().any(|place| source.path.starts_with(place));
                    let owner = if at < owner.1 { owner.0 } else { "" };
                    let uses = uses(&tokens[body.clone()], is_async);
                    let takes_self = tokens[at..body.start].iter().any(|token| token.text == "self");
                    functions.push(Function {
                        source,
                        owner,
                        name: &tokens[at + 1].text,
                        takes_self,
                        words: Rc::clone(&words),
                        uses,
                    });
                    at = body.end - 1;
                }
            }
            _ => {}
        }
        at += 1;
    }
    functions
}

fn uses(tokens: &[Token], is_async: bool) -> Vec<NameUse<'_>> {
    let (mut uses, mut async_end, mut at) = (Vec::new(), 0, 1);
    while at + 1 < tokens.len() {
        let (name, is_call) = (&tokens[at], tokens[at + 1].text == "(");
        let before = |count| at.checked_sub(count).map_or("", |index| &*tokens[index].text);
        let qualifier = match (before(2), before(1)) {
            ("self", ".") => "Self",
            (_, ".") => ".",
            (qualifier, "::") => qualifier,
            _ => "",
        };
        if name.text == "async" {
            async_end = async_end.max(body(tokens, at).map_or(0, |body| body.end));
        }
        let is_new_thread = name.text == "spawn" && qualifier != "tokio" && tokens[at + 2].text == "move";
        let is_hand_off =
            HAND_OFFS.contains(&&*name.text) || (qualifier, &*name.text) == ("file_access", "run");
        if is_call && (is_hand_off || is_new_thread) {
            at = after_group(tokens, at + 1);
            continue;
        }
        let is_tokio = before(4) == "tokio" || before(6) == "tokio";
        let is_function = name.text.starts_with(char::is_lowercase) && tokens[at + 1].text != "::";
        if is_function && !is_tokio && (is_call || before(1) == "::") {
            uses.push(NameUse { qualifier, name, is_async: is_async || at < async_end });
        }
        at += 1;
    }
    uses
}

/// The last part of a file's module path.
fn module_name(source: &Source) -> &str {
    source.path.trim_end_matches(".rs").trim_end_matches("/mod").rsplit('/').next().unwrap_or_default()
}

/// Whether `used` in `caller` may mean `callee`, which has the same name.
fn may_mean(caller: &Function<'_>, used: &NameUse<'_>, callee: &Function<'_>) -> bool {
    let is_imported = || {
        caller.source.paths.iter().any(|path| match &path.segments[..] {
            [.., module, name] => {
                name == callee.name && (module == module_name(callee.source) || module == "store")
            }
            _ => false,
        })
    };
    match used.qualifier {
        "." => callee.takes_self && caller.words.contains(callee.owner),
        "Self" => callee.owner == caller.owner && callee.source.path[..4] == caller.source.path[..4],
        "" => callee.owner.is_empty() && (callee.source.path == caller.source.path || is_imported()),
        qualifier => {
            callee.owner == qualifier || callee.owner.is_empty() && module_name(callee.source) == qualifier
        }
    }
}

fn is_blocking_api(used: &NameUse<'_>) -> bool {
    BLOCKING_QUALIFIERS.contains(&used.qualifier) && used.name.text != "from_std"
        || used.qualifier == "." && BLOCKING_METHODS.contains(&&*used.name.text)
}

fn findings<'a>(sources: impl Iterator<Item = &'a Source>) -> Vec<Finding> {
    let functions: Vec<_> = sources.flat_map(functions).collect();
    let mut by_name = BTreeMap::<_, Vec<_>>::new();
    for (index, function) in functions.iter().enumerate() {
        by_name.entry(function.name).or_default().push(index);
    }
    // Each use that may block, with its caller and its possible callees. A blocking API has none.
    let mut calls = Vec::new();
    for (index, caller) in functions.iter().enumerate() {
        for used in &caller.uses {
            let namesakes = by_name.get(&*used.name.text).into_iter().flatten().copied();
            let callees: Vec<_> = namesakes.filter(|it| may_mean(caller, used, &functions[*it])).collect();
            if is_blocking_api(used) {
                calls.push((index, used, Vec::new()));
            } else if !callees.is_empty() {
                calls.push((index, used, callees));
            }
        }
    }
    let mut blocking = BTreeSet::new();
    loop {
        let blocked =
            calls.iter().filter(|(_, used, to)| !used.is_async && to.iter().all(|it| blocking.contains(it)));
        let next: BTreeSet<_> = blocked.map(|(caller, ..)| *caller).collect();
        if next == blocking {
            break;
        }
        blocking = next;
    }
    let mut findings = Vec::new();
    for (caller, used, callees) in calls {
        let function = &functions[caller];
        let is_allowed = !used.is_async || EXCEPTIONS.contains(&(&*function.source.path, function.name));
        if !is_allowed && callees.iter().all(|it| blocking.contains(it)) {
            let rule = format!(
                "{} calls {}, which can block on a file or a name lookup; use file_access::run or spawn_blocking",
                function.name, used.name.text
            );
            findings.push(Finding::new(&function.source.path, used.name.line, rule));
        }
    }
    findings
}

#[test]
fn tasks_and_connection_threads_do_not_block() {
    let is_checked = |source: &&Source| {
        (source.path.starts_with("src/") || source.path.starts_with("cluster/src/"))
            && !source.is_test_file()
            && !UNCHECKED.iter().any(|place| source.path.starts_with(place))
    };
    report(findings(sources().iter().filter(is_checked)));
}

#[test]
fn blocking_is_found_through_calls_and_not_inside_hand_offs() {
    let text = "fn digest() { std::fs::read(path); }
        impl Secret { fn reload(&self) { digest() } async fn run(self) { self.reload(); } }
        async fn polls(secret: Secret) { secret.reload(); }
        fn spawns() { digest(); spawn(async move { path.exists() }); }
        async fn hands_off() { spawn_blocking(move || digest()).await; tokio::fs::read(path).await; }";
    let tokens = crate::tokens::tokens(text);
    let source = Source { path: "src/a.rs".to_owned(), text: text.to_owned(), paths: Vec::new(), tokens };
    let found = findings([&source].into_iter());
    let found: Vec<_> = found.iter().map(|it| it.to_string().split(',').next().unwrap().to_owned()).collect();
    assert_eq!(
        found,
        ["src/a.rs:2: run calls reload", "src/a.rs:3: polls calls reload", "src/a.rs:4: spawns calls exists"]
    );
}
