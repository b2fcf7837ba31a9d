//! `rookery.admin.v1.GroupService`: shared subscriptions.

use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_engine::domain::catalog::{Catalog, PageRequest, SharedSubscription};
use rookery_engine::domain::session::SessionId;
use rookery_proto::rookery::admin::v1::{self as pb, group_service_server::GroupService};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept, run_blocking};
use super::session::filter;
use crate::api::convert::shared_subscription::{connections, members, summary};
use crate::api::error::ApiError;
use crate::api::member_reports::MemberReports;
use crate::api::queue_reports::QueueReports;

/// Maximum number of shared subscriptions per page.
const GROUPS_PAGE_SIZE_MAX: usize = 1000;

pub struct SharedSubscriptionApi {
    backend: Backend,
}

impl SharedSubscriptionApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    /// Queries partitions and nodes concurrently, so that their timeouts overlap.
    async fn reports(
        &self,
        catalog: &Catalog,
        groups: &[Arc<SharedSubscription>],
        connections: &BTreeSet<SessionId>,
    ) -> (QueueReports, MemberReports) {
        let ids: Vec<_> = groups.iter().map(|group| group.session.id).collect();
        tokio::join!(
            QueueReports::of(&self.backend.queues, catalog, ids.into_iter()),
            MemberReports::of(&*self.backend.operators, connections)
        )
    }
}

/// The page token is the ID of the previous page's last entry, which may no longer exist.
fn parse_page_token(text: &str) -> Result<Option<SessionId>, Status> {
    match SessionId::parse(text).filter(|id| id.is_shared_subscription()) {
        None if !text.is_empty() => Err(Status::invalid_argument("page_token: is not valid for this list")),
        after => Ok(after),
    }
}

impl GroupService for SharedSubscriptionApi {
    async fn list(
        &self,
        request: Request<pb::ListGroupsRequest>,
    ) -> Result<Response<pb::ListGroupsResponse>, Status> {
        let (call, request) = accept(request)?;
        let size =
            PageRequest::parse(request.page_size, GROUPS_PAGE_SIZE_MAX, "").map_err(ApiError::from)?.size;
        let after = parse_page_token(&request.page_token)?;
        let catalog = self.backend.catalog.view();
        let (filter, view) =
            (filter(&catalog, call, &request.space_id, &request.entity_id)?, catalog.clone());
        let (page, has_more, connected) = run_blocking(move || {
            let mut selected = view.shared_subscriptions_after(after).filter(|group| {
                group.name().starts_with(&request.name_prefix) && filter.selects(&group.session, &view)
            });
            let page: Vec<_> = selected.by_ref().take(size).cloned().collect();
            let connected: BTreeSet<_> = page.iter().flat_map(|group| connections(&view, group)).collect();
            (page, selected.next().is_some(), connected)
        })
        .await?;
        let (queues, reports) = self.reports(&catalog, &page, &connected).await;
        let answer = run_blocking(move || {
            let listed = |it: &Arc<SharedSubscription>| {
                summary(&catalog, it, queues.found.get(&it.session.id), Some(&reports))
            };
            let last = page.last().filter(|_| has_more);
            pb::ListGroupsResponse {
                groups: page.iter().map(listed).collect(),
                next_page_token: last.map(|group| group.session.id.to_string()).unwrap_or_default(),
                silent_partitions: queues.silent_partitions,
                silent_nodes: reports.silent_nodes,
            }
        });
        Ok(Response::new(answer.await?))
    }

    async fn get(&self, request: Request<pb::GetGroupRequest>) -> Result<Response<pb::GroupDetails>, Status> {
        let (_, pb::GetGroupRequest { group_id }) = accept(request)?;
        let catalog = self.backend.catalog.view();
        let group = SessionId::parse(&group_id).and_then(|id| catalog.shared_subscription(id));
        let group = group.ok_or_else(|| {
            Status::not_found(format!("group_id: there is no shared subscription {group_id:?}"))
        })?;
        let connected = connections(&catalog, group).collect();
        let (queues, reports) = self.reports(&catalog, std::slice::from_ref(group), &connected).await;
        Ok(Response::new(pb::GroupDetails {
            group: Some(summary(&catalog, group, queues.found.get(&group.session.id), Some(&reports))),
            members: members(&catalog, group, &self.backend.operators.overview(), &reports),
            silent_partitions: queues.silent_partitions,
            silent_nodes: reports.silent_nodes,
        }))
    }
}
