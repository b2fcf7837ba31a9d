//! The pure modules under attack, compiled from their own sources.

#[path = "../../../src/engine/actors/forward/wire.rs"]
pub mod chunk;
#[path = "../../../src/engine/mqtt/mod.rs"]
pub mod mqtt;
#[path = "../../../src/engine/net/websocket/frames.rs"]
pub mod websocket_frames;
#[path = "../../../src/engine/net/websocket/request.rs"]
pub mod websocket_request;

pub mod actors;
#[expect(dead_code, reason = "some functions serve only the catalog, which is left out")]
pub mod domain;
