//! The read side of a connection: one stream that drives the whole actor.
//!
//! It reads into a buffer of the thread, not of the connection, so that an idle connection keeps no buffer at all.
//! Only the beginning of an unfinished packet is kept.

use std::cell::RefCell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use futures::Stream;
use tokio::io::ReadBuf;

use crate::actors::address::slot::OutboxSlot;
use crate::actors::close::CloseReason;
use crate::actors::shard;
use crate::actors::shard::backpressure::reading::ReadStop;
use crate::actors::shard::link::{BacklogState, ConnectionState};

/// Size of the read buffer of a thread, in bytes.
const READ_BUFFER_BYTES: usize = 128 * 1024;

/// An incomplete packet up to this size is copied to the front of the read buffer, so that the next read continues it
/// in place. A longer one grows in its own buffer, to avoid copying it repeatedly.
const MOVED_TAIL_BYTES_MAX: usize = 4 * 1024;

thread_local! {
    static READ_BUFFER: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BUFFER_BYTES].into_boxed_slice());
}

/// An event from a connection's read stream.
#[derive(Debug)]
pub enum ReadEvent {
    /// `length` bytes are in the thread's read buffer; [`with_read_bytes`] gives access to them. The last `received` of
    /// them are new, those before were kept from an earlier read.
    Bytes { length: usize, received: usize },
    /// The connection has resumed, so its buffered packets can be handled.
    Resumed,
    /// The connection is in a pause during which it should be read ahead.
    Paused,
    /// Packets that were read ahead can be handled.
    Buffered,
    /// The stream has ended behind the packets that were read ahead.
    EndedAhead(CloseReason),
    /// There may be room for the backlog: retained messages, held live messages, device commands or queued messages.
    Backlog,
    /// A QoS 0 message was dropped, because the client reads too slowly.
    Dropped,
    /// The connection must close.
    Close(CloseReason),
}

/// Runs `handle` on the first `length` bytes of this thread's read buffer.
pub fn with_read_bytes<T>(length: usize, handle: impl FnOnce(&[u8]) -> T) -> T {
    READ_BUFFER.with_borrow(|buffer| handle(&buffer[..length]))
}

/// Takes the close reason of a connection, if it must close now. Otherwise the shard wakes it when the node has a lease
/// again ([`CloseReason::waits_for_lease`]).
pub fn take_due_close(link: &ConnectionState) -> Option<CloseReason> {
    let reason = link.take_close()?;
    if link.is_live.get() && reason.waits_for_lease() && !shard::current().borrow_mut().check_lease() {
        link.note_close(reason);
        return None;
    }
    Some(reason)
}

/// The stream of a connection.
pub struct ReadStream {
    link: Rc<ConnectionState>,
    slot: OutboxSlot,
    /// Why the stream has ended, while the close waits for its turn.
    lost: Option<Box<CloseReason>>,
}

impl ReadStream {
    /// The stream over `link`, whose outbox is in `slot`.
    pub fn new(link: Rc<ConnectionState>, slot: OutboxSlot) -> Self {
        Self { link, slot, lost: None }
    }

    /// How many bytes may be read now. On `None`, the shard wakes the connection later.
    fn readable_bytes(&self) -> Option<usize> {
        let shard = shard::current();
        let mut shard = shard.borrow_mut();
        let is_paused = self.link.read_again_at.get().is_some()
            || shard.is_inbox_full()
            || !self.link.is_live.get() && !shard.may_read_early(self.slot.into());
        if is_paused { None } else { shard.readable_bytes(self.slot.into(), &self.link) }
    }

    /// Closes a connection whose stream has ended. A mass reset takes turns with the thread's other clients, in the
    /// queue of new connections, so a reconnect stays behind it. A takeover or a stop ends the wait.
    #[cold]
    fn poll_lost(&mut self, reason: CloseReason) -> Poll<ReadEvent> {
        let link = &self.link;
        let may_wait = link.is_live.get() && !link.is_closing();
        if may_wait && !shard::current().borrow_mut().may_read_early(self.slot.into()) {
            self.lost = Some(Box::new(reason));
            return Poll::Pending;
        }
        let later_reason = link.take_close();
        link.note_close(reason);
        if let Some(reason) = later_reason {
            link.note_close(reason);
        }
        let Some(reason) = take_due_close(link) else { return Poll::Pending };
        Poll::Ready(ReadEvent::Close(reason))
    }

    /// The next event of a connection that is paused, or has packets that were read ahead.
    #[cold]
    fn poll_ahead(&mut self, task: &mut Context<'_>) -> Poll<ReadEvent> {
        let (link, shard) = (&self.link, shard::current());
        if !link.is_reading_ahead() {
            return if link.should_read_ahead() { Poll::Ready(ReadEvent::Paused) } else { Poll::Pending };
        }
        let stop = shard.borrow().read_stop(link);
        match stop {
            Some(ReadStop::Paused) => {}
            Some(ReadStop::Fenced | ReadStop::Draining) => return Poll::Pending,
            Some(ReadStop::UnfinishedPublishes | ReadStop::InboxFull) if !link.take_resumed() => {
                return Poll::Pending;
            }
            // The buffered packets need no read.
            _ => {
                shard.borrow_mut().restart_keep_alive(self.slot);
                return Poll::Ready(ReadEvent::Buffered);
            }
        }
        let is_short_of_memory = shard.borrow().is_short_of_memory();
        let Some(room @ 1..) = link.with_ahead(|ahead| ahead.room(is_short_of_memory)) else {
            return Poll::Pending;
        };
        self.poll_bytes(task, room).map(|read| read.unwrap_or_else(ReadEvent::EndedAhead))
    }

    /// Returns [`ReadEvent::Bytes`], or why the stream has ended.
    #[inline]
    fn poll_bytes(
        &mut self,
        task: &mut Context<'_>,
        bytes_max: usize,
    ) -> Poll<Result<ReadEvent, CloseReason>> {
        let reason = match std::task::ready!(self.poll_read(task, bytes_max)) {
            Ok((0, _)) if self.link.is_unwritable() => CloseReason::ConnectionLost,
            Ok((0, _)) => CloseReason::StreamEnded,
            Ok((length, received)) => return Poll::Ready(Ok(ReadEvent::Bytes { length, received })),
            Err(_) => match self.link.transport.borrow().refusal() {
                Some(cause) => {
                    shard::current().borrow().handle().counters.protocol_violations.add(1);
                    CloseReason::TransportViolation(cause)
                }
                None => CloseReason::ConnectionLost,
            },
        };
        self.link.has_input_ended.set(true);
        Poll::Ready(Err(reason))
    }

    /// Reads and appends to the kept bytes; returns the length of both together and the number of new bytes.
    fn poll_read(&mut self, task: &mut Context<'_>, bytes_max: usize) -> Poll<io::Result<(usize, usize)>> {
        READ_BUFFER.with_borrow_mut(|buffer| {
            let mut tail = self.link.tail.borrow_mut();
            let moved = if tail.len() <= MOVED_TAIL_BYTES_MAX { tail.len() } else { 0 };
            let end = self.link.read_bytes_max.get().min(bytes_max).saturating_add(moved).min(buffer.len());
            let mut free = ReadBuf::new(&mut buffer[moved..end]);
            let mut transport = self.link.transport.borrow_mut();
            std::task::ready!(Pin::new(&mut **transport).poll_read(task, &mut free))?;
            let received = free.filled().len();
            if received == 0 {
                return Poll::Ready(Ok((0, 0)));
            }
            if moved > 0 {
                buffer[..moved].copy_from_slice(&tail);
                *tail = Vec::new();
            }
            Poll::Ready(Ok((moved + received, received)))
        })
    }
}

impl Stream for ReadStream {
    type Item = ReadEvent;

    fn poll_next(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<ReadEvent>> {
        let this = &mut *self;
        this.link.register(task.waker());
        if this.link.is_closed.get() {
            return Poll::Pending;
        }
        if let Some(reason) = this.lost.take() {
            return this.poll_lost(*reason).map(Some);
        }
        if this.link.has_unreported_drop.take() {
            return Poll::Ready(Some(ReadEvent::Dropped));
        }
        if let Some(reason) = take_due_close(&this.link) {
            return Poll::Ready(Some(ReadEvent::Close(reason)));
        }
        if this.link.write_blocked.get() {
            // The wake-up may mean that the socket is writable again.
            shard::current().borrow_mut().mark_dirty(this.slot.index);
        }
        if this.link.is_live.get() && shard::current().borrow().is_fenced() {
            return Poll::Pending;
        }
        if this.link.backlog.get() == BacklogState::Due && this.link.may_send_backlog() {
            return Poll::Ready(Some(ReadEvent::Backlog));
        }
        if this.link.is_draining.get() {
            return Poll::Pending;
        }
        if this.link.is_paused() || this.link.is_reading_ahead() {
            return this.poll_ahead(task).map(Some);
        }
        if this.link.take_resumed() {
            shard::current().borrow_mut().restart_keep_alive(this.slot);
            if !this.link.tail.borrow().is_empty() {
                return Poll::Ready(Some(ReadEvent::Resumed));
            }
        }
        let Some(bytes_max) = this.readable_bytes() else { return Poll::Pending };
        match std::task::ready!(this.poll_bytes(task, bytes_max)) {
            Ok(event) => Poll::Ready(Some(event)),
            Err(reason) => this.poll_lost(reason).map(Some),
        }
    }
}
