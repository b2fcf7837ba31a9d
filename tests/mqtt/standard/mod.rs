//! The server keeps the standard: exchanges of packets for its normative statements, byte by byte.
//!
//! `mqtt-5.md` and `mqtt-3.1.1.md` list all statements that concern a server, with the tests that show them or the
//! reason why they are not kept; `tests/tidy` compares them with the sources.

mod connections;
mod devices;
mod messages;
pub mod script;
mod sessions;
mod subscriptions;
