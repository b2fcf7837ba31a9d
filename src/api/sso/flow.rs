//! The state of an unfinished login. The caller carries it, encrypted with a key that every node can derive.
//!
//! A flow never appears in a URL. An intercepted authorization code is therefore useless without the browser tab that
//! started the login.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rookery_engine::domain::timestamp::Timestamp;
use serde::{Deserialize, Serialize};

use super::error::SsoError;

const SALT_BYTES: usize = 32;

/// An unfinished login. It has no `Debug`, because it holds secrets.
#[derive(Serialize, Deserialize)]
pub struct LoginFlow {
    /// The issuer's name.
    pub issuer: String,
    /// The issuer's URL, so that a code is never sent to another provider that has taken over the name.
    pub issuer_url: String,
    /// When the flow expires, in seconds of cluster time.
    pub expires_at_s: u64,
    /// The PKCE code verifier (RFC 7636).
    pub verifier: String,
    /// The grant-specific state.
    pub grant: FlowGrant,
}

/// The part of a flow that depends on its OAuth grant.
#[derive(Serialize, Deserialize)]
pub enum FlowGrant {
    /// The authorization code flow.
    Browser {
        /// Must come back in the redirect.
        state: String,
        /// Must come back in the ID token.
        nonce: String,
    },
    /// The device authorization flow.
    Cli {
        /// The code for polling the token endpoint.
        device_code: String,
    },
}

impl LoginFlow {
    /// Encrypts the flow for the caller.
    pub fn seal(&self, cluster_key: &[u8; 32]) -> String {
        let salt: [u8; SALT_BYTES] = rand::random();
        let mut content = serde_json::to_vec(self).expect("strings and numbers are valid JSON");
        let (key, nonce) = single_use_key(cluster_key, &salt);
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut content).expect("a flow is small");
        URL_SAFE_NO_PAD.encode([&salt[..], &content].concat())
    }

    /// Decrypts a flow.
    ///
    /// # Errors
    /// If this cluster did not seal the text, or the flow has expired.
    pub fn open(text: &str, cluster_key: &[u8; 32], now: Timestamp) -> Result<Self, SsoError> {
        let decrypt = || {
            let mut bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
            let (salt, content) = bytes.split_at_mut_checked(SALT_BYTES)?;
            let (key, nonce) = single_use_key(cluster_key, salt);
            serde_json::from_slice::<Self>(key.open_in_place(nonce, Aad::empty(), content).ok()?).ok()
        };
        let flow = decrypt().ok_or(SsoError::InvalidFlow)?;
        if now.seconds() < flow.expires_at_s { Ok(flow) } else { Err(SsoError::FlowExpired) }
    }
}

/// Anyone can request flows, so each gets its own key, which avoids the usage limit of random GCM nonces.
fn single_use_key(cluster_key: &[u8; 32], salt: &[u8]) -> (LessSafeKey, Nonce) {
    let secret = Salt::new(HKDF_SHA256, salt).extract(cluster_key);
    let key = secret.expand(&[b"login flow"], &AES_256_GCM).expect("HKDF can produce 32 bytes");
    (LessSafeKey::new(UnboundKey::from(key)), Nonce::assume_unique_for_key([0; NONCE_LEN]))
}

/// 256 random bits as URL-safe text, for `state`, `nonce` and the code verifier.
pub fn random_value() -> String {
    URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flow_opens_only_unchanged_in_time_and_in_its_cluster() {
        let flow = LoginFlow {
            issuer: "company".into(),
            issuer_url: "https://login.example.com".into(),
            expires_at_s: 10,
            verifier: random_value(),
            grant: FlowGrant::Cli { device_code: random_value() },
        };
        let sealed = flow.seal(&[1; 32]);
        let open = |text: &str, key, now_s| {
            LoginFlow::open(text, &[key; 32], Timestamp::default().plus_seconds(now_s))
        };
        assert_eq!(open(&sealed, 1, 9).unwrap().verifier, flow.verifier);
        assert!(matches!(open(&sealed, 1, 10), Err(SsoError::FlowExpired)));
        assert!(matches!(open(&sealed, 2, 9), Err(SsoError::InvalidFlow)));
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed.replace_range(at..=at, if &sealed[at..=at] == "A" { "B" } else { "A" });
            assert!(matches!(open(&changed, 1, 9), Err(SsoError::InvalidFlow)));
            assert!(matches!(open(&sealed[..at], 1, 9), Err(SsoError::InvalidFlow)));
        }
    }
}
