use std::collections::BTreeMap;

use futures::FutureExt as _;
use futures::channel::mpsc::{UnboundedSender, unbounded};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use rookery_proto::http2::GoAwayScanner;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

use super::*;

const HEADERS: u8 = 1;

fn frame(kind: u8, flags: u8, stream_id: u32, payload: &[u8]) -> Vec<u8> {
    [&FrameHeader { payload_bytes: payload.len(), kind, flags, stream_id }.encode()[..], payload].concat()
}

fn frames(mut bytes: &[u8]) -> Vec<(FrameHeader, &[u8])> {
    let mut frames = Vec::new();
    while !bytes.is_empty() {
        let header = FrameHeader::parse(bytes).unwrap();
        let (payload, rest) = bytes[HEADER_BYTES..].split_at(header.payload_bytes);
        frames.push((header, payload));
        bytes = rest;
    }
    frames
}

/// What each stream receives: every byte with the kind and flags of its frame, and every empty frame.
fn meaning(bytes: &[u8]) -> BTreeMap<u32, Vec<(u8, u8, Option<u8>)>> {
    let mut streams = BTreeMap::<_, Vec<_>>::new();
    for (header, payload) in frames(bytes) {
        let bytes = payload.iter().copied().map(Some).chain(payload.is_empty().then_some(None));
        streams.entry(header.stream_id).or_default().extend(bytes.map(|it| (header.kind, header.flags, it)));
    }
    streams
}

fn merge_in_pieces(random: &mut StdRng, mut input: &[u8]) -> FrameMerger {
    let mut merger = FrameMerger::default();
    while !input.is_empty() {
        let (piece, rest) = input.split_at(random.random_range(1..=input.len().min(400)));
        merger.push(piece);
        if random.random_bool(0.1) {
            merger.flush();
        }
        assert!(merger.input.len() < HEADER_BYTES + SMALL_BYTES && merger.merging.len() <= STREAMS_MAX);
        input = rest;
    }
    merger.flush();
    merger
}

#[test]
fn merging_changes_no_stream_however_the_bytes_arrive() {
    for seed in 0..50 {
        let random = &mut StdRng::seed_from_u64(seed);
        let (streams, mut sent) = (random.random_range(1..2 * STREAMS_MAX as u32), Vec::new());
        for _ in 0..300 {
            let stream_id = random.random_range(1..=streams);
            let payload: Vec<u8> = (0..random.random_range(0..260)).map(|_| random.random()).collect();
            sent.extend(match random.random_range(0..100) {
                0 => frame(HEADERS, 4, stream_id, &payload),
                1 => frame(kind::DATA, 1, stream_id, &payload),
                2..10 => frame(kind::PING, 0, 0, &payload),
                _ => frame(kind::DATA, 0, stream_id, &payload),
            });
        }
        let merger = merge_in_pieces(random, &[PREFACE, &sent].concat());
        assert_eq!(meaning(merger.output.strip_prefix(PREFACE).unwrap()), meaning(&sent), "seed {seed}");
    }
}

#[test]
fn other_protocols_pass_unchanged_and_random_bytes_stay_within_the_limits() {
    for seed in 0..200 {
        let random = &mut StdRng::seed_from_u64(seed);
        // Mostly zeros, so that many headers are those of short frames.
        let noise: Vec<u8> =
            (0..2000).map(|_| if random.random_bool(0.97) { 0 } else { random.random() }).collect();
        let request = [&PREFACE[..seed as usize % PREFACE.len()], b"?", &noise].concat();
        assert_eq!(merge_in_pieces(random, &request).output, request);
        let merger = merge_in_pieces(random, &[PREFACE, &noise].concat());
        assert!(merger.output.len() <= PREFACE.len() + noise.len());
    }
}

/// Both ends of a connection after its preface.
struct TestConnection {
    client: DuplexStream,
    server: MergingStream<DuplexStream>,
}

impl TestConnection {
    fn new() -> Self {
        let (client, server) = tokio::io::duplex(4096);
        let mut connection = Self { client, server: MergingStream::new(server, Arc::default()) };
        assert_eq!(connection.send(PREFACE), PREFACE);
        connection
    }

    /// The requests of a call that has just begun, and a sender that makes a message arrive there.
    fn call(&self) -> (UnboundedSender<()>, impl Stream<Item = ()> + Unpin + use<>) {
        let (sender, requests) = unbounded();
        (sender, Arc::clone(&self.server.backlog).track(requests))
    }

    /// Returns what the library then gets without waiting.
    fn send(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.client.write_all(bytes).now_or_never().unwrap().unwrap();
        let (mut all, mut piece) = (Vec::new(), [0; 4096]);
        while let Some(count) = self.server.read(&mut piece).now_or_never() {
            all.extend_from_slice(&piece[..count.unwrap()]);
        }
        all
    }

    fn send_one_by_one(&mut self, frame: &[u8], count: usize) -> Vec<u8> {
        (0..count).flat_map(|_| self.send(frame)).collect()
    }
}

fn message(stream_id: u32) -> Vec<u8> {
    frame(kind::DATA, 0, stream_id, &[7; 20])
}

fn count_small(bytes: &[u8]) -> usize {
    frames(bytes).iter().filter(|(_, payload)| payload.len() < SMALL_BYTES).count()
}

/// A client that sent one small frame at a time lost its connection once the handler was 2,300 frames behind.
#[test]
fn frames_wait_for_each_other_only_while_the_handler_is_behind() {
    let mut connection = TestConnection::new();
    let (_arrivals, mut requests) = connection.call();
    let mut received = connection.send_one_by_one(&message(1), 10_000);
    assert_eq!(count_small(&received), UNREAD_FRAMES_PER_STREAM_MAX);
    let ping = frame(kind::PING, 0, 0, &[0; 8]);
    assert_eq!(connection.send(&ping), ping);

    assert_eq!(requests.next().now_or_never(), None);
    received.extend(connection.send(&[]));
    assert_eq!(meaning(&received), meaning(&message(1).repeat(10_000)));
    assert_eq!(connection.send_one_by_one(&message(1), 200), message(1).repeat(200));
}

/// `Apply` found no message, and then waited for the client to read its responses. It counted as idle meanwhile.
#[test]
fn a_handler_is_behind_as_soon_as_a_message_arrives() {
    let mut connection = TestConnection::new();
    let (arrivals, mut requests) = connection.call();
    assert_eq!(requests.next().now_or_never(), None);
    arrivals.unbounded_send(()).unwrap();
    assert_eq!(count_small(&connection.send_one_by_one(&message(1), 3000)), UNREAD_FRAMES_PER_STREAM_MAX);

    drop(requests);
    assert!(!connection.send(&[]).is_empty(), "the end of the call releases the waiting bytes");
    assert_eq!(connection.send_one_by_one(&message(1), 200), message(1).repeat(200));
}

/// A call hung while another call on its connection was behind.
#[test]
fn a_stalled_call_does_not_hold_up_other_streams() {
    let mut connection = TestConnection::new();
    let _stalled = connection.call();
    connection.send_one_by_one(&message(1), 300);
    for stream_id in (3..).step_by(2).take(UNREAD_FRAMES_MAX + 1) {
        let received = connection.send(&message(stream_id));
        assert!(meaning(&received).contains_key(&stream_id), "stream {stream_id}");
    }
    assert_eq!(connection.server.backlog.unread_frames.lock().len(), UNREAD_FRAMES_MAX);
}

#[test]
fn only_a_go_away_with_an_error_is_reported() {
    let go_away = |code: u8| frame(kind::GOAWAY, 0, 0, &[&[0, 0, 0, 1, 0, 0, 0, code][..], b"why"].concat());
    let start = [frame(kind::SETTINGS, 0, 0, &[]), frame(kind::DATA, 0, 1, &go_away(1)), go_away(0)].concat();
    let errors = |written: &[u8], piece_bytes: usize| {
        let mut scanner = GoAwayScanner::default();
        written.chunks(piece_bytes).filter_map(|piece| scanner.scan(piece)).collect::<Vec<_>>()
    };
    for piece_bytes in 1..100 {
        assert_eq!(errors(&[&start[..], &go_away(11)].concat(), piece_bytes), [(11, "why".to_owned())]);
        assert_eq!(errors(&[&b"HTTP/1.1 "[..], &go_away(11)].concat(), piece_bytes), []);
    }
}
