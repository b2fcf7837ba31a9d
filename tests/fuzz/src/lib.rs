//! The pure modules under attack, compiled from their own sources.

#[path = "../../../src/actors/forward/wire.rs"]
pub mod chunk;
#[path = "../../../src/mqtt/mod.rs"]
pub mod mqtt;
#[path = "../../../src/net/websocket/frames.rs"]
pub mod websocket_frames;
#[path = "../../../src/net/websocket/request.rs"]
pub mod websocket_request;

pub mod actors;
pub mod domain;
