//! Limits YAML alias (`*name`) expansion. A few lines of aliases can exhaust memory, so the expanded size is computed
//! before any value is copied.

use std::collections::{HashMap, HashSet};

use saphyr_parser::{Event, Marker, Parser};
use thiserror::Error;

use super::node::{DEPTH_MAX, TooDeep};

const MIB: usize = 1024 * 1024;

/// Approximate memory overhead of one value, excluding its text.
const VALUE_BYTES: usize = 64;

/// The expansion allowed for a file of any size.
const ADDED_BYTES_FREE: usize = 32 * MIB;

/// Additional expansion allowed per input byte: a 40-byte line may refer to about 30 labels.
const ADDED_BYTES_PER_BYTE: usize = 128;

/// The absolute limit on expansion.
const ADDED_BYTES_MAX: usize = 1024 * MIB;

/// The limit that alias expansion would exceed.
#[derive(Debug, Error)]
pub(super) enum Excess {
    #[error("references (*name) expand to more than {} MiB, the limit for a file of this length", .bytes_max / MIB)]
    Bytes { bytes_max: usize },
    #[error(transparent)]
    Depth(TooDeep),
}

/// The size of a value after alias expansion.
#[derive(Clone, Copy)]
struct Extent {
    bytes: usize,
    /// Nesting depth, including the value itself.
    depth: usize,
}

/// Checks the expansion limits, and returns the anchors that aliases refer to. Stops at the first syntax error.
///
/// # Errors
/// The exceeded limit and its position.
pub(super) fn anchors_in_use(text: &str) -> Result<HashSet<usize>, (Marker, Excess)> {
    let mut used = HashSet::new();
    if !text.contains('&') || !text.contains('*') {
        return Ok(used);
    }
    let allowance = text.len().saturating_mul(ADDED_BYTES_PER_BYTE).saturating_add(ADDED_BYTES_FREE);
    let (bytes_max, mut added) = (allowance.min(ADDED_BYTES_MAX), 0);
    let mut anchors: HashMap<usize, Extent> = HashMap::new();
    let mut open: Vec<(usize, Extent)> = Vec::new();
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        let (anchor, extent) = match event {
            Event::SequenceStart(anchor, _) | Event::MappingStart(anchor, _) if open.len() < DEPTH_MAX => {
                open.push((anchor, Extent { bytes: VALUE_BYTES, depth: 1 }));
                continue;
            }
            Event::SequenceStart(..) | Event::MappingStart(..) => {
                return Err((span.start, Excess::Depth(TooDeep)));
            }
            Event::SequenceEnd | Event::MappingEnd => {
                let Some(done) = open.pop() else { continue };
                done
            }
            Event::Scalar(text, _, anchor, _) => {
                (anchor, Extent { bytes: VALUE_BYTES + text.len(), depth: 0 })
            }
            Event::Alias(anchor) => {
                let Some(extent) = anchors.get(&anchor).copied() else { continue };
                used.insert(anchor);
                added += extent.bytes;
                if added > bytes_max {
                    return Err((span.start, Excess::Bytes { bytes_max }));
                }
                if open.len() + extent.depth > DEPTH_MAX {
                    return Err((span.start, Excess::Depth(TooDeep)));
                }
                (0, extent)
            }
            _ => continue,
        };
        if anchor > 0 {
            anchors.insert(anchor, extent);
        }
        if let Some((_, outer)) = open.last_mut() {
            outer.bytes += extent.bytes;
            outer.depth = outer.depth.max(extent.depth + 1);
        }
    }
    Ok(used)
}
