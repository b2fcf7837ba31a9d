//! YAML and JSON as a tree in which every value knows its position.
//!
//! [`yaml`] and [`json`] read texts into [`node`]s; [`location`] has their positions. [`references`] bounds what YAML's
//! aliases stand for. Fleet files are read strictly, with the position of every mistake; exports of other products are
//! read leniently ([`lenient`]).
//!
//! No tree is deeper than [`node::DEPTH_MAX`], so its users may recurse. Time and memory are linear in the text.

pub mod json;
pub mod lenient;
pub mod location;
pub mod node;
mod references;
pub mod yaml;

#[cfg(test)]
pub mod tests;
