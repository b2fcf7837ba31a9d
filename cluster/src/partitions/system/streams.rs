//! Frames between nodes: one gRPC stream to each, on a connection of its own. A second stream carries
//! [`super::election_copies`].

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use prost::Message as _;
use rookery_proto::rookery::cluster::v1::frames_client::FramesClient;
use rookery_proto::rookery::cluster::v1::frames_server::{Frames, FramesServer};
use rookery_proto::rookery::cluster::v1::{Empty, PartitionFrame};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Duration, Instant, MissedTickBehavior, interval};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status, Streaming};

use super::election_copies::ElectionCopies;
use crate::interface::formats::{FORMAT_OF_ELECTION_COPIES, WrittenFormat};
use crate::interface::node_names::node_name;
use crate::partitions::handle::{HostCall, Partitions};
use crate::transport::{Channels, MESSAGE_BYTES_MAX, authenticated, watch_arrivals};

/// Frames to a node are dropped while this many bytes are queued for that node.
const BACKLOG_BYTES_MAX: usize = 64 << 20;
/// The same limit for copies, which are useless once they are late.
const COPIES_BACKLOG_BYTES_MAX: usize = 256 * 1024;
/// The gRPC metadata key that marks a stream of copies.
const COPIES_KEY: &str = "rookery-copies";
/// How often the event loop learns that a frame is still arriving.
const PARTIAL_FRAME_INTERVAL: Duration = Duration::from_millis(200);
/// Backpressure: at most this many frames from one node wait for the event loop.
const RECEIVED_FRAMES_MAX: usize = 32;
/// The least time between two attempts to reach a node.
const DIAL_PAUSE: Duration = Duration::from_millis(150);

/// The outgoing streams.
pub(crate) struct FrameStreams {
    channels: Channels,
    format: WrittenFormat,
    streams: Mutex<BTreeMap<(u64, StreamKind), Stream>>,
    copies: Mutex<BTreeMap<u64, ElectionCopies>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum StreamKind {
    Frames,
    Copies,
}

struct Stream {
    frames: mpsc::UnboundedSender<(PartitionFrame, usize)>,
    backlog_bytes: Arc<AtomicUsize>,
    call: tokio::task::JoinHandle<()>,
    dialled_at: Instant,
}

impl FrameStreams {
    pub(crate) fn new(channels: Channels, format: WrittenFormat) -> FrameStreams {
        FrameStreams { channels, format, streams: Mutex::default(), copies: Mutex::default() }
    }

    /// Dials if there is no stream. Queued frames are lost when a stream ends.
    pub(super) fn send(&self, node_id: u64, frame: PartitionFrame) {
        let bytes = frame.encoded_len();
        let items = self.copies.lock().entry(node_id).or_default().select(&frame, bytes, Instant::now());
        // An earlier release would close the first stream when the second one opens.
        if !items.is_empty() && self.format.get() >= FORMAT_OF_ELECTION_COPIES {
            let copies = PartitionFrame { serial: 0, items };
            self.enqueue(node_id, StreamKind::Copies, copies.encoded_len(), copies);
        }
        self.enqueue(node_id, StreamKind::Frames, bytes, frame);
    }

    fn enqueue(&self, node_id: u64, kind: StreamKind, bytes: usize, frame: PartitionFrame) {
        let mut streams = self.streams.lock();
        streams.retain(|_, stream| !stream.call.is_finished() || stream.dialled_at.elapsed() < DIAL_PAUSE);
        let stream = streams.entry((node_id, kind)).or_insert_with(|| self.dial(node_id, kind));
        let backlog_bytes_max = match kind {
            StreamKind::Frames => BACKLOG_BYTES_MAX,
            StreamKind::Copies => COPIES_BACKLOG_BYTES_MAX,
        };
        if stream.backlog_bytes.load(Ordering::Relaxed) < backlog_bytes_max {
            stream.backlog_bytes.fetch_add(bytes, Ordering::Relaxed);
            let _ended = stream.frames.send((frame, bytes));
        }
    }

    pub(super) fn backlog_bytes(&self, node_id: u64) -> usize {
        let streams = self.streams.lock();
        let stream = streams.get(&(node_id, StreamKind::Frames));
        stream.map_or(0, |stream| stream.backlog_bytes.load(Ordering::Relaxed))
    }

    fn dial(&self, node_id: u64, kind: StreamKind) -> Stream {
        // Every new node is dialled, so the entries of removed nodes cannot pile up.
        self.copies.lock().retain(|_, copies| copies.may_be_behind(Instant::now()));
        let (frames, waiting) = mpsc::unbounded_channel();
        let backlog_bytes = Arc::new(AtomicUsize::new(0));
        let channel = self.channels.fresh_channel(node_id);
        let backlog = Arc::clone(&backlog_bytes);
        let waiting = UnboundedReceiverStream::new(waiting).map(move |(frame, bytes)| {
            backlog.fetch_sub(bytes, Ordering::Relaxed);
            frame
        });
        let mut request = Request::new(waiting);
        if kind == StreamKind::Copies {
            request.metadata_mut().insert(COPIES_KEY, MetadataValue::from_static("1"));
        }
        let call = tokio::spawn(async move {
            let Ok(channel) = channel else { return };
            if let Err(status) = FramesClient::new(channel).carry(request).await {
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
    /// The token of each node's newest stream. Older streams are closed, so that frames stay in order.
    newest: Mutex<BTreeMap<u64, Weak<()>>>,
}

/// The service for the peer listener.
pub(crate) fn service(partitions: Partitions) -> FramesServer<FrameService> {
    FramesServer::new(FrameService { partitions, newest: Mutex::default() })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
}

impl Frames for FrameService {
    async fn carry(&self, request: Request<Streaming<PartitionFrame>>) -> Result<Response<Empty>, Status> {
        let node_id = authenticated(&request)?;
        if request.metadata().contains_key(COPIES_KEY) {
            self.receive_copies(node_id, request.into_inner()).await?;
        } else {
            self.receive_frames(node_id, request).await?;
        }
        Ok(Response::new(Empty {}))
    }
}

impl FrameService {
    /// Makes a stream the newest of its node, and forgets the streams that have ended.
    fn register_stream(&self, node_id: u64) -> Arc<()> {
        let token = Arc::new(());
        let mut newest = self.newest.lock();
        newest.retain(|_, token| token.strong_count() > 0);
        newest.insert(node_id, Arc::downgrade(&token));
        token
    }

    async fn receive_frames(
        &self,
        node_id: u64,
        request: Request<Streaming<PartitionFrame>>,
    ) -> Result<(), Status> {
        let token = self.register_stream(node_id);
        let mut arrivals = watch_arrivals(&request);
        let mut frames = request.into_inner();
        let room = Arc::new(Semaphore::new(RECEIVED_FRAMES_MAX));
        let mut checks = interval(PARTIAL_FRAME_INTERVAL);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let frame = tokio::select! {
                biased;
                frame = frames.message() => frame?,
                _ = checks.tick() => {
                    if arrivals.has_advanced() {
                        self.partitions.call(HostCall::PartialFrame(node_id));
                    }
                    continue;
                }
            };
            let Some(frame) = frame else { return Ok(()) };
            let permit = Arc::clone(&room).acquire_owned().await.ok();
            arrivals.reset();
            let newest = self.newest.lock();
            if newest.get(&node_id).map(Weak::as_ptr) != Some(Arc::as_ptr(&token)) {
                return Ok(());
            }
            self.partitions.receive(node_id, frame, permit);
        }
    }

    async fn receive_copies(
        &self,
        node_id: u64,
        mut frames: Streaming<PartitionFrame>,
    ) -> Result<(), Status> {
        let room = Arc::new(Semaphore::new(RECEIVED_FRAMES_MAX));
        while let Some(PartitionFrame { items, .. }) = frames.message().await? {
            let permit = Arc::clone(&room).acquire_owned().await.ok();
            self.partitions.call(HostCall::Copies { node_id, items, _permit: permit });
        }
        Ok(())
    }
}
