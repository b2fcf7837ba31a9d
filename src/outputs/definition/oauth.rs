//! The `http.oauth` setting.

use rookery_egress::error::InvalidKey;
use rookery_egress::url::TargetUrl;
use serde::Deserialize;
use serde::de::IgnoredAny;

/// Where the client ID and secret go in a token request.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum CredentialsPlace {
    #[default]
    Header,
    Body,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct OauthKeys {
    pub token_url: TargetUrl,
    pub client_id: String,
    #[serde(rename = "client_secret")]
    _client_secret: IgnoredAny,
    pub scope: Option<String>,
    pub audience: Option<String>,
    #[serde(default)]
    pub credentials_in: CredentialsPlace,
}

impl OauthKeys {
    pub(super) fn check(&self) -> Result<(), InvalidKey> {
        let url = &self.token_url;
        if !matches!(url.scheme(), "https" | "http") {
            Err(InvalidKey::new("oauth.token_url", "must begin with https:// or http://"))
        } else if url.user.is_some() || url.parameter("client_secret").is_some() {
            Err(InvalidKey::new(
                "oauth.token_url",
                "must have no credentials: use client_id and client_secret",
            ))
        } else {
            Ok(())
        }
    }
}
