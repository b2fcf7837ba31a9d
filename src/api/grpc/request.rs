//! Helpers for all handlers: validating requests, choosing IDs and proposing changes.

use std::sync::Arc;
use std::time::Duration;

use prost::Name;
use rookery_engine::actors::session::event_log::EventLog;
use rookery_engine::budget::MemoryBudget;
use rookery_engine::domain::catalog::{Catalog, Change, IdempotencyKey, Rejection, Resource};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id;
use rookery_engine::domain::principal::{Principal, SpaceId};
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_engine::observe::incidents::IncidentKind;
use rookery_engine::store::queues::Queues;
use rookery_engine::store::{CatalogHandle, MutationContext, fresh_id};
use rookery_engine::verify::password::PasswordVerifier;
use rookery_identity::Identities;
use rookery_outputs::Outputs;
use rookery_proto::yandex::cloud::operation as pb;
use smol_str::SmolStr;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::api::access::decision::denied;
use crate::api::access::{CalledMethod, Caller, check_not_expired, hash_secret};
use crate::api::audit::{AffectedResource, Auditor};
use crate::api::call_audit::CallAudit;
use crate::api::consistency::deadline;
use crate::api::convert;
use crate::api::error::ApiError;
use crate::api::follow::SessionOpener;
use crate::api::operators::Operators;
use crate::api::peer;
use crate::api::publish::{ApiMessage, PublishError, PublishReceipt, Publisher};
use crate::api::sso::counters::LoginCounters;
use crate::api::validate::{Alphabet, FieldViolation, check_in};
use crate::api::waiting::{ConnectionPlace, WaitKind, WaitPermit, Waiter, WaitingRequests};

/// Longest idempotency key, in bytes. Yandex clients send UUIDs.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 128;

/// Default number of entries in lists without pages.
const ENTRIES_DEFAULT: usize = 100;

/// The node components that the services use.
#[derive(Clone)]
pub struct Backend {
    /// The catalog.
    pub catalog: CatalogHandle,
    /// The queues of persistent sessions.
    pub queues: Queues,
    /// The outputs.
    pub outputs: Arc<Outputs>,
    /// The clients of issuers and authenticators.
    pub identities: Arc<Identities>,
    /// The message path.
    pub publisher: Arc<dyn Publisher>,
    /// Opens MQTT sessions for live views.
    pub sessions: Arc<dyn SessionOpener>,
    /// Hashes new passwords.
    pub passwords: Arc<PasswordVerifier>,
    /// The node and the cluster.
    pub operators: Arc<dyn Operators>,
    /// Writes the audit log.
    pub auditor: Arc<Auditor>,
    /// Counts the results of single sign-on.
    pub logins: Arc<LoginCounters>,
    /// The node's memory budget.
    pub budget: Arc<MemoryBudget>,
    /// The requests that wait on this node.
    pub waiting: Arc<WaitingRequests>,
    /// Records incidents for status warnings.
    pub event_log: Arc<EventLog>,
}

/// An accepted call: authenticated, authorized and valid by the annotated rules.
#[derive(Debug)]
pub struct Call {
    /// The caller.
    pub caller: Caller,
    /// Whether the caller states that the password in the request is randomly generated.
    pub has_generated_password: bool,
    idempotency_key: Option<IdempotencyKey>,
    /// The caller's gRPC timeout, if any.
    pub timeout: Option<Duration>,
    /// Adds to the call's audit records.
    pub audit: CallAudit,
    connection: Arc<ConnectionPlace>,
}

/// Validates a request, and splits it into call context and message.
///
/// # Errors
/// INVALID_ARGUMENT with all violations of the annotated rules.
pub fn accept<M: prost::Message + Name>(request: Request<M>) -> Result<(Call, M), Status> {
    accept_for(Alphabet::Published, request)
}

/// Like [`accept`], but allows at least the `needed` alphabet. The API must accept any name or label that it returns.
///
/// # Errors
/// As [`accept`].
pub fn accept_for<M: prost::Message + Name>(
    needed: Alphabet,
    request: Request<M>,
) -> Result<(Call, M), Status> {
    let (metadata, extensions, message) = request.into_parts();
    let (Some(caller), Some(method)) = (extensions.get::<Caller>(), extensions.get::<CalledMethod>()) else {
        // Unreachable behind the access layer; without that layer every call is refused.
        return Err(Status::unauthenticated("the caller is unknown"));
    };
    let asked = Alphabet::of_call(metadata.as_ref()).map_err(ApiError::from)?;
    let alphabet = if needed == Alphabet::Extended { needed } else { asked };
    check_in(alphabet, &message).map_err(ApiError::Invalid)?;
    let idempotency_key = idempotency_key(&metadata, method).map_err(ApiError::from)?;
    let has_generated_password = metadata.get("generated-password").is_some_and(|value| value == "true");
    let timeout = deadline(metadata.as_ref());
    let connection = peer::connection_place(&extensions);
    let audit = extensions.get::<CallAudit>().cloned().unwrap_or_default();
    Ok((
        Call { caller: caller.clone(), has_generated_password, idempotency_key, timeout, audit, connection },
        message,
    ))
}

impl Call {
    pub fn has_idempotency_key(&self) -> bool {
        self.idempotency_key.is_some()
    }

    /// Returns a random number. With an idempotency key, returns the same number for every retry on `resource`.
    pub fn repeatable_number(&self, resource: &str) -> u64 {
        let Some(IdempotencyKey { method, key }) = &self.idempotency_key else { return rand::random() };
        let hash = hash_secret(format!("{}\n{method}\n{resource}\n{key}", self.caller.token.id).as_bytes());
        u64::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes"))
    }
}

/// The client's key that keeps a retry from taking effect twice (U-P9).
fn idempotency_key(
    metadata: &MetadataMap,
    method: &CalledMethod,
) -> Result<Option<IdempotencyKey>, FieldViolation> {
    let Some(value) = metadata.get("idempotency-key") else { return Ok(None) };
    match value.to_str() {
        Ok("") => Ok(None),
        Ok(key) if key.len() <= IDEMPOTENCY_KEY_BYTES_MAX => {
            Ok(Some(IdempotencyKey { method: method.0.clone(), key: SmolStr::new(key) }))
        }
        _ => {
            let rule = format!("must be visible ASCII of at most {IDEMPOTENCY_KEY_BYTES_MAX} bytes");
            Err(FieldViolation::new("idempotency-key", rule))
        }
    }
}

/// The ID for a new registry, device or broker: the value of the header `Resource-Id`, or a generated one. A header
/// carries the ID because the published create requests have no field for it.
///
/// # Errors
/// INVALID_ARGUMENT if the header is not a valid ID.
pub fn new_resource_id(metadata: &MetadataMap) -> Result<SmolStr, ApiError> {
    const HEADER: &str = "resource-id";
    let Some(value) = metadata.get(HEADER) else { return Ok(fresh_id()) };
    let text = String::from_utf8_lossy(value.as_encoded_bytes());
    id::check(&text).map_err(|error| FieldViolation::new(HEADER, error))?;
    Ok(SmolStr::new(text))
}

/// The type of a new device: the value of the header `Device-Type`, for the same reason as in [`new_resource_id`].
///
/// # Errors
/// INVALID_ARGUMENT if the header is not a type.
pub fn new_device_type(metadata: &MetadataMap) -> Result<DeviceType, ApiError> {
    const HEADER: &str = "device-type";
    let Some(value) = metadata.get(HEADER) else { return Ok(DeviceType::Device) };
    let parsed = String::from_utf8_lossy(value.as_encoded_bytes()).parse::<DeviceType>();
    Ok(parsed.map_err(|error| FieldViolation::new(HEADER, error))?)
}

/// Returns the size of an unpaginated list, applying the default for 0.
pub fn limit(asked: i64) -> usize {
    usize::try_from(asked).ok().filter(|limit| *limit > 0).unwrap_or(ENTRIES_DEFAULT)
}

/// The NOT_FOUND error for a resource ID or name.
pub fn not_found(resource: Resource, id: &str) -> ApiError {
    Rejection::NotFound { resource, id: SmolStr::new(id) }.into()
}

/// The registry or broker that the field `space_id` names.
///
/// # Errors
/// NOT_FOUND.
pub fn space_of(catalog: &Catalog, id: &str) -> Result<SpaceId, Status> {
    let space = catalog.principal(id).map(|it| it.space()).filter(|space| space.as_str() == id);
    space.ok_or_else(|| Status::not_found(format!("space_id: there is no registry or broker {id:?}")))
}

impl Backend {
    /// The alphabet that an existing entity's name and labels require.
    pub fn alphabet_of(&self, id: &str) -> Alphabet {
        self.catalog.read(|catalog| {
            let of_registry = catalog.registry(id).map(|registry| &registry.attributes);
            let of_space = of_registry.or_else(|| Some(&catalog.broker(id)?.attributes));
            match (of_space, catalog.device(id)) {
                (Some(space), _) => Alphabet::of_resource(&space.name, &space.labels),
                (None, Some(device)) => Alphabet::of_resource(&device.name, &device.labels),
                (None, None) => Alphabet::Published,
            }
        })
    }

    /// Returns a catalog handle whose writes wait for a leader until the caller's timeout.
    pub fn catalog_for(&self, call: &Call) -> CatalogHandle {
        self.catalog.waiting(call.timeout)
    }

    /// Checks that the token of a running stream is still valid.
    ///
    /// # Errors
    /// UNAUTHENTICATED.
    pub fn check_token(&self, token: &ApiToken) -> Result<(), Status> {
        check_not_expired(token)?;
        let exists = self.catalog.read(|catalog| catalog.token(&token.id).is_some());
        if exists { Ok(()) } else { Err(Status::unauthenticated("authorization: the token was revoked")) }
    }

    /// Lets a call wait, on the account of the registry or broker that it concerns, or else of its token.
    ///
    /// # Errors
    /// RESOURCE_EXHAUSTED.
    pub fn admit_wait(
        &self,
        call: &Call,
        kind: WaitKind,
        space: Option<&SpaceId>,
    ) -> Result<WaitPermit, Status> {
        let waiter = match space {
            Some(space) => self.catalog.read(|catalog| Waiter::of_space(catalog, space)),
            None => Waiter::of_token(&call.caller.token),
        };
        let admitted = self.waiting.admit(kind, &waiter, &call.connection);
        if let (Err(refusal), Some(space)) = (&admitted, space) {
            self.event_log.incident(&space.owner(), IncidentKind::WaitRejected, &refusal.to_string());
        }
        Ok(admitted?)
    }

    /// Commits a change on behalf of the caller, and returns the completed operation (U-P1).
    ///
    /// # Errors
    /// The status of the catalog's rejection (U-P2), or UNAVAILABLE and the like if nothing can be stored.
    pub async fn mutate(&self, call: Call, change: Change) -> Result<Response<pb::Operation>, Status> {
        let subject = SmolStr::new(call.caller.token.id.as_str());
        let catalog = self.catalog_for(&call);
        let context = MutationContext { subject, idempotency_key: call.idempotency_key };
        let operation = catalog.mutate(change, context).await.map_err(ApiError::from)?;
        let resource = operation.metadata.listed_under();
        let mut response = Response::new(convert::operation::operation(&operation));
        response.extensions_mut().insert(AffectedResource(resource.id().into()));
        Ok(response)
    }

    /// Publishes on behalf of the principal that `find` returns. Normally needs no leader. If the local catalog rejects
    /// the publish, catches up and retries, because another node may have just made a change that allows it.
    ///
    /// # Errors
    /// If the principal is not found, the publish is rejected, or catching up fails.
    pub async fn publish(
        &self,
        caller: &ApiToken,
        find: impl Fn(&Catalog) -> Result<Principal, Rejection> + Send + Sync,
        message: ApiMessage<'_>,
    ) -> Result<PublishReceipt, ApiError> {
        match self.publish_as_known(caller, &find, message.clone()).await {
            Err(ApiError::Rejected(_) | ApiError::Publish(PublishError::NotAllowed { .. })) => {}
            Err(ApiError::Publish(
                PublishError::NotFound { .. }
                | PublishError::RegistryDisabled { .. }
                | PublishError::DeviceDisabled { .. },
            )) => {}
            outcome => return outcome,
        }
        self.catalog.catch_up(None).await?;
        self.publish_as_known(caller, &find, message).await
    }

    async fn publish_as_known(
        &self,
        caller: &ApiToken,
        find: &(impl Fn(&Catalog) -> Result<Principal, Rejection> + Send + Sync),
        message: ApiMessage<'_>,
    ) -> Result<PublishReceipt, ApiError> {
        let principal = self.catalog.read(|catalog| {
            let principal = find(catalog)?;
            // An application may command devices, which the role `device-writer` must never allow. That role passes the
            // access layer of `DeviceDataService` before the request is read.
            let (action, folder) = (ApiAction::PublishAsRegistry, catalog.folder_of(&principal));
            if catalog.type_of(&principal).is_application()
                && !folder.is_some_and(|it| caller.allows_in(it, action))
            {
                let text = format!("publishing as a user or service: {}", denied(caller, action, folder));
                return Err(ApiError::Denied(text));
            }
            Ok(principal)
        })?;
        Ok(self.publisher.publish(principal, message).await?)
    }
}

/// Runs a catalog scan on a blocking thread, because this runtime's threads also renew leases.
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
    tokio::task::spawn_blocking(work).await.map_err(|_| Status::internal("the listing failed"))
}
