//! Diagnoses why the clients that connect as a registry or broker are online or offline.

use rookery_engine::clock;
use rookery_engine::domain::catalog::{Catalog, Owner, PageRequest, RegistryStatus, SessionFilter};
use rookery_engine::domain::connection_event::End;
use rookery_engine::domain::principal::SpaceId;
use rookery_proto::rookery::fleet::v1 as pb;
use tonic::Status;

use super::events::{DiagnosedIdentity, log_begins_at, reason};
use crate::api::error::ApiError;
use crate::api::grpc::request::{Backend, run_blocking, space_of};
use crate::diagnosis::language::{self, Language};
use crate::diagnosis::message::refused_message;
use crate::diagnosis::{DeviceFacts, Finding, diagnose};

/// Maximum number of sessions to inspect. A broker may have many more, and one is enough to be online.
const SESSIONS_MAX: usize = 1000;

/// Answers `GetBackendStatus`.
pub async fn status(backend: &Backend, id: &str) -> Result<pb::BackendStatus, Status> {
    if backend.catalog.read(|catalog| catalog.principal(id).is_none()) {
        // Another node may just have created the registry or broker.
        backend.catalog.catch_up(None).await.map_err(ApiError::from)?;
    }
    match inquire(backend, id).await? {
        // As for a device, a disconnect during the inquiry looks like a node failure until the second inquiry.
        (_, true) => Ok(inquire(backend, id).await?.0),
        (status, false) => Ok(status),
    }
}

/// The status, and whether it blames a failed node although every node has answered.
async fn inquire(backend: &Backend, id: &str) -> Result<(pb::BackendStatus, bool), Status> {
    let catalog = backend.catalog.view();
    let space = space_of(&catalog, id)?;
    let principal = space.owner();
    let answers =
        DiagnosedIdentity { catalog: &catalog, principal: &principal }.ask(&*backend.operators).await;
    // Take a new snapshot, because the events may be newer than the first one.
    let catalog = backend.catalog.view();
    let stale_since = backend.operators.stale_since();
    run_blocking(move || {
        let identity = DiagnosedIdentity { catalog: &catalog, principal: &principal };
        let log_begins_at = log_begins_at(&answers.responses);
        let (happenings, evidence) = identity.merge(answers.responses);
        let known = DeviceFacts {
            log_begins_at,
            happenings,
            stale_since,
            silent_nodes: answers.silent_nodes,
            ..facts(&catalog, &space)
        };
        let finding = diagnose(&known);
        let refused = refused_message(&known, &finding);
        let words = language::say_of_backend(&finding, &known, refused.as_ref());
        let blames_node =
            known.silent_nodes.is_empty() && matches!(finding, Finding::Ended { end: End::NodeLost, .. });
        let status = pb::BackendStatus {
            space_id: space.as_str().to_owned(),
            space_name: catalog.name_of(&principal).to_owned(),
            reason: reason(&finding).into(),
            sentence: words.sentence,
            advice: identity.advice_with_id(words.advice, &finding, refused.as_ref(), Language::English),
            evidence,
            silent_nodes: known.silent_nodes,
        };
        (status, blames_node)
    })
    .await
}

/// The facts that the catalog holds.
fn facts(catalog: &Catalog, space: &SpaceId) -> DeviceFacts {
    let owner = match space {
        SpaceId::Registry(id) => Owner::Registry(id.clone()),
        SpaceId::Broker(id) => Owner::Broker(id.clone()),
    };
    let filter = SessionFilter { entity: Some(space.as_str().into()), ..SessionFilter::default() };
    let page = PageRequest::first(SESSIONS_MAX);
    let mut connected = catalog.sessions(&filter, &page).items;
    connected.retain(|session| !session.is_view());
    let persistent = catalog.persistent_sessions(&filter, &page).items;
    let subscriptions = connected.iter().chain(&persistent).flat_map(|session| session.subscriptions.iter());
    let name = catalog.name_of(&space.owner());
    DeviceFacts {
        registry: if name.is_empty() { space.as_str() } else { name }.to_owned(),
        is_disabled: catalog.registry(space.as_str()).is_some_and(|it| it.status == RegistryStatus::Disabled),
        has_credential: catalog.admits_external_backend(space.as_str())
            || catalog.passwords_of(&owner).is_ok_and(|passwords| !passwords.is_empty())
            || catalog.certificates_of(&owner).is_ok_and(|certificates| !certificates.is_empty()),
        online_since: connected.iter().map(|session| session.opened_at).min(),
        subscriptions: subscriptions.map(|(filter, _)| filter.to_owned()).collect(),
        now: clock::now(),
        ..DeviceFacts::default()
    }
}
