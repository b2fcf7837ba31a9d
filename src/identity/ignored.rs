//! Fields of responses and tokens with which EMQX changes a client's access. Rookery ignores them, and says so.

use rookery_engine::domain::claims::Claims;
use serde_json::Value as Json;

/// A field that is present, but has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum IgnoredField {
    Acl,
    ExpireAt,
    Superuser,
}

impl IgnoredField {
    /// The ignored fields in the body of an authentication service's response.
    pub fn in_response(body: &[u8]) -> Vec<Self> {
        let body: Json = serde_json::from_slice(body).unwrap_or_default();
        let fields = [("acl", Self::Acl), ("expire_at", Self::ExpireAt), ("is_superuser", Self::Superuser)];
        fields.into_iter().filter(|(name, _)| is_set(&body[name])).map(|(_, field)| field).collect()
    }

    pub fn in_token(claims: &Claims) -> Option<Self> {
        claims.0.get("acl").is_some_and(is_set).then_some(Self::Acl)
    }

    pub fn explanation(self) -> &'static str {
        match self {
            Self::Acl => "acl is ignored; only topic rules restrict this client",
            Self::ExpireAt => "expire_at is ignored; the connection stays open after that time",
            Self::Superuser => "is_superuser is ignored; this client needs a topic rule too",
        }
    }
}

fn is_set(value: &Json) -> bool {
    !matches!(value, Json::Null | Json::Bool(false))
}
