//! The fleet file: `rookery apply` and `rookery export`.
//!
//! [`read`] parses files into objects. [`apply`] sends them twice. A dry run finds the differences and the errors that
//! only the server can detect. The real run sends the changed objects, with the hashes of new passwords ([`secrets`]).
//! [`results`] collects the results and [`report`] prints them. Registries written by `rookery import` first pass
//! through [`imported`] and [`imported_topics`]. [`export`] writes fleet files, and [`preview`] tests an output without
//! applying its file. [`findings`] reports what the server has skipped or left, and [`names`] resolves flags.
//! [`folders`] checks that a file stays in the selected folder.

mod apply;
mod export;
mod findings;
mod folders;
mod imported;
mod imported_topics;
mod names;
mod preview;
mod read;
mod report;
mod results;
mod secrets;
