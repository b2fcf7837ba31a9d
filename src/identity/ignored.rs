//! Fields of responses and tokens with which EMQX changes a client's access. Rookery ignores them, unless
//! `topics_from` names them, and says so.

use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::identity::Issuer;
use rookery_engine::domain::topic_list::TopicSources;
use serde_json::Value as Json;

use crate::binding;

/// A field that is present, but has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum IgnoredField {
    Acl,
    ExpireAt,
    Superuser,
}

impl IgnoredField {
    /// The ignored fields in the body of an authentication service's response.
    pub fn in_response(body: &Claims, topics_from: &TopicSources) -> Vec<Self> {
        let fields = [("acl", Self::Acl), ("expire_at", Self::ExpireAt), ("is_superuser", Self::Superuser)];
        let is_ignored = |name: &str| body.0.get(name).is_some_and(is_set) && !topics_from.reads(name);
        fields.into_iter().filter(|(name, _)| is_ignored(name)).map(|(_, field)| field).collect()
    }

    pub fn in_token(issuer: &Issuer, claims: &Claims) -> Option<Self> {
        let is_read = || binding::topics_from(issuer, claims).is_some_and(|sources| sources.reads("acl"));
        (claims.0.get("acl").is_some_and(is_set) && !is_read()).then_some(Self::Acl)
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
