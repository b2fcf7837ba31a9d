//! `rookery.fleet.v1.StatusService`: who is online, and why not.
//!
//! [`device`] gathers what all nodes know of one device.

mod device;

use std::cmp::Reverse;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_engine::domain::catalog::{
    Catalog, Device, DeviceDirectory, DevicePosition, DeviceSearch, PageRequest,
};
use rookery_engine::domain::connection_event::{ConnectionEvent, Refusal};
use rookery_engine::domain::session::SessionId;
use rookery_engine::verify::certificate;
use rookery_proto::rookery::fleet::v1::list_device_summaries_request::{Order, Presence};
use rookery_proto::rookery::fleet::v1::{self as pb, status_service_server::StatusService};
use rookery_proto::rookery::node::v1::{answer, question};
use smol_str::SmolStr;
use tonic::{Request, Response, Status};

use super::call::{Backend, accept, limit};
use crate::api::convert;
use crate::api::convert::session::SessionParts;
use crate::api::error::ApiError;
use crate::api::operators::{ClusterAnswers, ask_all};
use crate::diagnosis::language::{self, Language};

/// Most devices of a page.
const DEVICES_PAGE_SIZE_MAX: usize = 1000;

/// The service.
pub struct StatusApi {
    backend: Backend,
    /// The device directory of the last search. Locked only briefly, never during a search.
    directory: Arc<Mutex<Option<Arc<DeviceDirectory>>>>,
}

/// The directory in which to search the devices of this catalog.
fn directory(known: &Mutex<Option<Arc<DeviceDirectory>>>, catalog: &Catalog) -> Arc<DeviceDirectory> {
    let last = known.lock().clone();
    last.filter(|last| last.is_of(catalog)).unwrap_or_else(|| {
        let new = Arc::new(DeviceDirectory::new(catalog));
        *known.lock() = Some(Arc::clone(&new));
        new
    })
}

impl StatusApi {
    /// Asks the catalog, and all nodes of this node's cluster.
    pub fn new(backend: Backend) -> Self {
        Self { backend, directory: Arc::default() }
    }
}

impl StatusService for StatusApi {
    async fn list_devices(
        &self,
        request: Request<pb::ListDeviceSummariesRequest>,
    ) -> Result<Response<pb::ListDeviceSummariesResponse>, Status> {
        let (call, request) = accept(request)?;
        let view = self.backend.catalog.view();
        let mut search = DeviceSearch { reader: Some(call.caller.token), ..search(&request, &view)? };
        // A node that does not serve knows of no device that it is online.
        let is_stale = self.backend.operators.stale_since().is_some();
        if is_stale && search.is_online.take() == Some(true) {
            return Ok(Response::new(pb::ListDeviceSummariesResponse::default()));
        }
        let (known, order) = (Arc::clone(&self.directory), request.order());
        // May scan all devices; the threads of this runtime also renew leases.
        let searching = tokio::task::spawn_blocking(move || {
            let directory = directory(&known, &view);
            if order == Order::Latest {
                return latest(&directory, &search, &view);
            }
            let found = directory.search(&search, &view);
            pb::ListDeviceSummariesResponse {
                devices: found.devices.iter().map(|device| summary(device, &view)).collect(),
                next_page_token: found.next.map(|next| next.encode()).unwrap_or_default(),
                total: found.total as u64,
            }
        });
        let mut found = searching.await.map_err(|_| Status::internal("the search failed"))?;
        for device in found.devices.iter_mut().filter(|_| is_stale) {
            (device.online, device.since, device.presence_unknown) = (false, None, true);
        }
        Ok(Response::new(found))
    }

    async fn get_device_status(
        &self,
        request: Request<pb::GetDeviceStatusRequest>,
    ) -> Result<Response<pb::DeviceStatus>, Status> {
        let (_, request) = accept(request)?;
        device::status(&self.backend, &request).await.map(Response::new)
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
        let ClusterAnswers { told, silent_nodes } = answers.await;
        let mut found: Vec<_> = told.into_iter().flat_map(|(_, sessions)| sessions).collect();
        found.sort_by_key(|backlog| Reverse(backlog.queues.map_or(0, |queues| queues.bytes)));
        let (catalog, overview) = (self.backend.catalog.view(), self.backend.operators.overview());
        let backlogs = found.into_iter().filter_map(|backlog| {
            // One that has just ended has no backlog any more.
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
        let ClusterAnswers { told, silent_nodes } = answers.await;
        let catalog = self.backend.catalog.view();
        let mut clients = Vec::new();
        for (node, refused) in told {
            let of_node = refused.into_iter().filter_map(|refused| {
                let mut client = pb::RefusedClient { node: node.clone(), ..refused.client? };
                if let Some((problem, remedy)) = said(&refused.code, language) {
                    (client.problem, client.remedy) = (problem.to_owned(), remedy.to_owned());
                }
                if client.entity_id.is_empty() {
                    client.entity_id = owner_since(&client, &catalog).unwrap_or_default();
                }
                Some(client)
            });
            clients.extend(of_node);
        }
        clients.sort_by_key(|client| Reverse(client.at.map(|at| (at.seconds, at.nanos))));
        clients.truncate(limit);
        Ok(Response::new(pb::ListRefusedClientsResponse { clients, silent_nodes }))
    }
}

/// The entity that has been given this login or certificate since the client was refused.
fn owner_since(client: &pb::RefusedClient, catalog: &Catalog) -> Option<String> {
    let by_login = || catalog.principal(&client.login).map(|owner| owner.id().to_owned());
    if client.certificate.is_empty() {
        return by_login();
    }
    let (certificate, _) = certificate::parse_pem(&client.certificate).ok()?;
    catalog.by_certificate(&certificate.sha256).map(|found| found.principal.id().to_owned()).or_else(by_login)
}

/// What is wrong with a client that was refused for the reason of this code. Some codes stand for several mistakes,
/// which the node names in English.
fn said(code: &str, language: Language) -> Option<(&'static str, &'static str)> {
    match ConnectionEvent::parse(code) {
        Some(ConnectionEvent::Refused(Refusal::BadWebSocket)) if language == Language::English => None,
        Some(ConnectionEvent::Refused(refusal)) => language::refusal(refusal, language),
        _ => None,
    }
}

fn search(request: &pb::ListDeviceSummariesRequest, catalog: &Catalog) -> Result<DeviceSearch, ApiError> {
    let registry = match request.registry_id.as_str() {
        "" => None,
        id => Some(catalog.require_registry(id)?.id.clone()),
    };
    let after = match request.page_token.as_str() {
        "" => None,
        token => Some(DevicePosition::decode(token)?),
    };
    Ok(DeviceSearch {
        registry,
        text: SmolStr::new(&request.search),
        is_online: match request.presence() {
            Presence::Unspecified => None,
            Presence::Online => Some(true),
            Presence::Offline => Some(false),
        },
        size: PageRequest::parse(request.page_size, DEVICES_PAGE_SIZE_MAX, "")?.size,
        after,
        reader: None,
    })
}

/// The devices that connected or disconnected most recently.
fn latest(
    directory: &DeviceDirectory,
    search: &DeviceSearch,
    catalog: &Catalog,
) -> pb::ListDeviceSummariesResponse {
    let found = directory.search(&DeviceSearch { size: usize::MAX - 1, ..search.clone() }, catalog);
    let since = |device: &Arc<Device>| catalog.online_since(device).or_else(|| catalog.offline_since(device));
    let mut devices: Vec<_> = found.devices.iter().map(|device| (Reverse(since(device)), device)).collect();
    devices.sort_by_key(|(since, _)| *since);
    pb::ListDeviceSummariesResponse {
        devices: devices.into_iter().take(search.size).map(|(_, device)| summary(device, catalog)).collect(),
        next_page_token: String::new(),
        total: found.total as u64,
    }
}

fn summary(device: &Arc<Device>, catalog: &Catalog) -> pb::DeviceSummary {
    let online_since = catalog.online_since(device);
    let since = online_since.or_else(|| catalog.offline_since(device));
    let registry = catalog.registry(device.registry_id.as_str());
    pb::DeviceSummary {
        id: device.id.to_string(),
        name: device.name.to_string(),
        registry_id: device.registry_id.to_string(),
        registry_name: registry.map(|registry| registry.attributes.name.to_string()).unwrap_or_default(),
        labels: device.labels.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        online: online_since.is_some(),
        since: since.map(convert::timestamp),
        presence_unknown: false,
    }
}
