//! The MQTT bridge: [`sending`] to and [`receiving`] from another broker over one [`link`]. [`removed`] unsubscribes
//! from the filters of earlier settings, and [`response_topic`] translates where replies go.
//!
//! The client is built on the engine's codec. Client libraries either acknowledge incoming messages automatically, or
//! hide which message a PUBACK belongs to. The bridge needs control of both to avoid losing messages.

mod link;
mod receiving;
mod removed;
mod response_topic;
mod sending;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, StreamExt as _};
use rookery_background::Backoff;
use rookery_egress::dial::TargetDialer;
use rookery_egress::failure::SendFailure;
use rookery_egress::secrets::Secrets;
use rookery_engine::clock;
use rookery_engine::domain::output::Output;
use rookery_engine::mqtt::client_side::{ServerPacket, encode_disconnect, encode_pingreq, encode_puback};
use rookery_engine::mqtt::packet::control::DisconnectRef;
use rookery_engine::mqtt::properties::Properties;
use rookery_engine::mqtt::qos::PacketIdentifier;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::{interval_at, sleep};

use self::link::{BridgeLink, BridgeLogin, RECEIVE_MAXIMUM};
use self::receiving::LocalSide;
use self::removed::RemovedFilters;
use self::sending::{BridgeBatch, RemoteMessage};
use super::contract::{BatchEntry, OutputTarget, SendFuture, SendReceipts};
use crate::definition::target::MqttKeys;
use crate::health::{OngoingFailure, OutputHealth};
use crate::host::OutputHost;
use crate::loops::BridgeTrail;
use crate::record::device_of;

/// The reconnect backoff for a bridge with `receive` filters.
const RECONNECT: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(15));
/// Bytes of received messages that may wait to be published; beyond them the connection is not read.
const RECEIVED_BYTES_MAX: usize = 4 << 20;
/// More than a batch ever leaves in the write buffer.
const UNWRITTEN_BYTES_MAX: usize = 32 << 20;

/// Received messages that are being published locally, in order. Each yields its packet identifier and size.
type Publishing<'a> = FuturesOrdered<BoxFuture<'a, Result<(Option<PacketIdentifier>, usize), SendFailure>>>;

pub(super) struct BridgeTarget {
    login: BridgeLogin,
    client_id: String,
    local: LocalSide,
    batches: mpsc::Sender<BridgeBatch>,
    /// Held by [`OutputTarget::run`].
    waiting: Mutex<mpsc::Receiver<BridgeBatch>>,
}

impl BridgeTarget {
    pub fn new(
        host: &Arc<OutputHost>,
        output: &Arc<Output>,
        health: &Arc<OutputHealth>,
        (keys, secrets): (&MqttKeys, &Secrets),
        dialer: TargetDialer,
    ) -> Self {
        let (batches, waiting) = mpsc::channel(1);
        Self {
            login: BridgeLogin { dialer, keys: keys.clone(), password: secrets.0.get("password").cloned() },
            // Every MQTT server must accept a client ID of up to 23 letters and digits.
            client_id: keys.client_id.clone().unwrap_or_else(|| format!("rookery{}", output.id)),
            local: LocalSide {
                host: Arc::clone(host),
                output: Arc::clone(output),
                health: Arc::clone(health),
                via: output.id.to_string(),
            },
            batches,
            waiting: Mutex::new(waiting),
        }
    }

    async fn keep_connected(&self) {
        let LocalSide { host, output, .. } = &self.local;
        let (finished, to_store) = tokio::sync::watch::channel(Vec::new());
        tokio::join!(
            self.reconnect_forever(RemovedFilters::new(&output.removed_filters, finished)),
            removed::store_finished(&host.environment.catalog, output, to_store),
        );
    }

    /// A bridge with `receive` filters stays connected. Other bridges connect when they have a batch to send.
    async fn reconnect_forever(&self, mut removed: RemovedFilters) {
        let (receives, mut waiting) = (!self.login.keys.receive.is_empty(), self.waiting.lock().await);
        let (mut backoff, mut pause, mut trouble) = (RECONNECT, Duration::ZERO, None);
        loop {
            let mut batch = tokio::select! {
                batch = waiting.recv() => batch.filter(|batch| !batch.reply.is_closed()),
                () = sleep(pause), if receives => None,
            };
            let failure = match BridgeLink::open(&self.login, &self.client_id, receives).await {
                Ok(mut link) => {
                    let (begun, is_subscribed) = (clock::monotonic(), || trouble = None);
                    let Err(failure) =
                        self.serve(&mut link, &mut batch, &mut waiting, &mut removed, is_subscribed).await;
                    if begun.elapsed() > link.remote.keep_alive {
                        backoff.reset();
                    }
                    failure
                }
                Err(failure) => failure,
            };
            let failure = failure.without(self.login.password.iter().map(|it| it.as_str()));
            if receives {
                trouble
                    .get_or_insert_with(|| OngoingFailure::new(&self.local.health))
                    .note(failure.clone(), 0);
            }
            batch.into_iter().for_each(|batch| batch.finish(Some(failure.clone())));
            pause = backoff.next_delay();
        }
    }

    /// Runs until the connection ends. The remote broker redelivers unacknowledged messages.
    async fn serve(
        &self,
        link: &mut BridgeLink,
        batch: &mut Option<BridgeBatch>,
        waiting: &mut mpsc::Receiver<BridgeBatch>,
        removed: &mut RemovedFilters,
        mut is_subscribed: impl FnMut(),
    ) -> Result<std::convert::Infallible, SendFailure> {
        let (mut publishing, mut publishing_bytes, mut is_heard) = (Publishing::new(), 0, true);
        let mut pings =
            interval_at((clock::monotonic() + link.remote.keep_alive / 2).into(), link.remote.keep_alive / 2);
        pings.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        removed.note_connected(&self.local.output);
        loop {
            batch.iter_mut().for_each(|batch| batch.write(link));
            batch.take_if(|batch| batch.is_over()).into_iter().for_each(|batch| batch.finish(None));
            if link.out.len() > UNWRITTEN_BYTES_MAX {
                return Err(link.failure("send", "keeps sending without reading the acknowledgements"));
            }
            let reads = publishing.len() < RECEIVE_MAXIMUM.into() && publishing_bytes < RECEIVED_BYTES_MAX;
            let (is_idle, is_publishing) = (batch.is_none(), !publishing.is_empty());
            tokio::select! {
                packet = link.next_packet(reads) => {
                    let packet = packet?;
                    is_heard = true;
                    match link.decode(&packet)? {
                        ServerPacket::Puback(answer) => batch.iter_mut().for_each(|batch| batch.answered(answer, link)),
                        ServerPacket::Suback(_) => {
                            is_subscribed();
                            removed.note_subscribed();
                        }
                        ServerPacket::Unsuback(_) => removed.note_unsubscribed(),
                        ServerPacket::Publish(publish, _) => {
                            let (message, done) = (self.local.local(&self.login.keys, &publish), (publish.packet_identifier, packet.body().len()));
                            publishing_bytes += packet.body().len();
                            publishing.push_back(Box::pin(async move {
                                let Some(message) = message else { return Ok(done) };
                                self.local.publish(message).await.map(|()| done)
                            }));
                        }
                        _ => {}
                    }
                }
                Some(published) = publishing.next() => {
                    let (identifier, bytes) = published?;
                    publishing_bytes -= bytes;
                    removed.note_message();
                    identifier.into_iter().for_each(|identifier| encode_puback(&mut link.out, identifier));
                }
                () = removed.until_due(is_publishing) => removed.unsubscribe_next(link),
                next = waiting.recv(), if is_idle => *batch = next,
                () = given_up(batch) => return Err(link.failure("send", "does not answer")),
                _ = pings.tick() => {
                    // On a slow line the ping waits behind a batch, which has a timeout of its own.
                    if !std::mem::take(&mut is_heard) && reads && is_idle {
                        return Err(link.failure("send", "does not answer"));
                    }
                    encode_pingreq(&mut link.out);
                }
            }
        }
    }
}

/// Completes when the runner cancels the batch.
async fn given_up(batch: &mut Option<BridgeBatch>) {
    match batch {
        Some(batch) => batch.reply.closed().await,
        None => std::future::pending().await,
    }
}

impl OutputTarget for BridgeTarget {
    fn send<'a>(&'a self, batch: &'a [BatchEntry<'a>], receipts: &'a Arc<SendReceipts>) -> SendFuture<'a> {
        let now = clock::now();
        let mut messages = VecDeque::new();
        for entries in batch.chunk_by(|one, next| std::ptr::eq(one.message, next.message)) {
            let message = entries[0].message;
            let (keys, name) = (&self.login.keys, String::from_utf8_lossy(&message.topic));
            let topic = Arc::from(response_topic::remote_topic(keys, &name));
            let properties: Bytes =
                message.properties_at(now).unwrap_or_else(|| message.properties_with_expiry(1));
            let properties = response_topic::outbound(keys, device_of(message), &properties);
            let trail = BridgeTrail::of(Properties::from_checked(&properties), &message.payload);
            for entry in entries {
                messages.push_back(RemoteMessage {
                    index: messages.len(),
                    topic: Arc::clone(&topic),
                    properties: trail.stamped(&self.local.via, &entry.record.body),
                    payload: entry.record.body.clone(),
                    retain: message.retain,
                });
            }
        }
        let (reply, answer) = oneshot::channel();
        let batch = BridgeBatch::new(messages, Arc::clone(receipts), reply);
        Box::pin(async move {
            let _never_closed = self.batches.send(batch).await;
            answer.await.unwrap_or_else(|_stopped| Err(SendFailure::not_ready("node", "it stops")))
        })
    }

    /// Uses a different client ID, to avoid taking over the running bridge's session.
    fn test(&self) -> SendFuture<'_> {
        Box::pin(async move {
            let client_id = format!("rookerytest{:08x}", rand::random::<u32>());
            let mut link = BridgeLink::open(&self.login, &client_id, false).await?;
            let mut is_subscribed = self.login.keys.receive.is_empty();
            while !is_subscribed {
                let packet = link.next_packet(true).await?;
                is_subscribed = matches!(link.decode(&packet)?, ServerPacket::Suback(_));
            }
            encode_disconnect(&mut link.out, link.remote.version, DisconnectRef::default());
            link.close().await;
            Ok(())
        })
    }

    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.keep_connected())
    }

    fn answers_each_record(&self) -> bool {
        true
    }

    fn parallel_max(&self) -> usize {
        1
    }
}
