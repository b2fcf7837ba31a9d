//! Tests [`ClientStream`] with raw WebSocket frames.

use proptest::prelude::{any, prop, prop_assert_eq, proptest};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

use super::frames::{FrameEvent, Frames};
use super::*;

const REQUEST: &str = "GET /mqtt HTTP/1.1\r\nHost: a:1\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Protocol: mqtt\r\n\r\n";

/// A frame of a client.
fn frame(first_byte: u8, payload: &[u8], mask: [u8; 4]) -> Vec<u8> {
    let length = payload.len();
    let mut bytes = match length {
        ..126 => vec![first_byte, 0x80 | length as u8],
        _ => [&[first_byte, 0xfe][..], &(length as u16).to_be_bytes()].concat(),
    };
    bytes.extend(mask);
    bytes.extend(payload.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
    bytes
}

/// The client and server ends of an in-memory stream that buffers `room` bytes.
fn pair(room: usize) -> (DuplexStream, ClientStream<DuplexStream>) {
    let (near, far) = duplex(room);
    (near, ClientStream::new(far, Arc::default()))
}

async fn opened(room: usize) -> (DuplexStream, ClientStream<DuplexStream>) {
    let (mut near, mut server) = pair(room);
    let first = frame(0x82, b"first", [1, 2, 3, 4]);
    let client = async {
        near.write_all(REQUEST.as_bytes()).await.unwrap();
        near.write_all(&first).await.unwrap();
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            response.push(near.read_u8().await.unwrap());
        }
        assert!(response.starts_with(b"HTTP/1.1 101 "));
    };
    let mut payload = [0; 5];
    let (read, ()) = tokio::join!(server.read_exact(&mut payload), client);
    read.unwrap();
    assert_eq!(&payload, b"first");
    (near, server)
}

#[test]
fn an_idle_websocket_uses_at_most_250_bytes() {
    assert!(size_of::<WebSocketState>() <= 250, "{} bytes", size_of::<WebSocketState>());
}

#[tokio::test]
async fn plain_mqtt_passes_through_and_a_proxy_header_is_rejected() {
    let (mut near, mut server) = pair(100);
    for bytes in [&b"\x10"[..], b"GET / HTTP/1.1\r\n"] {
        near.write_all(bytes).await.unwrap();
        let mut read = vec![0; bytes.len()];
        server.read_exact(&mut read).await.unwrap();
        assert_eq!(read, bytes, "only the first byte decides");
    }
    server.write_all(b"\x20\x02\0\0").await.unwrap();
    let mut answer = [0; 4];
    near.read_exact(&mut answer).await.unwrap();
    assert_eq!(answer, *b"\x20\x02\0\0");
    assert!(server.refusal().is_none());

    let (mut near, mut server) = pair(100);
    near.write_all(b"PROXY TCP4 203.0.113.9 10.0.0.1 1 2\r\n").await.unwrap();
    assert!(server.read(&mut [0; 100]).await.is_err());
    assert_eq!(server.refusal(), Some(proxy_header::UNEXPECTED));
}

#[tokio::test]
async fn each_packet_has_a_frame_and_all_leave_in_one_write() {
    let (_near, mut server) = opened(1000).await;
    let pieces = [&b"\x40\x02\0\x01\xd0\0\x30\x05\0\x01t"[..], b"", b"xy", b"\xd0\0"].map(IoSlice::new);
    assert_eq!(server.write_vectored(&pieces).await.unwrap(), 15);
    let Framing::WebSocket(carrier) = &mut server.framing else { panic!("it is a WebSocket") };
    let mut writes = Writes::default();
    assert!(carrier.poll_answers(&mut writes, &mut Context::from_waker(std::task::Waker::noop())).is_ready());
    assert_eq!(writes.0, [b"\x82\x04\x40\x02\0\x01\x82\x02\xd0\0\x82\x07\x30\x05\0\x01txy\x82\x02\xd0\0"]);
}

/// A writer that accepts and records every write.
#[derive(Default)]
struct Writes(Vec<Vec<u8>>);

impl AsyncWrite for Writes {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.push(bytes.to_vec());
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes: Vec<u8> = pieces.iter().flat_map(|piece| piece.iter().copied()).collect();
        self.poll_write(task, &bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[tokio::test]
async fn a_large_packet_has_several_frames_and_a_pong_waits_for_the_end_of_one() {
    let (mut near, mut server) = opened(1000).await;
    // A PUBLISH of 512 KiB and its fixed header, then a PINGRESP.
    let large = [&b"\x30\x80\x80\x20"[..], &vec![7; 512 * 1024], b"\xd0\0"].concat();
    let written = server.write(&large).await.unwrap();
    assert!(written <= 64 * 1024, "the rest stays with the caller");
    for payload in [b"one", b"two"] {
        near.write_all(&frame(0x89, payload, [9; 4])).await.unwrap();
    }
    near.write_all(&frame(0x82, b"x", [0; 4])).await.unwrap();
    assert_eq!(server.read_u8().await.unwrap(), b'x');
    let (rest, frames) = tokio::join!(
        async {
            server.write_all(&large[written..]).await.unwrap();
            server.flush().await.unwrap();
            server.shutdown().await.unwrap();
        },
        async {
            let mut frames = Vec::new();
            near.read_to_end(&mut frames).await.unwrap();
            frames
        }
    );
    let () = rest;
    let expected = [
        &b"\x82\x7f\0\0\0\0\0\x08\0\0"[..],
        &large[..512 * 1024],
        b"\x8a\x03two\x82\x04\x07\x07\x07\x07\x82\x02\xd0\0\x88\x02\x03\xe8",
    ]
    .concat();
    assert!(frames == expected, "it ends with {:?}", &frames[frames.len() - 20..]);
}

#[tokio::test]
async fn the_client_ends_the_websocket_and_gets_its_answer_first() {
    let (mut near, mut server) = opened(1000).await;
    let bytes =
        [frame(0x82, b"last", [5; 4]), frame(0x88, &1001_u16.to_be_bytes(), [6; 4]), vec![0xff; 10]].concat();
    near.write_all(&bytes).await.unwrap();
    let mut payload = [0; 4];
    server.read_exact(&mut payload).await.unwrap();
    assert_eq!(&payload, b"last");
    server.write_all(b"\xd0\0").await.unwrap();
    assert_eq!(server.read(&mut payload).await.unwrap(), 0, "as when a plain client ends its stream");
    server.write_all(b"nobody reads this").await.unwrap();
    server.shutdown().await.unwrap();
    let mut frames = Vec::new();
    near.read_to_end(&mut frames).await.unwrap();
    assert_eq!(frames, b"\x82\x02\xd0\0\x88\x02\x03\xe8");
    assert!(server.refusal().is_none());
}

/// The payload of all reads, and the pings.
fn read_all(bytes: &[u8], reads: &[usize]) -> (Vec<u8>, Vec<FrameEvent>) {
    let (mut frames, mut payload, mut events) = (Frames::default(), Vec::new(), Vec::new());
    let (mut rest, mut lengths) = (bytes, reads.iter().cycle());
    while !rest.is_empty() {
        let (now, later) = rest.split_at(rest.len().min(*lengths.next().unwrap()));
        let mut now = now.to_vec();
        let length = frames.payload(&mut now, |event| events.push(event));
        payload.extend_from_slice(&now[..length]);
        rest = later;
    }
    (payload, events)
}

proptest! {
    #[test]
    fn payload_is_decoded_across_frame_and_read_boundaries(
        parts in prop::collection::vec((prop::collection::vec(any::<u8>(), 0..300), any::<[u8; 4]>(), any::<bool>()), 1..8),
        reads in prop::collection::vec(1_usize..400, 1..5),
    ) {
        let (mut bytes, mut payload, mut pings, mut continues) = (Vec::new(), Vec::new(), Vec::new(), false);
        for (part, mask, is_final) in &parts {
            let opcode = if continues { 0 } else { 2 };
            bytes.extend(frame(u8::from(*is_final) << 7 | opcode, part, *mask));
            payload.extend_from_slice(part);
            continues = !is_final;
            let ping = &part[..part.len().min(125)];
            bytes.extend(frame(0x89, ping, *mask));
            pings.push(FrameEvent::Ping(ping.to_vec()));
        }
        prop_assert_eq!(read_all(&bytes, &reads), (payload, pings));
    }

    #[test]
    fn arbitrary_bytes_do_not_panic_the_decoder(bytes in prop::collection::vec(any::<u8>(), 0..100), reads in prop::collection::vec(1_usize..20, 1..5)) {
        let (payload, _) = read_all(&bytes, &reads);
        assert!(payload.len() <= bytes.len());
    }
}
