//! Notices that a client has left while its password waits for a slow hash, so that the hash can be skipped.

use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use tokio::io::ReadBuf;

use crate::actors::shard;
use crate::actors::shard::link::ConnectionState;

/// Only longer waits are watched. Some scripts close their sending side right after CONNECT, and still read CONNACK.
const WATCH_AFTER: Duration = Duration::from_secs(1);

/// The first byte of a DISCONNECT packet.
const DISCONNECT: u8 = 0xe0;

/// The size of the one read that looks for the end of the stream.
const READ_BYTES: usize = 256;

/// Completes once the client has closed the connection or sent DISCONNECT. Never completes if the client has pipelined
/// another packet, because a device may send CONNECT and PUBLISH and then leave without waiting for CONNACK.
///
/// Poll this only while the connection is paused. Bytes that it reads are handled when the connection resumes.
pub(super) async fn watch(link: Rc<ConnectionState>) {
    tokio::time::sleep(WATCH_AFTER).await;
    if link.tail.borrow().is_empty() {
        let mut bytes = vec![0; READ_BYTES];
        let mut buffer = ReadBuf::new(&mut bytes);
        let read =
            poll_fn(|task| Pin::new(&mut **link.transport.borrow_mut()).poll_read(task, &mut buffer)).await;
        if read.is_err() {
            return;
        }
        shard::current().borrow().handle().counters.bytes_received.add(buffer.filled().len() as u64);
        link.tail.borrow_mut().extend_from_slice(buffer.filled());
    }
    let has_work = link.tail.borrow().first().is_some_and(|first| *first != DISCONNECT);
    if has_work {
        pending::<()>().await;
    }
}
