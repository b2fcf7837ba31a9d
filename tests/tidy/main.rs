//! House rules as tests: import directions, words that a module must not know, sizes, names, and the specification's
//! numbers. Each finding names file, line and rule.
//!
//! The files are read as text (see [`tokens`]); nothing is built, so the suite runs in seconds.

mod blocking;
mod cases;
mod circles;
mod format_gates;
mod manual;
mod modules;
mod repository;
mod runbooks;
mod shape;
mod specification;
mod standard;
mod tokens;
