//! Validates the JWT (RFC 7519) that a service account exchanges for a token. As in Yandex clients, it must use PS256,
//! have the key ID in its header, and be valid for at most one hour.
//!
//! Errors never quote the JWT, because it is a credential until it expires.

use rookery_engine::domain::id::TokenId;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::verify::jwks::JwtAlgorithm;
use rookery_engine::verify::jwt::SignedJwt;
use serde::Deserialize;

/// The required suffix of the audience. The host before it is not checked, because clients may use any name (U-P7).
const AUDIENCE_END: &str = "/iam/v1/tokens";

/// Longest time between issue and expiry, in seconds.
const LIFETIME_S_MAX: f64 = 3600.0;

/// How far the clocks of client and server may be apart, in seconds.
const SKEW_S: f64 = 300.0;

/// Why a JWT is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    /// Not a JWT, or a required claim is missing.
    #[error("must be a signed JWT with kid, aud, iat and exp")]
    Malformed,
    /// The algorithm is not PS256.
    #[error("must be signed with PS256")]
    Algorithm,
    /// The key is unknown, or the signature is invalid.
    #[error("must be signed with a key registered by `rookery token add-key`")]
    Signature,
    /// `iss` is not the key's service account.
    #[error("must name the service account of its key as issuer (iss)")]
    Issuer,
    /// Meant for another audience.
    #[error("must have an audience (aud) that ends in {AUDIENCE_END}")]
    Audience,
    /// Valid for too long.
    #[error("must expire (exp) after it was issued (iat), at most an hour later")]
    Lifetime,
    /// Expired.
    #[error("must not be expired: compare the clocks of client and server")]
    Expired,
    /// Not yet valid.
    #[error("must not be issued in the future: compare the clocks of client and server")]
    Future,
}

#[derive(Deserialize)]
struct Claims {
    iss: Option<String>,
    aud: Audience,
    iat: f64,
    exp: f64,
    nbf: Option<f64>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audience {
    One(String),
    Several(Vec<String>),
}

/// A parsed JWT. Nothing in it can be trusted until its signature is verified.
pub struct Jwt {
    /// The key ID from the `kid` header.
    pub key_id: TokenId,
    /// The token, for verifying its signature.
    pub token: SignedJwt,
}

impl Jwt {
    /// Parses a JWT.
    ///
    /// # Errors
    /// [`JwtError::Malformed`] or [`JwtError::Algorithm`].
    pub fn parse(text: &str) -> Result<Self, JwtError> {
        let token = SignedJwt::parse(text.as_bytes()).map_err(|_| JwtError::Malformed)?;
        if token.algorithm != Some(JwtAlgorithm::Ps256) {
            return Err(JwtError::Algorithm);
        }
        let key_id = TokenId::new(token.key_id.as_deref().ok_or(JwtError::Malformed)?);
        Ok(Self { key_id, token })
    }

    /// Checks the audience, the validity period and, unless `service_account_id` is empty, the issuer.
    ///
    /// # Errors
    /// [`JwtError`], which names the rule.
    pub fn check(&self, service_account_id: &str, now: Timestamp) -> Result<(), JwtError> {
        let Claims { iss, aud, iat, exp, nbf } =
            Claims::deserialize(&self.token.claims().0).map_err(|_| JwtError::Malformed)?;
        let is_ours = match aud {
            Audience::One(audience) => audience.ends_with(AUDIENCE_END),
            Audience::Several(audiences) => audiences.iter().any(|audience| audience.ends_with(AUDIENCE_END)),
        };
        let now = now.seconds() as f64;
        if !service_account_id.is_empty() && iss.as_deref() != Some(service_account_id) {
            Err(JwtError::Issuer)
        } else if !is_ours {
            Err(JwtError::Audience)
        } else if !(iat < exp && exp - iat <= LIFETIME_S_MAX) {
            Err(JwtError::Lifetime)
        } else if exp + SKEW_S <= now {
            Err(JwtError::Expired)
        } else if iat.max(nbf.unwrap_or(iat)) > now + SKEW_S {
            Err(JwtError::Future)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use serde_json::{Value, json};

    use super::*;

    const NOW_S: u64 = 1_800_000_000;

    fn text(header: &Value, claims: &Value) -> String {
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        format!("{}.{}.AAAA", part(header), part(claims))
    }

    fn header() -> Value {
        json!({"typ": "JWT", "alg": "PS256", "kid": "aje0"})
    }

    /// Checks a JWT whose `iat` and `exp` are `begin` and `end` seconds from now.
    fn check(audience: &Value, begin: i64, end: i64) -> Result<(), JwtError> {
        let at = |offset: i64| NOW_S.saturating_add_signed(offset);
        let text = text(&header(), &json!({"iss": "sa", "aud": audience, "iat": at(begin), "exp": at(end)}));
        Jwt::parse(&text)?.check("sa", Timestamp::default().plus_seconds(NOW_S))
    }

    #[test]
    fn lifetime_and_clock_skew_are_limited() {
        let audience = json!("https://iam.localhost:8443/iam/v1/tokens");
        let cases = [
            (0, 3600, Ok(())),
            (299, 3899, Ok(())),
            (-3899, -299, Ok(())),
            (-3900, -300, Err(JwtError::Expired)),
            (301, 3601, Err(JwtError::Future)),
            (0, 3601, Err(JwtError::Lifetime)),
            (0, 0, Err(JwtError::Lifetime)),
            (10, -10, Err(JwtError::Lifetime)),
        ];
        for (begin, end, expected) in cases {
            assert_eq!(check(&audience, begin, end), expected, "{begin} {end}");
        }
    }

    #[test]
    fn the_audience_must_be_the_token_service() {
        let ours = "https://iam.api.cloud.yandex.net/iam/v1/tokens";
        assert_eq!(check(&json!(["x", ours]), 0, 60), Ok(()));
        for other in [json!(""), json!([]), json!("https://iam.localhost/iam/v1/tokens/other")] {
            assert_eq!(check(&other, 0, 60), Err(JwtError::Audience), "{other}");
        }
        assert_eq!(check(&json!(1), 0, 60), Err(JwtError::Malformed));
    }

    #[test]
    fn ps256_and_a_key_id_are_required() {
        let parse = |header: Value| Jwt::parse(&text(&header, &json!({}))).map(|jwt| jwt.key_id);
        assert_eq!(parse(header()), Ok(TokenId::new("aje0")));
        for other in ["none", "HS256", "RS256", "ps256", ""] {
            assert_eq!(parse(json!({"alg": other, "kid": "aje0"})), Err(JwtError::Algorithm), "{other}");
        }
        for malformed in
            [json!({"alg": "PS256"}), json!({"alg": "PS256", "kid": "aje0", "crit": ["x"]}), json!([])]
        {
            assert_eq!(parse(malformed.clone()), Err(JwtError::Malformed), "{malformed}");
        }
        for nonsense in ["", ".", "..", "...", "a.b.c", "ä.ö.ü"] {
            assert_eq!(Jwt::parse(nonsense).err(), Some(JwtError::Malformed), "{nonsense}");
        }
    }
}
