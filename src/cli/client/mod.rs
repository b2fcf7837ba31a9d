//! The CLI's gRPC client.
//!
//! A call takes a service name, a method name and a JSON request, which are checked against the embedded protobuf
//! [`descriptors`]. One function therefore serves every command, and [`super::output`] can print any response.
//!
//! Reading order: [`trust`] says how the server is verified, [`tls`] connects, [`codec`] encodes messages by their
//! descriptors, [`operation`] waits for the result of a change, [`fleet`] streams fleets through the generated client.
//! [`saved_login`] stores the result of `rookery login`, and [`folder`] selects the folder of a command.
//! [`features`] checks the data format. [`affected`] detects changes outside the selected folder.
//! [`cluster`] identifies the cluster at the endpoint.

pub(crate) mod affected;
mod cluster;
pub mod codec;
pub mod descriptors;
mod features;
mod fleet;
pub mod folder;
pub mod operation;
pub mod saved_login;
mod tls;
pub mod trust;

use std::path::{Path, PathBuf};
use std::time::Duration;

use prost_reflect::{DynamicMessage, MethodDescriptor, Value};
use rand::RngExt as _;
use rookery_background::Backoff;
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id;
use rookery_engine::input::file;
use rookery_engine::store::STORAGE_DIRECTORY;
use rookery_proto::rookery::admin::v1::CallerDetails;
use serde_json::Value as Json;
use serde_path_to_error::Track;
use tonic::client::Grpc;
use tonic::codegen::http::uri::{PathAndQuery, Uri};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};
use zeroize::Zeroizing;

use self::affected::FolderGuard;
use self::codec::DynamicCodec;
use self::descriptors::AnyFields;
use self::tls::TlsConnection;
use self::trust::{ServerTrust, TrustedFiles};
use super::arguments::ClientArguments;
use super::arguments::context::ActiveContext;
use super::arguments::target::NameSearch;
use super::error::{CliError, Obstacle, innermost};
use super::output::table::seconds;
use super::output::{note, remark};

/// The default address of the API.
pub(crate) const DEFAULT_ENDPOINT: &str = "127.0.0.1:8443";

/// `h2` closes a connection whose unread small frames exceed a share of this window, as when a pager holds up a stream
/// of responses. The stream window still limits the unread data.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// The default data directory of `serve`.
const DEFAULT_DATA_DIR: &str = "rookery-data";

/// The data directory of the service that the package installs.
pub(crate) const SERVICE_DATA_DIR: &str = "/var/lib/rookery";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for each attempt of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Backoff between the attempts of a call.
const RETRY: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(10));

/// Largest response accepted, in bytes: a page of 1000 devices with long descriptions fits many times.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A connection to the API, opened by the first call. Clones of an open client share its connection.
#[derive(Clone)]
pub struct Client {
    endpoint: Endpoint,
    /// `None` for an API without TLS.
    tls: Option<TlsConnection>,
    address: String,
    context: Option<ActiveContext>,
    /// A data directory to compare with the server's cluster before the next call.
    pub(crate) unchecked_data_dir: Option<PathBuf>,
    /// Whether a CA file for the server's certificate was given or found.
    has_authority: bool,
    token: MetadataValue<Ascii>,
    /// The token file, if it is missing from a node's data directory. Calls are still sent, so that a node that is
    /// waiting to join a cluster can report that.
    missing_token_file: Option<PathBuf>,
    /// Whether the token is a saved login.
    uses_login: bool,
    /// Whether to allow stale reads.
    stale: bool,
    /// True until the stale-data warning has been printed.
    warns_if_stale: bool,
    /// The value of `--folder-id`, as written.
    given_folder: Option<String>,
    /// The token's roles and the server's release, once fetched.
    caller: Option<Box<CallerDetails>>,
    /// Whether the command finds names outside the selected folder.
    pub name_search: NameSearch,
    pub(crate) guard: FolderGuard,
    /// Whether the next call must first check that the cluster is recent enough for a change.
    pub(crate) checks_format: bool,
    /// Whether the passwords in requests come from the generator, so that the server may store a fast hash.
    pub sends_generated_passwords: bool,
    /// The type of the device that this command creates.
    pub new_device_type: DeviceType,
    /// Whether this command may rename a gateway's child.
    pub renames_child: bool,
    attempts: u32,
    /// Whether an attempt of the latest call ended without saying that it had no effect.
    may_have_applied: bool,
    /// The ID to request for the resource that this command creates.
    resource_id: Option<MetadataValue<Ascii>>,
    /// The kind of resource and the value last used as an ID, to explain a failure.
    pub literal_id: Option<(&'static str, String)>,
    channel: Option<Channel>,
}

impl Client {
    /// Reads token and CA and prepares a connection; nothing is sent.
    pub fn new(arguments: &ClientArguments) -> Result<Self, CliError> {
        let mut client = Self::anonymous(arguments)?;
        client.missing_token_file = missing_token_file(arguments);
        let uses_login = !arguments.selects_token() && client.use_saved_login()?;
        if !uses_login && client.missing_token_file.is_none() {
            client.token = token(arguments)?;
        }
        Ok(client)
    }

    /// Prepares a connection without a token.
    pub fn anonymous(arguments: &ClientArguments) -> Result<Self, CliError> {
        let address = arguments.endpoint.as_deref().unwrap_or(DEFAULT_ENDPOINT).trim().to_owned();
        let (endpoint, tls) = endpoint(arguments, &address)?;
        let address = match endpoint.uri().port() {
            None if !address.contains("://") => format!("{address}:{}", tls::PORTS[0]),
            _ => address,
        };
        Ok(Self {
            endpoint,
            tls,
            address,
            context: arguments.active_context.clone(),
            unchecked_data_dir: None,
            has_authority: TrustedFiles::find(arguments).ca_file.is_some(),
            token: MetadataValue::from_static(""),
            missing_token_file: None,
            uses_login: false,
            stale: arguments.stale,
            warns_if_stale: true,
            given_folder: arguments.folder_id.clone(),
            caller: None,
            name_search: NameSearch::SelectedFolder,
            guard: FolderGuard::default(),
            checks_format: false,
            sends_generated_passwords: false,
            new_device_type: DeviceType::Device,
            renames_child: false,
            attempts: arguments.retry,
            may_have_applied: false,
            resource_id: None,
            literal_id: None,
            channel: None,
        })
    }

    /// The file for this endpoint's login; `None` if the user has no home directory.
    pub fn login_file(&self) -> Option<PathBuf> {
        saved_login::path(&self.address, self.context.as_ref())
    }

    /// Authenticates further calls with this endpoint's saved login. Returns whether there is one.
    pub fn use_saved_login(&mut self) -> Result<bool, CliError> {
        if let Some(path) = self.login_file().filter(|path| path.is_file()) {
            self.token = read_token(&path)?;
            self.uses_login = true;
        }
        Ok(self.uses_login)
    }

    /// Requests this ID for the registry, device or broker that the command creates.
    pub fn set_resource_id(&mut self, text: &str) -> Result<(), CliError> {
        let value = id::check(text).ok().and_then(|()| text.parse().ok());
        self.resource_id = Some(value.ok_or_else(|| CliError::Argument {
            flag: "--id",
            rule: "must be 1 to 50 letters, digits or ._:@- and start with a letter or digit".to_owned(),
            value: text.to_owned(),
        })?);
        Ok(())
    }

    /// Sets whether responses may be stale; returns the previous setting.
    pub fn set_stale(&mut self, stale: bool) -> bool {
        std::mem::replace(&mut self.stale, stale)
    }

    /// Calls a method, `package.Service` and `Method`, and retries while the server is unavailable. All attempts carry
    /// one idempotency key, so that a change happens once (U-P9).
    pub async fn call(
        &mut self,
        service: &str,
        method: &str,
        request: Json,
    ) -> Result<DynamicMessage, CliError> {
        self.call_with(service, method, request, AnyFields::Printed).await
    }

    async fn call_with(
        &mut self,
        service: &str,
        method: &str,
        request: Json,
        any: AnyFields,
    ) -> Result<DynamicMessage, CliError> {
        if service != folder::ACCESS {
            self.check_format().await?;
        }
        let (method, message) = Self::request(service, method, request, any)?;
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let path = PathAndQuery::try_from(path).expect("names of services are valid in a path");
        let key = idempotency_key();
        let mut backoff = RETRY;
        self.may_have_applied = false;
        for attempt in 1.. {
            match self.attempt(&method, &path, message.clone(), &key).await {
                Err(error) if is_retryable(&error) && attempt < self.attempts => {
                    if attempt == 1 {
                        remark(&format!("{error}; trying again"));
                    }
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                outcome => return outcome,
            }
        }
        unreachable!("the attempts are counted from 1, and the last one returns")
    }

    /// Whether the latest [`Self::call`] may have taken effect although it failed.
    pub fn may_have_applied(&self) -> bool {
        self.may_have_applied
    }

    /// Calls a method that answers with a stream. Not retried: the caller has seen a part of it already.
    pub async fn watch(
        &mut self,
        service: &str,
        method: &str,
        request: Json,
    ) -> Result<AnswerStream, CliError> {
        let (method, message) = Self::request(service, method, request, AnyFields::Printed)?;
        let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
        let path = PathAndQuery::try_from(path).expect("names of services are valid in a path");
        let channel = self.checked_channel().await?;
        let mut grpc = Grpc::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
        grpc.ready().await.map_err(|error| self.unreachable(&error))?;
        let mut request = Request::new(message);
        request.metadata_mut().insert("authorization", self.token.clone());
        let codec = DynamicCodec { answer: method.output() };
        match grpc.server_streaming(request, path, codec).await {
            Ok(answers) => Ok(AnswerStream(answers.into_inner())),
            Err(status) => Err(self.failed(status)),
        }
    }

    /// Looks a method up and builds its request. The paths of an update mask are a list: the JSON form of masks, a
    /// comma-separated string, cannot hold the keys of maps.
    pub(super) fn request(
        service: &str,
        method: &str,
        mut request: Json,
        any: AnyFields,
    ) -> Result<(MethodDescriptor, DynamicMessage), CliError> {
        let unknown = || CliError::Answer(format!("unknown API method {service}/{method}"));
        let method = descriptors::method(service, method, any).ok_or_else(unknown)?;
        let paths = request.as_object_mut().and_then(|fields| fields.remove("update_mask"));
        let mut track = Track::new();
        let request = serde_path_to_error::Deserializer::new(request, &mut track);
        let mut message = DynamicMessage::deserialize(method.input(), request).map_err(|error| {
            CliError::Answer(format!("request of {}, at {}: {error}", method.full_name(), track.path()))
        })?;
        if let Some(Json::Array(paths)) = paths {
            let paths = paths.iter().filter_map(Json::as_str).map(|path| Value::String(path.to_owned()));
            let paths = Value::List(paths.collect());
            if let Value::Message(mask) = message.get_field_by_name_mut("update_mask").ok_or_else(unknown)? {
                mask.set_field_by_name("paths", paths);
            }
        }
        Ok((method, message))
    }

    async fn attempt(
        &mut self,
        method: &MethodDescriptor,
        path: &PathAndQuery,
        message: DynamicMessage,
        key: &MetadataValue<Ascii>,
    ) -> Result<DynamicMessage, CliError> {
        let channel = self.checked_channel().await?;
        let mut grpc = Grpc::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
        grpc.ready().await.map_err(|error| self.unreachable(&error))?;
        let mut request = Request::new(message);
        request.metadata_mut().insert("authorization", self.token.clone());
        request.metadata_mut().insert("idempotency-key", key.clone());
        request.metadata_mut().insert("extended-names", MetadataValue::from_static("true"));
        if let Some(id) = &self.resource_id {
            request.metadata_mut().insert("resource-id", id.clone());
        }
        if self.new_device_type.is_application() {
            request
                .metadata_mut()
                .insert("device-type", MetadataValue::from_static(self.new_device_type.as_str()));
        }
        if self.renames_child {
            request.metadata_mut().insert("discard", MetadataValue::from_static("true"));
        }
        if self.sends_generated_passwords {
            request.metadata_mut().insert("generated-password", MetadataValue::from_static("true"));
        }
        if self.stale {
            request.metadata_mut().insert("allow-stale", MetadataValue::from_static("true"));
        }
        let codec = DynamicCodec { answer: method.output() };
        match grpc.unary(request, path.clone(), codec).await {
            Ok(answer) => {
                if let Some(since) =
                    answer.metadata().get("stale-since").and_then(|since| since.to_str().ok())
                {
                    self.warn_stale(method, since);
                }
                Ok(answer.into_inner())
            }
            Err(status) => {
                self.may_have_applied |= !is_rejection(&status);
                Err(self.failed(status))
            }
        }
    }

    /// Warns once that the node is not serving and its data may be stale, except for cluster and node calls.
    fn warn_stale(&mut self, method: &MethodDescriptor, since: &str) {
        let is_about_nodes = matches!(method.parent_service().name(), "ClusterService" | "NodeService");
        if !is_about_nodes && std::mem::take(&mut self.warns_if_stale) {
            let since = seconds(since);
            note(&format!("note: this node has not served since {since} UTC; its data may be stale"));
        }
    }

    /// The connection, once it is known not to reach another cluster than the data directory's.
    async fn checked_channel(&mut self) -> Result<Channel, CliError> {
        let channel = match &self.channel {
            Some(channel) => channel.clone(),
            None => self.connect().await?,
        };
        if self.unchecked_data_dir.is_some() {
            Box::pin(self.check_data_dir()).await?;
        }
        Ok(channel)
    }

    async fn connect(&mut self) -> Result<Channel, CliError> {
        let mut backoff = RETRY;
        let channel = loop {
            let Some(tls) = self.tls.clone() else { break self.endpoint.connect().await };
            match self.endpoint.connect_with_connector(tls.clone().connector()).await {
                Err(error) if Obstacle::of(&error) != Obstacle::Other && tls.awaits_renewal() => {
                    tokio::time::sleep(backoff.next_delay()).await;
                }
                connected => break connected,
            }
        };
        let channel = channel.map_err(|error| self.unreachable(&error))?;
        self.channel = Some(channel.clone());
        Ok(channel)
    }

    /// Converts a gRPC status to an error, distinguishing transport failures from rejections by the server.
    pub fn failed(&self, status: Status) -> CliError {
        match (std::error::Error::source(&status), &self.missing_token_file) {
            (Some(source), _) => self.unreachable(source),
            (None, Some(path)) if status.code() == Code::Unauthenticated => {
                CliError::NoTokenFile(path.clone())
            }
            (None, _) if self.uses_login && status.code() == Code::Unauthenticated => CliError::LoginEnded,
            (None, _) => status.into(),
        }
    }

    fn unreachable(&self, error: &(dyn std::error::Error + 'static)) -> CliError {
        let obstacle = match Obstacle::of(error) {
            Obstacle::UnknownIssuer if self.has_authority => Obstacle::OtherIssuer,
            obstacle => obstacle,
        };
        let endpoint = self.address.clone();
        CliError::Unreachable { endpoint, obstacle, reason: innermost(error) }
    }
}

/// The responses of a streaming method.
pub struct AnswerStream(Streaming<DynamicMessage>);

impl AnswerStream {
    /// The next response; `None` when the server has ended the stream.
    pub async fn next(&mut self) -> Result<Option<DynamicMessage>, CliError> {
        Ok(self.0.message().await?)
    }
}

/// Whether the server has said that a call had no effect.
fn is_rejection(status: &Status) -> bool {
    let is_unsettled = matches!(
        status.code(),
        Code::Unavailable
            | Code::DeadlineExceeded
            | Code::Cancelled
            | Code::Unknown
            | Code::Internal
            | Code::DataLoss
    );
    !is_unsettled && std::error::Error::source(status).is_none()
}

/// Whether the error is transient, so that a retry may succeed.
pub(crate) fn is_retryable(error: &CliError) -> bool {
    match error {
        CliError::Refused { code, .. } => *code == Code::Unavailable,
        // Waiting does not fix a certificate.
        CliError::Unreachable { obstacle, .. } => *obstacle == Obstacle::Other,
        _ => false,
    }
}

fn idempotency_key() -> MetadataValue<Ascii> {
    let random: u128 = rand::rng().random();
    MetadataValue::try_from(format!("{random:032x}")).expect("hex digits are valid metadata")
}

/// Checks the syntax of an endpoint.
pub(crate) fn check_endpoint(address: &str) -> Result<(), CliError> {
    let (scheme, authority) = address.split_once("://").unwrap_or(("https", address));
    let uri = format!("http://{authority}").parse::<Uri>().ok();
    let has_valid_port =
        |uri: &Uri| uri.authority().is_some_and(|it| it.port_u16().is_some() || it.as_str() == it.host());
    match uri.filter(|uri| matches!(scheme, "http" | "https") && has_valid_port(uri)) {
        Some(_) => Ok(()),
        None => Err(CliError::Argument {
            flag: "--endpoint",
            rule: "must be HOST:PORT".to_owned(),
            value: address.to_owned(),
        }),
    }
}

fn endpoint(
    arguments: &ClientArguments,
    address: &str,
) -> Result<(Endpoint, Option<TlsConnection>), CliError> {
    let argument_error =
        |rule: String| CliError::Argument { flag: "--endpoint", rule, value: address.to_owned() };
    let (scheme, authority) = address.split_once("://").unwrap_or(("https", address));
    // Our connector handles TLS, so tonic gets an `http` URI. The origin still sends the real scheme to the server.
    let endpoint = Endpoint::from_shared(format!("http://{authority}"))
        .map_err(|error| argument_error(format!("must be HOST:PORT: {error}")))?
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(CALL_TIMEOUT)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    if scheme == "http" {
        return Ok((endpoint, None));
    }
    let origin = format!("https://{authority}").parse();
    let origin = origin.map_err(|error| argument_error(format!("must be HOST:PORT: {error}")))?;
    let ports = if address.contains("://") { tls::PORTS_OF_URL } else { tls::PORTS };
    let tls = TlsConnection::new(ServerTrust::load(arguments)?, arguments.tls_name(), ports)?;
    Ok((endpoint.origin(origin), Some(tls)))
}

/// Finds the data directory: `--data-dir`, or without `--token-file`, the default of `serve` and then the local
/// service's. The service's is skipped with `--endpoint`, so that its token never goes to another machine. A context
/// uses only its own directory.
fn data_dir(arguments: &ClientArguments) -> Option<PathBuf> {
    let known = || {
        let service = arguments.endpoint.is_none().then_some(SERVICE_DATA_DIR);
        let directories = [Some(DEFAULT_DATA_DIR), service].into_iter().flatten().map(PathBuf::from);
        let mut directories = directories.filter(|directory| directory.join("admin.token").is_file());
        let is_searched = arguments.token_file.is_none() && arguments.active_context.is_none();
        is_searched.then(|| directories.next()).flatten()
    };
    arguments.data_dir.clone().or_else(known)
}

/// Whether a command without connection settings finds the token or the CA of a node on this machine.
pub(crate) fn finds_local_node(arguments: &ClientArguments) -> bool {
    TrustedFiles::find(arguments).ca_file.is_some()
}

/// The CA and token files that a client needs and that do not exist, for example because the node is still starting.
/// Without a `client`, the result may include files that a saved login makes unnecessary.
pub(crate) fn missing_files(arguments: &ClientArguments, client: Option<&Client>) -> Vec<PathBuf> {
    if let Some(client) = client {
        return client.missing_token_file.iter().cloned().collect();
    }
    let in_data_dir = || data_dir(arguments).unwrap_or_else(|| DEFAULT_DATA_DIR.into()).join("admin.token");
    let needs_token = arguments.active_context.is_none() || arguments.selects_token();
    let token = needs_token.then(|| arguments.token_file.clone().unwrap_or_else(in_data_dir));
    let needed = TrustedFiles::find(arguments).ca_file.into_iter().chain(token);
    needed.filter(|path| matches!(path.try_exists(), Ok(false))).collect()
}

/// The path of `admin.token`, if the token should come from a node's data directory but the file is missing.
fn missing_token_file(arguments: &ClientArguments) -> Option<PathBuf> {
    let directory = arguments.data_dir.as_ref().filter(|_| arguments.token_file.is_none())?;
    let path = directory.join("admin.token");
    let is_of_node = directory.join(STORAGE_DIRECTORY).is_dir();
    (is_of_node && matches!(path.try_exists(), Ok(false))).then_some(path)
}

fn token(arguments: &ClientArguments) -> Result<MetadataValue<Ascii>, CliError> {
    let in_data_dir = || data_dir(arguments).map(|directory| directory.join("admin.token"));
    let path = arguments.token_file.clone().or_else(in_data_dir).ok_or(CliError::NoToken)?;
    read_token(&path)
}

fn read_token(path: &Path) -> Result<MetadataValue<Ascii>, CliError> {
    let text = file::text(path).map_err(CliError::reading(path))?;
    let header = Zeroizing::new(format!("Bearer {}", text.trim()));
    let invalid = || CliError::Argument {
        flag: "--token-file",
        rule: "must name a file with one token of printable ASCII characters".to_owned(),
        value: path.display().to_string(),
    };
    let mut value = MetadataValue::try_from(header.as_str()).map_err(|_| invalid())?;
    if text.trim().is_empty() {
        return Err(invalid());
    }
    value.set_sensitive(true);
    Ok(value)
}
