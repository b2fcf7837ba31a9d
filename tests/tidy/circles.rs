//! Forbids import cycles between modules.
//!
//! Each module of a package, and each file or folder in it, is taken as a whole: what is below one may import what is
//! below another, but not both ways, nor around through a third. Files further down share one job, and may share a
//! type, except in [`LARGE_FOLDERS`].

use std::collections::{BTreeMap, BTreeSet};

use crate::repository::{Finding, Source, report, sources};
use crate::tokens::Path;

/// Where the code of the product lies, inner folders first.
const PACKAGES: [&str; 7] =
    ["src/cli", "src/egress", "src/engine", "src/identity", "src/outputs", "src", "cluster/src"];

/// Modules with fewer words than this are looked into: the package, and the modules at its top.
const DEPTH: usize = 3;

/// Deeper folders that are large enough for the rule to apply to their files too. Their subfolders only group files by
/// subject, so the rule applies to the files of all subfolders together.
const LARGE_FOLDERS: [&str; 2] = ["src/engine/actors/shard", "src/engine/domain/catalog"];

/// Folders that only group files by subject. The rule applies to their files as if they were in the folder above.
const GROUPS: [&str; 4] = [
    "src/engine/store/directory",
    "src/engine/store/handle",
    "src/engine/store/leader",
    "src/engine/store/migrations",
];

type Module = Vec<String>;

/// Imports between sibling modules, each with an example location.
type Imports = BTreeMap<(String, String), (String, usize)>;

#[test]
fn no_folder_has_a_circle() {
    let findings = PACKAGES.iter().flat_map(|package| {
        let modules = modules(package, sources());
        imports(&modules)
            .into_iter()
            .flat_map(|(folder, imports)| circles(&folder, &imports))
            .collect::<Vec<_>>()
    });
    report(findings.collect());
}

/// The modules of a package without its tests. The root has the package's name as its only word.
fn modules<'a>(package: &str, sources: &'a [Source]) -> BTreeMap<Module, &'a Source> {
    let package_of = |source: &Source| PACKAGES.into_iter().find(|folder| source.path.starts_with(folder));
    let of_package =
        sources.iter().filter(|source| !source.is_test_file() && package_of(source) == Some(package));
    let named = of_package.filter_map(|source| {
        let inner = source.path.strip_prefix(package)?.strip_circumfix('/', ".rs")?;
        let words = inner.split('/').filter(|word| !["mod", "lib"].contains(word));
        let module = std::iter::once(package).chain(words).map(str::to_owned).collect();
        Some((module, source))
    });
    named.collect()
}

fn imports(modules: &BTreeMap<Module, &Source>) -> BTreeMap<Module, Imports> {
    let mut folders: BTreeMap<Module, Imports> = BTreeMap::new();
    for (module, source) in modules {
        for path in source.paths.iter().filter(|path| !path.in_test) {
            let Some(target) = target(modules, module, path) else { continue };
            if let Some((folder, from, to)) = neighbours(&ungrouped(module), &ungrouped(&target)) {
                let folder = folders.entry(folder).or_default();
                folder.entry((from, to)).or_insert_with(|| (source.path.clone(), path.line));
            }
        }
    }
    folders
}

fn ungrouped(module: &Module) -> Module {
    let is_group = |position: usize| GROUPS.contains(&module[..=position].join("/").as_str());
    module.iter().enumerate().filter(|(position, _)| !is_group(*position)).map(|it| it.1.clone()).collect()
}

/// The folder in which the rule applies to an import, and the names of both sides within that folder.
fn neighbours(module: &Module, target: &Module) -> Option<(Module, String, String)> {
    let common = module.iter().zip(target).take_while(|(one, other)| one == other).count();
    // A folder and what is below it belong together.
    let (from, to) = module.get(common).zip(target.get(common))?;
    if common < DEPTH {
        return Some((module[..common].to_vec(), from.clone(), to.clone()));
    }
    let large =
        (DEPTH..=common).find(|length| LARGE_FOLDERS.contains(&module[..*length].join("/").as_str()))?;
    let file = |module: &Module| module[large..module.len().min(large + 2)].join("/");
    (common < large + 2).then(|| (module[..large].to_vec(), file(module), file(target)))
}

/// The module that has what a path names. What a folder gives out by `use` counts for where it comes from.
fn target(modules: &BTreeMap<Module, &Source>, module: &Module, path: &Path) -> Option<Module> {
    let full = resolve(modules, module, path)?;
    let length = (1..=full.len()).rev().find(|length| modules.contains_key(&full[..*length]))?;
    let (owner, item) = (full[..length].to_vec(), full.get(length));
    let gives_out =
        |given: &&Path| item.is_some() && given.segments.last() == item && given.segments.len() > 1;
    let origin = modules[&owner].paths.iter().filter(|given| !given.in_test).find(gives_out);
    match origin.and_then(|origin| resolve(modules, &owner, origin)) {
        Some(origin) if origin.starts_with(&owner) && origin != full => {
            let length = (1..=origin.len()).rev().find(|length| modules.contains_key(&origin[..*length]))?;
            Some(origin[..length].to_vec())
        }
        _ => Some(owner),
    }
}

/// A path from the package's root on; `None` if it leads to another package or stays in its file.
fn resolve(modules: &BTreeMap<Module, &Source>, module: &Module, path: &Path) -> Option<Module> {
    let place: Module = module.iter().chain(&path.inside).cloned().collect();
    let supers = path.segments.iter().take_while(|segment| *segment == "super").count();
    let (base, rest) = match path.segments.first()?.as_str() {
        "crate" => (module[..1].to_vec(), &path.segments[1..]),
        "self" => (place, &path.segments[1..]),
        "super" => (place.get(..place.len().checked_sub(supers)?)?.to_vec(), &path.segments[supers..]),
        first => {
            let child: Module = module.iter().cloned().chain([first.to_owned()]).collect();
            (modules.contains_key(&child).then(|| module.clone())?, &path.segments[..])
        }
    };
    Some(base.into_iter().chain(rest.iter().cloned()).collect())
}

/// One finding for each import that is part of a circle.
fn circles(folder: &[String], imports: &Imports) -> Vec<Finding> {
    let reaches = |from: &str, to: &str| {
        let (mut seen, mut open) = (BTreeSet::new(), vec![from]);
        while let Some(next) = open.pop() {
            for (_, target) in imports.keys().filter(|(source, _)| source == next) {
                if seen.insert(target.as_str()) {
                    open.push(target);
                }
            }
        }
        seen.contains(to)
    };
    let in_circle = imports.iter().filter(|((from, to), _)| reaches(to, from));
    let told = in_circle.map(|((from, to), (path, line))| {
        let rule = format!("{} imports {to}, which leads back to it (in {})", from, folder.join("/"));
        Finding::new(path, *line, rule)
    });
    told.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tokens::{paths, tokens};

    fn source(path: &str, text: &str) -> Source {
        let tokens = tokens(text);
        let paths = paths(&tokens);
        Source { path: path.to_owned(), text: text.to_owned(), tokens, paths }
    }

    fn found(files: &[(&str, &str)]) -> Vec<String> {
        let sources: Vec<_> = files.iter().map(|(path, text)| source(path, text)).collect();
        let modules = modules("src", &sources);
        let circles = imports(&modules).into_iter().flat_map(|(folder, imports)| circles(&folder, &imports));
        circles.map(|finding| finding.to_string()).collect()
    }

    #[test]
    fn a_circle_through_three_folders_and_a_name_given_out_is_found() {
        let files = [
            ("src/lib.rs", "mod a; mod b; mod c;"),
            ("src/a/mod.rs", "mod x; pub use x::X;"),
            ("src/a/x.rs", "use crate::b::B;"),
            ("src/b.rs", "use super::c::deep::C; use crate::a;"),
            ("src/c/deep.rs", "fn f() { crate::a::X::new() }"),
            ("src/c/mod.rs", "mod deep; use deep::C;"),
        ];
        let lines = [
            "src/a/x.rs:1: a imports b, which leads back to it (in src)",
            "src/b.rs:1: b imports a, which leads back to it (in src)",
            "src/b.rs:1: b imports c, which leads back to it (in src)",
            "src/c/deep.rs:1: c imports a, which leads back to it (in src)",
        ];
        assert_eq!(found(&files), lines);
    }

    #[test]
    fn one_way_parents_and_tests_are_no_circles() {
        let files = [
            ("src/a.rs", "use crate::b::c::C; #[cfg(test)] mod tests { use super::*; }"),
            ("src/b/mod.rs", "mod c; mod d; use c::C; struct B;"),
            ("src/b/c.rs", "use super::{B, d::D}; #[cfg(test)] mod tests { use crate::a::A; }"),
            ("src/b/d.rs", "use super::B;"),
        ];
        assert_eq!(found(&files), Vec::<String>::new());
    }
}
