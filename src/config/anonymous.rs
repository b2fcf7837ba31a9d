//! The settings that let clients without credentials log in.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use rookery_engine::input::file;
use zeroize::Zeroizing;

/// The settings `security.anonymous_*`.
#[derive(Debug, Clone)]
pub struct AnonymousAccess {
    pub username: String,
    pub password_file: PathBuf,
    /// The addresses of `listen.mqtt` that admit anonymous clients. Empty means all of them.
    pub addresses: Vec<SocketAddr>,
    /// Whether clients with unknown usernames are anonymous too.
    pub accepts_any_username: bool,
    /// The origins of the web pages that may be anonymous. If empty, all WebSocket clients need credentials.
    pub origins: Vec<String>,
}

impl AnonymousAccess {
    /// Whether this address of `listen.mqtt`, as it is written in the configuration, admits anonymous clients.
    pub fn covers(&self, address: SocketAddr) -> bool {
        self.addresses.is_empty() || self.addresses.contains(&address)
    }

    /// Says who is admitted. Omits the addresses, which may differ between nodes that are set up alike.
    pub fn description(&self) -> String {
        let mut text = format!("admits anonymous clients as {:?}", self.username);
        if self.accepts_any_username {
            text.push_str(", with any username");
        }
        if !self.origins.is_empty() {
            let origins: BTreeSet<_> = self.origins.iter().map(String::as_str).collect();
            text.push_str(", and pages from ");
            text.push_str(&Vec::from_iter(origins).join(" "));
        }
        text
    }

    /// Reads the password: the file's only line. Spaces are part of the password, and blank lines may follow.
    ///
    /// # Errors
    /// An I/O error, or `InvalidData` if the file does not have exactly one line of text.
    pub fn read_password(&self) -> io::Result<Zeroizing<String>> {
        let text = file::text(&self.password_file)
            .map_err(|error| super::confinement::explain_read(&self.password_file, error))?;
        let (line, rest) = text.split_once('\n').unwrap_or((&text, ""));
        let password = line.trim_end_matches('\r');
        if password.is_empty() || !rest.trim().is_empty() {
            return Err(file::invalid("must have one line, with the password"));
        }
        Ok(Zeroizing::new(password.to_owned()))
    }
}
