//! Server-signed tokens for service accounts. The format, `t1.<expiry and key>.<HMAC-SHA-512>`, is one that Yandex
//! clients and secret scanners recognize.

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rookery_engine::domain::id::TokenId;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::token::ApiToken;

const PREFIX: &str = "t1.";

/// How long a token is valid, in seconds.
pub const LIFETIME_S: u64 = 12 * 60 * 60;

/// A parsed token whose signature is not verified yet.
#[derive(Debug)]
pub struct SignedToken {
    /// The service account key that the token was issued for.
    pub key_id: TokenId,
    expires_at_s: u64,
    signature: Vec<u8>,
}

impl SignedToken {
    /// Parses a token; `None` if it is not of this kind.
    pub fn parse(token: &[u8]) -> Option<Self> {
        let (payload, signature) = std::str::from_utf8(token).ok()?.strip_prefix(PREFIX)?.split_once('.')?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        let payload = String::from_utf8(URL_SAFE_NO_PAD.decode(payload).ok()?).ok()?;
        let (expires_at_s, key_id) = payload.split_once(' ')?;
        Some(Self { key_id: TokenId::new(key_id), expires_at_s: expires_at_s.parse().ok()?, signature })
    }

    /// Whether the token was signed with `secret` for this account, and has not expired.
    pub fn is_valid(&self, secret: &[u8; 32], account: &ApiToken, now: Timestamp) -> bool {
        let Some(content) = content(account, self.expires_at_s) else { return false };
        let key = hmac::Key::new(hmac::HMAC_SHA512, secret);
        hmac::verify(&key, &content, &self.signature).is_ok() && now.seconds() < self.expires_at_s
    }
}

/// Makes a token for a service account; `None` if `account` is not a key.
pub fn sign(secret: &[u8; 32], account: &ApiToken, expires_at: Timestamp) -> Option<String> {
    let content = content(account, expires_at.seconds())?;
    let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA512, secret), &content);
    let payload = URL_SAFE_NO_PAD.encode(format!("{} {}", expires_at.seconds(), account.id));
    Some(format!("{PREFIX}{payload}.{}", URL_SAFE_NO_PAD.encode(signature)))
}

/// The bytes to sign. They include the public key and its creation time, so that adding a revoked key again does not
/// revive old tokens.
fn content(account: &ApiToken, expires_at_s: u64) -> Option<Vec<u8>> {
    let numbers = [expires_at_s.to_be_bytes(), account.created_at.nanoseconds.to_be_bytes()];
    let (id, public_key) = (account.id.as_str(), account.public_key()?);
    let length = (id.len() as u64).to_be_bytes();
    Some([numbers.as_flattened(), &length, id.as_bytes(), public_key].concat())
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::token::{Role, TokenProof};

    use super::*;

    const SECRET: [u8; 32] = [7; 32];
    const END: Timestamp = Timestamp::from_nanoseconds(1_000_000_000_000);

    fn account() -> ApiToken {
        ApiToken {
            id: TokenId::new("aje0"),
            name: "robot".into(),
            role: Some(Role::Editor),
            grants: Vec::new(),
            proof: TokenProof::Key { public_key: b"a key".as_slice().into(), service_account_id: "".into() },
            created_at: Timestamp::from_nanoseconds(5),
            created_by: "".into(),
            expires_at: None,
            last_used_at: None,
            sso: None,
        }
    }

    fn is_valid(token: &str, secret: &[u8; 32], account: &ApiToken, now_s: u64) -> bool {
        let now = Timestamp::default().plus_seconds(now_s);
        SignedToken::parse(token.as_bytes()).is_some_and(|signed| signed.is_valid(secret, account, now))
    }

    #[test]
    fn a_token_is_good_until_it_expires_and_for_its_key_only() {
        let token = sign(&SECRET, &account(), END).expect("it is a key");
        let form = regex_lite::Regex::new(r"^t1\.[A-Z0-9a-z_-]+\.[A-Z0-9a-z_-]{86}$").expect("a pattern");
        assert!(form.is_match(&token), "{token}");
        assert!(is_valid(&token, &SECRET, &account(), 999));
        assert!(!is_valid(&token, &SECRET, &account(), 1_000), "expired");
        assert!(!is_valid(&token, &[8; 32], &account(), 0), "of another cluster");
        let others = [
            ApiToken { id: TokenId::new("aje1"), ..account() },
            ApiToken { created_at: Timestamp::from_nanoseconds(6), ..account() },
            ApiToken {
                proof: TokenProof::Key {
                    public_key: b"b key".as_slice().into(),
                    service_account_id: "".into(),
                },
                ..account()
            },
            ApiToken { proof: TokenProof::Secret([0; 32]), ..account() },
        ];
        for other in others {
            assert!(!is_valid(&token, &SECRET, &other, 0), "{other:?}");
        }
        assert_eq!(sign(&SECRET, &ApiToken { proof: TokenProof::Secret([0; 32]), ..account() }, END), None);
    }

    #[test]
    fn a_tampered_token_is_rejected() {
        let token = sign(&SECRET, &account(), END).expect("it is a key");
        let signature = token.rsplit_once('.').expect("three parts").1;
        let later = format!("t1.{}.{signature}", URL_SAFE_NO_PAD.encode("9999 aje0"));
        let again = format!("t1.{}.{signature}", URL_SAFE_NO_PAD.encode("1000 aje0"));
        assert_eq!(token, again, "the test knows the form");
        assert!(!is_valid(&later, &SECRET, &account(), 0));
        for length in 0..token.len() {
            assert!(!is_valid(&token[..length], &SECRET, &account(), 0), "{length}");
        }
        for other in ["", "t1.", "t1..", "t1.a.b", "t1.MTAwMCBhamUw.", "t2.MTAwMCBhamUw.AA"] {
            assert!(!is_valid(other, &SECRET, &account(), 0), "{other}");
        }
    }
}
