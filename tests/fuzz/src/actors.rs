//! What messages between nodes are written from.

#[path = "../../../src/engine/actors/message.rs"]
pub mod message;
#[path = "../../../src/engine/actors/slot.rs"]
pub mod slot;
