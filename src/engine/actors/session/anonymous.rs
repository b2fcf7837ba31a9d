//! The username and password with which clients that present no credentials log in, if the operator has configured
//! them. Such a client then has an ordinary identity, so topic rules, quotas and revocation apply as usual.

use parking_lot::RwLock;
use zeroize::Zeroizing;

/// The credentials of anonymous clients.
pub struct AnonymousLogin {
    username: String,
    password: RwLock<Zeroizing<Vec<u8>>>,
}

impl AnonymousLogin {
    pub fn new(username: String, password: &str) -> Self {
        Self { username, password: RwLock::new(Zeroizing::new(password.as_bytes().to_vec())) }
    }

    /// Replaces the password for later logins.
    pub fn set_password(&self, password: &str) {
        *self.password.write() = Zeroizing::new(password.as_bytes().to_vec());
    }

    /// The username and the current password.
    pub(super) fn credentials(&self) -> (String, Zeroizing<Vec<u8>>) {
        (self.username.clone(), self.password.read().clone())
    }
}
