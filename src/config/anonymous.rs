//! The settings that let clients without credentials log in.

use std::io;
use std::path::PathBuf;

use rookery_engine::input::file;
use zeroize::Zeroizing;

/// `security.anonymous_username` and `security.anonymous_password_file`.
#[derive(Debug, Clone)]
pub struct AnonymousAccess {
    pub username: String,
    pub password_file: PathBuf,
}

impl AnonymousAccess {
    /// Reads the password: the file's only line. Spaces are part of the password.
    ///
    /// # Errors
    /// An I/O error, or `InvalidData` if the file does not have exactly one line of text.
    pub fn read_password(&self) -> io::Result<Zeroizing<String>> {
        let text = file::text(&self.password_file)?;
        let password = text.trim_end_matches(['\r', '\n']);
        if password.is_empty() || password.contains('\n') {
            return Err(file::invalid("must have one line, with the password"));
        }
        Ok(Zeroizing::new(password.to_owned()))
    }
}
