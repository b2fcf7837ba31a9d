//! Fuzzes the WebSocket upgrade request and frames. The result must not depend on how reads split the input, and must
//! agree with tungstenite's reader.

#![cfg_attr(not(test), no_main)]

use std::io;

use rookery_engine::net::websocket::WebSockets;
use rookery_engine::net::websocket::frames::{FrameEvent, Frames};
use rookery_engine::net::websocket::request::{REQUEST_BYTES_MAX, answer};
use tungstenite::Message;
use tungstenite::protocol::{Role, WebSocket, WebSocketConfig};

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

pub fn fuzz(input: &[u8]) {
    let Some((read_bytes, bytes)) = input.split_first() else { return };
    check_request(bytes);
    let whole = read(bytes, usize::MAX);
    assert_eq!(whole, read(bytes, usize::from(*read_bytes) + 1));
    // Our reader also returns partial messages, while tungstenite returns only complete ones.
    assert!(whole.0.starts_with(&read_by_library(bytes)));
}

fn check_request(bytes: &[u8]) {
    let origins = vec!["https://fleet.example".to_owned()];
    let Some(answer) = answer(bytes, &WebSockets::new(origins.clone(), origins)) else {
        return assert!(bytes.len() < REQUEST_BYTES_MAX, "a request must not grow for ever");
    };
    assert!(answer.length <= bytes.len());
    assert_eq!(answer.outcome.is_ok(), answer.bytes.starts_with(b"HTTP/1.1 101 "));
}

/// Reads in pieces of `read_bytes` until the connection would close. Returns the payload and the other events.
fn read(bytes: &[u8], read_bytes: usize) -> (Vec<u8>, Vec<FrameEvent>) {
    let (mut frames, mut payload, mut events) = (Frames::default(), Vec::new(), Vec::new());
    for part in bytes.to_vec().chunks_mut(read_bytes) {
        let length = frames.payload(part, |event| events.push(event));
        payload.extend_from_slice(&part[..length]);
        if matches!(events.last(), Some(FrameEvent::Close | FrameEvent::FrameViolation(_))) {
            break;
        }
    }
    (payload, events)
}

fn read_by_library(bytes: &[u8]) -> Vec<u8> {
    let config = WebSocketConfig::default().read_buffer_size(64).max_frame_size(Some(bytes.len()));
    let mut socket = WebSocket::from_partially_read(io::empty(), bytes.to_vec(), Role::Server, Some(config));
    let mut payload = Vec::new();
    loop {
        match socket.read() {
            Ok(Message::Binary(message)) => payload.extend_from_slice(&message),
            Ok(Message::Ping(_) | Message::Pong(_)) => {}
            _ => return payload,
        }
    }
}
