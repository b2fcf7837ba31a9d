//! Authentication and authorization, as one layer in front of all services so that no method can skip them.
//!
//! A caller sends `authorization: Bearer <secret>`. The secret is looked up by its SHA-256, so secrets are never
//! compared byte by byte. The method determines the required role ([`method`]). If the token's global role is
//! insufficient, the layer decodes the request ([`message`]) and finds the resources that it refers to ([`named`]). The
//! token then needs the role in the folder of each resource ([`decision`]). Streaming handlers check each message
//! themselves.
//!
//! The layer also waits until the local catalog is recent enough for the call ([`Consistency`]). So a token that
//! another node just created is accepted, and one that was just revoked is rejected. Finally, the layer records the
//! call's outcome in the audit log ([`pending_audit`]).

pub mod decision;
#[cfg(test)]
pub(super) mod fixture;
mod message;
pub mod method;
mod named;
mod pending_audit;

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use prost_reflect::DynamicMessage;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::token::{ApiAction, ApiToken, TokenHash};
use sha2::{Digest, Sha256};
use smol_str::SmolStr;
use tonic::body::Body;
use tonic::codegen::http::header::{AUTHORIZATION, HOST};
use tonic::codegen::http::uri::Authority;
use tonic::codegen::http::{HeaderMap, Request, Response};
use tonic::{Code, Status};
use tower::{Layer, Service};

use self::decision::{AccessRefusal, Verdict};
use self::method::{Audited, Method, Needed};
use self::named::{detail_of, identity_source_of, member_of, names_of, resource_of};
use self::pending_audit::PendingAudit;
use super::audit::{
    AffectedResource, AuditedCall, Auditor, DryRunResponse, FailedAfterChange, IdentifiedCaller,
};
use super::consistency::Consistency;
use super::error::ApiError;
use super::peer::Peer;
use rookery_engine::clock;

/// Maximum length of a secret, in bytes. Longer secrets are rejected without a lookup.
pub const SECRET_BYTES_MAX: usize = 4096;

/// Largest request to a method that needs no token.
pub const ANONYMOUS_REQUEST_BYTES_MAX: usize = 32 * 1024;

/// The authenticated caller of a method; the layer puts it into the request's extensions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The caller's token. Operations record its ID in `created_by`.
    pub token: Arc<ApiToken>,
}

/// The path of the called method, `/package.Service/Method`; the layer puts it into the request's extensions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CalledMethod(pub SmolStr);

/// Host and port that the caller has used, as `host:port`; the layer puts it into the request's extensions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CalledHost(pub String);

impl CalledHost {
    /// Falls back to the `host` header without `:authority`, and to port 443, which clients omit.
    fn of<Body>(request: &Request<Body>) -> Option<Self> {
        let header = || request.headers().get(HOST)?.to_str().ok()?.parse().ok();
        let authority: Authority = request.uri().authority().cloned().or_else(header)?;
        Some(Self(format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(443))))
    }
}

/// The access layer's interface to tokens and the catalog.
pub trait Tokens: Send + Sync + 'static {
    /// Looks up the caller for a secret in the local catalog.
    fn find(&self, secret: &[u8]) -> Option<Caller>;

    /// Records that the token was used.
    fn note_use(&self, _token: &ApiToken) {}

    /// Returns a snapshot of the local catalog.
    fn catalog(&self) -> Catalog;

    /// Whether the node has dropped its catalog, except for the tokens, to make room for a snapshot.
    fn is_loading_catalog(&self) -> bool;

    /// Why the node has not joined a cluster yet, and so has no tokens. `None` once it has joined.
    fn waits_for_cluster(&self) -> Option<String>;

    /// Waits until this node has applied every change that any node acknowledged before this call. `wait_max` overrides
    /// the default timeout.
    ///
    /// # Errors
    /// If the node cannot confirm that it is up to date.
    fn catch_up(&self, wait_max: Option<Duration>) -> BoxFuture<'_, Result<(), ApiError>>;
}

/// Hashes a secret into the key by which its token is looked up.
pub fn hash_secret(secret: &[u8]) -> TokenHash {
    Sha256::digest(secret).into()
}

/// Rejects an expired token.
///
/// # Errors
/// UNAUTHENTICATED.
pub fn check_not_expired(token: &ApiToken) -> Result<(), Status> {
    match token.expires_at.filter(|_| token.has_expired(clock::now())) {
        Some(end) => {
            Err(Status::unauthenticated(format!("authorization: the token expired at {}", end.rfc3339())))
        }
        None => Ok(()),
    }
}

/// Whether a call needs a token at all, from its path `/package.Service/Method`.
pub fn needs_token(path: &str) -> bool {
    Method::of(path).needed != Needed::Nothing
}

/// Wraps the services of the API in the access check.
#[derive(Clone)]
pub struct AccessLayer {
    gate: Arc<AccessGate>,
}

impl AccessLayer {
    /// Creates the layer. `request_bytes_max` limits the requests that the layer itself decodes.
    pub fn new(tokens: impl Tokens, auditor: Arc<Auditor>, request_bytes_max: usize) -> Self {
        Self { gate: Arc::new(AccessGate { tokens: Box::new(tokens), auditor, request_bytes_max }) }
    }
}

impl<S> Layer<S> for AccessLayer {
    type Service = AccessCheck<S>;

    fn layer(&self, inner: S) -> AccessCheck<S> {
        AccessCheck { inner, gate: Arc::clone(&self.gate) }
    }
}

/// A service wrapped in the access check.
#[derive(Clone)]
pub struct AccessCheck<S> {
    inner: S,
    gate: Arc<AccessGate>,
}

/// The shared state of the access check.
struct AccessGate {
    tokens: Box<dyn Tokens>,
    auditor: Arc<Auditor>,
    request_bytes_max: usize,
}

impl AccessGate {
    /// Authenticates and authorizes a call, and adds the request extensions for the handler. Records the caller and the
    /// resource in `call`.
    async fn admit(
        &self,
        method: &Method,
        call: &mut AuditedCall,
        mut request: Request<Body>,
    ) -> Result<Request<Body>, Status> {
        if method.needed == Needed::Nothing {
            if let Some(host) = CalledHost::of(&request) {
                request.extensions_mut().insert(host);
            }
            return Ok(request);
        }
        let path = SmolStr::new(request.uri().path());
        let caller = self.authenticate(&path, request.headers()).await.map_err(|status| {
            // A node without a cluster has no valid tokens, so it tells any caller why it is waiting.
            self.tokens.waits_for_cluster().map_or(status, |reason| ApiError::NoCluster(reason).into())
        })?;
        call.token = Some(Arc::clone(&caller.token));
        let mut request = self.authorize(method, call, &caller.token, request).await?;
        request.extensions_mut().insert(CalledMethod(path));
        request.extensions_mut().insert(caller);
        Ok(request)
    }

    async fn authenticate(&self, path: &str, headers: &HeaderMap) -> Result<Caller, Status> {
        let unauthenticated =
            || Status::unauthenticated("authorization: must be Bearer followed by a valid token");
        let secret = bearer_secret(headers).ok_or_else(unauthenticated)?;
        let consistency = Consistency::of_call(path, headers).map_err(ApiError::from)?;
        if self.tokens.find(secret).is_none() {
            // Another node may have just created the token. Local calls, such as status requests, wait only briefly if
            // the cluster has not formed yet.
            let is_brief = consistency == Consistency::Local && self.tokens.waits_for_cluster().is_some();
            let awaited = if is_brief { Consistency::BestEffort } else { Consistency::Linearizable };
            self.tokens.catch_up(awaited.wait_max(headers)).await?;
        } else if consistency != Consistency::Local {
            let caught_up = self.tokens.catch_up(consistency.wait_max(headers)).await;
            if consistency == Consistency::Linearizable {
                caught_up?;
            }
        }
        let caller = self.tokens.find(secret).ok_or_else(unauthenticated)?;
        check_not_expired(&caller.token)?;
        if self.tokens.is_loading_catalog() && Consistency::reads_catalog(path) {
            // An empty catalog is not merely stale: it would deny that anything exists.
            self.tokens.catch_up(Consistency::Linearizable.wait_max(headers)).await.map_err(|_| {
                Status::unavailable(
                    "this node is loading the catalog from another node; retry, or use another node",
                )
            })?;
        }
        self.tokens.note_use(&caller.token);
        Ok(caller)
    }

    /// Reads the request only if the decision depends on it, or the audit log needs it.
    async fn authorize(
        &self,
        method: &Method,
        call: &mut AuditedCall,
        token: &ApiToken,
        request: Request<Body>,
    ) -> Result<Request<Body>, Status> {
        let verdict = decision::before_reading(token, method);
        let is_read = method.audited != Audited::IfDenied || matches!(verdict, Ok(Verdict::Depends(_)));
        let Some(definition) = method.request.as_ref().filter(|_| is_read) else {
            return verdict.map(|_| request).map_err(Status::from);
        };
        let (parts, body) = request.into_parts();
        let read = message::read(body, definition, self.request_bytes_max).await;
        let (message, body) = read.map_err(|status| verdict.clone().err().map_or(status, Status::from))?;
        if let Some(message) = &message {
            let (names, catalog) = (names_of(message), self.tokens.catalog());
            let folder = names.iter().find_map(|name| name.folder(&catalog));
            call.folder_id = folder.map(|folder| folder.to_string()).unwrap_or_default();
            call.set_resource(&resource_of(message), &catalog);
            if let Some(member) = member_of(message) {
                call.resource_name = format!("{}/{member}", call.resource_name);
            }
            if let Some(name) = identity_source_of(message) {
                (call.resource_id, call.resource_name) = (name.clone(), name);
            }
            call.detail = detail_of(message, &call.resource_id);
        }
        if let Verdict::Depends(action) = verdict? {
            let unreadable = || Status::invalid_argument("the request cannot be read");
            let message = message.ok_or_else(unreadable)?;
            self.decide(token, method, action, &message, &parts.headers).await?;
        }
        Ok(Request::from_parts(parts, body))
    }

    async fn decide(
        &self,
        token: &ApiToken,
        method: &Method,
        action: ApiAction,
        request: &DynamicMessage,
        headers: &HeaderMap,
    ) -> Result<(), Status> {
        let decide = || decision::of_request(token, method, action, request, &self.tokens.catalog());
        match decide() {
            Err(AccessRefusal::Unknown { .. }) => {
                // The resource may just have been created on another node.
                self.tokens.catch_up(Consistency::Linearizable.wait_max(headers)).await?;
                Ok(decide()?)
            }
            decided => Ok(decided?),
        }
    }
}

fn bearer_secret(headers: &HeaderMap) -> Option<&[u8]> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let value = values.next()?.as_bytes();
    if values.next().is_some() {
        return None;
    }
    let (scheme, secret) = value.split_at_checked("Bearer ".len())?;
    let usable = scheme.eq_ignore_ascii_case(b"Bearer ") && (1..=SECRET_BYTES_MAX).contains(&secret.len());
    usable.then_some(secret)
}

impl<S, ResponseBody> Service<Request<Body>> for AccessCheck<S>
where
    S: Service<Request<Body>, Response = Response<ResponseBody>, Error = Infallible>,
    S: Clone + Send + 'static,
    S::Future: Send,
    ResponseBody: Default + Send,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        // Use the service that reported ready; its clone is for the next call.
        let clone = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, clone);
        let gate = Arc::clone(&self.gate);
        Box::pin(async move {
            let method = Method::of(request.uri().path());
            let address = Peer::of(request.extensions()).map(|peer| peer.0.ip());
            let request_id = request.extensions().get().cloned().unwrap_or_default();
            let call =
                AuditedCall { event_type: &method.event_type, address, request_id, ..AuditedCall::default() };
            let identified = (method.needed == Needed::Nothing).then(IdentifiedCaller::default);
            if let Some(identified) = &identified {
                request.extensions_mut().insert(identified.clone());
            }
            let mut noted = PendingAudit::new(&gate, method, call, identified);
            let response = match gate.admit(method, &mut noted.call, request).await {
                Ok(mut request) => {
                    request.extensions_mut().insert(noted.for_handler());
                    inner.call(request).await?
                }
                Err(status) => status.into_http(),
            };
            let changed = response.extensions().get::<Status>().and_then(FailedAfterChange::of);
            noted.call.has_changed = changed.is_some();
            if let Some(AffectedResource(id)) = response.extensions().get().or(changed.map(|it| &it.0)) {
                noted.call.set_resource(id, &gate.tokens.catalog());
            }
            noted.is_dry_run = response.extensions().get::<DryRunResponse>().is_some();
            let failed = Status::from_header_map(response.headers()).filter(|it| it.code() != Code::Ok);
            noted.end(failed.as_ref().map_or(Ok(()), Err));
            Ok(response)
        })
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use rookery_engine::domain::token::Role;
    use rookery_engine::store::{ReadError, StoreError};

    use super::fixture::{fleet, token};
    use super::*;
    use crate::api::consistency::ALLOW_STALE;

    const GET_DEVICE: &str = "/yandex.cloud.iot.devices.v1.DeviceService/Get";
    const CREATE_DEVICE: &str = "/yandex.cloud.iot.devices.v1.DeviceService/Create";
    const PUBLISH: &str = "/yandex.cloud.iot.broker.v1.BrokerDataService/Publish";
    const LIST_TOKENS: &str = "/rookery.admin.v1.TokenService/List";
    const REFLECT: &str = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    const GET_STATUS: &str = "/rookery.admin.v1.ClusterService/GetStatus";
    const LIST_SESSIONS: &str = "/rookery.admin.v1.SessionService/List";
    const UNKNOWN: &str = "/yandex.cloud.iot.devices.v1.DeviceService/Explode";

    /// A mock with the secrets known before and after catching up. If `elsewhere` is `None`, catching up fails.
    struct Known {
        here: Mutex<Vec<&'static str>>,
        elsewhere: Option<Vec<&'static str>>,
        is_loading_catalog: bool,
    }

    impl Tokens for Known {
        fn find(&self, presented: &[u8]) -> Option<Caller> {
            let here = self.here.lock();
            let secret = here.iter().find(|secret| secret.as_bytes() == presented)?;
            let role = match *secret {
                "admin" => Role::Administrator,
                "editor" => Role::Editor,
                _ => Role::Viewer,
            };
            Some(Caller { token: token(Some(role), &[]).into() })
        }

        fn catalog(&self) -> Catalog {
            fleet()
        }

        fn is_loading_catalog(&self) -> bool {
            self.is_loading_catalog
        }

        fn waits_for_cluster(&self) -> Option<String> {
            None
        }

        fn catch_up(&self, _wait_max: Option<Duration>) -> BoxFuture<'_, Result<(), ApiError>> {
            Box::pin(async {
                let newest = self.elsewhere.clone().ok_or(StoreError::from(ReadError::NoLeader))?;
                *self.here.lock() = newest;
                Ok(())
            })
        }
    }

    const ALL: [&str; 3] = ["viewer", "editor", "admin"];

    fn known(here: &[&'static str], elsewhere: Option<&[&'static str]>) -> AccessGate {
        let elsewhere = elsewhere.map(<[&str]>::to_vec);
        gate_of(Known { here: Mutex::new(here.to_vec()), elsewhere, is_loading_catalog: false })
    }

    fn gate_of(tokens: Known) -> AccessGate {
        AccessGate { tokens: Box::new(tokens), auditor: Arc::default(), request_bytes_max: 1000 }
    }

    fn headers(values: &[&str]) -> HeaderMap {
        values.iter().map(|value| (AUTHORIZATION, value.parse().expect("header value"))).collect()
    }

    async fn outcome(path: &str, values: &[&str]) -> Result<(), Code> {
        outcome_of(&known(&ALL, Some(&ALL)), path, &headers(values)).await
    }

    async fn outcome_of(gate: &AccessGate, path: &str, headers: &HeaderMap) -> Result<(), Code> {
        let uri = if path.is_empty() { "/" } else { path };
        let mut request = Request::builder().uri(uri).body(Body::empty()).expect("a request");
        *request.headers_mut() = headers.clone();
        let admitted = gate.admit(Method::of(path), &mut AuditedCall::default(), request).await;
        admitted.map(drop).map_err(|status| status.code())
    }

    /// A node that had dropped its catalog listed no sessions, and told stale reads that a device does not exist.
    #[tokio::test]
    async fn a_node_without_its_catalog_reports_only_its_status() {
        let gate =
            gate_of(Known { here: Mutex::new(ALL.to_vec()), elsewhere: None, is_loading_catalog: true });
        let mut stale = headers(&["Bearer admin"]);
        stale.insert("allow-stale", "true".parse().expect("header value"));
        for headers in [headers(&["Bearer admin"]), stale] {
            for path in [GET_DEVICE, LIST_SESSIONS, "/yandex.cloud.iot.devices.v1.DeviceDataService/Publish"]
            {
                assert_eq!(outcome_of(&gate, path, &headers).await, Err(Code::Unavailable), "{path}");
            }
            assert_eq!(outcome_of(&gate, GET_STATUS, &headers).await, Ok(()));
        }
    }

    #[tokio::test]
    async fn tokens_are_checked_against_the_latest_catalog() {
        let viewer = headers(&["Bearer viewer"]);
        for path in [GET_DEVICE, REFLECT] {
            assert_eq!(outcome_of(&known(&[], Some(&ALL)), path, &viewer).await, Ok(()), "made a moment ago");
            assert_eq!(
                outcome_of(&known(&[], None), path, &viewer).await,
                Err(Code::Unavailable),
                "cannot be verified"
            );
        }
        let revoked = known(&ALL, Some(&[]));
        assert_eq!(outcome_of(&revoked, GET_DEVICE, &viewer).await, Err(Code::Unauthenticated));
        let revoked = known(&ALL, Some(&[]));
        assert_eq!(
            outcome_of(&revoked, CREATE_DEVICE, &headers(&["Bearer editor"])).await,
            Err(Code::Unauthenticated)
        );
    }

    #[tokio::test]
    async fn only_linearizable_reads_fail_without_a_leader() {
        let cut_off = known(&ALL, None);
        let mut admin = headers(&["Bearer admin"]);
        assert_eq!(outcome_of(&cut_off, GET_DEVICE, &admin).await, Err(Code::Unavailable));
        for path in [GET_STATUS, LIST_SESSIONS, PUBLISH, CREATE_DEVICE, REFLECT] {
            assert_eq!(outcome_of(&cut_off, path, &admin).await, Ok(()), "{path}");
        }
        admin.insert(ALLOW_STALE, "true".parse().expect("header value"));
        assert_eq!(outcome_of(&cut_off, GET_DEVICE, &admin).await, Ok(()));
        admin.insert(ALLOW_STALE, "maybe".parse().expect("header value"));
        assert_eq!(outcome_of(&cut_off, GET_DEVICE, &admin).await, Err(Code::InvalidArgument));
    }

    #[tokio::test]
    async fn each_role_reaches_its_methods_and_no_others() {
        let cases = [
            (GET_DEVICE, [true, true, true]),
            (REFLECT, [true, true, true]),
            (CREATE_DEVICE, [false, true, true]),
            (PUBLISH, [false, true, true]),
            (UNKNOWN, [false, true, true]),
            (LIST_TOKENS, [false, false, true]),
            ("/rookery.fleet.v1.FleetService/Export", [false, true, true]),
            // Viewers cannot read payloads.
            ("/rookery.messages.v1.MessageService/ReadStored", [false, true, true]),
            ("/rookery.messages.v1.MessageService/Follow", [false, true, true]),
        ];
        for (path, allowed) in cases {
            for (secret, allowed) in ["viewer", "editor", "admin"].into_iter().zip(allowed) {
                let expected = if allowed { Ok(()) } else { Err(Code::PermissionDenied) };
                let found = outcome(path, &[&format!("Bearer {secret}")]).await;
                assert_eq!(found, expected, "{path} as {secret}");
            }
        }
    }

    #[tokio::test]
    async fn calls_require_exactly_one_valid_token() {
        let long = format!("Bearer {}", "x".repeat(SECRET_BYTES_MAX + 1));
        let bad: [&[&str]; 7] = [
            &[],
            &["viewer"],
            &["Bearer "],
            &["Basic viewer"],
            &["Bearer wrong"],
            &["Bearer viewer", "Bearer viewer"],
            &[&long],
        ];
        for path in [GET_DEVICE, CREATE_DEVICE, LIST_TOKENS, REFLECT, UNKNOWN, "/", ""] {
            for values in bad {
                assert_eq!(outcome(path, values).await, Err(Code::Unauthenticated), "{path} {values:?}");
            }
        }
    }

    #[tokio::test]
    async fn the_scheme_is_not_case_sensitive() {
        assert_eq!(outcome(GET_DEVICE, &["bearer viewer"]).await, Ok(()));
    }

    #[tokio::test]
    async fn health_discovery_and_token_exchange_need_no_token() {
        let open = [
            "/grpc.health.v1.Health/Check",
            "/yandex.cloud.endpoint.ApiEndpointService/List",
            "/yandex.cloud.iam.v1.IamTokenService/Create",
        ];
        for path in open {
            assert_eq!(outcome(path, &[]).await, Ok(()), "{path}");
        }
        for closed in ["CreateForServiceAccount", "Revoke", "create", ""] {
            let path = format!("/yandex.cloud.iam.v1.IamTokenService/{closed}");
            assert_eq!(outcome(&path, &[]).await, Err(Code::Unauthenticated), "{path}");
        }
    }

    #[test]
    fn the_called_host_always_has_a_port() {
        let called = |uri: &str, host: Option<&str>| {
            let mut request = Request::builder().uri(uri);
            if let Some(host) = host {
                request = request.header(HOST, host);
            }
            CalledHost::of(&request.body(()).expect("a request")).map(|host| host.0)
        };
        let cases = [
            ("https://localhost:8443/a", None, Some("localhost:8443")),
            ("https://mqtt.example.com/a", None, Some("mqtt.example.com:443")),
            ("https://[::1]:8443/a", None, Some("[::1]:8443")),
            ("/a", Some("localhost:8443"), Some("localhost:8443")),
            ("/a", Some("no host"), None),
            ("/a", None, None),
        ];
        for (uri, host, expected) in cases {
            assert_eq!(called(uri, host).as_deref(), expected, "{uri} {host:?}");
        }
    }
}
