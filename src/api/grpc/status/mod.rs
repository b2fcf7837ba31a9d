//! `rookery.fleet.v1.StatusService`: device presence, connection diagnosis and warnings.
//!
//! [`list`] finds devices in the [`directory`], with a [`scan`] for expressions, and pages through an [`order`] with a
//! [`cursor`], within a [`time_limit`]. [`device`] and [`backend`] diagnose one client from the [`events`] on all
//! nodes, and [`denied_topic`] consults the topic rules. [`counts`] and [`warnings`] report on the whole fleet.

mod backend;
mod counts;
mod cursor;
mod denied_topic;
mod device;
mod directory;
mod events;
mod list;
#[cfg(test)]
mod list_tests;
mod order;
pub(super) mod scan;
pub mod time_limit;
mod warnings;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::connection_event::{ConnectionEvent, Refusal};
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::session::SessionId;
use rookery_engine::verify::certificate;

use rookery_proto::rookery::fleet::v1::{self as pb, status_service_server::StatusService};
use rookery_proto::rookery::node::v1::{answer, question};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::request::{Backend, accept, limit, run_blocking};
use crate::api::convert;
use crate::api::convert::session::SessionParts;

use self::directory::DirectoryCache;
use self::list::DeviceListing;
use self::time_limit::ScanTimeLimit;
use crate::api::operators::{ClusterAnswers, ask_all};
use crate::api::{names, remedies};
use crate::diagnosis::anonymous;
use crate::diagnosis::language::{self, Language};
use rookery_engine::actors::session::signer::signer;
use rookery_engine::verify::authority::CertificateFacts;

pub struct StatusApi {
    backend: Backend,
    directory: Arc<DirectoryCache>,
    scans: Arc<Semaphore>,
    /// Limits the threads that evaluate rollouts for one device, which must not wait for searches.
    inquiries: Arc<Semaphore>,
}

impl StatusApi {
    pub fn new(backend: Backend) -> Self {
        let [scans, inquiries] = [(); 2].map(|()| Arc::new(Semaphore::new(scan::SCANS_MAX)));
        Self { backend, directory: Arc::default(), scans, inquiries }
    }
}

impl StatusService for StatusApi {
    async fn list_devices(
        &self,
        request: Request<pb::ListDeviceSummariesRequest>,
    ) -> Result<Response<pb::ListDeviceSummariesResponse>, Status> {
        let (call, request) = accept(request)?;
        let (catalog, is_stale) =
            (self.backend.catalog.view(), self.backend.operators.stale_since().is_some());
        let time_limit = ScanTimeLimit::of_call(call.timeout);
        let (listing, known) = (
            DeviceListing {
                request,
                reader: call.caller.token,
                audit: call.audit,
                catalog,
                is_stale,
                time_limit,
            },
            Arc::clone(&self.directory),
        );
        let runtime = tokio::runtime::Handle::current();
        let has_expressions = listing.has_expressions();
        // This may visit all devices, so keep it off the runtime threads, which also renew leases.
        let search = move || listing.answer(|| known.get(&listing.catalog, &runtime));
        let found = match has_expressions {
            true => scan::on_own_thread(&self.scans, search).await,
            false => tokio::task::spawn_blocking(search)
                .await
                .map_err(|_| Status::internal("the search failed"))?,
        };
        found.map(Response::new)
    }

    async fn get_device_counts(
        &self,
        request: Request<pb::GetDeviceCountsRequest>,
    ) -> Result<Response<pb::DeviceCounts>, Status> {
        let (call, request) = accept(request)?;
        let (catalog, is_stale) =
            (self.backend.catalog.view(), self.backend.operators.stale_since().is_some());
        let counting =
            run_blocking(move || counts::count(&catalog, &call.caller.token, &request.registry_id));
        let counts = counting.await??;
        Ok(Response::new(pb::DeviceCounts { online: counts.online.filter(|_| !is_stale), ..counts }))
    }

    async fn get_device_status(
        &self,
        request: Request<pb::GetDeviceStatusRequest>,
    ) -> Result<Response<pb::DeviceStatus>, Status> {
        let (call, request) = accept(request)?;
        device::status(&self.backend, &request, &call, &self.inquiries).await.map(Response::new)
    }

    async fn get_backend_status(
        &self,
        request: Request<pb::GetBackendStatusRequest>,
    ) -> Result<Response<pb::BackendStatus>, Status> {
        let (_, request) = accept(request)?;
        backend::status(&self.backend, &request.space_id).await.map(Response::new)
    }

    async fn list_warnings(
        &self,
        request: Request<pb::ListWarningsRequest>,
    ) -> Result<Response<pb::ListWarningsResponse>, Status> {
        let (call, request) = accept(request)?;
        warnings::list(&self.backend, &call.caller.token, &request).await.map(Response::new)
    }

    async fn list_backlogs(
        &self,
        request: Request<pb::ListBacklogsRequest>,
    ) -> Result<Response<pb::ListBacklogsResponse>, Status> {
        let (_, request) = accept(request)?;
        let limit = limit(request.limit);
        let question = question::Question::Backlogs(limit as u32);
        let answers = ask_all(&*self.backend.operators, &question, |answer| match answer {
            answer::Answer::Backlogs(found) => Some(found.sessions),
            _ => None,
        });
        let ClusterAnswers { responses, silent_nodes } = answers.await;
        let mut found: Vec<_> = responses.into_iter().flat_map(|(_, sessions)| sessions).collect();
        found.sort_by_key(|backlog| Reverse(backlog.queues.map_or(0, |queues| queues.bytes)));
        let (catalog, overview) = (self.backend.catalog.view(), self.backend.operators.overview());
        let backlogs = found.into_iter().filter_map(|backlog| {
            // Skip sessions that have just ended.
            let session = SessionParts::find(&catalog, SessionId::parse(&backlog.session_id)?)?;
            let session = Some(session.to_pb(&overview, None));
            Some(pb::SessionBacklog { session, queues: backlog.queues })
        });
        Ok(Response::new(pb::ListBacklogsResponse { backlogs: backlogs.take(limit).collect(), silent_nodes }))
    }

    async fn list_refused_clients(
        &self,
        request: Request<pb::ListRefusedClientsRequest>,
    ) -> Result<Response<pb::ListRefusedClientsResponse>, Status> {
        let (_, request) = accept(request)?;
        let (limit, language) = (limit(request.limit), Language::of_tag(&request.language));
        let question = question::Question::RefusedClients(limit as u32);
        let answers = ask_all(&*self.backend.operators, &question, |answer| match answer {
            answer::Answer::RefusedClients(found) => Some(found.clients),
            _ => None,
        });
        let ClusterAnswers { responses, silent_nodes } = answers.await;
        let catalog = self.backend.catalog.view();
        let mut clients = Vec::new();
        for (node, refused) in responses {
            let of_node = refused.into_iter().filter_map(|refused| {
                let mut client =
                    pb::RefusedClient { node: node.clone(), code: refused.code.clone(), ..refused.client? };
                if let Some((problem, remedy)) = problem_and_remedy(&refused.code, language) {
                    (client.problem, client.remedy) = (problem.to_owned(), remedy.to_owned());
                }
                if let Some(obstacle) = anonymous_obstacle(&client, language) {
                    client.remedy = format!("{obstacle} {}", client.remedy);
                }
                if client.entity_id.is_empty() {
                    client.entity_id = owner_since(&client, &catalog).unwrap_or_default();
                }
                if let Some(entity) = catalog.principal(&client.entity_id) {
                    client.entity_name = catalog.name_of(&entity).into();
                    client.entity_type = convert::entity_type(&entity).into();
                }
                Some(client)
            });
            clients.extend(of_node);
        }
        clients.sort_by_key(|client| Reverse(client.at.map(|at| (at.seconds, at.nanos))));
        clients.truncate(limit);
        let is_current = self.backend.operators.stale_since().is_none();
        // This verifies signatures, so keep it off the runtime threads, which also renew leases.
        let reading = tokio::task::spawn_blocking(move || {
            let registries = catalog.all_registries().map(|it| &it.attributes.folder_id);
            let folders =
                registries.chain(catalog.all_brokers().map(|it| &it.attributes.folder_id)).collect();
            let complete = |client| with_details(with_id(client, &catalog, language), &folders, &catalog);
            let with_outlook = |client: pb::RefusedClient| pb::RefusedClient {
                outlook: is_current.then(|| remedies::outlook(&catalog, &client, language)).flatten(),
                ..client
            };
            clients
                .into_iter()
                .map(complete)
                .map(|it| with_outlook(with_named_device(it, &catalog)))
                .collect()
        });
        let clients = reading.await.map_err(|_| Status::internal("the certificates could not be read"))?;
        Ok(Response::new(pb::ListRefusedClientsResponse { clients, silent_nodes }))
    }
}

/// Names the setting that alone kept a client from being anonymous, if there is one.
fn anonymous_obstacle(client: &pb::RefusedClient, language: Language) -> Option<String> {
    if !client.origin.is_empty() {
        return Some(anonymous::unlisted_origin(&client.origin, language));
    }
    let addresses = &client.anonymous_addresses;
    (!addresses.is_empty()).then(|| anonymous::unlisted_address(addresses, language))
}

/// Adds the correct ID to the remedy if a client sent a name as its username.
fn with_id(mut client: pb::RefusedClient, catalog: &Catalog, language: Language) -> pb::RefusedClient {
    if ConnectionEvent::parse(&client.code) == Some(ConnectionEvent::Refused(Refusal::UnknownLogin))
        && let Some(id) = names::id_of_name(catalog, &client.login)
    {
        client.remedy =
            format!("{} {}", client.remedy, language::name_is_not_id(&client.login, id, language));
    }
    client
}

/// Adds the device that an unidentified client is named after.
fn with_named_device(mut client: pb::RefusedClient, catalog: &Catalog) -> pb::RefusedClient {
    let named = |name: &str| catalog.device(names::id_of_name(catalog, name).unwrap_or(name));
    if client.entity_id.is_empty()
        && let Some(device) = named(&client.login).or_else(|| named(&client.common_name))
    {
        client.named_device_id = device.id.to_string();
    }
    client
}

/// Adds the details of the client's certificate, the registry whose CA signed it, and its removal from one of
/// `folders`.
fn with_details(
    client: pb::RefusedClient,
    folders: &BTreeSet<&FolderId>,
    catalog: &Catalog,
) -> pb::RefusedClient {
    let Ok((parsed, _)) = certificate::parse_pem(&client.certificate) else { return client };
    let Some(facts) = CertificateFacts::of_der(&parsed.der) else { return client };
    let signer = signer(catalog, &facts, &parsed.der).ok();
    let name = signer.and_then(|(_, authority)| authority.naming.device_name(&facts.fields).ok());
    let (removed_at, removed_from) =
        remedies::last_removal(catalog, folders.iter().copied(), &parsed.sha256).unzip();
    pb::RefusedClient {
        removed_time: removed_at.map(convert::timestamp),
        removed_from: removed_from.unwrap_or_default(),
        registry_id: signer.map(|(id, _)| id.to_string()).unwrap_or_default(),
        device_name: name.unwrap_or_default().into(),
        common_name: facts.common_name.clone().unwrap_or_default(),
        details: Some(convert::authority::details(facts)),
        ..client
    }
}

/// The entity that now owns the client's certificate or username, which may have been registered after the rejection.
fn owner_since(client: &pb::RefusedClient, catalog: &Catalog) -> Option<String> {
    let by_login = || catalog.principal(&client.login).map(|owner| owner.id().to_owned());
    if client.certificate.is_empty() {
        return by_login();
    }
    let (certificate, _) = certificate::parse_pem(&client.certificate).ok()?;
    catalog.by_certificate(&certificate.sha256).map(|found| found.principal.id().to_owned()).or_else(by_login)
}

/// Returns the localized problem and remedy for a rejection code. `None` keeps the node's English text, which is more
/// specific for codes that cover several errors.
fn problem_and_remedy(code: &str, language: Language) -> Option<(&'static str, &'static str)> {
    match ConnectionEvent::parse(code) {
        Some(ConnectionEvent::Refused(Refusal::BadWebSocket)) if language == Language::English => None,
        Some(ConnectionEvent::Refused(refusal)) => language::refusal(refusal, language),
        _ => None,
    }
}
