//! The fleet file: `rookery apply` and `rookery export`.
//!
//! [`read`] makes objects of files. [`apply`] sends them twice: first for a dry run, which finds what differs and
//! every mistake that only the server can know, then those that differ, with the hashes of new passwords
//! ([`secrets`]). [`answers`] keeps what comes back and [`report`] prints it. [`export`] writes the same form.
//! [`imported`] comes before all that for registries that `rookery import` has written. [`preview`] tries an output
//! of a file.

mod answers;
mod apply;
mod export;
mod imported;
mod preview;
mod read;
mod report;
mod secrets;
