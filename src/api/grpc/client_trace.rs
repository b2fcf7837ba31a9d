//! `MessageService.Trace`: polls all nodes for the events of a client trace, and streams them to the caller.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_proto::rookery::messages::v1 as pb;
use rookery_proto::rookery::node::v1::{PollTrace, answer, question};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::request::{Backend, Call};
use crate::api::convert;
use crate::api::error::ApiError;
use crate::api::operators::ask_all;
use crate::api::waiting::WaitKind;

const DEFAULT_DURATION: Duration = Duration::from_mins(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of events in a response, which keeps it below gRPC's default limit. The rest are counted.
const EVENTS_MAX: usize = 750;
/// Maximum number of responses that wait for a slow caller. The events of further responses are counted.
const RESPONSES_MAX: usize = 8;
/// How long the last response waits for a slow caller.
const LAST_RESPONSE_WAIT: Duration = Duration::from_secs(30);
/// An idle trace sends an empty response this often, so that proxies keep the stream open.
const HEARTBEAT: Duration = Duration::from_secs(15);

pub type TraceItem = Result<pb::TraceResponse, Status>;

/// Starts a trace.
///
/// # Errors
/// If the request is invalid, the token may read no messages, or there are too many traces.
pub fn start(
    backend: &Backend,
    call: &Call,
    request: pb::TraceRequest,
) -> Result<mpsc::Receiver<TraceItem>, Status> {
    let token = Arc::clone(&call.caller.token);
    let folders = convert::session::allowed_folders(&token, ApiAction::ReadMessages);
    if folders.as_ref().is_some_and(|folders| folders.ids.is_empty()) {
        return Err(Status::permission_denied(format!(
            "this needs the role reader in the client's folder (the token has {})",
            token.roles()
        )));
    }
    let selector = convert::trace::selector(&request, folders.as_ref()).map_err(ApiError::from)?;
    if let Some(id) = selector.entity_id.filter(|id| backend.catalog.read(|it| it.principal(id)).is_none()) {
        return Err(Status::not_found(format!("entity_id: there is no registry, device or broker {id:?}")));
    }
    let space = backend.catalog.read(|catalog| catalog.principal(&request.entity_id).map(|it| it.space()));
    // A caller must not use up the share of a folder that it cannot read.
    let is_readable = |space: &SpaceId| {
        let folder = backend.catalog.read(|catalog| catalog.folder_of_space(space).cloned());
        folder.is_some_and(|folder| token.allows_in(&folder, ApiAction::ReadMessages))
    };
    let permit = backend.admit_wait(call, WaitKind::Trace, space.filter(is_readable).as_ref())?;
    if request.entity_id.is_empty() {
        for folder in folders.iter().flat_map(|folders| &folders.ids) {
            call.audit.read_payloads_in(&FolderId::new(folder.as_str()));
        }
    }
    let duration = match request.duration_s {
        0 => DEFAULT_DURATION,
        seconds => Duration::from_secs(seconds.unsigned_abs()),
    };
    let question = PollTrace { id: rand::random(), request: Some(request), folders, is_last: false };
    let poller =
        TracePoller { backend: backend.clone(), token, question, totals: HashMap::new(), skipped: 0 };
    let (sender, receiver) = mpsc::channel(RESPONSES_MAX);
    tokio::spawn(async move {
        poller.run(&sender, duration).await;
        drop(permit);
    });
    Ok(receiver)
}

struct TracePoller {
    backend: Backend,
    token: Arc<ApiToken>,
    question: PollTrace,
    /// The last event total of each node.
    totals: HashMap<String, u64>,
    /// Omitted events that the caller has not been told about.
    skipped: u64,
}

impl TracePoller {
    /// Runs until the duration is over, the caller disconnects, or the token is no longer valid.
    async fn run(mut self, sender: &mpsc::Sender<TraceItem>, duration: Duration) {
        let started = clock::monotonic();
        let (mut heartbeat_at, mut silent_nodes) = (started, Vec::new());
        while clock::monotonic() < started + duration && !sender.is_closed() {
            let response = self.poll().await;
            if self.backend.check_token(&self.token).is_err() {
                break;
            }
            let has_news =
                !response.events.is_empty() || response.skipped > 0 || response.silent_nodes != silent_nodes;
            if has_news || clock::monotonic() >= heartbeat_at {
                match sender.try_reserve() {
                    Ok(slot) => {
                        heartbeat_at = clock::monotonic() + HEARTBEAT;
                        silent_nodes.clone_from(&response.silent_nodes);
                        slot.send(Ok(response));
                    }
                    Err(_) => self.skipped = response.skipped + response.events.len() as u64,
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        self.question.is_last = true;
        let response = self.poll().await;
        // The trace has ended on the nodes, whether or not the caller reads this.
        let _ = timeout(
            LAST_RESPONSE_WAIT,
            sender.send(self.backend.check_token(&self.token).map(|()| response)),
        )
        .await;
    }

    async fn poll(&mut self) -> pb::TraceResponse {
        let question = question::Question::Trace(self.question.clone());
        let take = |answer| match answer {
            answer::Answer::Trace(trace) => Some(trace),
            _ => None,
        };
        let answers = ask_all(&*self.backend.operators, &question, take).await;
        let (mut events, mut skipped) = (Vec::new(), std::mem::take(&mut self.skipped));
        for (node, trace) in answers.responses {
            // A node's total starts again from zero after a restart.
            let before = self.totals.insert(node.clone(), trace.total).unwrap_or(0);
            skipped += trace.total.saturating_sub(before + trace.events.len() as u64);
            events
                .extend(trace.events.into_iter().map(|event| pb::TraceEvent { node: node.clone(), ..event }));
        }
        events.sort_by_key(|event| event.at.as_ref().map(convert::nanoseconds));
        skipped += events.len().saturating_sub(EVENTS_MAX) as u64;
        events.truncate(EVENTS_MAX);
        pb::TraceResponse { events, skipped, silent_nodes: answers.silent_nodes }
    }
}
