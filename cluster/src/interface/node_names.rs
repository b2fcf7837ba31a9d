//! Maps Raft IDs to node names for logs and other messages, because operators know their nodes by name.
//!
//! Like the logger, the map is global to the process. Tests that run several clusters in one process share it, so
//! only text may depend on it. Raft IDs are never reused.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;

/// Log lines and cluster events still mention a node after its removal.
const REMOVED_NAMES_MAX: usize = 256;

static NAMES: Mutex<BTreeMap<u64, String>> = Mutex::new(BTreeMap::new());

/// Records a member's current name. An empty name is ignored.
pub(crate) fn record(node_id: u64, name: &str) {
    if !name.is_empty() {
        NAMES.lock().insert(node_id, name.to_owned());
    }
}

/// Forgets the names of all but the newest removed nodes.
pub(crate) fn forget_removed(removed: &BTreeSet<u64>) {
    if let Some(newest_forgotten) = removed.iter().nth_back(REMOVED_NAMES_MAX) {
        NAMES.lock().retain(|node_id, _| node_id > newest_forgotten || !removed.contains(node_id));
    }
}

/// The value for the `node_name` log field; `None` until this node has applied a membership that includes `node_id`.
#[must_use]
pub fn node_name(node_id: u64) -> Option<String> {
    NAMES.lock().get(&node_id).cloned()
}

/// Names a node in a sentence: `n2 (ID 3)`, or `node ID 3` if its name is unknown.
pub(crate) fn node_label(node_id: u64) -> String {
    match node_name(node_id) {
        Some(name) => format!("{name} (ID {node_id})"),
        None => format!("node ID {node_id}"),
    }
}

/// A comma-separated list of [`node_label`]s.
pub(crate) fn node_labels<'a>(node_ids: impl IntoIterator<Item = &'a u64>) -> String {
    node_ids.into_iter().copied().map(node_label).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_has_the_latest_name_or_only_the_id() {
        record(9001, "old");
        record(9001, "n2");
        record(9002, "");
        assert_eq!(node_labels(&[9001, 9002]), "n2 (ID 9001), node ID 9002");
    }
}
