//! The state machine of one WebSocket: the opening handshake, outgoing frames and the close.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

use super::WebSockets;
use super::frames::{FrameEvent, FrameViolation, Frames};
use super::request::{self, Opened};
use crate::actors::shard::buffer::AnonymousEligibility;
use crate::domain::connection_event::Cause;
use crate::mqtt::frame::{FrameLimits, packet_bytes_needed};

/// The maximum payload of an outgoing frame. Larger packets are split, because many clients reject messages above 1
/// MiB.
const FRAME_BYTES_MAX: usize = 512 * 1024;

/// Frames are collected up to this size, so that many small packets leave in one write.
const COLLECTED_BYTES_MAX: usize = 64 * 1024;

#[derive(Debug)]
enum WebSocketStage {
    /// The HTTP upgrade request is still incomplete.
    Requested {
        received: Vec<u8>,
        websockets: Arc<WebSockets>,
    },
    Open(Opened),
    /// The final response or close frame is being sent. The cause is `None` if the client initiated the close.
    Ending(Option<Cause>),
    /// The reader has been given EOF or an error. Further input is read only to drain the socket.
    Ended(Option<Cause>),
}

/// The WebSocket layer between an MQTT connection and its TCP or TLS stream.
#[derive(Debug)]
pub struct WebSocketState {
    stage: WebSocketStage,
    frames: Frames,
    /// Buffered output: the HTTP response, or frames. Deallocated while there is nothing to write.
    out: Vec<u8>,
    /// Where the last frame begins in `out`. That frame gets a separate TLS record.
    last_frame_at: usize,
    /// Payload bytes that the current frame still needs. No other frame may start until this is 0.
    announced: usize,
    /// Bytes of the current MQTT packet that belong in later frames.
    unannounced: usize,
    /// The payload of the last ping. Earlier ones that were not answered yet need no answer (RFC 6455, 5.5.3).
    ping: Option<Vec<u8>>,
    /// The close code, until it is sent.
    close: Option<CloseCode>,
    is_closed: bool,
    /// Whether the underlying stream needs a flush.
    is_unflushed: bool,
}

impl WebSocketState {
    pub fn new(websockets: Arc<WebSockets>) -> Self {
        Self {
            stage: WebSocketStage::Requested { received: Vec::new(), websockets },
            frames: Frames::default(),
            out: Vec::new(),
            last_frame_at: 0,
            announced: 0,
            unannounced: 0,
            ping: None,
            close: None,
            is_closed: false,
            is_unflushed: false,
        }
    }

    pub fn has_untrusted_origin(&self) -> bool {
        matches!(self.stage, WebSocketStage::Open(Opened { has_untrusted_origin: true, .. }))
    }

    pub fn anonymous_eligibility(&self) -> AnonymousEligibility {
        match &self.stage {
            WebSocketStage::Open(opened) => opened.anonymous.clone(),
            _ => AnonymousEligibility::Ineligible,
        }
    }

    pub fn refusal(&self) -> Option<Cause> {
        match self.stage {
            WebSocketStage::Ending(cause) | WebSocketStage::Ended(cause) => cause,
            WebSocketStage::Requested { .. } | WebSocketStage::Open(_) => None,
        }
    }

    pub fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.stage {
            WebSocketStage::Ending(_) => return self.poll_end(stream, task),
            WebSocketStage::Ended(_) => return Pin::new(stream).poll_read(task, buffer),
            WebSocketStage::Requested { .. } | WebSocketStage::Open(_) => self.try_answers(stream, task),
        }
        let start = buffer.filled().len();
        ready!(Pin::new(&mut *stream).poll_read(task, buffer))?;
        if buffer.filled().len() == start {
            return Poll::Ready(Ok(()));
        }
        self.received(stream, task, buffer, start)
    }

    /// Decodes the bytes after `start` in place, leaving only payload in the buffer.
    pub fn received(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        start: usize,
    ) -> Poll<io::Result<()>> {
        let length = self.process_input(&mut buffer.filled_mut()[start..]);
        buffer.set_filled(start + length);
        if length > 0 {
            return Poll::Ready(Ok(()));
        }
        if let WebSocketStage::Ending(_) = self.stage {
            return self.poll_end(stream, task);
        }
        self.try_answers(stream, task);
        // Yield before reading more, so that a client that sends only pings cannot monopolize the thread.
        task.waker().wake_by_ref();
        Poll::Pending
    }

    /// A blocked or failed write must not stop the client's packets from being read. The reader gets its own error once
    /// it has read everything.
    fn try_answers(&mut self, stream: &mut (impl AsyncWrite + Unpin), task: &mut Context<'_>) {
        let _outcome = self.poll_answers(stream, task);
    }

    /// Processes request or frame bytes. Moves their payload to the front of `bytes`, and returns its length.
    fn process_input(&mut self, bytes: &mut [u8]) -> usize {
        let WebSocketStage::Requested { received, websockets } = &mut self.stage else {
            return self.payload(bytes);
        };
        // The parser restarts from the beginning each time, so run it only when another line is complete.
        let has_new_line = received.is_empty() || bytes.contains(&b'\n');
        received.extend_from_slice(bytes);
        if !has_new_line && received.len() < request::REQUEST_BYTES_MAX {
            return 0;
        }
        let Some(answer) = request::answer(received, websockets) else { return 0 };
        // Any frames that follow the request are within `bytes`, because the request was incomplete until now.
        let rest = received.len() - answer.length;
        self.out = answer.bytes;
        match answer.outcome {
            Ok(opened) => {
                websockets.opened.fetch_add(1, Ordering::Relaxed);
                self.stage = WebSocketStage::Open(opened);
                bytes.copy_within(bytes.len() - rest.., 0);
                self.payload(&mut bytes[..rest])
            }
            Err(cause) => {
                self.is_closed = true;
                self.stage = WebSocketStage::Ending(Some(cause));
                0
            }
        }
    }

    fn payload(&mut self, bytes: &mut [u8]) -> usize {
        let Self { stage, frames, ping, close, .. } = self;
        frames.payload(bytes, |event| match event {
            FrameEvent::Ping(payload) => *ping = Some(payload),
            FrameEvent::Close => {
                *close = Some(CloseCode::Normal);
                *stage = WebSocketStage::Ending(None);
            }
            FrameEvent::FrameViolation(FrameViolation { cause, code }) => {
                *close = Some(code);
                *stage = WebSocketStage::Ending(Some(cause));
            }
        })
    }

    /// Sends the last bytes, then reports the end: as a normal end if the client asked for it, else as an error.
    fn poll_end(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        task: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.poll_answers(stream, task))?;
        let cause = self.refusal();
        self.stage = WebSocketStage::Ended(cause);
        Poll::Ready(
            cause.map_or(Ok(()), |cause| Err(io::Error::new(io::ErrorKind::InvalidData, cause.problem))),
        )
    }

    /// Buffers each MQTT packet in its own frame. The next call or [`Self::poll_answers`] writes the frames. A packet's
    /// fixed header must not be split between pieces.
    pub fn poll_write(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        task: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let offered: usize = pieces.iter().map(|piece| piece.len()).sum();
        if offered == 0 || self.is_closed {
            // The client reads nothing after a close frame.
            return Poll::Ready(Ok(offered));
        }
        ready!(self.poll_out(stream, task))?;
        let large = &pieces[0][..pieces[0].len().min(self.announced)];
        if large.len() >= COLLECTED_BYTES_MAX {
            // Write a large payload directly, without copying it.
            let written = ready!(Pin::new(stream).poll_write(task, large))?;
            self.announced -= written;
            return Poll::Ready(Ok(written));
        }
        // An eighth more is enough for the frame headers of all but the smallest packets.
        let expected = offered.min(COLLECTED_BYTES_MAX);
        self.out.reserve(expected + expected / 8);
        let mut taken = 0;
        for piece in pieces {
            taken += self.collect(piece);
        }
        Poll::Ready(Ok(taken))
    }

    /// Frames as much of `bytes` as fits into the output buffer, and returns the number of bytes consumed.
    fn collect(&mut self, bytes: &[u8]) -> usize {
        let mut rest = bytes;
        while !rest.is_empty() && self.out.len() < COLLECTED_BYTES_MAX {
            if self.announced == 0 {
                self.begin_frame(rest);
            }
            let (now, later) = rest.split_at(rest.len().min(self.announced).min(self.room()));
            self.out.extend_from_slice(now);
            self.announced -= now.len();
            rest = later;
        }
        bytes.len() - rest.len()
    }

    /// The free space in the output buffer; at least 1, so that each write makes progress after a frame header.
    fn room(&self) -> usize {
        COLLECTED_BYTES_MAX.saturating_sub(self.out.len()).max(1)
    }

    /// Begins the frame for what `bytes` start with: a packet, or the rest of a large one.
    fn begin_frame(&mut self, bytes: &[u8]) {
        if self.unannounced == 0 {
            let packet_bytes = packet_bytes_needed(bytes, FrameLimits { packet_bytes_max: usize::MAX });
            self.unannounced = packet_bytes.ok().flatten().unwrap_or(bytes.len());
        }
        self.announced = self.unannounced.min(FRAME_BYTES_MAX);
        self.unannounced -= self.announced;
        self.put_pong();
        self.put_head(OpCode::Data(Data::Binary), self.announced);
    }

    /// Writes the buffered output, and then any pong or close frame unless a data frame is unfinished.
    pub fn poll_answers(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        task: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        // Drain the buffer first, so that pongs do not pile up for a client that does not read.
        ready!(self.poll_out(stream, task))?;
        if self.announced == 0 && !self.is_closed {
            self.put_pong();
            self.put_close();
            ready!(self.poll_out(stream, task))?;
        }
        self.out = Vec::new();
        if self.is_unflushed {
            ready!(Pin::new(stream).poll_flush(task))?;
            self.is_unflushed = false;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_out(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        task: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.out.is_empty() {
            let stream = Pin::new(&mut *stream);
            let written = ready!(match self.out.split_at(self.last_frame_at) {
                ([], last) => stream.poll_write(task, last),
                (earlier, last) => stream.poll_write_vectored(task, &[earlier, &[], last].map(IoSlice::new)),
            })?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.out.drain(..written);
            self.last_frame_at = self.last_frame_at.saturating_sub(written);
            self.is_unflushed = true;
        }
        Poll::Ready(Ok(()))
    }

    /// Notifies the client that the server ends the connection.
    pub fn poll_close(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        task: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        match self.stage {
            // The WebSocket was never opened, so it needs no close frame.
            WebSocketStage::Requested { .. } => return Poll::Ready(Ok(())),
            _ => self.close = self.close.or(Some(CloseCode::Normal)),
        }
        self.poll_answers(stream, task)
    }

    fn put_pong(&mut self) {
        if let Some(payload) = self.ping.take() {
            self.put_head(OpCode::Control(Control::Pong), payload.len());
            self.out.extend_from_slice(&payload);
        }
    }

    fn put_close(&mut self) {
        if let Some(code) = self.close.take() {
            self.put_head(OpCode::Control(Control::Close), 2);
            self.out.extend_from_slice(&u16::from(code).to_be_bytes());
            self.is_closed = true;
        }
    }

    fn put_head(&mut self, opcode: OpCode, length: usize) {
        self.last_frame_at = self.out.len();
        let header = FrameHeader { opcode, ..FrameHeader::default() };
        header.format(length as u64, &mut self.out).expect("a vector takes everything");
    }
}
