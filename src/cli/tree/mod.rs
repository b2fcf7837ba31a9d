//! YAML and JSON as a tree in which every value knows its position.
//!
//! [`yaml`] and [`json`] read texts into [`node`]s; [`place`] has their positions. Fleet files are read strictly, with
//! the position of every mistake; exports of other products are read leniently ([`look`]).

pub mod json;
pub mod look;
pub mod node;
pub mod place;
pub mod yaml;
