//! `rookery.admin.v1.UsageService`.

use std::cmp::Reverse;

use rookery_engine::domain::catalog::{Catalog, Command};
use rookery_engine::domain::fairness::{QuotaChanges, SharedResource, UsageLedger};
use rookery_engine::domain::id::{FolderId, RegistryId};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::token::ApiAction;
use rookery_proto::rookery::admin::v1::{self as pb, usage_service_server::UsageService};
use rookery_proto::rookery::node::v1::NodeUsage;
use tonic::{Request, Response, Status};

use super::request::{Backend, accept, run_blocking};
use crate::api::audit::AffectedResource;
use crate::api::convert::entity_type;
use crate::api::error::ApiError;
use crate::api::operators::ClusterAnswers;
use crate::api::usage::{ResourceUsage, ask_nodes, known_folders, memory_of};
use crate::api::validate::FieldViolation;

/// The default number of registries and brokers listed per folder.
const SPACES_DEFAULT: usize = 10;

pub struct UsageApi {
    backend: Backend,
}

impl UsageApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl UsageService for UsageApi {
    async fn get(&self, request: Request<pb::GetUsageRequest>) -> Result<Response<pb::Usage>, Status> {
        let (call, request) = accept(request)?;
        let spaces_max = usize::try_from(request.limit).ok().filter(|it| *it > 0).unwrap_or(SPACES_DEFAULT);
        let ClusterAnswers { responses: nodes, silent_nodes } = ask_nodes(&*self.backend.operators).await;
        let catalog = self.backend.catalog.view();
        let answer = run_blocking(move || {
            let token = &call.caller.token;
            let usage = ResourceUsage::all(&catalog, &nodes);
            let mut folders: Vec<_> = known_folders(&catalog)
                .into_iter()
                .filter(|folder| request.folder_id.is_empty() || folder.as_str() == request.folder_id)
                .filter(|folder| token.allows_in(folder, ApiAction::Read))
                .collect();
            folders.sort_by_cached_key(|folder| {
                Reverse(largest_part(&catalog, &usage, folder, |it| it.of_folder(folder)))
            });
            let folders =
                folders.into_iter().map(|it| folder_usage(&catalog, &usage, it, spaces_max)).collect();
            let mut answer = pb::Usage { folders, silent_nodes, ..pb::Usage::default() };
            if token.allows(ApiAction::Read) {
                answer.used = Some(used(&usage, UsageLedger::total));
                answer.limits = Some(amounts(|resource| usage[resource as usize].limit));
                answer.history = Some(history(&catalog));
                answer.nodes = nodes.iter().map(|(name, node)| node_memory(name, node)).collect();
            }
            answer
        });
        Ok(Response::new(answer.await?))
    }

    async fn update_quotas(
        &self,
        request: Request<pb::UpdateQuotasRequest>,
    ) -> Result<Response<pb::UpdateQuotasResponse>, Status> {
        let (call, request) = accept(request)?;
        let folder = FolderId::new(&request.folder_id);
        let command = Command::ChangeQuotas(folder.clone(), changes(&request).map_err(ApiError::from)?);
        self.backend.catalog_for(&call).make(&command).await.map_err(ApiError::from)?;
        let quotas = self.backend.catalog.read(|catalog| amounts(|it| catalog.folder_quota(&folder, it)));
        let mut response =
            Response::new(pb::UpdateQuotasResponse { folder_id: request.folder_id, quotas: Some(quotas) });
        response.extensions_mut().insert(AffectedResource(folder.as_str().into()));
        Ok(response)
    }
}

fn changes(request: &pb::UpdateQuotasRequest) -> Result<QuotaChanges, FieldViolation> {
    let mut quotas = request.quotas.unwrap_or_default();
    let given = SharedResource::ALL.into_iter().map(|resource| (resource, *field(&mut quotas, resource)));
    let mut changes: QuotaChanges = given.filter(|(_, quota)| quota.is_some()).collect();
    for name in &request.remove {
        let Some(resource) = SharedResource::parse(name) else {
            let names = SharedResource::ALL.map(SharedResource::as_str).join(", ");
            return Err(FieldViolation::new("remove", format!("must be one of {names} (got {name:?})")));
        };
        if changes.insert(resource, None).flatten().is_some() {
            return Err(FieldViolation::new("remove", format!("{name} cannot be both set and removed")));
        }
    }
    if changes.is_empty() {
        return Err(FieldViolation::new("quotas", "must set or remove at least one quota"));
    }
    Ok(changes)
}

fn field(amounts: &mut pb::ResourceAmounts, resource: SharedResource) -> &mut Option<u64> {
    match resource {
        SharedResource::StoredBytes => &mut amounts.stored_bytes,
        SharedResource::QueueBytes => &mut amounts.queue_bytes,
        SharedResource::CommandBytes => &mut amounts.command_bytes,
        SharedResource::Outputs => &mut amounts.outputs,
        SharedResource::Connections => &mut amounts.connections,
        SharedResource::PersistentSessions => &mut amounts.persistent_sessions,
    }
}

fn amounts(amount: impl Fn(SharedResource) -> Option<u64>) -> pb::ResourceAmounts {
    let mut amounts = pb::ResourceAmounts::default();
    for resource in SharedResource::ALL {
        *field(&mut amounts, resource) = amount(resource);
    }
    amounts
}

fn used(usage: &[ResourceUsage], amount: impl Fn(&UsageLedger) -> u64) -> pb::ResourceAmounts {
    amounts(|resource| Some(amount(&usage[resource as usize].ledger)))
}

/// A sort key: the largest fraction that a user holds of any limit of the cluster, or of any quota of its folder.
fn largest_part(
    catalog: &Catalog,
    usage: &[ResourceUsage],
    folder: &FolderId,
    amount: impl Fn(&UsageLedger) -> u64,
) -> Option<u128> {
    let part = |it: &ResourceUsage| {
        let limit = it.limit.into_iter().chain(catalog.folder_quota(folder, it.resource)).min()?;
        Some((u128::from(amount(&it.ledger)) << u64::BITS) / u128::from(limit.max(1)))
    };
    usage.iter().filter_map(part).max()
}

fn folder_usage(
    catalog: &Catalog,
    usage: &[ResourceUsage],
    folder: &FolderId,
    spaces_max: usize,
) -> pb::FolderUsage {
    let mut spaces: Vec<SpaceId> = catalog.spaces_in(folder).collect();
    spaces.sort_by_cached_key(|space| Reverse(largest_part(catalog, usage, folder, |it| it.of_space(space))));
    let space_usage = |space: &SpaceId| pb::SpaceUsage {
        id: space.as_str().to_owned(),
        name: catalog.name_of(&space.owner()).to_owned(),
        kind: entity_type(&space.owner()).to_owned(),
        used: Some(used(usage, |it| it.of_space(space))),
        at_fair_share: usage
            .iter()
            .filter(|it| it.is_at_fair_share(catalog, folder, space))
            .map(|it| it.resource.as_str().to_owned())
            .collect(),
        finished_rollout_records: match space {
            SpaceId::Registry(registry) => finished_rollout_records(catalog, registry),
            SpaceId::Broker(_) => 0,
        },
    };
    pb::FolderUsage {
        folder_id: folder.to_string(),
        used: Some(used(usage, |it| it.of_folder(folder))),
        quotas: Some(amounts(|resource| catalog.folder_quota(folder, resource))),
        spaces: spaces.iter().take(spaces_max).map(space_usage).collect(),
        omitted_spaces: spaces.len().saturating_sub(spaces_max) as u64,
    }
}

fn finished_rollout_records(catalog: &Catalog, registry: &RegistryId) -> u64 {
    let finished = catalog.rollouts_of(registry).iter().filter(|rollout| rollout.state.is_finished());
    finished.map(|rollout| rollout.records.stored_count()).sum()
}

fn history(catalog: &Catalog) -> pb::HistoryUsage {
    let (finished_commands, finished_command_bytes) = catalog.finished_command_totals();
    let registries = catalog.all_registries();
    pb::HistoryUsage {
        rollout_records: catalog.rollout_record_count(),
        rollout_records_max: catalog.limits().rollout_records_max,
        finished_rollout_records: registries.map(|it| finished_rollout_records(catalog, &it.id)).sum(),
        finished_commands,
        finished_command_bytes,
        operations: catalog.operation_count(),
    }
}

fn node_memory(name: &str, node: &NodeUsage) -> pb::NodeMemory {
    pb::NodeMemory {
        name: name.to_owned(),
        used_bytes: node.memory_used_bytes,
        limit_bytes: node.memory_limit_bytes,
        low: memory_of(node).is_low(),
        parts: node.memory_parts.clone(),
    }
}
