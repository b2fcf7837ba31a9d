//! Frames between nodes: one gRPC stream to each, on a connection of its own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use prost::Message as _;
use rookery_proto::rookery::cluster::v1::frames_client::FramesClient;
use rookery_proto::rookery::cluster::v1::frames_server::{Frames, FramesServer};
use rookery_proto::rookery::cluster::v1::{Empty, PartitionFrame};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Duration, Instant};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::interface::node_names::node_name;
use crate::partitions::handle::Partitions;
use crate::transport::{Channels, MESSAGE_BYTES_MAX, authenticated};

/// Frames to a node are dropped while this many bytes are queued for that node.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// Backpressure: at most this many frames from one node wait for the event loop.
const RECEIVED_FRAMES_MAX: usize = 32;
/// The least time between two attempts to reach a node.
const DIAL_PAUSE: Duration = Duration::from_millis(150);

/// The outgoing streams.
pub(super) struct FrameStreams {
    channels: Channels,
    streams: Mutex<BTreeMap<u64, Stream>>,
}

struct Stream {
    frames: mpsc::UnboundedSender<(PartitionFrame, usize)>,
    backlog_bytes: Arc<AtomicUsize>,
    call: tokio::task::JoinHandle<()>,
    dialled_at: Instant,
}

impl FrameStreams {
    pub(super) fn new(channels: Channels) -> FrameStreams {
        FrameStreams { channels, streams: Mutex::default() }
    }

    /// Dials if there is no stream. Queued frames are lost when a stream ends.
    pub(super) fn send(&self, node_id: u64, frame: PartitionFrame) {
        let mut streams = self.streams.lock();
        streams.retain(|_, stream| !stream.call.is_finished() || stream.dialled_at.elapsed() < DIAL_PAUSE);
        let stream = streams.entry(node_id).or_insert_with(|| self.dial(node_id));
        if stream.backlog_bytes.load(Ordering::Relaxed) < BACKLOG_BYTES_MAX {
            let bytes = frame.encoded_len();
            stream.backlog_bytes.fetch_add(bytes, Ordering::Relaxed);
            let _ended = stream.frames.send((frame, bytes));
        }
    }

    pub(super) fn backlog_bytes(&self, node_id: u64) -> usize {
        self.streams.lock().get(&node_id).map_or(0, |stream| stream.backlog_bytes.load(Ordering::Relaxed))
    }

    fn dial(&self, node_id: u64) -> Stream {
        let (frames, waiting) = mpsc::unbounded_channel();
        let backlog_bytes = Arc::new(AtomicUsize::new(0));
        let channel = self.channels.fresh_channel(node_id);
        let backlog = Arc::clone(&backlog_bytes);
        let waiting = UnboundedReceiverStream::new(waiting).map(move |(frame, bytes)| {
            backlog.fetch_sub(bytes, Ordering::Relaxed);
            frame
        });
        let call = tokio::spawn(async move {
            let Ok(channel) = channel else { return };
            if let Err(status) = FramesClient::new(channel).carry(waiting).await {
                tracing::debug!(
                    node_id,
                    node_name = node_name(node_id),
                    reason = status.message(),
                    "the stream of the partitions has ended"
                );
            }
        });
        Stream { frames, backlog_bytes, call, dialled_at: Instant::now() }
    }
}

/// The gRPC service for incoming streams.
pub(crate) struct FrameService {
    partitions: Partitions,
    /// The serial number of each node's newest stream. Older streams are closed, so that frames stay in order.
    newest: Mutex<BTreeMap<u64, u64>>,
}

/// The service for the peer listener.
pub(crate) fn service(partitions: Partitions) -> FramesServer<FrameService> {
    FramesServer::new(FrameService { partitions, newest: Mutex::default() })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl Frames for FrameService {
    async fn carry(&self, request: Request<Streaming<PartitionFrame>>) -> Result<Response<Empty>, Status> {
        let node_id = authenticated(&request)?;
        let number = *self.newest.lock().entry(node_id).and_modify(|number| *number += 1).or_default();
        let mut frames = request.into_inner();
        let room = Arc::new(Semaphore::new(RECEIVED_FRAMES_MAX));
        while let Some(frame) = frames.message().await? {
            let permit = Arc::clone(&room).acquire_owned().await.ok();
            let newest = self.newest.lock();
            if newest.get(&node_id) != Some(&number) {
                break;
            }
            self.partitions.receive(node_id, frame, permit);
        }
        Ok(Response::new(Empty {}))
    }
}
