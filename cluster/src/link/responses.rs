//! The receiver's response stream on a link: acknowledgements, effective indices ([`crate::Effects`]) and heartbeats.

use futures::{Stream, stream};
use rookery_proto::rookery::cluster::v1::DeliverResponse;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::HEARTBEAT;

/// The response stream of one connection. The connection polls it directly, so updates between polls are coalesced.
pub(crate) struct LinkResponses {
    /// The last accepted sequence; `None` until it is known.
    accepted: watch::Receiver<Option<u64>>,
    /// The sender's effective index. The sender may be waiting for this node to reach it.
    asked: watch::Receiver<u64>,
    effective: watch::Receiver<u64>,
    /// The last effective index that was sent.
    sent_index: u64,
    /// The task that delivers incoming chunks and returns the final status. `None` once that status is sent.
    delivering: Option<JoinHandle<Status>>,
    heartbeat: Instant,
}

impl LinkResponses {
    /// The `delivering` task must update `accepted`, and drop that channel's sender when it ends.
    pub(crate) fn new(
        accepted: watch::Receiver<Option<u64>>,
        asked: watch::Receiver<u64>,
        mut effective: watch::Receiver<u64>,
        delivering: JoinHandle<Status>,
    ) -> LinkResponses {
        effective.mark_changed();
        LinkResponses {
            accepted,
            asked,
            effective,
            sent_index: 0,
            delivering: Some(delivering),
            heartbeat: Instant::now(),
        }
    }

    /// Converts this into a gRPC response stream.
    pub(crate) fn into_stream(self) -> impl Stream<Item = Result<DeliverResponse, Status>> + Send + 'static {
        stream::unfold(self, |mut answers| async move {
            let answer = answers.next().await?;
            Some((answer, answers))
        })
    }

    async fn next(&mut self) -> Option<Result<DeliverResponse, Status>> {
        self.delivering.as_ref()?;
        let mut has_accepted = false;
        // Most entries have no waiters, so their index is piggybacked on the next acknowledgement or heartbeat.
        let has_news_that_is_asked_for = async {
            drop(self.asked.wait_for(|asked| *asked > self.sent_index).await?);
            self.effective.wait_for(|effective| *effective > self.sent_index).await.map(drop)
        };
        tokio::select! {
            biased;
            changed = self.accepted.changed() => match changed {
                Ok(()) => has_accepted = true,
                Err(_ended) => return Some(Err(self.end().await?)),
            },
            Ok(()) = has_news_that_is_asked_for => self.effective.mark_changed(),
            () = sleep_until(self.heartbeat) => {}
        }
        self.heartbeat = Instant::now() + HEARTBEAT;
        has_accepted |= self.accepted.has_changed().unwrap_or(false);
        let accepted_sequence = if has_accepted { *self.accepted.borrow_and_update() } else { None };
        let has_advanced = self.effective.has_changed().unwrap_or(false);
        let effective_index = if has_advanced { *self.effective.borrow_and_update() } else { 0 };
        self.sent_index = self.sent_index.max(effective_index);
        Some(Ok(DeliverResponse { accepted_sequence, effective_index }))
    }

    async fn end(&mut self) -> Option<Status> {
        let ended = self.delivering.take()?.await;
        Some(ended.unwrap_or_else(|_panic| Status::internal("the receiver of the link failed")))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_effective_index_is_sent_at_once_only_until_the_sender_has_what_it_asked_for() {
        let (accepted, asked, effective) =
            (watch::Sender::new(None), watch::Sender::new(0), watch::Sender::new(3));
        let delivering = tokio::spawn(std::future::pending());
        let mut answers =
            LinkResponses::new(accepted.subscribe(), asked.subscribe(), effective.subscribe(), delivering);
        let index =
            |answer: Option<Result<DeliverResponse, Status>>| answer.unwrap().unwrap().effective_index;
        assert_eq!(index(answers.next().await), 3);
        let mut at_once = |asked_now, effective_now| {
            asked.send_replace(asked_now);
            effective.send_replace(effective_now);
            answers.next().now_or_never().map(index)
        };
        assert_eq!(at_once(3, 4), None);
        // The sender may wait for an earlier entry than its own last one.
        assert_eq!([at_once(6, 4), at_once(6, 4), at_once(6, 5)], [Some(4), None, Some(5)]);
        assert_eq!([at_once(6, 7), at_once(6, 8)], [Some(7), None]);
        assert_eq!(index(answers.next().await), 8);
    }
}
