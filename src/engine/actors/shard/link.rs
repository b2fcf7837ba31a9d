//! The state that a connection's actor, read stream and outbox share.

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::rc::Rc;
use std::task::Waker;

use super::backpressure::waiters::{ConnectionWork, CreditClaim};
use super::buffer::Transport;
use super::pause::PauseReason;
use crate::actors::client_trace::tap::{ConnectionTap, PacketNotes};
use crate::actors::close::CloseReason;
use crate::actors::read_ahead::ReadAhead;
use crate::clock;
use crate::domain::catalog::KeySetDigest;
use crate::domain::revocation::IssuedSerial;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::version::Version;
use crate::observe::recent::recorder::MessageRecorder;

/// A report takes locks that all threads share, so a slow subscriber gets one a minute.
const DROP_REPORT_TICKS: u32 = 120;

/// Whether a connection has a backlog to send: retained messages, held live messages, device commands or queued
/// messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BacklogState {
    /// There is nothing to send.
    Over,
    /// The connection should send more now.
    Due,
    /// The client must first read or acknowledge earlier messages.
    Waits,
}

/// Whether the responses of a resumed session wait for the start of its backlog ([`super::resumption`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResponseGate {
    Open,
    /// Acknowledgements of publishes are held back.
    Closed,
    /// The connection is also paused, before a packet that has another kind of response.
    Awaited,
}

/// How the flusher treats a connection's output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteMode {
    Plain,
    /// The output has device commands, which are checked when they reach the socket ([`super::command_gate`]).
    Gated,
    /// The client has left, as a failed write shows. Output is discarded, but what the client has sent is still read.
    Unwritable,
}

/// The pacing state of a new connection, whose reads are rationed until it has a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadTurn {
    /// No read is requested.
    None,
    /// The connection waits for permission to read.
    Awaited,
    /// The connection may read once.
    Given,
}

/// The state of an incomplete packet that needs credit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LargePacket {
    /// The connection is not in the middle of a large packet.
    None,
    /// The packet is charged as it arrives.
    Arriving { since_tick: u32 },
    /// There is no credit, and the connection is not read.
    Waiting,
    /// The rest of the packet has been charged, and may be read. If the client `was_sending` at that time, later
    /// measurements reserve the rest too.
    Admitted { since_tick: u32, was_sending: bool },
}

/// Learns that the server still holds back a client's PUBLISH. A client that waits for its PUBACK is not silent.
pub trait PublishWatcher {
    fn note_held_back(self: Rc<Self>, now: Timestamp);
}

/// The shared part of a connection: its actor, its read stream and its outbox hold it, all on one thread.
pub struct ConnectionState {
    /// The byte stream. Borrowed for the length of one read or write only.
    pub transport: RefCell<Box<dyn Transport>>,
    /// When the connection was accepted.
    pub(super) accepted_at: Timestamp,
    /// Wakes the connection's task; set by every poll of its read stream.
    waker: RefCell<Option<Waker>>,
    /// While set, nothing is handled.
    paused: Cell<Option<PauseReason>>,
    /// Once set, nothing more is read or handled: the connection closes after its pending PUBACKs.
    pub is_draining: Cell<bool>,
    /// While set, nothing is read either: too many publishes wait for the disk or other nodes. Reading resumes when at
    /// most this many PUBACKs are pending.
    pub read_again_at: Cell<Option<usize>>,
    /// The maximum size of one read. Small before authentication, because packets that follow CONNECT must be buffered.
    pub read_bytes_max: Cell<usize>,
    /// The epoch of this node in which a session was asked for; 0 before that.
    pub epoch: Cell<u64>,
    /// Whether the connection is established: its CONNACK is sent, or about to be.
    pub is_live: Cell<bool>,
    /// The version of MQTT that the client speaks.
    pub version: Cell<Version>,
    /// Whether the catalog has already ended the session, so that no close has to be proposed.
    pub is_ended: Cell<bool>,
    /// Set once the actor has closed the connection.
    pub is_closed: Cell<bool>,
    /// Set by [`Self::resume`] until the stream has seen it.
    resumed: Cell<bool>,
    /// Why the connection must close, if the shard has requested that.
    close: RefCell<Option<CloseReason>>,
    /// Received bytes that are not a complete packet yet, or that wait while `paused` is set.
    pub tail: RefCell<Vec<u8>>,
    /// The state of the packet at the start of `tail`.
    pub large_packet: Cell<LargePacket>,
    /// The packets before `tail`, while the connection is read ahead.
    pub ahead: RefCell<Option<Box<ReadAhead>>>,
    /// Set while a SUBACK waits for memory.
    pub awaits_memory: Cell<bool>,
    /// The credit of each kind of [`ConnectionWork`].
    claims: [Cell<CreditClaim>; 3],
    /// The outbox has bytes that the socket did not take.
    pub write_blocked: Cell<bool>,
    pub write_mode: Cell<WriteMode>,
    /// The transport has reported the end of the stream, or an error.
    pub has_input_ended: Cell<bool>,
    /// The tick at which `has_unreported_drop` was last set.
    drop_noted_tick: Cell<Option<u32>>,
    /// A QoS 0 message did not fit into the outbox, and the actor has yet to report that.
    pub has_unreported_drop: Cell<bool>,
    pub responses: Cell<ResponseGate>,
    pub backlog: Cell<BacklogState>,
    pub read_turn: Cell<ReadTurn>,
    /// Set while the connection is traced.
    pub tap: RefCell<Option<Box<ConnectionTap>>>,
    /// Set from the CONNECT on, if the client authenticates with its certificate.
    pub certificate_serial: Cell<Option<IssuedSerial>>,
    /// The keys of revoking CAs that were found not to have signed that certificate.
    pub cleared_keys: Cell<KeySetDigest>,
    /// Set for the connection of a device.
    pub publish_watcher: OnceCell<Rc<dyn PublishWatcher>>,
    /// Records the recent messages of a device, even while its registry keeps none.
    pub recorder: OnceCell<Box<RefCell<MessageRecorder>>>,
    /// The offset in the output stream up to which unwritten messages are recorded. Stale once those are written.
    pub(super) recorded_offset: Cell<u64>,
}

impl ConnectionState {
    pub fn new(transport: Box<dyn Transport>) -> Self {
        Self {
            transport: RefCell::new(transport),
            accepted_at: clock::now(),
            waker: RefCell::new(None),
            paused: Cell::new(None),
            is_draining: Cell::new(false),
            read_again_at: Cell::new(None),
            read_bytes_max: Cell::new(usize::MAX),
            epoch: Cell::new(0),
            is_live: Cell::new(false),
            version: Cell::default(),
            is_ended: Cell::new(false),
            is_closed: Cell::new(false),
            resumed: Cell::new(false),
            close: RefCell::new(None),
            tail: RefCell::new(Vec::new()),
            large_packet: Cell::new(LargePacket::None),
            ahead: RefCell::new(None),
            awaits_memory: Cell::new(false),
            claims: Default::default(),
            write_blocked: Cell::new(false),
            write_mode: Cell::new(WriteMode::Plain),
            has_input_ended: Cell::new(false),
            drop_noted_tick: Cell::new(None),
            has_unreported_drop: Cell::new(false),
            responses: Cell::new(ResponseGate::Open),
            backlog: Cell::new(BacklogState::Over),
            read_turn: Cell::new(ReadTurn::None),
            tap: RefCell::new(None),
            certificate_serial: Cell::new(None),
            cleared_keys: Cell::default(),
            publish_watcher: OnceCell::new(),
            recorder: OnceCell::new(),
            recorded_offset: Cell::new(0),
        }
    }

    pub fn is_unwritable(&self) -> bool {
        self.write_mode.get() == WriteMode::Unwritable
    }

    #[inline]
    pub fn is_traced(&self) -> bool {
        self.tap.borrow().is_some()
    }

    /// Calls `act` if the connection is traced. Removes the tap once all its traces have ended.
    #[cold]
    pub fn with_tap<T>(&self, act: impl FnOnce(&mut ConnectionTap) -> T) -> Option<T> {
        let mut tap = self.tap.borrow_mut();
        // The notes of the current packet decide how the connection continues, so they must not be lost.
        tap.take_if(|tap| tap.notes.is_none() && !tap.retain_running());
        tap.as_deref_mut().map(act)
    }

    /// Calls `note` if the current packet is traced, and returns whether it is.
    pub fn note_traced(&self, note: impl FnOnce(&mut PacketNotes)) -> bool {
        self.with_tap(|tap| tap.notes.as_mut().map(note)).flatten().is_some()
    }

    pub(super) fn claim(&self, work: ConnectionWork) -> &Cell<CreditClaim> {
        &self.claims[work as usize]
    }

    /// Whether this work of the connection waits for credit.
    pub(super) fn is_waiting_for(&self, work: ConnectionWork) -> bool {
        self.claim(work).get() == CreditClaim::Waiting
    }

    /// Whether the connection is in a pause that can last long, and during which it should be read.
    pub fn should_read_ahead(&self) -> bool {
        self.paused.get().is_some_and(|reason| reason.reads_ahead() || self.awaits_memory.get())
    }

    #[inline]
    pub fn is_reading_ahead(&self) -> bool {
        self.ahead.borrow().is_some()
    }

    /// Calls `act` if the connection is read ahead.
    pub fn with_ahead<T>(&self, act: impl FnOnce(&mut ReadAhead) -> T) -> Option<T> {
        self.ahead.borrow_mut().as_deref_mut().map(act)
    }

    /// Registers the waker of the connection's task.
    pub fn register(&self, waker: &Waker) {
        let mut known = self.waker.borrow_mut();
        if !known.as_ref().is_some_and(|known| known.will_wake(waker)) {
            *known = Some(waker.clone());
        }
    }

    /// The waker of the connection's task, or one that does nothing before its first poll.
    pub fn waker(&self) -> Ref<'_, Waker> {
        Ref::map(self.waker.borrow(), |waker| waker.as_ref().unwrap_or(Waker::noop()))
    }

    /// Wakes the connection's task.
    pub fn wake(&self) {
        if let Some(waker) = self.waker.borrow().as_ref() {
            waker.wake_by_ref();
        }
    }

    /// Lets the actor report that a QoS 0 message did not fit into the outbox.
    pub fn note_drop(&self, tick: u32) {
        if self.drop_noted_tick.get().is_none_or(|last| tick.wrapping_sub(last) >= DROP_REPORT_TICKS) {
            self.drop_noted_tick.set(Some(tick));
            self.has_unreported_drop.set(true);
            self.wake();
        }
    }

    /// Resumes sending a waiting backlog, because the client may have room again.
    pub fn note_room(&self) {
        if self.backlog.get() == BacklogState::Waits {
            self.backlog.set(BacklogState::Due);
            self.wake();
        }
    }

    /// Whether a backlog may be sent now. A pause normally stops that too, because a SUBACK must precede its messages.
    /// No SUBSCRIBE is under way while responses wait for the backlog, or while a PUBLISH waits.
    pub fn may_send_backlog(&self) -> bool {
        let is_stopped = self.paused.get().is_some_and(|it| !it.reads_ahead()) || self.is_draining.get();
        !self.is_unwritable() && (!is_stopped || self.responses.get() != ResponseGate::Open)
    }

    /// Whether the connection must pause before it responds. If so, it is resumed when its backlog has started.
    pub fn wait_for_backlog(&self) -> bool {
        let waits = self.responses.get() != ResponseGate::Open;
        if waits {
            self.responses.set(ResponseGate::Awaited);
        }
        waits
    }

    /// Asks the connection to close. The first reason wins, unless it must wait for a lease and the new one need not.
    /// Returns whether this is the first request.
    pub fn request_close(&self, reason: CloseReason) -> bool {
        let first = self.note_close(reason);
        self.wake();
        first
    }

    /// As [`Self::request_close`], without waking the connection.
    pub fn note_close(&self, reason: CloseReason) -> bool {
        let mut close = self.close.borrow_mut();
        let first = close.is_none();
        if close.as_ref().is_none_or(|known| known.waits_for_lease() && !reason.waits_for_lease()) {
            *close = Some(reason);
        }
        first
    }

    /// Whether the server itself has stopped reading the socket.
    pub fn is_held_up(&self) -> bool {
        self.is_paused()
            || self.read_again_at.get().is_some()
            || self.large_packet.get() == LargePacket::Waiting
    }

    /// Whether the connection is paused at a PUBLISH, or at a packet that is too large to be anything else.
    pub fn is_paused_at_publish(&self) -> bool {
        self.paused.get().is_some_and(PauseReason::is_at_publish)
            || self.large_packet.get() == LargePacket::Waiting
    }

    /// Whether a close has been requested.
    pub fn is_closing(&self) -> bool {
        self.close.borrow().is_some()
    }

    /// Takes the reason of the requested close, if any.
    pub fn take_close(&self) -> Option<CloseReason> {
        self.close.borrow_mut().take()
    }

    #[inline]
    pub fn is_paused(&self) -> bool {
        self.paused.get().is_some()
    }

    pub fn is_paused_for(&self, reason: PauseReason) -> bool {
        self.paused.get() == Some(reason)
    }

    /// Stops reading until [`Self::resume`] is called with the same reason.
    pub fn pause(&self, reason: PauseReason) {
        let previous = self.paused.replace(Some(reason));
        debug_assert_eq!(
            previous, None,
            "a paused connection has handled a packet, and paused for {reason:?}"
        );
    }

    /// Ends a pause for this reason. The connection handles `tail` first and then reads again.
    pub fn resume(&self, reason: PauseReason) {
        if self.paused.get().is_none_or(|awaited| awaited == reason) {
            self.paused.set(None);
            self.awaits_memory.set(false);
            self.wake_for_tail();
        }
    }

    /// Wakes the connection to handle `tail`, without clearing `paused`. Used when the node regains its lease, for
    /// example.
    pub fn wake_for_tail(&self) {
        self.resumed.set(true);
        self.wake();
    }

    /// Whether the connection was resumed since the last call.
    pub fn take_resumed(&self) -> bool {
        self.resumed.take()
    }
}
