//! Selection, limits and expiry of traces.

use super::event::{TracedKind, TracedPacket};
use super::tap::ConnectionTap;
use super::*;
use crate::mqtt::version::Version;

const PINGRESP: [u8; 2] = [0xd0, 0];

fn tapped(traces: &ClientTraces) -> (ConnectionTap, Arc<ClientTrace>) {
    let (trace, _) = traces.renew(0, TraceSelector::default()).unwrap();
    let mut tap = ConnectionTap::new(Arc::default(), 0);
    // A connection that opens while the trace starts is found twice.
    (0..2).for_each(|_| tap.join(Arc::clone(&trace)));
    (tap, trace)
}

#[test]
fn a_full_trace_counts_packets_and_keeps_the_end_of_the_connection() {
    let (tap, trace) = tapped(&ClientTraces::default());
    tap.record_output([&PINGRESP.repeat(1000)[..]].into_iter(), Version::V3_1_1);
    tap.record(TracedPacket::new(TracedKind::Closed, ""));
    let (events, total) = trace.take();
    assert_eq!((events.len(), total), (PACKETS_MAX + 1, 1001));
    assert_eq!(events[PACKETS_MAX].packet.kind, TracedKind::Closed);
    assert!(tap.has_room());
}

#[test]
fn a_separate_payload_is_not_parsed_as_packets() {
    let (tap, trace) = tapped(&ClientTraces::default());
    let pieces: [&[u8]; 3] = [&[0xd0, 0, 0x30, 5, 0, 1, b't'], &PINGRESP, &PINGRESP];
    tap.record_output(pieces.into_iter(), Version::V3_1_1);
    let (events, total) = trace.take();
    assert_eq!(
        (total, events[1].packet.topic.as_str(), &events[1].packet.payload[..]),
        (3, "t", &PINGRESP[..])
    );
}

#[test]
fn an_ended_trace_releases_its_connections_and_its_slot() {
    let traces = ClientTraces::default();
    let (mut tap, trace) = tapped(&traces);
    let start = |id: usize| traces.renew(id as u64, TraceSelector::default()).map(|(_, is_new)| is_new);
    assert!((1..TRACES_MAX).all(|id| start(id) == Some(true)));
    assert_eq!((start(0), start(TRACES_MAX), tap.retain_running()), (Some(false), None, true));
    trace.stop();
    assert_eq!((start(TRACES_MAX), tap.retain_running()), (Some(true), false));
}

#[test]
fn a_folder_trace_excludes_other_folders_and_unidentified_clients() {
    let selector = TraceSelector { folders: Some(vec![FolderId::new("a")]), ..TraceSelector::default() };
    let matches = |folder: Option<&str>| {
        selector.matches(&TracedClient { folder: folder.map(FolderId::new), ..TracedClient::default() })
    };
    assert_eq!([Some("a"), Some("b"), None].map(matches), [true, false, false]);
}
