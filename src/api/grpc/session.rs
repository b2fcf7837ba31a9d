//! `rookery.admin.v1.SessionService`.

use std::cmp::Reverse;

use rookery_engine::domain::catalog::{Catalog, PageRequest, SessionFilter};
use rookery_engine::domain::queue::QueueAddress;
use rookery_engine::domain::session::SessionId;
use rookery_engine::domain::token::ApiAction;
use rookery_proto::rookery::admin::v1::list_sessions_request::Order;
use rookery_proto::rookery::admin::v1::{self as pb, session_service_server::SessionService};
use rookery_proto::rookery::node::v1::{AskBusiest, FolderList, answer, node_traffic, question};
use smol_str::SmolStr;
use tonic::{Request, Response, Status};

use super::request::{Backend, Call, accept, run_blocking, space_of};
use crate::api::convert::session::{
    SessionParts, allowed_folders, folders_from_pb, non_empty, selected_address, traffic_rank,
};
use crate::api::error::ApiError;
use crate::api::operators::{ask, ask_all, find_member};
use crate::api::queue_reports::QueueReports;

/// Maximum number of sessions per page.
const SESSIONS_PAGE_SIZE_MAX: usize = 1000;

pub struct SessionApi {
    backend: Backend,
}

impl SessionApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    /// Fetches a connection's in-memory backlog. Errors become `None`, so that the catalog's data is shown even if the
    /// node does not respond.
    async fn outbox(&self, connection: Option<SessionId>) -> Option<pb::SessionQueues> {
        let question = question::Question::SessionQueues(connection?.to_string());
        match ask(&*self.backend.operators, connection?.node.into(), question).await {
            Ok(answer::Answer::SessionQueues(queues)) => Some(queues),
            _ => None,
        }
    }

    /// Fetches a connection's traffic. Errors become `None`, as in [`Self::outbox`].
    async fn traffic(&self, connection: Option<SessionId>) -> Option<node_traffic::Connection> {
        let question = question::Question::SessionTraffic(connection?.to_string());
        connections_in(ask(&*self.backend.operators, connection?.node.into(), question).await.ok()?)?.pop()
    }

    /// Counts the messages of the shared subscriptions that would end with a session. `None` if a partition does not
    /// respond.
    async fn shared_messages(&self, catalog: &Catalog, member: SessionId) -> Option<u64> {
        let groups = catalog.shared_subscriptions_ending_with(member);
        let reports = QueueReports::of(&self.backend.queues, catalog, groups.into_iter()).await;
        reports.silent_partitions.is_empty().then(|| reports.found.values().map(|it| it.messages).sum())
    }

    /// Merges the busiest connections of all nodes.
    async fn busiest(
        &self,
        request: pb::ListSessionsRequest,
        folders: Option<FolderList>,
        filter: &SessionFilter,
        count: usize,
    ) -> Result<pb::ListSessionsResponse, Status> {
        if request.offline || !request.page_token.is_empty() {
            return Err(Status::invalid_argument("order: cannot be combined with offline or page_token"));
        }
        let order = request.order();
        let request = Some(pb::ListSessionsRequest { page_size: count as i64, ..request });
        let question = question::Question::Busiest(AskBusiest { request, folders });
        let answers = ask_all(&*self.backend.operators, &question, connections_in).await;
        let (catalog, overview) = (self.backend.catalog.view(), self.backend.operators.overview());
        let mut connections: Vec<_> = answers.responses.into_iter().flat_map(|(_, found)| found).collect();
        connections.sort_by_key(|it| Reverse(it.traffic.map(|traffic| traffic_rank(&traffic, order))));
        let sessions = connections.iter().filter_map(|connection| {
            let session = SessionParts::find(&catalog, SessionId::parse(&connection.session_id)?)?;
            filter
                .selects(session.listed(), &catalog)
                .then(|| pb::Session { traffic: connection.traffic, ..session.to_pb(&overview, None) })
        });
        Ok(pb::ListSessionsResponse {
            sessions: sessions.take(count).collect(),
            next_page_token: String::new(),
            silent_nodes: answers.silent_nodes,
        })
    }
}

fn connections_in(answer: answer::Answer) -> Option<Vec<node_traffic::Connection>> {
    match answer {
        answer::Answer::Traffic(traffic) => Some(traffic.connections),
        _ => None,
    }
}

fn find<'a>(catalog: &'a Catalog, id: &str) -> Result<SessionParts<'a>, Status> {
    let parsed = SessionId::parse(id);
    parsed.and_then(|id| SessionParts::find(catalog, id)).ok_or_else(|| {
        let hint = if parsed.and_then(|id| catalog.shared_subscription(id)).is_some() {
            ": this ID belongs to a shared subscription"
        } else {
            ""
        };
        Status::not_found(format!("session_id: there is no session {id:?}{hint}"))
    })
}

/// The queue of a persistent session, by its ID or that of its connection.
pub(super) fn queue_of(catalog: &Catalog, id: &str) -> Result<QueueAddress, Status> {
    QueueAddress::of(find(catalog, id)?.subscriber.id).ok_or_else(|| {
        let text =
            format!("session_id: {id:?} is not persistent: it has no queue, and ends when it is kicked");
        Status::failed_precondition(text)
    })
}

/// Builds a filter for the sessions and shared subscriptions that the caller may see. An empty ID matches all.
pub(super) fn filter(
    catalog: &Catalog,
    call: Call,
    space_id: &str,
    entity_id: &str,
) -> Result<SessionFilter, Status> {
    let space = (!space_id.is_empty()).then(|| space_of(catalog, space_id)).transpose()?;
    let entity = non_empty(entity_id);
    Ok(SessionFilter { space, entity, reader: Some(call.caller.token), ..SessionFilter::default() })
}

impl SessionService for SessionApi {
    async fn list(
        &self,
        request: Request<pb::ListSessionsRequest>,
    ) -> Result<Response<pb::ListSessionsResponse>, Status> {
        let (call, request) = accept(request)?;
        let overview = self.backend.operators.overview();
        let node = match request.node.as_str() {
            "" => None,
            _ if request.offline => {
                return Err(Status::invalid_argument("node: offline sessions are not on any node"));
            }
            node => Some(find_member(&overview, node)?),
        };
        let page = PageRequest::parse(request.page_size, SESSIONS_PAGE_SIZE_MAX, &request.page_token)
            .map_err(ApiError::from)?;
        let catalog = self.backend.catalog.view();
        let folders = match request.folder_id.as_str() {
            "" => allowed_folders(&call.caller.token, ApiAction::Read),
            id => Some(FolderList { ids: vec![id.to_owned()] }),
        };
        let filter = SessionFilter {
            client_id: non_empty(&request.client_id),
            address: selected_address(&request)?,
            folders: folders_from_pb(folders.as_ref()),
            client_id_prefix: SmolStr::new(&request.client_id_prefix),
            client_id_part: request.client_id_contains.to_lowercase().into(),
            node: node.map(|id| u32::try_from(id).unwrap_or(u32::MAX)),
            is_offline: request.offline,
            ..filter(&catalog, call, &request.space_id, &request.entity_id)?
        };
        if request.order() != Order::Unspecified {
            return self.busiest(request, folders, &filter, page.size).await.map(Response::new);
        }
        let view = catalog.clone();
        let listing = run_blocking(move || match filter.is_offline {
            true => view.persistent_sessions(&filter, &page),
            false => view.sessions(&filter, &page),
        });
        let found = listing.await?;
        let parts: Vec<_> = found.items.iter().filter_map(|it| SessionParts::find(&catalog, it.id)).collect();
        // Connection IDs have no queues, so they need no partition.
        let owners: Vec<_> = parts
            .iter()
            .map(|it| if request.with_queues { it.subscriber.id } else { it.listed().id })
            .collect();
        let reports = QueueReports::of(&self.backend.queues, &catalog, owners.into_iter()).await;
        let sessions = parts.iter().map(|it| it.to_pb(&overview, reports.found.get(&it.subscriber.id)));
        let next_page_token = found.next_token_text();
        Ok(Response::new(pb::ListSessionsResponse {
            sessions: sessions.collect(),
            next_page_token,
            silent_nodes: Vec::new(),
        }))
    }

    async fn get(
        &self,
        request: Request<pb::GetSessionRequest>,
    ) -> Result<Response<pb::SessionDetails>, Status> {
        let (_, request) = accept(request)?;
        let catalog = self.backend.catalog.view();
        let session = find(&catalog, &request.session_id)?;
        let (shared_messages, metered, queues, reports) = tokio::join!(
            self.shared_messages(&catalog, session.subscriber.id),
            self.traffic(session.connection.map(|it| it.id)),
            self.outbox(session.connection.map(|it| it.id)),
            QueueReports::of(&self.backend.queues, &catalog, std::iter::once(session.subscriber.id))
        );
        let subscriptions =
            session.subscriber.subscriptions.iter().map(|(filter, options)| pb::Subscription {
                filter: filter.to_owned(),
                qos: u32::from(options.qos.bits()),
                identifier: options.identifier.unwrap_or(0),
                no_local: options.no_local,
                retain_as_published: options.retain_as_published,
            });
        let queue = reports.found.get(&session.subscriber.id);
        Ok(Response::new(pb::SessionDetails {
            subscriptions: subscriptions.collect(),
            session: Some(pb::Session {
                traffic: metered.as_ref().and_then(|it| it.traffic),
                ..session.to_pb(&self.backend.operators.overview(), queue)
            }),
            keep_alive_s: metered.map(|it| it.keep_alive_s),
            last_will: session.last_will(),
            queues,
            shared_messages,
        }))
    }

    async fn kick(
        &self,
        request: Request<pb::KickSessionRequest>,
    ) -> Result<Response<pb::KickSessionResponse>, Status> {
        let (call, request) = accept(request)?;
        let connection = find(&self.backend.catalog.view(), &request.session_id)?.connection.map(|it| it.id);
        let connection = connection.ok_or_else(|| {
            let id = &request.session_id;
            Status::failed_precondition(format!(
                "session_id: {id:?} is offline; delete the session to end it"
            ))
        })?;
        tracing::info!(session = %connection, subject = %call.caller.token.id, "Kick session");
        let question = question::Question::Kick(connection.to_string());
        ask(&*self.backend.operators, connection.node.into(), question).await?;
        Ok(Response::new(pb::KickSessionResponse {}))
    }

    async fn delete(
        &self,
        request: Request<pb::DeleteSessionRequest>,
    ) -> Result<Response<pb::DeleteSessionResponse>, Status> {
        let (_, request) = accept(request)?;
        let catalog = self.backend.catalog.view();
        let session = queue_of(&catalog, &request.session_id)?.session();
        let at_risk = if request.discard { Some(0) } else { self.shared_messages(&catalog, session).await };
        if at_risk != Some(0) {
            let count = match at_risk {
                Some(1) => "1 queued message".to_owned(),
                Some(count) => format!("{count} queued messages"),
                None => {
                    "an unknown number of queued messages, because a partition does not respond".to_owned()
                }
            };
            return Err(Status::failed_precondition(format!(
                "session {session} is the last member of a shared subscription with {count}; start another member \
                 first, or pass --discard (in the API, `discard`) to delete the messages too"
            )));
        }
        self.backend.catalog.delete_session(session).await.map_err(ApiError::from)?;
        Ok(Response::new(pb::DeleteSessionResponse {}))
    }
}
