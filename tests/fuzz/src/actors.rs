//! What messages between nodes are written from.

#[path = "../../../src/engine/actors/message/mod.rs"]
pub mod message;
#[path = "../../../src/engine/actors/address/slot.rs"]
pub mod slot;
