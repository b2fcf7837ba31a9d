//! Errors of a command, worded for the user: what happened, and what to do next.

use std::io;
use std::path::{Path, PathBuf};

use prost::Message as _;
use rookery_engine::domain::plain_text;
use rookery_proto::google::rpc as pb;
use rustls::CertificateError;
use thiserror::Error;
use tonic::{Code, Status};

/// Why a command failed.
#[derive(Debug, Error)]
pub enum CliError {
    /// A file could not be used.
    #[error("cannot {action} {}: {error}", path.display())]
    File {
        /// The verb for the message, such as `read` or `use`.
        action: &'static str,
        path: PathBuf,
        error: io::Error,
    },
    /// Standard input, output or the terminal failed.
    #[error("cannot use {stream}: {error}")]
    Stream { stream: &'static str, error: io::Error },
    /// A command-line value is invalid.
    #[error("{flag} {rule} (got {value:?})")]
    Argument {
        flag: &'static str,
        /// The violated requirement, such as `must be HOST:PORT`.
        rule: String,
        /// The value, if it is not secret.
        value: String,
    },
    /// A password breaks the policy or was not given.
    #[error("password {0}")]
    Password(String),
    /// An update that changes nothing.
    #[error("nothing to change: specify at least one of {0}")]
    NothingToChange(&'static str),
    /// No token was given.
    #[error("no access token was provided")]
    NoToken,
    /// The node's data directory has no `admin.token`.
    #[error("no access token was provided, and there is no {}", .0.display())]
    NoTokenFile(PathBuf),
    /// The server does not accept the saved login.
    #[error("your login has expired or was revoked (UNAUTHENTICATED)")]
    LoginEnded,
    /// There is no CA with which to verify the server.
    #[error("no CA was provided, and the system trust store is empty")]
    NoAuthority,
    /// The API could not be reached.
    #[error("cannot reach the server at {endpoint}: {reason}")]
    Unreachable {
        endpoint: String,
        /// The category of the failure, which selects the hint.
        obstacle: Obstacle,
        /// The innermost reason.
        reason: String,
    },
    /// The server refused the call.
    #[error("{message} ({})", code_name(*.code))]
    Refused {
        code: Code,
        message: String,
        /// The request fields that failed validation.
        fields: Vec<String>,
        /// The machine-readable `ErrorInfo` reason; empty if the server sent none.
        reason: String,
    },
    /// No resource of this name.
    #[error("no {kind} has the ID or name {name:?}{}", elsewhere(.other_folders))]
    NotFound {
        /// `registry`, `device` or `broker`.
        kind: &'static str,
        name: String,
        /// The readable folders outside the command's scope in which the name exists.
        other_folders: Vec<String>,
    },
    /// A name or ID could refer to resources in different folders.
    #[error("{name:?} is the name or ID of a {kind} in each of the {}", folder_list(.folders))]
    SeveralFolders { kind: &'static str, name: String, folders: Vec<String> },
    /// A change would leave the selected folder.
    #[error("{subject} is in folder {folder:?}, outside the selected folder {selected:?}")]
    OutsideFolder { subject: String, folder: String, selected: String },
    /// The server belongs to another cluster than the data directory.
    #[error("the data directory {} does not belong to the {cluster}; nothing was changed", directory.display())]
    OtherCluster { directory: PathBuf, cluster: String },
    /// Several resources of this name.
    #[error("{} {kind}s have the name {name:?}: {}", ids.len(), ids.join(", "))]
    Ambiguous {
        /// `device` or `broker`.
        kind: &'static str,
        name: String,
        ids: Vec<String>,
    },
    /// The server answered in an unexpected way.
    #[error("unexpected response from the server: {0}")]
    Answer(String),
    /// The requested action did not happen.
    #[error("{0}")]
    NotDone(String),
    /// The built-in MQTT client failed.
    #[error("{0}")]
    Mqtt(String),
    /// A call to a device did not succeed.
    #[error("{1}")]
    Call(CallFailure, String),
}

/// How a call to a device has failed. Each value is the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallFailure {
    NotSent = 4,
    /// The device may have executed the call.
    Unknown = 5,
    /// The device reported a failure, or its reply is incomplete.
    Failed = 6,
}

impl CliError {
    /// The exit code of a command that ends with this error.
    pub fn exit_code(&self) -> u8 {
        if let Self::Call(failure, _) = self { *failure as u8 } else { 1 }
    }

    /// For `map_err` on reading a file.
    pub fn reading(path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |error| Self::File { action: "read", path, error }
    }

    /// For `map_err` on writing results.
    pub fn output(error: io::Error) -> Self {
        Self::Stream { stream: "standard output", error }
    }

    /// Advice on how to fix the error, if there is any.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::NoToken => Some(
                "set --token-file or ROOKERY_TOKEN_FILE; on the server's machine, --data-dir DIR finds both \
                 admin.token and pki/ca.pem; with single sign-on, run rookery login",
            ),
            Self::NoTokenFile(_) => Some(
                "pass the admin.token of another node, or the file in security.admin_token_file, as --token-file or \
                 ROOKERY_TOKEN_FILE. If no token is left, write a new one to a file, set security.admin_token_file to \
                 its path, and restart the node",
            ),
            Self::LoginEnded => Some("run rookery login"),
            Self::NoAuthority => Some("set --ca-file <data-dir>/pki/ca.pem or ROOKERY_CA_FILE"),
            Self::Unreachable { obstacle: Obstacle::UnknownIssuer, .. } => Some(
                "the server's certificate is not signed by a known CA: set --ca-file <data-dir>/pki/ca.pem or \
                 ROOKERY_CA_FILE",
            ),
            Self::Unreachable { obstacle: Obstacle::OtherIssuer, .. } => Some(
                "the server's certificate was not signed by the CA in --ca-file or in pki/ca.pem of --data-dir: \
                 use this server's CA",
            ),
            Self::Unreachable { obstacle: Obstacle::OtherName, .. } => Some(
                "the server's certificate does not cover this host: use a name or address that it covers",
            ),
            Self::Unreachable { obstacle: Obstacle::Certificate, .. } => Some(
                "check the server's certificate and this machine's clock. If the certificate is X.509 version 1 or \
                 has no subjectAltName, set --ca-file or ROOKERY_CA_FILE to a copy of the certificate itself",
            ),
            Self::Unreachable { .. } => Some(
                "is the server running (rookery serve), and is this its --api address? Set it with --endpoint or \
                 ROOKERY_ENDPOINT",
            ),
            // A higher role would not help: topic permissions do not depend on the token.
            Self::Refused { reason, .. } if reason == "TOPIC_NOT_ALLOWED" => None,
            Self::Refused { reason, .. } if reason == "NO_CLUSTER" => Some(
                "start the other nodes in --join with the same join secret, and check that they can reach each \
                 other's --peer address",
            ),
            Self::Refused { reason, code, .. } if reason == "LOGIN_FAILED" => {
                (*code == Code::InvalidArgument).then_some("choose one with --issuer")
            }
            Self::Refused { code, .. } => hint_for(*code),
            Self::NotFound { other_folders, .. } if other_folders.is_empty() => {
                Some("the list commands show the names and IDs that your token may read; try --all-folders")
            }
            Self::NotFound { .. } => Some(
                "select the folder with --folder-id or ROOKERY_FOLDER_ID; `registry get`, `device get` and \
                 `broker get` also accept --all-folders",
            ),
            Self::SeveralFolders { .. } => Some("select the folder with --folder-id or ROOKERY_FOLDER_ID"),
            Self::OutsideFolder { .. } => Some(
                "if you intend this change, select its folder with --folder-id, or pass --strict-folder=false",
            ),
            Self::OtherCluster { .. } => Some(
                "to reach the directory's node, set --endpoint to its address, and unset ROOKERY_TOKEN_FILE and \
                 ROOKERY_CA_FILE; to reach this cluster, omit --data-dir and unset ROOKERY_DATA_DIR",
            ),
            Self::Call(CallFailure::NotSent, _) => Some(
                "`rookery device why` shows the device's connections; `rookery command send` stores a command until \
                 the device can receive it",
            ),
            Self::Ambiguous { .. } => Some("use the ID"),
            Self::Password(_) => Some("use --generate-password to get a strong password"),
            Self::File { action: "read", path, error }
                if path.is_relative() && error.kind() == io::ErrorKind::NotFound =>
            {
                Some(
                    "the path is relative to the current directory; use an absolute path for --data-dir or \
                     ROOKERY_DATA_DIR",
                )
            }
            _ => None,
        }
    }
}

fn elsewhere(folders: &[String]) -> String {
    match folders {
        [] => String::new(),
        _ => format!(" in the selected folder; the name exists in {}", folder_list(folders)),
    }
}

/// Formats folder IDs for a message: `folder "a"`, or `folders "a", "b"`.
pub fn folder_list(folders: &[String]) -> String {
    const SHOWN_MAX: usize = 10;
    let shown = folders.iter().take(SHOWN_MAX).map(|id| format!("{id:?}")).collect::<Vec<_>>().join(", ");
    match folders.len() {
        1 => format!("folder {shown}"),
        count if count > SHOWN_MAX => format!("folders {shown} and {} more", count - SHOWN_MAX),
        _ => format!("folders {shown}"),
    }
}

/// Why a connection failed. Each variant has its own hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// The server's certificate is signed by an unknown CA.
    UnknownIssuer,
    /// The certificate is signed by a CA other than the one in the given file.
    OtherIssuer,
    /// The server's certificate is for other names.
    OtherName,
    /// Something else is wrong with the server's certificate.
    Certificate,
    /// Anything else; it may be temporary.
    Other,
}

impl Obstacle {
    /// Classifies an error by the TLS error in its source chain, if any.
    pub fn of(error: &(dyn std::error::Error + 'static)) -> Self {
        let mut cause = Some(error);
        while let Some(error) = cause {
            match error.downcast_ref::<rustls::Error>() {
                Some(rustls::Error::InvalidCertificate(reason)) => return Self::of_certificate(reason),
                Some(rustls::Error::NoCertificatesPresented) => return Self::Certificate,
                Some(_) => return Self::Other,
                None => {}
            }
            // `io::Error::source` skips the wrapped error, so unwrap it explicitly.
            let wrapped = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
            cause = match wrapped {
                Some(wrapped) => Some(wrapped),
                None => error.source(),
            };
        }
        Self::Other
    }

    fn of_certificate(reason: &CertificateError) -> Self {
        match reason {
            CertificateError::UnknownIssuer => Self::UnknownIssuer,
            // Without a subjectAltName, no other host name would match either.
            CertificateError::NotValidForNameContext { presented, .. } if presented.is_empty() => {
                Self::Certificate
            }
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
                Self::OtherName
            }
            _ => Self::Certificate,
        }
    }
}

/// Displays an error, followed by its hint on a second line.
#[derive(Debug, Error)]
#[error("{error}{}", self.hint().map(|hint| format!("\nhint: {hint}")).unwrap_or_default())]
pub struct Failure {
    pub error: CliError,
    /// The name of the context that the command has used.
    pub context: Option<String>,
}

impl Failure {
    /// The usual hints about connections recommend flags, which conflict with a context.
    fn hint(&self) -> Option<String> {
        match (&self.context, &self.error) {
            (Some(name), CliError::NoToken | CliError::LoginEnded) => Some(format!(
                "run `rookery login --context {name}`, or delete the context and add it with --token-file"
            )),
            (
                Some(name),
                CliError::Unreachable { .. }
                | CliError::NoAuthority
                | CliError::Refused { code: Code::Unauthenticated, .. },
            ) => Some(format!(
                "check that the server is running, and that the endpoint, CA and token in `rookery context show {name}` \
                 belong to its cluster"
            )),
            _ => self.error.hint().map(str::to_owned),
        }
    }
}

impl From<CliError> for Failure {
    fn from(error: CliError) -> Self {
        Self { error, context: None }
    }
}

fn hint_for(code: Code) -> Option<&'static str> {
    match code {
        Code::Unauthenticated => {
            Some("the token is not valid on this server: check --token-file and --endpoint")
        }
        Code::PermissionDenied => Some(
            "check --folder-id, or ask an administrator for a token with a higher role; for one folder: rookery \
             token create --grant FOLDER=ROLE",
        ),
        Code::Unimplemented => Some("the server may run an older release than this CLI"),
        Code::Unavailable => Some(
            "the server is temporarily unavailable; try again, raise --retry, or use --stale to read \
                 possibly outdated data",
        ),
        _ => None,
    }
}

impl From<Status> for CliError {
    fn from(status: Status) -> Self {
        let message = match status.message() {
            "" => status.code().description().to_owned(),
            // Escape control characters: the message may quote text supplied by a device.
            message => plain_text::one_line(message).into_owned(),
        };
        let violations = details::<pb::BadRequest>(&status).flat_map(|request| request.field_violations);
        let fields = violations.map(|violation| violation.field).collect();
        let reason = details::<pb::ErrorInfo>(&status).next().map(|info| info.reason).unwrap_or_default();
        Self::Refused { code: status.code(), message, fields, reason }
    }
}

/// Decodes the details of type `T` from a gRPC status.
fn details<T: prost::Name + Default>(status: &Status) -> impl Iterator<Item = T> {
    let details = pb::Status::decode(status.details()).map(|status| status.details).unwrap_or_default();
    details.into_iter().filter_map(|detail| detail.to_msg().ok())
}

/// The name of a status code as the API documents it.
pub fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

/// The root cause of an error, which is usually the most informative.
pub fn innermost(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// For `map_err` on any other file operation.
pub fn using(path: &Path) -> impl FnOnce(io::Error) -> CliError + use<> {
    let path = path.to_owned();
    move |error| CliError::File { action: "use", path, error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_higher_role_is_advised_unless_the_topic_is_refused() {
        let refused = |message: &str, reason: &str| {
            let (message, reason) = (message.to_owned(), reason.to_owned());
            CliError::Refused { code: Code::PermissionDenied, message, fields: Vec::new(), reason }.hint()
        };
        assert!(refused("not for this token", "").is_some_and(|hint| hint.contains("higher role")));
        assert_eq!(refused("topic: may not publish to role/1", "TOPIC_NOT_ALLOWED"), None);
    }

    #[test]
    fn the_cause_is_found_however_deep_it_is() {
        let wrapped = |reason| io::Error::other(io::Error::other(rustls::Error::InvalidCertificate(reason)));
        assert_eq!(Obstacle::of(&wrapped(CertificateError::UnknownIssuer)), Obstacle::UnknownIssuer);
        assert_eq!(Obstacle::of(&wrapped(CertificateError::NotValidForName)), Obstacle::OtherName);
        assert_eq!(Obstacle::of(&wrapped(CertificateError::Expired)), Obstacle::Certificate);
        assert_eq!(Obstacle::of(&io::Error::other("UnknownIssuer, a certificate")), Obstacle::Other);
    }
}
