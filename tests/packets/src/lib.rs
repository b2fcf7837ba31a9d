//! The MQTT packets of the test suites and of the load generator.
//!
//! Not the product's codec, so that a bug in one is visible to the other. Not a library's either: tests send illegal
//! packets, and the load generator must read without allocating.
//!
//! Reading order: [`codec`] (bytes, borrowed), [`packet`] (packets as values), [`packet_5`] (the same with properties).

pub mod codec;
pub mod packet;
pub mod packet_5;
