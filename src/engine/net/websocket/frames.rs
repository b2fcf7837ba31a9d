//! Decodes a client's WebSocket frames in place, so that only their payload remains in the buffer.

use std::io::Cursor;

use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

use crate::domain::connection_event::{Cause, Refusal};

/// The longest frame header.
const HEAD_BYTES_MAX: usize = 14;

/// The longest payload of a control frame (RFC 6455, 5.5).
const CONTROL_BYTES_MAX: u64 = 125;

/// A client's violation of the rules for MQTT over WebSocket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameViolation {
    /// The explanation that is logged.
    pub cause: Cause,
    /// The close code for the client.
    pub code: CloseCode,
}

const fn violation(problem: &'static str, code: CloseCode) -> FrameViolation {
    let remedy = "MQTT over WebSocket takes binary frames, masked and without extensions (RFC 6455)";
    FrameViolation { cause: Cause { problem, remedy, code: Refusal::BadWebSocket.code() }, code }
}

const fn broken(problem: &'static str) -> FrameViolation {
    violation(problem, CloseCode::Protocol)
}

/// A control frame or error that the decoder has found.
#[derive(Debug, PartialEq, Eq)]
pub enum FrameEvent {
    /// A ping, with the payload that the pong must echo.
    Ping(Vec<u8>),
    /// The client ends the connection. Everything after it is ignored.
    Close,
    /// A protocol violation, which closes the connection.
    FrameViolation(FrameViolation),
}

/// The frame that is being read.
#[derive(Debug, Clone, Copy)]
struct PartialFrame {
    kind: OpCode,
    /// Bytes of the payload that are still to come.
    left: u64,
    /// The masking key, rotated so that its first byte applies to the next payload byte.
    mask: [u8; 4],
}

/// A streaming frame decoder. It buffers no data payload, so announcing a large frame costs no memory. The MQTT layer
/// enforces the packet size limit.
#[derive(Debug, Default)]
pub struct Frames {
    /// The beginning of a header that is not complete yet.
    head: [u8; HEAD_BYTES_MAX],
    head_bytes: usize,
    frame: Option<PartialFrame>,
    /// Whether the last data frame was not the end of its message.
    is_fragmented: bool,
    /// The payload of a control frame.
    control: Vec<u8>,
}

impl Frames {
    /// Moves the payload of data frames to the front of `bytes` and returns its length. Calls `note` for each event.
    pub fn payload(&mut self, bytes: &mut [u8], mut note: impl FnMut(FrameEvent)) -> usize {
        let (mut at, mut end) = (0, 0);
        loop {
            let mut frame = match self.frame.take() {
                Some(frame) => frame,
                None => match self.begin(&bytes[at..]) {
                    Ok((consumed, Some(frame))) => {
                        at += consumed;
                        frame
                    }
                    Ok((_, None)) => return end,
                    Err(violation) => {
                        note(FrameEvent::FrameViolation(violation));
                        return end;
                    }
                },
            };
            let length = usize::try_from(frame.left).unwrap_or(usize::MAX).min(bytes.len() - at);
            let part = &mut bytes[at..at + length];
            unmask(part, &mut frame.mask);
            match frame.kind {
                OpCode::Data(_) => {
                    bytes.copy_within(at..at + length, end);
                    end += length;
                }
                OpCode::Control(_) => self.control.extend_from_slice(part),
            }
            at += length;
            frame.left -= length as u64;
            if frame.left > 0 {
                self.frame = Some(frame);
                return end;
            }
            match frame.kind {
                OpCode::Control(Control::Ping) => note(FrameEvent::Ping(std::mem::take(&mut self.control))),
                OpCode::Control(Control::Close) => {
                    note(FrameEvent::Close);
                    return end;
                }
                _ => self.control = Vec::new(),
            }
        }
    }

    /// Parses a frame header. Returns the number of bytes consumed, and the frame if its header is complete.
    fn begin(&mut self, bytes: &[u8]) -> Result<(usize, Option<PartialFrame>), FrameViolation> {
        let kept = self.head_bytes;
        let more = bytes.len().min(HEAD_BYTES_MAX - kept);
        self.head[kept..kept + more].copy_from_slice(&bytes[..more]);
        let mut cursor = Cursor::new(&self.head[..kept + more]);
        let found = FrameHeader::parse(&mut cursor)
            .map_err(|_| broken("it sends WebSocket frames of an unknown kind"))?;
        let Some((header, length)) = found else {
            self.head_bytes = kept + more;
            return Ok((more, None));
        };
        // The kept bytes were not a complete header, so this one ends among the new bytes.
        let consumed = usize::try_from(cursor.position()).unwrap_or(kept) - kept;
        self.head_bytes = 0;
        self.check(&header, length)?;
        let mask = header.mask.ok_or(broken("it sends WebSocket frames without a mask"))?;
        Ok((consumed, Some(PartialFrame { kind: header.opcode, left: length, mask })))
    }

    fn check(&mut self, header: &FrameHeader, length: u64) -> Result<(), FrameViolation> {
        if header.rsv1 || header.rsv2 || header.rsv3 {
            return Err(broken("it sends compressed WebSocket frames, but compression was not negotiated"));
        }
        match header.opcode {
            OpCode::Data(Data::Text) => {
                return Err(violation("it sends WebSocket frames of text", CloseCode::Unsupported));
            }
            OpCode::Data(kind) => {
                if (kind == Data::Continue) != self.is_fragmented {
                    return Err(broken("it mixes up the fragments of WebSocket messages"));
                }
                self.is_fragmented = !header.is_final;
            }
            OpCode::Control(_) if !header.is_final || length > CONTROL_BYTES_MAX => {
                return Err(broken(
                    "it sends WebSocket control frames in fragments or with more than 125 bytes",
                ));
            }
            OpCode::Control(_) => {}
        }
        if length > i64::MAX as u64 {
            return Err(broken("it sends WebSocket frames of an impossible length"));
        }
        Ok(())
    }
}

/// Unmasks `bytes`, and rotates the mask so that it lines up with the next byte.
fn unmask(bytes: &mut [u8], mask: &mut [u8; 4]) {
    let (groups, rest) = bytes.as_chunks_mut::<4>();
    for group in groups {
        for (byte, part) in group.iter_mut().zip(*mask) {
            *byte ^= part;
        }
    }
    for (byte, part) in rest.iter_mut().zip(*mask) {
        *byte ^= part;
    }
    mask.rotate_left(rest.len());
}
