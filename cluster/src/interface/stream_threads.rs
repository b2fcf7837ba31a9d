//! The threads that carry links and incoming frames.
//!
//! A message passes through several tasks: the HTTP/2 connection, its stream and the handler. On a runtime with several
//! workers, each of these steps can wake another worker. So a stream and its connection share a runtime of one thread.

use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio::runtime::Handle;

/// Runtimes with one worker each. Without any, which is the default, streams run on the node's runtime.
#[derive(Clone, Default)]
pub struct StreamThreads(Arc<[Handle]>);

impl FromIterator<Handle> for StreamThreads {
    fn from_iter<I: IntoIterator<Item = Handle>>(runtimes: I) -> StreamThreads {
        StreamThreads(runtimes.into_iter().collect())
    }
}

impl StreamThreads {
    pub(crate) fn runtimes(&self) -> &[Handle] {
        &self.0
    }

    /// The runtime of the link to a node.
    pub(crate) fn outgoing(&self, node_id: u64) -> Option<&Handle> {
        Some(&self.0[self.position(node_id)?])
    }

    /// The position of the runtime for the streams from a node. If possible, the link to that node has another one.
    pub(crate) fn incoming(&self, node_id: u64) -> Option<usize> {
        self.position(node_id.wrapping_add(1))
    }

    fn position(&self, number: u64) -> Option<usize> {
        number.checked_rem(self.0.len() as u64).map(|position| position as usize)
    }

    /// Lets the runtime at `position` poll a socket. Otherwise the runtime that accepted it would wake for each read.
    pub(crate) fn adopt(&self, position: usize, socket: &mut TcpStream) -> io::Result<()> {
        let _entered = self.0[position].enter();
        *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
        Ok(())
    }
}
