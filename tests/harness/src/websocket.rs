//! A raw WebSocket client that sends arbitrary frames and exposes every received frame.

use crate::{
    packet::{self, Packet},
    runtime::within,
    wire::Wire,
};

/// First bytes of final frames.
pub const TEXT: u8 = 0x81;
/// A binary frame, which carries MQTT.
pub const BINARY: u8 = 0x82;
/// Ends the connection.
pub const CLOSE: u8 = 0x88;
/// A ping, which requires a [`PONG`].
pub const PING: u8 = 0x89;
/// Answers a [`PING`].
pub const PONG: u8 = 0x8a;

/// The FIN bit.
const FINAL: u8 = 0x80;

/// A request as browsers send it, with further headers.
pub fn request(path: &str, headers: &[&str]) -> String {
    let fixed = "Host: localhost\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\
        Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
        Sec-WebSocket-Extensions: permessage-deflate; client_max_window_bits\r\n";
    let more: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
    format!("GET {path} HTTP/1.1\r\n{fixed}{more}\r\n")
}

/// A masked frame, as clients must send them.
pub fn frame(first_byte: u8, payload: &[u8]) -> Vec<u8> {
    const MASK: [u8; 4] = [0x37, 0xfa, 0x21, 0x3d];
    let mut bytes = vec![first_byte];
    match payload.len() {
        length @ ..126 => bytes.push(0x80 | length as u8),
        length @ 126..0x1_0000 => {
            bytes.push(0x80 | 126);
            bytes.extend((length as u16).to_be_bytes());
        }
        length => {
            bytes.push(0x80 | 127);
            bytes.extend((length as u64).to_be_bytes());
        }
    }
    bytes.extend(MASK);
    bytes.extend(payload.iter().zip(MASK.iter().cycle()).map(|(byte, mask)| byte ^ mask));
    bytes
}

/// An open WebSocket.
pub struct WebSocket {
    wire: Wire,
    /// Received bytes that are not parsed yet.
    received: Vec<u8>,
    /// The payload of binary frames that does not form a whole packet yet.
    payload: Vec<u8>,
}

impl WebSocket {
    /// Opens a WebSocket with the subprotocol `mqtt`.
    pub async fn open(wire: Wire, headers: &[&str]) -> Self {
        let headers = [&["Sec-WebSocket-Protocol: mqtt"], headers].concat();
        let (status, mut socket) = Self::ask(wire, request("/mqtt", &headers).as_bytes()).await;
        assert!(status.starts_with("HTTP/1.1 101 "), "{status}");
        assert!(status.contains("\r\nsec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n"), "{status}");
        assert!(!status.to_lowercase().contains("deflate"), "no extension is agreed on: {status}");
        socket.payload.clear();
        socket
    }

    /// Sends a request, and returns the response's headers. The remaining bytes can be read from the WebSocket.
    pub async fn ask(wire: Wire, request: &[u8]) -> (String, Self) {
        let mut socket = Self { wire, received: Vec::new(), payload: Vec::new() };
        socket.send(request).await;
        loop {
            if let Some(end) = socket.received.windows(4).position(|bytes| bytes == b"\r\n\r\n") {
                let head = socket.received.drain(..end + 4).collect();
                return (String::from_utf8(head).expect("a response is text"), socket);
            }
            assert!(socket.read().await, "the server closed without a response: {:?}", socket.received);
        }
    }

    /// Sends raw bytes. Errors are ignored, because the next read reports a closed connection.
    pub async fn send(&mut self, bytes: &[u8]) {
        let _ = within("the server to take our bytes", self.wire.send(bytes)).await;
    }

    /// Reads more bytes. Returns `false` at EOF.
    async fn read(&mut self) -> bool {
        let bytes = within("bytes or the end of the connection", self.wire.bytes()).await;
        self.received.extend_from_slice(&bytes);
        !bytes.is_empty()
    }

    /// Everything up to the end of the connection.
    pub async fn rest(mut self) -> Vec<u8> {
        while self.read().await {}
        self.received
    }

    /// The next frame: its first byte and its payload; `None` at the end of the connection.
    pub async fn next_frame(&mut self) -> Option<(u8, Vec<u8>)> {
        loop {
            if let Some((first_byte, start, end)) = complete(&self.received) {
                let payload = self.received[start..end].to_vec();
                self.received.drain(..end);
                return Some((first_byte, payload));
            }
            if !self.read().await {
                assert!(self.received.is_empty(), "half a frame: {:?}", self.received);
                return None;
            }
        }
    }

    /// The next MQTT packet. Any non-binary frame fails the test.
    pub async fn packet(&mut self) -> Packet {
        loop {
            if let Some((packet, length)) = packet::decode(&self.payload) {
                self.payload.drain(..length);
                return packet;
            }
            match self.next_frame().await {
                Some((BINARY, payload)) => self.payload.extend(payload),
                other => panic!("expected a packet, got {other:?}"),
            }
        }
    }
}

/// The first byte of the first buffered frame, and the start and end of its payload.
fn complete(bytes: &[u8]) -> Option<(u8, usize, usize)> {
    let (first_byte, length) = (*bytes.first()?, *bytes.get(1)?);
    assert!(first_byte & FINAL != 0 && length < 0x80, "the server sends whole messages without a mask");
    let (start, length) = match length {
        126 => (4, u64::from(u16::from_be_bytes(bytes.get(2..4)?.try_into().ok()?))),
        127 => (10, u64::from_be_bytes(bytes.get(2..10)?.try_into().ok()?)),
        length => (2, u64::from(length)),
    };
    let end = start + usize::try_from(length).expect("the server sends frames that fit into memory");
    (bytes.len() >= end).then_some((first_byte, start, end))
}
