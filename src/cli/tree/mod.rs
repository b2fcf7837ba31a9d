//! YAML and JSON as a tree in which every value knows its position.
//!
//! [`yaml`] and [`json`] read texts into [`node`]s; [`location`] has their positions. Fleet files are read strictly,
//! with the position of every mistake; exports of other products are read leniently ([`lenient`]).

pub mod json;
pub mod lenient;
pub mod location;
pub mod node;
pub mod yaml;
