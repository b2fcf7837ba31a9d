//! Confirmation prompts for irreversible actions. Without a terminal there is no prompt, and the action proceeds,
//! unless a protected context requires `--yes`.

use std::io::{Write as _, stderr, stdin};

use rookery_engine::domain::plain_text;

use super::arguments::cluster::Confirmed;
use super::commands::CommandContext;
use super::effect::CommandEffect;
use super::error::CliError;
use super::output::{note, terminal};

impl CommandContext {
    /// At a terminal, names the cluster and asks the question.
    pub(crate) async fn confirm(&mut self, confirmed: Confirmed, question: &str) -> Result<(), CliError> {
        if !confirmed.must_ask() || self.arguments.yes {
            return Ok(());
        }
        self.name_cluster().await;
        confirmed.ask(question)
    }

    /// At a terminal, prints the line that precedes every prompt.
    pub(crate) async fn name_cluster(&mut self) {
        if terminal::can_answer() {
            note(&format!("On the {}:", Box::pin(self.client.cluster_title()).await));
        }
    }

    /// Whether a protected context still needs the user's approval for a far-reaching change.
    pub(crate) fn needs_approval(&self) -> bool {
        self.arguments.is_protected() && !self.arguments.yes
    }

    /// In a protected context, shows the extent of a change and asks, or fails without a terminal. The command then
    /// asks no further question. `extent` continues the sentence "This command will".
    pub(crate) async fn approve(&mut self, extent: &str) -> Result<(), CliError> {
        debug_assert!(
            matches!(self.effect, CommandEffect::Asks(_) | CommandEffect::AsksItself),
            "effect.rs declares every command that asks"
        );
        if !self.needs_approval() {
            return Ok(());
        }
        if !terminal::can_answer() {
            let cluster = Box::pin(self.client.cluster_title()).await;
            return Err(CliError::NotDone(format!(
                "on the {cluster}, this command would {extent}; nothing was changed. Pass --yes to confirm"
            )));
        }
        self.confirm(Confirmed { yes: false }, &format!("This command will {extent}. Continue?")).await?;
        self.arguments.yes = true;
        Ok(())
    }
}

impl Confirmed {
    /// Whether there is a user at a terminal who has not confirmed yet.
    pub fn must_ask(self) -> bool {
        !self.yes && terminal::can_answer()
    }

    /// Succeeds if no confirmation is needed, or the answer is yes. Names no cluster, so a command that changes a
    /// server must use [`CommandContext::confirm`].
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
