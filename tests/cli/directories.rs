//! What `backup restore`, `cluster recover` and others leave in a data directory: the next start must be able to use
//! it.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown, symlink};
use std::path::{Path, PathBuf};

use rookery_harness::janitor;
use rookery_harness::node::Node;
use rookery_harness::skip;

use crate::operators::{json, run};
use crate::{bare, binary, failed, field, text};

/// The user and group of a service.
const SERVICE: (u32, u32) = (10_001, 10_002);

/// Creates the files of a cleanly stopped node that has a registry of this name.
fn stopped(directory: &Path, registry: &str, backup: &Path) {
    let node = Node::start_in(binary(), directory, &[]);
    run(&node, &["registry", "create", registry]);
    run(&node, &["backup", "create", &backup.display().to_string()]);
    node.terminate();
    node.wait();
}

/// As `node leave` marks the directory of a node that has permanently left its cluster.
fn depart(directory: &Path) {
    fs::write(directory.join("departed"), "node n1 left its cluster\n").expect("it can be written");
}

fn offline(arguments: &[&str]) -> String {
    let output = bare(arguments).output().expect("the program starts");
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    text(&output.stderr)
}

fn registries(node: &Node) -> Vec<String> {
    let list = json(node, &["registry", "list"]);
    list.as_array().expect("a list").iter().map(|registry| field(registry, "name")).collect()
}

fn all_below(path: &Path) -> Vec<PathBuf> {
    let mut found = vec![path.to_owned()];
    if fs::symlink_metadata(path).expect("it is there").is_dir() {
        for entry in path.read_dir().expect("it can be read") {
            found.extend(all_below(&entry.expect("it can be read").path()));
        }
    }
    found
}

fn owners(path: &Path) -> Vec<(PathBuf, u32, u32)> {
    let owner = |path: PathBuf| {
        let found = fs::symlink_metadata(&path).expect("it is there");
        (path, found.uid(), found.gid())
    };
    all_below(path).into_iter().map(owner).collect()
}

#[test]
fn a_node_that_had_left_its_cluster_starts_with_what_was_restored_or_recovered() {
    // Its next start found the mark, and emptied the storage.
    let directory = janitor::new_directory("departed-");
    let (data, backup) = (directory.join("data"), directory.join("backup"));
    let path = |path: &Path| path.display().to_string();
    stopped(&data, "first", &backup);
    depart(&data);
    let restore = ["backup", "restore", &path(&backup), "--to", &path(&data)];
    let refused = failed(&bare(&restore).output().expect("the program starts"));
    assert!(refused.contains("--replace"), "{refused}");
    assert!(data.join("departed").exists(), "nothing was changed");
    let said = offline(&[&restore[..], &["--replace"]].concat());
    assert!(said.contains("raft.replaced-"), "{said}");
    assert!(!data.join("departed").exists());
    let node = Node::start_in(binary(), &data, &[]);
    assert_eq!(registries(&node), ["first"]);
    node.terminate();
    node.wait();

    depart(&data);
    offline(&["cluster", "recover", "--unsafe-new-cluster", "--from", &path(&data)]);
    let node = node.restart();
    assert_eq!(registries(&node), ["first"]);
}

#[test]
fn a_running_node_keeps_its_directory() {
    let directory = janitor::new_directory("held-");
    let (data, backup) = (directory.join("data"), directory.join("backup").display().to_string());
    let node = Node::start_in(binary(), &data, &[]);
    run(&node, &["backup", "create", &backup]);
    let data = data.display().to_string();
    let refused = bare(&["backup", "restore", &backup, "--to", &data, "--replace"]).output();
    let refused = failed(&refused.expect("the program starts"));
    assert!(refused.contains("in use by another process"), "{refused}");
    run(&node, &["registry", "create", "after"]);
}

#[test]
fn files_written_by_root_belong_to_the_service_user() {
    let directory = janitor::new_directory("service-");
    let (data, backups) = (directory.join("data"), directory.join("backups"));
    fs::create_dir(&backups).expect("it can be made");
    let backup = backups.join("rookery-20261126T230405Z.backup");
    stopped(&data, "kept", &backup);
    if chown(&data, Some(SERVICE.0), Some(SERVICE.1)).is_err() {
        return skip::because("only root writes for others");
    }
    // As systemd has it with DynamicUser: the directory is reached by a link.
    let link = directory.join("link");
    symlink(&data, &link).expect("it can be made");
    let foreign = |path: &Path| -> Vec<_> {
        owners(path).into_iter().filter(|(_, user, group)| (*user, *group) != SERVICE).collect()
    };
    let to = link.display().to_string();
    offline(&["cluster", "recover", "--unsafe-new-cluster", "--from", &to]);
    assert_eq!(foreign(&data.join("raft")), []);
    // The newest of a directory, in the place of what is there, and where nothing is yet.
    let newest = backups.display().to_string();
    offline(&["backup", "restore", &newest, "--to", &to, "--replace"]);
    assert_eq!(foreign(&data.join("raft")), []);
    let new = data.join("another/data");
    offline(&["backup", "restore", &newest, "--to", &new.display().to_string()]);
    assert_eq!(foreign(&data.join("another")), []);
}
