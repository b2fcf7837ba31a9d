//! Obtains a password from a flag, a prompt, standard input or the generator.

use std::io::{self, IsTerminal as _};

use rookery_engine::input::text;
use rookery_engine::verify::generate;
use zeroize::Zeroizing;

use super::arguments::credential::PasswordSource;
use super::error::CliError;
use super::output::note;

/// A password for a request.
pub struct RequestPassword {
    pub text: Zeroizing<String>,
    /// Whether it was generated here and must be shown to the user.
    pub generated: bool,
}

/// The password selected by the flags, or `None` if no password flag is set.
pub fn obtain(source: &PasswordSource) -> Result<Option<RequestPassword>, CliError> {
    if let Some(text) = &source.password {
        return Ok(Some(RequestPassword { text: Zeroizing::new(text.clone()), generated: false }));
    }
    if source.generate_password {
        return Ok(Some(RequestPassword { text: generate::password(), generated: true }));
    }
    match source.read_password {
        true => Ok(Some(RequestPassword { text: read("Password: ", true)?, generated: false })),
        false => Ok(None),
    }
}

/// Asks for a password without showing it, twice if `repeat`; reads one line when standard input is
/// not a terminal.
pub fn read(prompt: &str, repeat: bool) -> Result<Zeroizing<String>, CliError> {
    let stream_error = |error| CliError::Stream { stream: "standard input", error };
    if !io::stdin().is_terminal() {
        let line = text::first_line(io::stdin().lock()).map_err(stream_error)?;
        if repeat && line.ends_with(char::is_whitespace) {
            note("the password ends with a space, which is part of the password");
        }
        return match line.is_empty() {
            true if repeat => {
                Err(CliError::Password("was not given: the first line of standard input is empty".into()))
            }
            true => Err(CliError::NotDone(
                "no password was given: use -P, or the first line of standard input".into(),
            )),
            false => Ok(line),
        };
    }
    let first = Zeroizing::new(rpassword::prompt_password(prompt).map_err(stream_error)?);
    if repeat {
        let again = Zeroizing::new(rpassword::prompt_password("Once more: ").map_err(stream_error)?);
        if first != again {
            return Err(CliError::Password("does not match the confirmation".into()));
        }
    }
    Ok(first)
}
