//! What people give to the program, as they have saved it: every file and text that a person gives is read here.
//!
//! [`file`] reads, [`text`] decodes the secrets that editors and shells write, and [`document`] longer files in any
//! encoding. [`pem`] finds the certificates of a text whatever else is in it, [`key`] does so for certificates and keys
//! in every form that files have. [`host`] and [`log_filter`] know how people write names and levels.
//!
//! What cannot be read is refused by its name, with what to do. No error repeats any part of the content: it may hold a
//! secret.

pub mod document;
pub mod file;
pub mod host;
pub mod key;
pub mod log_filter;
pub mod pem;
pub mod text;
