//! Parses YAML and JSON into a tree that records the position of every value.
//!
//! [`yaml`] and [`json`] produce [`node`]s, and [`location`] has positions and errors. [`references`] limits YAML alias
//! expansion. Fleet files are parsed strictly, and exports of other products with [`lenient`].
//!
//! No tree is deeper than [`node::DEPTH_MAX`], so callers may recurse. Time and memory are linear in the input size.

pub mod json;
pub mod lenient;
pub mod location;
pub mod node;
mod references;
pub mod yaml;

#[cfg(test)]
pub mod tests;
