//! Why a login fails. Unauthenticated callers see these messages, so none contains a code, token or secret.

use smol_str::SmolStr;
use tonic::{Code, Status};

use crate::api::error::{ApiError, with_reason};

/// Why a login fails.
#[derive(Debug, thiserror::Error)]
pub enum SsoError {
    /// No issuer has `sso`.
    #[error("single sign-on is not configured: an administrator must add an issuer with `sso`")]
    NotConfigured,
    /// The caller must choose one of these issuers.
    #[error("issuer must be one of: {0}")]
    ChooseIssuer(String),
    /// The issuer lacks the named setting or endpoint.
    #[error("this login method is not available: the issuer has no {0}")]
    Unsupported(&'static str),
    /// A rate or concurrency limit is reached.
    #[error("too many login requests; try again in a few seconds")]
    Throttled,
    /// The flow is damaged, or comes from another cluster or method.
    #[error("the login flow is not valid; start the login again")]
    InvalidFlow,
    /// The person took too long.
    #[error("the login was not completed in time; start it again")]
    FlowExpired,
    /// The issuer was changed or removed.
    #[error("the issuer's settings changed during the login; start it again")]
    IssuerChanged,
    /// The named parameter or claim belongs to another login.
    #[error("`{0}` does not match the login that was started")]
    Mismatch(&'static str),
    /// The issuer responded with an OAuth error.
    #[error("the issuer refused the login: {code}{detail}")]
    Refused {
        /// Such as `invalid_grant`.
        code: String,
        /// The description in parentheses after a space, or nothing.
        detail: String,
    },
    /// The issuer cannot be reached, or its response is unusable.
    #[error("the issuer is unavailable: {0}")]
    Unavailable(String),
    /// The ID token fails a check.
    #[error("the ID token is not valid: {0}")]
    IdToken(String),
    /// The person is authenticated, but has no role.
    #[error("{name} has no role: no entry of sso.roles matches the claims ({hint})")]
    NoRole {
        /// The person's display name.
        name: SmolStr,
        /// The received values of the required claims.
        hint: String,
    },
    /// The request is invalid, or the login cannot be stored.
    #[error(transparent)]
    Api(#[from] ApiError),
}

impl SsoError {
    /// The gRPC status code.
    pub fn code(&self) -> Code {
        match self {
            Self::NotConfigured | Self::Unsupported(_) => Code::FailedPrecondition,
            Self::ChooseIssuer(_) => Code::InvalidArgument,
            Self::Throttled => Code::ResourceExhausted,
            Self::InvalidFlow
            | Self::FlowExpired
            | Self::IssuerChanged
            | Self::Mismatch(_)
            | Self::Refused { .. }
            | Self::IdToken(_) => Code::Unauthenticated,
            Self::Unavailable(_) => Code::Unavailable,
            Self::NoRole { .. } => Code::PermissionDenied,
            Self::Api(error) => error.code(),
        }
    }
}

impl From<SsoError> for Status {
    fn from(error: SsoError) -> Self {
        match error {
            SsoError::Api(error) => error.into(),
            SsoError::Throttled => with_reason(error.code(), &error.to_string(), "LOGIN_THROTTLED"),
            _ => with_reason(error.code(), &error.to_string(), "LOGIN_FAILED"),
        }
    }
}
