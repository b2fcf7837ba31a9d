//! Assembles the API server from its services, middleware layers and limits.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::stream::BoxStream;
use rookery_engine::observe::health::Checks;
use rookery_proto::Services;
use rookery_proto::rookery::admin::v1::access_service_server::AccessServiceServer;
use rookery_proto::rookery::admin::v1::audit_service_server::AuditServiceServer;
use rookery_proto::rookery::admin::v1::backup_service_server::BackupServiceServer;
use rookery_proto::rookery::admin::v1::cluster_service_server::ClusterServiceServer;
use rookery_proto::rookery::admin::v1::connection_log_service_server::ConnectionLogServiceServer;
use rookery_proto::rookery::admin::v1::group_service_server::GroupServiceServer;
use rookery_proto::rookery::admin::v1::login_service_server::LoginServiceServer;
use rookery_proto::rookery::admin::v1::node_service_server::NodeServiceServer;
use rookery_proto::rookery::admin::v1::partition_service_server::PartitionServiceServer;
use rookery_proto::rookery::admin::v1::queue_service_server::QueueServiceServer;
use rookery_proto::rookery::admin::v1::session_service_server::SessionServiceServer;
use rookery_proto::rookery::admin::v1::space_service_server::SpaceServiceServer;
use rookery_proto::rookery::admin::v1::token_service_server::TokenServiceServer;
use rookery_proto::rookery::admin::v1::usage_service_server::UsageServiceServer;
use rookery_proto::rookery::fleet::v1::fleet_service_server::FleetServiceServer;
use rookery_proto::rookery::fleet::v1::retained_service_server::RetainedServiceServer;
use rookery_proto::rookery::fleet::v1::rule_service_server::RuleServiceServer;
use rookery_proto::rookery::fleet::v1::settings_service_server::SettingsServiceServer;
use rookery_proto::rookery::fleet::v1::status_service_server::StatusServiceServer;
use rookery_proto::rookery::identity::v1::authenticator_service_server::AuthenticatorServiceServer;
use rookery_proto::rookery::identity::v1::issuer_service_server::IssuerServiceServer;
use rookery_proto::rookery::messages::v1::message_service_server::MessageServiceServer;
use rookery_proto::rookery::outputs::v1::output_service_server::OutputServiceServer;
use rookery_proto::transport::{self, Connection, HttpService};
use rookery_proto::yandex::cloud::endpoint::api_endpoint_service_server::ApiEndpointServiceServer;
use rookery_proto::yandex::cloud::iam::v1::iam_token_service_server::IamTokenServiceServer;
use rookery_proto::yandex::cloud::iot::broker::v1::broker_data_service_server::BrokerDataServiceServer;
use rookery_proto::yandex::cloud::iot::broker::v1::broker_service_server::BrokerServiceServer;
use rookery_proto::yandex::cloud::iot::devices::v1::device_data_service_server::DeviceDataServiceServer;
use rookery_proto::yandex::cloud::iot::devices::v1::device_service_server::DeviceServiceServer;
use rookery_proto::yandex::cloud::iot::devices::v1::registry_data_service_server::RegistryDataServiceServer;
use rookery_proto::yandex::cloud::iot::devices::v1::registry_service_server::RegistryServiceServer;
use rookery_proto::yandex::cloud::operation::operation_service_server::OperationServiceServer;
use tokio::time::timeout;
use tonic::transport::Server;
use tonic_health::pb::health_server::HealthServer;
use tower::ServiceBuilder;

use super::access::{ANONYMOUS_REQUEST_BYTES_MAX, AccessLayer};
use super::admission::Admission;
use super::device_csv;
use super::grpc::access::AccessApi;
use super::grpc::alarm::AlarmApi;
use super::grpc::audit::AuditApi;
use super::grpc::authority::AuthorityApi;
use super::grpc::backup::BackupApi;
use super::grpc::broker::BrokerApi;
use super::grpc::broker_data::BrokerDataApi;
use super::grpc::cluster::ClusterApi;
use super::grpc::command::CommandApi;
use super::grpc::connection_log::ConnectionLogApi;
use super::grpc::credential::CredentialApi;
use super::grpc::device::DeviceApi;
use super::grpc::device_data::DeviceDataApi;
use super::grpc::endpoint::EndpointApi;
use super::grpc::fleet::FleetApi;
use super::grpc::health::HealthApi;
use super::grpc::history::HistoryApi;
use super::grpc::iam_token::IamTokenApi;
use super::grpc::identity::IdentityApi;
use super::grpc::import::ImportApi;
use super::grpc::login::LoginApi;
use super::grpc::message::MessageApi;
use super::grpc::node::NodeApi;
use super::grpc::operation::OperationApi;
use super::grpc::output::OutputApi;
use super::grpc::partition::PartitionApi;
use super::grpc::queue::QueueApi;
use super::grpc::registry::RegistryApi;
use super::grpc::registry_data::RegistryDataApi;
use super::grpc::request::Backend;
use super::grpc::retained::RetainedApi;
use super::grpc::rollout::RolloutApi;
use super::grpc::rule::RuleApi;
use super::grpc::session::SessionApi;
use super::grpc::settings::SettingsApi;
use super::grpc::shared_subscription::SharedSubscriptionApi;
use super::grpc::space::SpaceApi;
use super::grpc::status::StatusApi;
use super::grpc::token::TokenApi;
use super::grpc::twin::TwinApi;
use super::grpc::usage::UsageApi;
use super::headers::ResponseHeaders;
use super::iam::CatalogTokens;
use super::middleware::MiddlewareLayer;
use super::reflection;
use super::rest::RestLayer;
use super::slow_requests::SlowRequests;
use super::tracing::TraceLayer;
use rookery_proto::rookery::devices::v1::alarm_service_server::AlarmServiceServer;
use rookery_proto::rookery::devices::v1::authority_service_server::AuthorityServiceServer;
use rookery_proto::rookery::devices::v1::command_service_server::CommandServiceServer;
use rookery_proto::rookery::devices::v1::credential_service_server::CredentialServiceServer;
use rookery_proto::rookery::devices::v1::import_service_server::ImportServiceServer;
use rookery_proto::rookery::devices::v1::rollout_service_server::RolloutServiceServer;
use rookery_proto::rookery::devices::v1::twin_service_server::TwinServiceServer;
use rookery_proto::rookery::fleet::v1::history_service_server::HistoryServiceServer;

/// Limits of the API server. The listener limits the number of connections.
#[derive(Debug, Clone)]
pub struct ServerLimits {
    /// Calls in progress on one connection; further ones wait. Default: 64.
    pub calls_per_connection_max: usize,
    /// Open HTTP/2 streams of one connection; further ones are refused. Default: 256.
    pub streams_per_connection_max: u32,
    /// Maximum request size. Larger requests fail with OUT_OF_RANGE. Default: 4 MiB.
    pub request_bytes_max: usize,
    /// Maximum size of a request's headers. Default: 16 KiB.
    pub header_bytes_max: u32,
    /// A call that takes longer fails with CANCELLED. Default: 30 s.
    pub call_timeout: Duration,
    /// The ping interval for idle connections. Default: 30 s.
    pub keep_alive_interval: Duration,
    /// A connection that does not answer a ping for this long is closed. Default: 20 s.
    pub keep_alive_timeout: Duration,
    /// Streams that a client may reset before they are accepted; beyond it the connection is closed. Default: 20.
    pub reset_streams_max: usize,
    /// How long running calls may continue after the shutdown signal. Default: 5 s.
    pub shutdown_grace: Duration,
}

impl ServerLimits {
    /// The default limits, with the request limit raised if needed to fit this payload as Base64 in JSON.
    pub fn for_payload(payload_bytes_max: usize) -> Self {
        const OTHER_FIELDS_BYTES: usize = 128 * 1024;
        let (usual, needed) = (Self::default(), payload_bytes_max.div_ceil(3) * 4 + OTHER_FIELDS_BYTES);
        Self { request_bytes_max: usual.request_bytes_max.max(needed), ..usual }
    }
}

impl Default for ServerLimits {
    fn default() -> Self {
        Self {
            calls_per_connection_max: 64,
            streams_per_connection_max: 256,
            request_bytes_max: 4 * 1024 * 1024,
            header_bytes_max: 16 * 1024,
            call_timeout: Duration::from_secs(30),
            keep_alive_interval: Duration::from_secs(30),
            keep_alive_timeout: Duration::from_secs(20),
            reset_streams_max: 20,
            shutdown_grace: Duration::from_secs(5),
        }
    }
}

/// The transport has failed.
#[derive(Debug, thiserror::Error)]
#[error("API server: {0}")]
pub struct ServeError(#[from] tonic::transport::Error);

/// Serves the API until `shutdown` completes. Then stops accepting connections, and gives running calls
/// [`ServerLimits::shutdown_grace`] to finish.
///
/// # Errors
/// [`ServeError`] if the transport fails.
pub async fn serve(
    incoming: BoxStream<'static, Connection>,
    backend: Backend,
    ready: Checks,
    limits: ServerLimits,
    shutdown: impl Future<Output = ()> + Send + 'static,
) -> Result<(), ServeError> {
    let (ending, end) = tokio::sync::oneshot::channel::<()>();
    let services = services(&backend, HealthApi::start(ready, end), &limits);
    let rest = RestLayer {
        request_bytes_max: limits.request_bytes_max,
        // Expire before the server's own timeout, which would respond in gRPC format.
        call_timeout: limits.call_timeout.mul_f64(0.95),
    };
    let headers = ResponseHeaders(Arc::clone(&backend.operators));
    let bearers = CatalogTokens::new(backend.catalog, backend.operators);
    let server = Server::builder()
        .accept_http1(true)
        .concurrency_limit_per_connection(limits.calls_per_connection_max)
        .max_concurrent_streams(limits.streams_per_connection_max)
        .timeout(limits.call_timeout)
        .http2_keepalive_interval(Some(limits.keep_alive_interval))
        .http2_keepalive_timeout(Some(limits.keep_alive_timeout))
        .http2_max_header_list_size(limits.header_bytes_max)
        .http2_max_pending_accept_reset_streams(Some(limits.reset_streams_max));
    let service = ServiceBuilder::new()
        .layer(MiddlewareLayer(headers))
        .layer(MiddlewareLayer(Admission::new(&backend.budget, limits.request_bytes_max)))
        .layer(rest)
        .layer(AccessLayer::new(bearers, backend.auditor, limits.request_bytes_max))
        .layer(MiddlewareLayer(SlowRequests::new(&backend.waiting)))
        .layer(TraceLayer)
        .service(services);
    let (stopping, stopped) = tokio::sync::oneshot::channel::<()>();
    let shutdown = async move {
        shutdown.await;
        drop((stopping, ending));
    };
    let mut serving = transport::serve(server, HttpService::new(service), incoming, shutdown.boxed());
    tokio::select! {
        result = &mut serving => return Ok(result?),
        _ = stopped => {}
    }
    // At the end of the grace period the connections are dropped with the server.
    match timeout(limits.shutdown_grace, serving).await {
        Ok(result) => Ok(result?),
        Err(_) => Ok(()),
    }
}

fn services(backend: &Backend, health: HealthApi, limits: &ServerLimits) -> Services {
    macro_rules! limited {
        (anonymous $server:ident, $api:expr) => {
            $server::new($api).max_decoding_message_size(ANONYMOUS_REQUEST_BYTES_MAX)
        };
        ($server:ident, $api:expr) => {
            $server::new($api).max_decoding_message_size(limits.request_bytes_max)
        };
    }

    reflection::services()
        .with(limited!(anonymous HealthServer, health))
        .with(limited!(RegistryServiceServer, RegistryApi::new(backend.clone())))
        .with(limited!(DeviceServiceServer, DeviceApi::new(backend.clone())))
        .with(limited!(BrokerServiceServer, BrokerApi::new(backend.clone())))
        .with(limited!(RegistryDataServiceServer, RegistryDataApi::new(backend.clone())))
        .with(limited!(DeviceDataServiceServer, DeviceDataApi::new(backend.clone())))
        .with(limited!(BrokerDataServiceServer, BrokerDataApi::new(backend.clone())))
        .with(limited!(OperationServiceServer, OperationApi::new(backend.clone())))
        .with(limited!(anonymous ApiEndpointServiceServer, EndpointApi))
        .with(limited!(anonymous IamTokenServiceServer, IamTokenApi::new(backend.clone())))
        .with(limited!(anonymous LoginServiceServer, LoginApi::new(backend.clone())))
        .with(limited!(RuleServiceServer, RuleApi::new(backend.clone())))
        .with(limited!(RetainedServiceServer, RetainedApi::new(backend.clone())))
        .with(limited!(SettingsServiceServer, SettingsApi::new(backend.clone())))
        .with(limited!(MessageServiceServer, MessageApi::new(backend.clone())))
        .with(limited!(AccessServiceServer, AccessApi::new(backend.clone())))
        .with(limited!(AuditServiceServer, AuditApi::new(backend.clone())))
        .with(limited!(TokenServiceServer, TokenApi::new(backend.clone())))
        .with(limited!(ClusterServiceServer, ClusterApi::new(backend.clone())))
        .with(limited!(NodeServiceServer, NodeApi::new(backend.clone())))
        .with(limited!(SessionServiceServer, SessionApi::new(backend.clone())))
        .with(limited!(GroupServiceServer, SharedSubscriptionApi::new(backend.clone())))
        .with(limited!(UsageServiceServer, UsageApi::new(backend.clone())))
        .with(limited!(OutputServiceServer, OutputApi::new(backend.clone())))
        .with(limited!(IssuerServiceServer, IdentityApi::new(backend.clone())))
        .with(limited!(AuthenticatorServiceServer, IdentityApi::new(backend.clone())))
        .with(limited!(QueueServiceServer, QueueApi::new(backend.clone())))
        .with(limited!(PartitionServiceServer, PartitionApi::new(backend.clone())))
        .with(limited!(SpaceServiceServer, SpaceApi::new(backend.clone())))
        .with(limited!(BackupServiceServer, BackupApi::new(backend.clone())))
        .with(limited!(ConnectionLogServiceServer, ConnectionLogApi::new(backend.clone())))
        .with(limited!(StatusServiceServer, StatusApi::new(backend.clone())))
        .with(limited!(HistoryServiceServer, HistoryApi::new(backend.clone())))
        .with(limited!(CommandServiceServer, CommandApi::new(backend.clone())))
        .with(limited!(RolloutServiceServer, RolloutApi::new(backend.clone())))
        .with(limited!(AlarmServiceServer, AlarmApi::new(backend.clone())))
        .with(limited!(TwinServiceServer, TwinApi::new(backend.clone())))
        .with(limited!(AuthorityServiceServer, AuthorityApi::new(backend.clone())))
        .with(limited!(CredentialServiceServer, CredentialApi::new(backend.clone())))
        .with(
            ImportServiceServer::new(ImportApi::new(backend.catalog.clone()))
                .max_decoding_message_size(device_csv::REQUEST_BYTES_MAX),
        )
        .with(limited!(FleetServiceServer, FleetApi::new(backend.clone())))
}
