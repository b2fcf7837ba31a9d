//! Parses the `outputs` of a registry or broker.

use std::collections::HashMap;
use std::path::Path as FilePath;

use rookery_proto::rookery::outputs::v1::Output;
use serde_json::Value as Json;

use super::keys::{KeyLocations, KeyReader, nearest};
use crate::resource_keys;
use crate::tree::location::{FileErrors, Location, Path};
use crate::tree::node::Node;

/// Parses a list of outputs, reporting and skipping invalid ones.
pub(super) fn outputs(
    node: Node,
    directory: &FilePath,
    skips_secrets: bool,
    path: &Path<'_>,
    errors: &mut FileErrors,
) -> Vec<(Location, Output, KeyLocations)> {
    let (mut found, mut names) = (Vec::new(), HashMap::new());
    for (index, node) in node.into_list(path, errors).into_iter().enumerate() {
        let (location, path, known) = (node.location, Path::Index(path, index), errors.count());
        let (keys, locations) = KeyReader::new(directory, skips_secrets, errors).read::<Output>(node, &path);
        let at = |key| nearest(&locations, key).unwrap_or(location);
        match keys["name"].as_str() {
            None => errors.add(location, &path, "needs a name"),
            Some(name) => {
                if let Some(first) = names.insert(name.to_owned(), at("name")) {
                    let rule = format!("{name:?} is taken by {}", errors.show(first));
                    errors.add(at("name"), &Path::Key(&path, "name"), rule);
                }
            }
        }
        if let Err(rule) = check_topics(&keys) {
            errors.add(at("topics"), &Path::Key(&path, "topics"), rule);
        }
        if errors.count() == known {
            let output = resource_keys::from_json(keys).map_err(|error| errors.add(location, &path, error));
            found.extend(output.map(|output| (location, output, locations)));
        }
    }
    found
}

/// Rejects ambiguous `topics`. The API cannot distinguish an empty list (no topics) from a missing one (all topics).
fn check_topics(keys: &Json) -> Result<(), &'static str> {
    let receives = keys["mqtt"]["receive"].as_array().is_some_and(|filters| !filters.is_empty());
    match keys["topics"].as_array() {
        Some(topics) if topics.is_empty() && !receives => {
            Err("must not be empty; omit it to select all topics")
        }
        None if receives && keys["stream"].is_null() => {
            Err("is required for a bridge with `receive`; use `topics: []` to only receive")
        }
        _ => Ok(()),
    }
}
