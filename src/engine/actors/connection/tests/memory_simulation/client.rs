//! A simulated client with its socket. Nothing that it allocates counts as the node's memory.

use std::cell::RefCell;
use std::collections::{HashMap, VecDeque};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::actors::shard::DUP_FLAG;
use crate::actors::shard::buffer::Transport;
use crate::mqtt::frame::{FrameLimits, next_frame};
use crate::mqtt::packet::publish;
use crate::mqtt::packet_type::PacketType;
use crate::mqtt::qos::QoS;
use crate::mqtt::version::Version;

/// What a socket holds in each direction, unless its client is faster than this per step.
const SOCKET_BYTES: usize = 64 << 10;

/// Runs `work` without counting its allocations.
pub(super) fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    let mut result = None;
    allocation_counter::opt_out(|| result = Some(work()));
    result.unwrap()
}

/// The messages of one publisher. Each payload begins with the publisher's number and its own.
#[derive(Debug, Clone)]
pub(super) struct Series {
    pub publisher: u32,
    pub topic: String,
    /// Whether each message has its own subtopic.
    pub has_subtopics: bool,
    pub payload_bytes: usize,
    pub qos: QoS,
}

impl Series {
    pub fn payload(&self, number: u32) -> Vec<u8> {
        let mut payload = vec![0; self.payload_bytes];
        payload[..4].copy_from_slice(&self.publisher.to_be_bytes());
        payload[4..8].copy_from_slice(&number.to_be_bytes());
        payload
    }

    fn packet(&self, number: u32) -> Vec<u8> {
        let subtopic = if self.has_subtopics { number } else { 0 };
        super::publish(&format!("{}/{subtopic}", self.topic), &self.payload(number), self.qos)
    }
}

enum Unsent {
    Packet(Vec<u8>),
    Messages(Series, std::ops::Range<u32>),
}

/// One direction of a socket.
#[derive(Default)]
struct Direction {
    room_bytes: usize,
    waker: Option<Waker>,
}

impl Direction {
    fn refill(&mut self, bytes: usize) {
        self.room_bytes = (self.room_bytes + bytes).min(bytes.max(SOCKET_BYTES));
    }

    fn take(&mut self, bytes: usize, task: &Context<'_>) -> Poll<usize> {
        let taken = bytes.min(self.room_bytes);
        self.room_bytes -= taken;
        if taken == 0 {
            self.waker = Some(task.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(taken)
    }
}

/// Sends in order, so its acknowledgements follow its own messages.
#[derive(Default)]
pub(super) struct Client {
    /// The bytes per step. A client that reads none is stalled.
    pub read_bytes: usize,
    pub write_bytes: usize,
    /// CONNACK and SUBACK.
    pub responses: usize,
    pub pubacks: u32,
    /// The number that follows the latest message of each publisher.
    pub received: HashMap<u32, u32>,
    pub is_closed: bool,
    unsent: VecDeque<Unsent>,
    /// The packet that is being sent, and how much of it is.
    sending: (Vec<u8>, usize),
    unparsed: Vec<u8>,
    upload: Direction,
    download: Direction,
}

impl Client {
    pub fn send(&mut self, packet: Vec<u8>) {
        self.unsent.push_back(Unsent::Packet(packet));
    }

    pub fn publish(&mut self, series: &Series, numbers: std::ops::Range<u32>) {
        self.unsent.push_back(Unsent::Messages(series.clone(), numbers));
    }

    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty() || self.sending.1 < self.sending.0.len()
    }

    /// Lets the network carry one step's bytes.
    pub fn step(&mut self) {
        self.upload.refill(self.write_bytes);
        self.download.refill(self.read_bytes);
        let (has_unsent, may_read) = (self.has_unsent(), self.read_bytes > 0);
        let wakers = [self.upload.waker.take_if(|_| has_unsent), self.download.waker.take_if(|_| may_read)];
        wakers.into_iter().flatten().for_each(Waker::wake);
    }

    fn next_packet(&mut self) -> Option<Vec<u8>> {
        match self.unsent.pop_front()? {
            Unsent::Packet(packet) => Some(packet),
            Unsent::Messages(series, mut numbers) => {
                let packet = series.packet(numbers.next()?);
                if !numbers.is_empty() {
                    self.unsent.push_front(Unsent::Messages(series, numbers));
                }
                Some(packet)
            }
        }
    }

    fn fill(&mut self, task: &Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<()> {
        let before = buffer.remaining();
        while buffer.remaining() > 0 {
            if self.sending.1 == self.sending.0.len() {
                self.sending = (self.next_packet().unwrap_or_default(), 0);
            }
            let rest = &self.sending.0[self.sending.1..];
            let Poll::Ready(bytes) = self.upload.take(rest.len().min(buffer.remaining()), task) else {
                break;
            };
            buffer.put_slice(&rest[..bytes]);
            self.sending.1 += bytes;
        }
        if buffer.remaining() < before { Poll::Ready(()) } else { Poll::Pending }
    }

    fn receive(&mut self, bytes: &[u8]) {
        let mut input = std::mem::take(&mut self.unparsed);
        input.extend_from_slice(bytes);
        let (mut parsed, mut pubacks) = (0, Vec::new());
        while let Some(frame) =
            next_frame(&input[parsed..], FrameLimits { packet_bytes_max: usize::MAX }).unwrap()
        {
            match frame.header.packet_type {
                PacketType::Publish => {
                    let message = publish::decode(&frame, Version::V3_1_1, "").unwrap();
                    if input[parsed] & DUP_FLAG == 0 {
                        self.note(message.payload, message.qos);
                    }
                    if let Some([high, low]) = message.packet_identifier.map(|it| it.get().to_be_bytes()) {
                        pubacks.extend_from_slice(&[0x40, 2, high, low]);
                    }
                }
                PacketType::Puback => self.pubacks += 1,
                _ => self.responses += 1,
            }
            parsed += frame.len;
        }
        input.drain(..parsed);
        self.unparsed = input;
        if !pubacks.is_empty() && self.read_bytes > 0 {
            self.send(pubacks);
        }
    }

    fn note(&mut self, payload: &[u8], qos: QoS) {
        let [publisher, number] =
            [0, 4].map(|at| u32::from_be_bytes(payload[at..at + 4].try_into().unwrap()));
        let expected = self.received.insert(publisher, number + 1).unwrap_or(0);
        let is_in_order = number == expected || number > expected && qos == QoS::AtMostOnce;
        assert!(is_in_order, "message {number} of publisher {publisher} arrives instead of {expected}");
    }
}

/// The node's end of a client's connection.
pub(super) struct Socket(pub Rc<RefCell<Client>>);

impl Transport for Socket {
    fn unread_bytes(&mut self) -> u64 {
        let client = self.0.borrow();
        if client.has_unsent() { client.upload.room_bytes as u64 } else { 0 }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        uncounted(|| self.0.borrow_mut().fill(task, buffer).map(Ok))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, task: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let client = &mut *self.0.borrow_mut();
        client.download.take(bytes.len(), task).map(|taken| {
            uncounted(|| client.receive(&bytes[..taken]));
            Ok(taken)
        })
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.borrow_mut().is_closed = true;
        Poll::Ready(Ok(()))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.0.borrow_mut().is_closed = true;
    }
}
