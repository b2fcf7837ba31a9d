use std::collections::BTreeMap;

use futures::FutureExt as _;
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

/// Reads what the library would get without waiting.
fn available(server: &mut MergingStream<DuplexStream>) -> Vec<u8> {
    let (mut all, mut piece) = (Vec::new(), [0; 4096]);
    while let Some(count) = server.read(&mut piece).now_or_never() {
        all.extend_from_slice(&piece[..count.unwrap()]);
    }
    all
}

/// A client that sent one small frame at a time lost its connection once the handler was 2,300 frames behind.
#[test]
fn frames_wait_for_each_other_only_while_the_handler_is_behind() {
    let ((mut client, server), backlog) = (tokio::io::duplex(4096), Arc::<StreamBacklog>::default());
    let mut server = MergingStream::new(server, Arc::clone(&backlog));
    let mut send = |bytes: &[u8]| client.write_all(bytes).now_or_never().unwrap().unwrap();
    send(PREFACE);
    assert_eq!(available(&mut server), PREFACE);
    let (mut requests, message) = (backlog.track(stream::pending::<()>()), frame(kind::DATA, 0, 1, &[7; 20]));
    let mut received = Vec::new();
    for _ in 0..10_000 {
        send(&message);
        received.extend(available(&mut server));
    }
    assert_eq!(frames(&received).iter().filter(|(_, it)| it.len() < SMALL_BYTES).count(), UNREAD_FRAMES_MAX);
    let ping = frame(kind::PING, 0, 0, &[0; 8]);
    send(&ping);
    assert_eq!(available(&mut server), ping);

    assert_eq!(requests.next().now_or_never(), None);
    received.extend(available(&mut server));
    assert_eq!(meaning(&received), meaning(&message.repeat(10_000)));
    for _ in 0..2 * UNREAD_FRAMES_MAX {
        send(&message);
        assert_eq!(available(&mut server), message);
    }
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
