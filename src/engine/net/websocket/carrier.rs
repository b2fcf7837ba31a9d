//! An open WebSocket, or one that is being opened: what is written to it, and in which order.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};

use super::WebSockets;
use super::frames::{FrameEvent, Frames, Misuse};
use super::request::{self, Opened};
use crate::domain::connection_event::Cause;

/// The most payload in one frame. What waits for a client may be more, and many clients take no message above 1 MiB.
const FRAME_BYTES_MAX: usize = 512 * 1024;

/// Maximum number of pieces in one write.
const PIECES_MAX: usize = 64;

/// Buffer capacity for frame headers and control frames that is kept while nothing is written.
const OUT_BYTES_KEPT: usize = 16;

/// The stage of a WebSocket.
#[derive(Debug)]
enum WebSocketStage {
    /// The request is not complete.
    Requested {
        received: Vec<u8>,
        websockets: Arc<WebSockets>,
    },
    Open(Opened),
    /// The client gets an answer and then the connection ends; `None` if the client asked for the close.
    Ending(Option<Cause>),
    /// The end was reported. Further input is read only to drain the socket, and ignored.
    Ended(Option<Cause>),
}

/// The WebSocket between a connection and its stream.
#[derive(Debug)]
pub struct Carrier {
    stage: WebSocketStage,
    frames: Frames,
    /// Goes out before anything else: a response, control frames, the header of a data frame.
    out: Vec<u8>,
    /// How much payload the last header has announced that is not written yet. Meanwhile no other frame may begin.
    announced: usize,
    /// The payload of the last ping. Earlier ones that were not answered yet need no answer (RFC 6455, 5.5.3).
    ping: Option<Vec<u8>>,
    /// The close code, until it is sent.
    close: Option<CloseCode>,
    is_closed: bool,
    /// The stream below may hold bytes back.
    is_unflushed: bool,
}

impl Carrier {
    pub fn new(websockets: Arc<WebSockets>) -> Self {
        Self {
            stage: WebSocketStage::Requested { received: Vec::new(), websockets },
            frames: Frames::default(),
            out: Vec::new(),
            announced: 0,
            ping: None,
            close: None,
            is_closed: false,
            is_unflushed: false,
        }
    }

    pub fn is_of_foreign_page(&self) -> bool {
        matches!(self.stage, WebSocketStage::Open(Opened { is_of_foreign_page: true }))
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
            // An answer that the client does not take must not keep its packets from being read.
            WebSocketStage::Requested { .. } | WebSocketStage::Open(_) => {
                if let Poll::Ready(Err(error)) = self.poll_answers(stream, task) {
                    return Poll::Ready(Err(error));
                }
            }
        }
        let start = buffer.filled().len();
        ready!(Pin::new(&mut *stream).poll_read(task, buffer))?;
        if buffer.filled().len() == start {
            return Poll::Ready(Ok(()));
        }
        self.received(stream, task, buffer, start)
    }

    /// Handles what was read into the buffer after `start`, and leaves only payload there.
    pub fn received(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        start: usize,
    ) -> Poll<io::Result<()>> {
        let length = self.take_in(&mut buffer.filled_mut()[start..]);
        buffer.set_filled(start + length);
        if length > 0 {
            return Poll::Ready(Ok(()));
        }
        if let WebSocketStage::Ending(_) = self.stage {
            return self.poll_end(stream, task);
        }
        if let Poll::Ready(Err(error)) = self.poll_answers(stream, task) {
            return Poll::Ready(Err(error));
        }
        // There may be more, but a client that sends nothing but pings must not hold up the thread.
        task.waker().wake_by_ref();
        Poll::Pending
    }

    /// Returns how much payload is now at the front of `bytes`.
    fn take_in(&mut self, bytes: &mut [u8]) -> usize {
        let WebSocketStage::Requested { received, websockets } = &mut self.stage else {
            return self.payload(bytes);
        };
        received.extend_from_slice(bytes);
        let Some(answer) = request::answer(received, &websockets.origins) else { return 0 };
        // Frames may follow at once, and lie within these bytes: before them the request was not complete.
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
            FrameEvent::Misuse(Misuse { cause, code }) => {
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

    /// Writes payload, in a frame of its own or as the rest of the last one.
    pub fn poll_write(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        task: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.announced == 0 {
            let offered: usize = pieces.iter().map(|piece| piece.len()).sum();
            if offered == 0 || self.is_closed {
                // The client reads nothing after a close frame.
                return Poll::Ready(Ok(offered));
            }
            self.put_pong();
            self.announced = offered.min(FRAME_BYTES_MAX);
            self.put_head(OpCode::Data(Data::Binary), self.announced);
        }
        loop {
            let mut slices = [IoSlice::new(&[]); PIECES_MAX + 1];
            slices[0] = IoSlice::new(&self.out);
            let (mut count, mut room) = (1, self.announced);
            for piece in pieces.iter().take(PIECES_MAX) {
                slices[count] = IoSlice::new(&piece[..piece.len().min(room)]);
                room -= slices[count].len();
                count += 1;
            }
            let skipped = usize::from(self.out.is_empty());
            let written = ready!(Pin::new(&mut *stream).poll_write_vectored(task, &slices[skipped..count]))?;
            if written == 0 {
                return Poll::Ready(Ok(0));
            }
            let of_out = written.min(self.out.len());
            self.out.drain(..of_out);
            if written > of_out {
                self.announced -= written - of_out;
                return Poll::Ready(Ok(written - of_out));
            }
        }
    }

    /// Writes pending output other than payload, as far as that is possible between two frames.
    pub fn poll_answers(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        task: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        if self.announced == 0 && !self.is_closed {
            self.put_pong();
            self.put_close();
        }
        while !self.out.is_empty() {
            let written = ready!(Pin::new(&mut *stream).poll_write(task, &self.out))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.out.drain(..written);
            self.is_unflushed = true;
        }
        if self.out.capacity() > OUT_BYTES_KEPT {
            self.out = Vec::new();
        }
        if self.is_unflushed {
            ready!(Pin::new(stream).poll_flush(task))?;
            self.is_unflushed = false;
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
            // Nothing was answered yet that could be closed.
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
        let header = FrameHeader { opcode, ..FrameHeader::default() };
        header.format(length as u64, &mut self.out).expect("a vector takes everything");
    }
}
