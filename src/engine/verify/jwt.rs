//! The verifier of signed JSON Web Tokens (RFC 7519, RFC 8725), for MQTT, single sign-on and service accounts.
//!
//! The `jsonwebtoken` crate is not used because it reads the system clock instead of the cluster time, and would still
//! need this code to verify with ring. The headers `jku`, `jwk`, `x5u` and `x5c` are ignored, so a token cannot supply
//! its own key. No error contains any part of a token.

use std::sync::OnceLock;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::jwks::{JwtAlgorithm, KEYS_TRIED_MAX, KeySet, VerifyingKey};
use super::shared_secret::{HmacAlgorithm, SharedSecret};
use crate::domain::claims::Claims;
use crate::domain::json_value;
use crate::domain::timestamp::Timestamp;

/// Maximum size of a token from an unauthenticated client.
pub const JWT_BYTES_MAX: usize = 16 * 1024;
/// How far `nbf` may be in the future, because the issuer's clock may be ahead.
const NOT_BEFORE_TOLERANCE_S: f64 = 60.0;

/// The check that a token failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.reason())]
pub enum InvalidJwt {
    /// Larger than [`JWT_BYTES_MAX`].
    TooLarge,
    /// Not a JWS in compact form, or it has critical extensions.
    Malformed,
    /// The algorithm is not supported, or is not that of the key.
    Algorithm,
    /// No key has the token's `kid`.
    UnknownKey,
    /// The signature is wrong.
    Signature,
    /// `iss` is missing or wrong.
    Issuer,
    /// `aud` is missing or wrong.
    Audience,
    /// `exp` is missing or not a number.
    NoExpiry,
    /// `exp` has passed.
    Expired,
    /// `nbf` is in the future.
    NotYetValid,
}

impl InvalidJwt {
    /// The text for logs and clients.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::TooLarge => "token is too large (more than 16 KiB)",
            Self::Malformed => "token is malformed",
            Self::Algorithm => "token algorithm (alg) is not supported or does not match its key",
            Self::UnknownKey => "token key (kid) is not one of the issuer's keys",
            Self::Signature => "token signature is invalid",
            Self::Issuer => "token issuer (iss) is not trusted",
            Self::Audience => "token audience (aud) is not accepted",
            Self::NoExpiry => "token has no expiry (exp)",
            Self::Expired => "token has expired (exp)",
            Self::NotYetValid => "token is not valid yet (nbf)",
        }
    }
}

/// Whether a password has the shape of a JWT: three parts, the first of which starts like Base64 of a JSON object.
pub fn looks_like_jwt(password: &[u8]) -> bool {
    matches!(password, [b'e', b'y' | b'w', ..]) && password.split(|byte| *byte == b'.').count() == 3
}

/// A parsed token. Nothing in it can be trusted until its signature is verified.
pub struct SignedJwt {
    /// The header `alg`; `None` unless it is a supported public-key algorithm.
    pub algorithm: Option<JwtAlgorithm>,
    /// The header `alg`, if it is an HMAC algorithm.
    hmac_algorithm: Option<HmacAlgorithm>,
    /// The header `kid`.
    pub key_id: Option<String>,
    /// The claim `iss`, which selects the keys.
    pub issuer: Option<String>,
    /// Empty while the token waits for verification, because parsed JSON can be 100 times as large as its text.
    claims: OnceLock<Claims>,
    signed_part: String,
    signature: Zeroizing<Vec<u8>>,
}

impl SignedJwt {
    /// Parses the compact form.
    ///
    /// # Errors
    /// [`InvalidJwt::TooLarge`] or [`InvalidJwt::Malformed`].
    pub fn parse(text: &[u8]) -> Result<Self, InvalidJwt> {
        if text.len() > JWT_BYTES_MAX {
            return Err(InvalidJwt::TooLarge);
        }
        Self::parse_any_size(text)
    }

    /// Parses a token whose size the caller has limited, such as an ID token with hundreds of groups.
    ///
    /// # Errors
    /// [`InvalidJwt::Malformed`].
    pub fn parse_any_size(text: &[u8]) -> Result<Self, InvalidJwt> {
        Self::decode(text).ok_or(InvalidJwt::Malformed)
    }

    fn decode(text: &[u8]) -> Option<Self> {
        let (signed_part, signature) = str::from_utf8(text).ok()?.rsplit_once('.')?;
        let (header, payload) = signed_part.split_once('.')?;
        let header = Value::Object(decode_object(header)?);
        // No extension is supported, so any critical one makes the token invalid (RFC 7515, section 4.1.11).
        if !header["crit"].is_null() {
            return None;
        }
        Some(Self {
            algorithm: JwtAlgorithm::parse(header["alg"].as_str()?),
            hmac_algorithm: HmacAlgorithm::parse(header["alg"].as_str()?),
            key_id: header["kid"].as_str().map(Into::into),
            issuer: Claims(decode_object(payload)?).issuer().map(Into::into),
            claims: OnceLock::new(),
            signed_part: signed_part.into(),
            signature: URL_SAFE_NO_PAD.decode(signature).ok()?.into(),
        })
    }

    /// The payload.
    pub fn claims(&self) -> &Claims {
        self.claims.get_or_init(|| {
            let payload = self.signed_part.split_once('.').and_then(|(_, payload)| decode_object(payload));
            Claims(payload.expect("the payload was checked when the token was parsed"))
        })
    }

    /// Whether the token is signed with this key, by an algorithm that the key allows.
    pub fn is_signed_by(&self, key: &VerifyingKey) -> bool {
        self.algorithm
            .is_some_and(|algorithm| key.verifies(algorithm, self.signed_part.as_bytes(), &self.signature))
    }

    /// Verifies the signature. This is too expensive for a connection thread.
    ///
    /// # Errors
    /// [`InvalidJwt::Algorithm`], [`InvalidJwt::UnknownKey`] or [`InvalidJwt::Signature`].
    pub fn verify_signature(&self, keys: &KeySet) -> Result<(), InvalidJwt> {
        let algorithm = self.algorithm.ok_or(InvalidJwt::Algorithm)?;
        let is_named =
            |key: &&VerifyingKey| key.id.is_none() || self.key_id.is_none() || key.id == self.key_id;
        let mut named = keys.keys().iter().filter(is_named).peekable();
        named.peek().ok_or(InvalidJwt::UnknownKey)?;
        let mut usable = named.filter(|key| key.allows(algorithm)).take(KEYS_TRIED_MAX).peekable();
        usable.peek().ok_or(InvalidJwt::Algorithm)?;
        if usable.any(|key| self.is_signed_by(key)) { Ok(()) } else { Err(InvalidJwt::Signature) }
    }

    /// Verifies an HMAC signature in constant time. The header `kid` is ignored.
    ///
    /// # Errors
    /// [`InvalidJwt::Algorithm`] or [`InvalidJwt::Signature`].
    pub fn verify_hmac(&self, secret: &SharedSecret) -> Result<(), InvalidJwt> {
        let key = self.hmac_algorithm.and_then(|it| secret.key(it)).ok_or(InvalidJwt::Algorithm)?;
        hmac::verify(key, self.signed_part.as_bytes(), &self.signature).map_err(|_| InvalidJwt::Signature)
    }

    /// Checks `iss`, `aud`, `exp` and `nbf`, and returns when the token expires. If `issuer` or `audience` is empty,
    /// the token must lack that claim.
    ///
    /// # Errors
    /// [`InvalidJwt`] with the first check that fails.
    pub fn check_claims(
        &self,
        issuer: &str,
        audience: &str,
        now: Timestamp,
    ) -> Result<Timestamp, InvalidJwt> {
        if !self.claims().is_from(issuer) {
            return Err(InvalidJwt::Issuer);
        }
        if !self.claims().is_for(audience) {
            return Err(InvalidJwt::Audience);
        }
        let expiry_s = self.claims().get("exp").and_then(Value::as_f64).ok_or(InvalidJwt::NoExpiry)?;
        // The cast saturates, so a negative value has expired and a huge one does not wrap around.
        let expires_at = Timestamp::default().plus_seconds(expiry_s as u64);
        if expires_at <= now {
            return Err(InvalidJwt::Expired);
        }
        let not_before_s =
            self.claims().get("nbf").map_or(Some(0.0), Value::as_f64).ok_or(InvalidJwt::Malformed)?;
        if not_before_s > now.seconds() as f64 + NOT_BEFORE_TOLERANCE_S {
            return Err(InvalidJwt::NotYetValid);
        }
        Ok(expires_at)
    }
}

fn decode_object(part: &str) -> Option<Map<String, Value>> {
    json_value::parse_object(&URL_SAFE_NO_PAD.decode(part).ok()?)
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
    use serde_json::json;

    use super::*;
    use crate::verify::jwks::KeySetError;

    fn pair(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    fn jwk(seed: u8) -> Value {
        let x = URL_SAFE_NO_PAD.encode(pair(seed).public_key().as_ref());
        json!({"kty": "OKP", "crv": "Ed25519", "kid": seed.to_string(), "x": x})
    }

    fn key_set(keys: &[Value]) -> Result<KeySet, KeySetError> {
        KeySet::parse(json!({"keys": keys}).to_string().as_bytes())
    }

    fn sign(seed: u8, header: &Value, claims: &Value) -> Result<SignedJwt, InvalidJwt> {
        let content = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
        let signature = URL_SAFE_NO_PAD.encode(pair(seed).sign(content.as_bytes()));
        SignedJwt::parse(format!("{content}.{signature}").as_bytes())
    }

    #[test]
    fn the_header_cannot_choose_another_algorithm_or_key() {
        let keys = key_set(&[jwk(1), jwk(2)]).unwrap();
        for (seed, header, expected) in [
            (1, json!({"alg": "EdDSA", "kid": "1"}), Ok(())),
            (2, json!({"alg": "EdDSA"}), Ok(())),
            (2, json!({"alg": "EdDSA", "kid": "1"}), Err(InvalidJwt::Signature)),
            (3, json!({"alg": "EdDSA", "jwk": jwk(3)}), Err(InvalidJwt::Signature)),
            (3, json!({"alg": "EdDSA", "kid": "3"}), Err(InvalidJwt::UnknownKey)),
            (1, json!({"alg": "ES256", "kid": "1"}), Err(InvalidJwt::Algorithm)),
            (1, json!({"alg": "none", "kid": "1"}), Err(InvalidJwt::Algorithm)),
            (1, json!({"alg": "EdDSA", "crit": ["b64"]}), Err(InvalidJwt::Malformed)),
            (1, json!(["EdDSA"]), Err(InvalidJwt::Malformed)),
        ] {
            let verified = sign(seed, &header, &json!({})).and_then(|token| token.verify_signature(&keys));
            assert_eq!(verified, expected, "{header}");
        }
    }

    #[test]
    fn json_in_a_string_of_a_claim_stays_a_string() {
        let groups = json!({"$serde_json::private::RawValue": r#"["admins"]"#});
        let token = sign(1, &json!({"alg": "EdDSA"}), &json!({"groups": groups})).unwrap();
        assert_eq!(token.claims().get("groups"), Some(&groups));
    }

    #[test]
    fn shared_secrets_and_public_keys_verify_only_their_own_algorithms() {
        let with_hmac = |name: &str, function, secret: &[u8]| {
            let content =
                [json!({"alg": name}), json!({})].map(|it| URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
            let tag = hmac::sign(&hmac::Key::new(function, secret), content.as_bytes());
            SignedJwt::parse(format!("{content}.{}", URL_SAFE_NO_PAD.encode(tag)).as_bytes()).unwrap()
        };
        let secret = [7; 48];
        let (strict, lenient) = (SharedSecret::new(&secret, false), SharedSecret::new(&secret, true));
        for (token, expected) in [
            (with_hmac("HS256", hmac::HMAC_SHA256, &secret), Ok(())),
            (with_hmac("HS384", hmac::HMAC_SHA384, &secret), Ok(())),
            (with_hmac("HS512", hmac::HMAC_SHA512, &secret), Err(InvalidJwt::Algorithm)),
            (with_hmac("HS256", hmac::HMAC_SHA256, &[8; 48]), Err(InvalidJwt::Signature)),
            (with_hmac("HS384", hmac::HMAC_SHA256, &secret), Err(InvalidJwt::Signature)),
            (with_hmac("none", hmac::HMAC_SHA256, &secret), Err(InvalidJwt::Algorithm)),
            (sign(1, &json!({"alg": "EdDSA"}), &json!({})).unwrap(), Err(InvalidJwt::Algorithm)),
        ] {
            assert_eq!(token.verify_hmac(&strict), expected, "{}", token.signed_part);
        }
        assert_eq!(with_hmac("HS512", hmac::HMAC_SHA512, &secret).verify_hmac(&lenient), Ok(()));
        let confused = with_hmac("HS256", hmac::HMAC_SHA256, pair(1).public_key().as_ref());
        assert_eq!(confused.verify_signature(&key_set(&[jwk(1)]).unwrap()), Err(InvalidJwt::Algorithm));
    }

    #[test]
    fn an_unverified_token_keeps_no_parsed_claims() {
        // Each waiting client could hold about a megabyte with a payload like this.
        let claims = json!({"iss": "i", "padding": vec![json!({"": 0}); 1700]});
        let token = sign(2, &json!({"alg": "EdDSA"}), &claims).unwrap();
        assert_eq!(token.issuer.as_deref(), Some("i"));
        assert_eq!(token.verify_signature(&key_set(&[jwk(1)]).unwrap()), Err(InvalidJwt::Signature));
        assert!(token.claims.get().is_none());
        assert_eq!(Some(&token.claims().0), claims.as_object());
    }

    #[test]
    fn expiry_is_exact_and_not_before_has_a_tolerance() {
        let now = Timestamp::default().plus_seconds(1000);
        for (name, value, expected) in [
            ("exp", json!(1e300), Ok(())),
            ("exp", json!(1000), Err(InvalidJwt::Expired)),
            ("exp", json!(-1), Err(InvalidJwt::Expired)),
            ("exp", json!("2000"), Err(InvalidJwt::NoExpiry)),
            ("nbf", json!(1060), Ok(())),
            ("nbf", json!(1061), Err(InvalidJwt::NotYetValid)),
            ("nbf", json!("soon"), Err(InvalidJwt::Malformed)),
            ("aud", json!(["other", "a"]), Ok(())),
            ("aud", json!([]), Err(InvalidJwt::Audience)),
            ("iss", json!(["i"]), Err(InvalidJwt::Issuer)),
        ] {
            let mut claims = json!({"iss": "i", "aud": "a", "exp": 1001});
            claims[name] = value;
            let token = sign(1, &json!({"alg": "EdDSA"}), &claims).unwrap();
            assert_eq!(token.check_claims("i", "a", now).map(drop), expected, "{claims}");
        }
    }

    #[test]
    fn a_key_set_keeps_only_public_signing_keys() {
        let with = |name: &str, value: &str| {
            let mut key = jwk(2);
            key[name] = value.into();
            key
        };
        let short_rsa = json!({"kty": "RSA", "n": URL_SAFE_NO_PAD.encode([255_u8; 128]), "e": "AQAB"});
        for unusable in [with("use", "enc"), with("alg", "ES256"), with("crv", "X25519"), short_rsa, json!(1)]
        {
            assert_eq!(key_set(&[unusable.clone(), jwk(1)]), key_set(&[jwk(1)]));
            assert_eq!(key_set(&[unusable]), Err(KeySetError::NoUsableKey));
        }
        assert_eq!(key_set(&[jwk(1), with("d", "AA")]), Err(KeySetError::Secret));
    }
}
