//! Phrases for the extent of a change.

use super::counted;

/// How many items of a list a question names.
pub(crate) const NAMED_MAX: usize = 10;

/// A count with its noun, or a phrase that says that the count is unknown.
pub(crate) fn known(count: Option<u64>, noun: &str) -> String {
    count.map_or_else(|| format!("an unknown number of {noun}s"), |count| counted(count, noun))
}

/// The first items of a list of `total` items.
pub(crate) fn enumeration(noun: &str, items: &[String], total: usize) -> String {
    let named = &items[..items.len().min(NAMED_MAX)];
    let rest =
        if total > named.len() { format!("; and {} more", total - named.len()) } else { String::new() };
    match named {
        [only] if total == 1 => only.clone(),
        _ => format!("{}: {}{rest}", counted(total as u64, noun), named.join("; ")),
    }
}
