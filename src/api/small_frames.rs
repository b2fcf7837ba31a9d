//! Merges a client's small HTTP/2 DATA frames before the HTTP/2 library sees them.
//!
//! `h2` closes a connection on which about 2,300 small frames are unread, long before flow control slows the client.
//! gRPC clients send a frame per message, so a stream of small messages would end as soon as its handler is slower
//! than the client. hyper does not expose that limit, and a window that raises it enough would let every connection
//! buffer far more.
//!
//! Small frames that arrive together are always merged. While a handler has a [`StreamBacklog`], a small frame of a
//! stream with many unread ones also waits for the next ones. The merged bytes stay within the client's flow control
//! window.
//!
//! hyper does not tell a handler its stream ID, so any handler that catches up releases all streams of its connection.
//! A call that keeps up can therefore still let a stalled call on the same connection reach the library's limit.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use bytes::{Buf as _, BytesMut};
use futures::task::AtomicWaker;
use futures::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use rookery_proto::http2::{FrameHeader, HEADER_BYTES, kind};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What an HTTP/2 client sends first.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// `h2` charges for DATA frames with a shorter payload.
const SMALL_BYTES: usize = 256;

/// A merged frame is passed on at this size. `h2` credits the excess over [`SMALL_BYTES`] against earlier small frames.
const MERGED_BYTES: usize = 1024;

/// The number of streams whose frames are merged at the same time.
const STREAMS_MAX: usize = 64;

/// A stream's small frames wait only after this many of them were passed on while a handler was busy, so interactive
/// calls never wait.
const UNREAD_FRAMES_PER_STREAM_MAX: usize = 64;

/// Only this many unread frames are remembered, which is nearly as many as `h2` accepts.
const UNREAD_FRAMES_MAX: usize = 2048;

/// Whether the handlers of a connection's request streams are behind.
#[derive(Default)]
pub struct StreamBacklog {
    handlers: Mutex<Vec<Arc<HandlerState>>>,
    /// The stream ID of each small frame that was passed on since a handler last caught up.
    unread_frames: Mutex<VecDeque<u32>>,
    connection: AtomicWaker,
}

/// The waker of a handler's request stream. A handler that has found no message may wait for something else, such as
/// the client, instead of for the next message. It is therefore busy as soon as that message arrives.
struct HandlerState {
    is_busy: AtomicBool,
    task: AtomicWaker,
}

impl Wake for HandlerState {
    fn wake(self: Arc<Self>) {
        self.is_busy.store(true, Ordering::SeqCst);
        self.task.wake();
    }
}

/// Keeps a handler in its connection's backlog until it is dropped.
struct TrackedHandler {
    state: Arc<HandlerState>,
    backlog: Arc<StreamBacklog>,
}

impl TrackedHandler {
    fn poll_next<S: Stream + Unpin>(&self, requests: &mut S, context: &Context<'_>) -> Poll<Option<S::Item>> {
        self.state.task.register(context.waker());
        self.state.is_busy.store(false, Ordering::SeqCst);
        let polled =
            requests.poll_next_unpin(&mut Context::from_waker(&Waker::from(Arc::clone(&self.state))));
        match polled {
            Poll::Ready(Some(_)) => self.state.is_busy.store(true, Ordering::SeqCst),
            Poll::Ready(None) | Poll::Pending => self.backlog.release(),
        }
        polled
    }
}

impl Drop for TrackedHandler {
    fn drop(&mut self) {
        self.backlog.handlers.lock().retain(|state| !Arc::ptr_eq(state, &self.state));
        self.backlog.release();
    }
}

impl StreamBacklog {
    /// Wraps the requests of a call. Every handler of a request stream that can fall behind needs this.
    pub fn track<S: Stream + Unpin>(self: Arc<Self>, mut requests: S) -> impl Stream<Item = S::Item> {
        let state = Arc::new(HandlerState { is_busy: true.into(), task: AtomicWaker::new() });
        self.handlers.lock().push(Arc::clone(&state));
        let handler = TrackedHandler { state, backlog: self };
        stream::poll_fn(move |context| handler.poll_next(&mut requests, context))
    }

    /// Whether a small frame of this stream may be passed on now. If so, and a handler is busy, it counts as unread.
    fn admit(&self, stream_id: u32) -> bool {
        if !self.handlers.lock().iter().any(|state| state.is_busy.load(Ordering::SeqCst)) {
            return true;
        }
        let mut unread = self.unread_frames.lock();
        if unread.iter().filter(|id| **id == stream_id).count() >= UNREAD_FRAMES_PER_STREAM_MAX {
            return false;
        }
        if unread.len() == UNREAD_FRAMES_MAX {
            unread.pop_front();
        }
        unread.push_back(stream_id);
        true
    }

    /// Lets the waiting frames through, because a handler has read all of its messages.
    fn release(&self) {
        self.unread_frames.lock().clear();
        self.connection.wake();
    }
}

/// Rewrites the bytes that a client sends. Invalid frames are left for the library to reject.
#[derive(Default)]
struct FrameMerger {
    input: BytesMut,
    output: BytesMut,
    has_preface: bool,
    /// Input that is copied unchanged: the rest of a frame, or all of an HTTP/1 connection.
    copied_bytes: u64,
    /// The payloads of small frames, by stream ID.
    merging: Vec<(u32, Vec<u8>)>,
}

impl FrameMerger {
    fn push(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
        if !self.has_preface && self.copied_bytes == 0 {
            self.has_preface = self.input.starts_with(PREFACE);
            self.copied_bytes = match self.has_preface {
                true => PREFACE.len() as u64,
                false if PREFACE.starts_with(&self.input) => return,
                false => u64::MAX,
            };
        }
        loop {
            let copied = self.input.len().min(usize::try_from(self.copied_bytes).unwrap_or(usize::MAX));
            self.output.extend_from_slice(&self.input[..copied]);
            self.input.advance(copied);
            self.copied_bytes -= copied as u64;
            let Some(header) = FrameHeader::parse(&self.input) else { return };
            let frame_bytes = HEADER_BYTES + header.payload_bytes;
            // A flag means padding or the end of the stream.
            if header.kind == kind::DATA
                && header.flags == 0
                && (1..SMALL_BYTES).contains(&header.payload_bytes)
            {
                if self.input.len() < frame_bytes {
                    return;
                }
                let frame = self.input.split_to(frame_bytes);
                self.merge(header.stream_id, &frame[HEADER_BYTES..]);
                continue;
            }
            // Only these two may overtake data.
            if !matches!(header.kind, kind::PING | kind::WINDOW_UPDATE) {
                self.flush();
            }
            self.copied_bytes = frame_bytes as u64;
        }
    }

    fn merge(&mut self, stream_id: u32, payload: &[u8]) {
        let index = self.merging.iter().position(|(id, _)| *id == stream_id).unwrap_or_else(|| {
            if self.merging.len() == STREAMS_MAX {
                self.flush();
            }
            self.merging.push((stream_id, Vec::new()));
            self.merging.len() - 1
        });
        self.merging[index].1.extend_from_slice(payload);
        if self.merging[index].1.len() >= MERGED_BYTES {
            let (_, payload) = self.merging.swap_remove(index);
            write_data(&mut self.output, stream_id, &payload);
        }
    }

    fn flush(&mut self) {
        self.flush_streams(|_| true);
    }

    /// Passes on what is being merged for the admitted streams, unless the output is in the middle of a frame.
    fn flush_streams(&mut self, admit: impl Fn(u32) -> bool) {
        if self.copied_bytes == 0 {
            for (stream_id, payload) in self.merging.extract_if(.., |(stream_id, _)| admit(*stream_id)) {
                write_data(&mut self.output, stream_id, &payload);
            }
        }
    }
}

fn write_data(output: &mut BytesMut, stream_id: u32, payload: &[u8]) {
    let header = FrameHeader { payload_bytes: payload.len(), kind: kind::DATA, flags: 0, stream_id };
    output.extend_from_slice(&header.encode());
    output.extend_from_slice(payload);
}

/// An API connection whose small DATA frames are merged.
pub struct MergingStream<S> {
    stream: S,
    merger: FrameMerger,
    backlog: Arc<StreamBacklog>,
}

impl<S> MergingStream<S> {
    pub fn new(stream: S, backlog: Arc<StreamBacklog>) -> Self {
        Self { stream, merger: FrameMerger::default(), backlog }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for MergingStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, merger, backlog } = self.get_mut();
        let filled = buffer.filled().len();
        while merger.output.is_empty() {
            if Pin::new(&mut *stream).poll_read(context, buffer)?.is_pending() {
                if merger.merging.is_empty() {
                    return Poll::Pending;
                }
                backlog.connection.register(context.waker());
                merger.flush_streams(|stream_id| backlog.admit(stream_id));
                if merger.output.is_empty() {
                    return Poll::Pending;
                }
            } else if buffer.filled().len() == filled {
                // The client has closed the connection.
                merger.flush();
                break;
            } else {
                merger.push(&buffer.filled()[filled..]);
                buffer.set_filled(filled);
            }
        }
        let count = merger.output.len().min(buffer.remaining());
        buffer.put_slice(&merger.output[..count]);
        merger.output.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for MergingStream<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests;
