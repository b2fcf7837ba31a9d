//! Maps domain errors to gRPC status codes (U-D9). A rejected change fails the call itself, and never produces a failed
//! operation (U-P2).

use prost::Message;
use prost_types::Any;
use rookery_egress::error::SettingsError;
use rookery_engine::domain::catalog::{PageError, Rejection, Resource};
use rookery_engine::domain::rollout::family::RollbackError;
use rookery_engine::store::{MembershipError, StoreError};
use rookery_engine::verify::pool::PoolError;
use rookery_outputs::OutputError;
use rookery_proto::google::rpc as pb;
use tonic::{Code, Status};

use super::packed::any;
use super::publish::PublishError;
use super::validate::FieldViolation;

/// The domain of every `ErrorInfo`.
const DOMAIN: &str = "rookery";

/// Why a call fails.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// The request has invalid fields.
    #[error("{}", join(.0))]
    Invalid(Vec<FieldViolation>),
    /// The catalog refuses the change, or has no such resource.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The message is not accepted.
    #[error(transparent)]
    Publish(#[from] PublishError),
    /// The operation is complete and cannot be canceled (U-P8).
    #[error("operation {id:?} is already done")]
    OperationDone {
        /// The operation's ID.
        id: String,
    },
    /// A fleet file would move a registry or broker to another folder.
    #[error(
        "{resource} {id:?} is in folder {folder:?} and cannot move: set `folder: {folder}`, or use another ID"
    )]
    OtherFolder {
        /// The resource type.
        resource: Resource,
        /// The resource's ID.
        id: String,
        /// The resource's current folder.
        folder: String,
    },
    /// A twin's stored config is not a JSON object, so it cannot be patched.
    #[error("the stored config is not a JSON object: replace it instead of merging")]
    NoDocument,
    /// A lower session expiry or queue limit has this effect, and the caller has not allowed it.
    #[error("the lower expiry or limit {0}; to allow that, use --discard (`discard` in the API)")]
    Discards(String),
    /// A gateway's child would get this name, and the caller has not allowed that.
    #[error(
        "the device reports through a gateway, and its reports will stop unless the gateway identifies it as {0:?}; \
         to rename it anyway, add --discard (the header `Discard: true` in the API)"
    )]
    RenamesChild(String),
    /// The caller lacks the required role.
    #[error("{0}")]
    Denied(String),
    /// A fleet file has resources that belong to no folder.
    #[error("{0} need the role administrator for all folders")]
    NeedsGlobalAdmin(&'static str),
    /// The caller's token was revoked during the call.
    #[error("the token was revoked or has expired")]
    Revoked,
    /// The node has not joined or bootstrapped a cluster yet, for this reason.
    #[error("this node is waiting for its cluster: {0}")]
    NoCluster(String),
    /// A change of the cluster's members is refused, or not possible now.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// An output-specific error.
    #[error(transparent)]
    Output(OutputError),
    /// The new password cannot be hashed now.
    #[error(transparent)]
    Passwords(#[from] PoolError),
    /// The change is refused, or cannot be committed now.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<FieldViolation> for ApiError {
    fn from(violation: FieldViolation) -> Self {
        Self::Invalid(vec![violation])
    }
}

impl From<Vec<FieldViolation>> for ApiError {
    fn from(violations: Vec<FieldViolation>) -> Self {
        Self::Invalid(violations)
    }
}

impl From<OutputError> for ApiError {
    fn from(error: OutputError) -> Self {
        match error {
            OutputError::Invalid(invalid) => FieldViolation::new(invalid.key, invalid.rule).into(),
            OutputError::Store(error) => Self::Store(error),
            error => Self::Output(error),
        }
    }
}

impl From<SettingsError> for ApiError {
    fn from(error: SettingsError) -> Self {
        OutputError::from(error).into()
    }
}

impl From<PageError> for ApiError {
    fn from(error: PageError) -> Self {
        let field = match error {
            PageError::BadSize { .. } => "page_size",
            PageError::BadToken => "page_token",
        };
        FieldViolation::new(field, error).into()
    }
}

impl ApiError {
    /// The status code of the error.
    pub fn code(&self) -> Code {
        match self {
            Self::Invalid(_) => Code::InvalidArgument,
            Self::Rejected(rejection) => code_of_rejection(rejection),
            Self::Publish(error) => code_of_publish_error(error),
            Self::OperationDone { .. } | Self::NoDocument | Self::Discards(_) | Self::RenamesChild(_) => {
                Code::FailedPrecondition
            }
            Self::OtherFolder { .. } => Code::AlreadyExists,
            Self::Denied(_) | Self::NeedsGlobalAdmin(_) => Code::PermissionDenied,
            Self::Revoked => Code::Unauthenticated,
            Self::Membership(MembershipError::Refused { .. }) => Code::FailedPrecondition,
            Self::Membership(MembershipError::Unavailable { .. }) | Self::NoCluster(_) => Code::Unavailable,
            Self::Passwords(PoolError::Busy { .. }) => Code::ResourceExhausted,
            Self::Passwords(PoolError::Closing) => Code::Unavailable,
            Self::Store(error) => code_of_store_error(error),
            Self::Output(OutputError::Denied(_)) => Code::PermissionDenied,
            Self::Output(
                OutputError::HoldsMessages { .. }
                | OutputError::HoldsAlarms { .. }
                | OutputError::NotRetryable { .. },
            ) => Code::FailedPrecondition,
            Self::Output(_) => Code::Unavailable,
        }
    }
}

fn code_of_rejection(rejection: &Rejection) -> Code {
    match rejection {
        Rejection::NotFound { .. } => Code::NotFound,
        Rejection::IdTaken { .. }
        | Rejection::NameTaken { .. }
        | Rejection::SettingTaken { .. }
        | Rejection::CertificateTaken { .. }
        | Rejection::AliasConflict { .. }
        | Rejection::AliasHidesRule { .. }
        | Rejection::RuleHidden { .. }
        | Rejection::AuthorityNameTaken { .. }
        | Rejection::AuthorityTaken { .. }
        | Rejection::RolloutExists { .. }
        | Rejection::IdempotencyKeyReused { .. }
        | Rejection::TokenTaken => Code::AlreadyExists,
        Rejection::InvalidAlias(_)
        | Rejection::TooManyAliases { .. }
        | Rejection::InvalidLabels(_)
        | Rejection::DisconnectNeedsRejection
        | Rejection::NotPermanent { .. } => Code::InvalidArgument,
        Rejection::TooMany { .. } => Code::ResourceExhausted,
        Rejection::RegistryNotEmpty { .. }
        | Rejection::ExportExists { .. }
        | Rejection::HasOutput { .. }
        | Rejection::RuleNeedsStrictTopics { .. }
        | Rejection::IsApplication { .. }
        | Rejection::OtherType { .. }
        | Rejection::UsedByIdentitySource { .. }
        | Rejection::LastAdministrator { .. }
        | Rejection::NotAdmitted(_)
        | Rejection::NotWaiting { .. }
        | Rejection::RolloutArchived { .. }
        | Rejection::RolloutFinished { .. }
        | Rejection::FailuresNotAccepted { .. }
        | Rejection::WaveNotAwaited { .. }
        | Rejection::WaveNotApproved { .. }
        | Rejection::RolloutRestored { .. }
        | Rejection::Rollback(_)
        | Rejection::ProvisioningError(_)
        | Rejection::SessionOver { .. } => Code::FailedPrecondition,
        Rejection::AuthorityDenied { .. } => Code::PermissionDenied,
        Rejection::OldRevision { .. }
        | Rejection::OtherVersion { .. }
        | Rejection::ChangedConcurrently { .. } => Code::Aborted,
        Rejection::EpochOver { .. } | Rejection::PartMissing | Rejection::SpoolFull => Code::Unavailable,
    }
}

fn code_of_publish_error(error: &PublishError) -> Code {
    match error {
        PublishError::InvalidTopic { .. }
        | PublishError::TooLarge { .. }
        | PublishError::PropertiesTooLarge { .. } => Code::InvalidArgument,
        PublishError::NotAllowed { .. } => Code::PermissionDenied,
        PublishError::RegistryDisabled { .. }
        | PublishError::OldFormat(_)
        | PublishError::DeviceDisabled { .. } => Code::FailedPrecondition,
        PublishError::NotFound { .. } => Code::NotFound,
        PublishError::StorageFull { .. } | PublishError::Overloaded | PublishError::MailboxFull(_) => {
            Code::ResourceExhausted
        }
        PublishError::Unavailable => Code::Unavailable,
    }
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        let (code, message) = (error.code(), shortened(&error.to_string()));
        match error {
            ApiError::Invalid(violations) => with_detail(code, message, bad_request(violations)),
            ApiError::Publish(PublishError::NotAllowed { .. }) => topic_not_allowed(message),
            ApiError::Discards(_) | ApiError::RenamesChild(_) => {
                with_detail(code, message, error_info("DISCARDS_MESSAGES"))
            }
            ApiError::Rejected(Rejection::Rollback(RollbackError::NoPreviousValues(_)))
            | ApiError::Store(StoreError::Rejected(Rejection::Rollback(RollbackError::NoPreviousValues(
                _,
            )))) => with_detail(code, message, error_info("NO_PREVIOUS_VALUES")),
            ApiError::NoCluster(_) => with_detail(code, message, error_info("NO_CLUSTER")),
            _ => Self::new(code, message),
        }
    }
}

/// PERMISSION_DENIED because the entity may not use the topic, regardless of the caller's role.
pub fn topic_not_allowed(message: String) -> Status {
    with_detail(Code::PermissionDenied, message, error_info("TOPIC_NOT_ALLOWED"))
}

/// A status with a machine-readable `reason`.
pub fn with_reason(code: Code, message: &str, reason: &str) -> Status {
    with_detail(code, shortened(message), error_info(reason))
}

/// A status with a machine-readable `reason`, and details about it.
pub fn with_metadata(code: Code, message: &str, reason: &str, metadata: &[(&str, &str)]) -> Status {
    let metadata = metadata.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
    let info = pb::ErrorInfo { reason: reason.to_owned(), domain: DOMAIN.to_owned(), metadata };
    with_detail(code, shortened(message), any(&info))
}

fn with_detail(code: Code, message: String, detail: Any) -> Status {
    let body = pb::Status { code: code.into(), message: message.clone(), details: vec![detail] };
    Status::with_details(code, message, body.encode_to_vec().into())
}

fn error_info(reason: &str) -> Any {
    any(&pb::ErrorInfo { reason: reason.to_owned(), domain: DOMAIN.to_owned(), ..pb::ErrorInfo::default() })
}

fn bad_request(violations: Vec<FieldViolation>) -> Any {
    let violations = violations.into_iter().map(|violation| pb::bad_request::FieldViolation {
        field: violation.field,
        description: shortened(&violation.rule),
        reason: if violation.is_pattern_mismatch { "PATTERN_MISMATCH" } else { "" }.to_owned(),
    });
    any(&pb::BadRequest { field_violations: violations.collect() })
}

/// Maximum length of an error message, in bytes. The message is sent in a header, where percent-encoding expands it.
const MESSAGE_BYTES_MAX: usize = 1400;

fn shortened(message: &str) -> String {
    if message.len() <= MESSAGE_BYTES_MAX {
        return message.to_owned();
    }
    format!("{}...", &message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)])
}

fn join(violations: &[FieldViolation]) -> String {
    let texts: Vec<_> = violations.iter().map(FieldViolation::to_string).collect();
    texts.join("; ")
}

fn code_of_store_error(error: &StoreError) -> Code {
    match error {
        StoreError::Rejected(rejection) => code_of_rejection(rejection),
        StoreError::Overloaded { .. } | StoreError::StorageFull { .. } => Code::ResourceExhausted,
        StoreError::TooLarge { .. } => Code::InvalidArgument,
        StoreError::OldFormat { .. } => Code::FailedPrecondition,
        StoreError::NoLeader { .. }
        | StoreError::Unavailable { .. }
        | StoreError::NotCurrent(_)
        | StoreError::Closing => Code::Unavailable,
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::catalog::Limit;
    use rookery_engine::domain::id::RegistryId;

    use super::*;

    #[test]
    fn domain_errors_have_the_chosen_codes() {
        // U-D9 and U-P6.
        let id = RegistryId::new("are0");
        let cases: [(ApiError, Code); 8] = [
            (FieldViolation::new("name", "must not be empty").into(), Code::InvalidArgument),
            (Rejection::NotFound { resource: Resource::Device, id: "x".into() }.into(), Code::NotFound),
            (
                Rejection::NameTaken { resource: Resource::Device, name: "n".into(), id: "x".into() }.into(),
                Code::AlreadyExists,
            ),
            (Rejection::RegistryNotEmpty { id: id.clone(), devices: 1 }.into(), Code::FailedPrecondition),
            (Rejection::ExportExists { registry: id }.into(), Code::FailedPrecondition),
            (Rejection::TooMany { limit: Limit::Devices, max: 1 }.into(), Code::ResourceExhausted),
            (PublishError::NotAllowed { topic: "t".into() }.into(), Code::PermissionDenied),
            (PublishError::RegistryDisabled { registry_id: "r".into() }.into(), Code::FailedPrecondition),
        ];
        for (error, code) in cases {
            assert_eq!(error.code(), code, "{error}");
        }
    }

    #[test]
    fn violations_appear_in_the_message_and_the_details() {
        let status = Status::from(ApiError::Invalid(vec![
            FieldViolation::new("name", "must match x"),
            FieldViolation::new("labels", "must have at most 64 entries (got 65)"),
        ]));
        assert_eq!(status.message(), "name: must match x; labels: must have at most 64 entries (got 65)");
        let body = pb::Status::decode(status.details()).expect("details are a google.rpc.Status");
        assert_eq!((body.code, body.message.as_str()), (3, status.message()));
        let bad_request = pb::BadRequest::decode(body.details[0].value.as_slice()).expect("a BadRequest");
        assert_eq!(bad_request.field_violations[1].field, "labels");
        assert_eq!(body.details[0].type_url, "type.googleapis.com/google.rpc.BadRequest");
    }

    #[test]
    fn long_error_messages_are_truncated() {
        let topic = "ы".repeat(1024);
        let status = Status::from(ApiError::from(PublishError::NotAllowed { topic }));
        assert!(status.message().len() <= MESSAGE_BYTES_MAX + 3, "{}", status.message().len());
    }
}
