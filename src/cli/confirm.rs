//! Confirmation prompts for irreversible actions. Without a terminal there is no prompt, and the action proceeds.

use std::io::{Write as _, stderr, stdin};

use rookery_engine::domain::plain_text;

use super::arguments::cluster::Confirmed;
use super::error::CliError;
use super::output::terminal;

impl Confirmed {
    /// Whether there is a user at a terminal who has not confirmed yet.
    pub fn must_ask(self) -> bool {
        !self.yes && terminal::can_answer()
    }

    /// Succeeds if no confirmation is needed, or the answer is yes.
    ///
    /// # Errors
    /// [`CliError::NotDone`] for every other answer.
    pub fn ask(self, question: &str) -> Result<(), CliError> {
        if !self.must_ask() {
            return Ok(());
        }
        let failed = |stream| move |error| CliError::Stream { stream, error };
        let mut terminal = stderr();
        write!(terminal, "{} [y/N] ", plain_text::lines(question))
            .and_then(|()| terminal.flush())
            .map_err(failed("standard error"))?;
        let mut answer = String::new();
        stdin().read_line(&mut answer).map_err(failed("standard input"))?;
        match answer.trim().to_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(CliError::NotDone("nothing was changed".to_owned())),
        }
    }
}
