//! `rookery cluster remove` and `promote`: membership changes.

use serde_json::json;

use super::health::{is_serving, nodes};
use super::{CLUSTER, CommandContext};
use crate::arguments::cluster::Confirmed;
use crate::error::CliError;
use crate::output::value::Value;
use crate::output::{print_object, remark, terminal};

impl CommandContext {
    /// Removes a node; asks for confirmation if it serves clients.
    pub(super) async fn remove(&mut self, node: &str, confirmed: Confirmed) -> Result<(), CliError> {
        let name = self.resolved_name(node).await;
        if !node.is_empty() {
            self.approve_for_nodes("permanently remove", &[node.to_owned()]).await?;
        }
        // The server rejects an empty name.
        if confirmed.must_ask() && !node.is_empty() {
            let status = self.status_of_all().await?;
            let named: Vec<_> = nodes(&status).iter().filter(|it| it.text("name") == node).collect();
            let meant = match named[..] {
                [] => nodes(&status).iter().find(|it| it.number("id") == node.parse().ok()),
                [first, ..] => Some(first),
            };
            if let Some(found) = meant.filter(|it| is_serving(it)) {
                let sessions = found.number("sessions").unwrap_or(0);
                let question = format!(
                    "{name} is still serving {sessions} sessions, which will all disconnect at once; run \
                     `rookery node drain {name}` to move them first. Removal is permanent. Remove it now?"
                );
                self.confirm(confirmed, &question).await?;
            }
        }
        self.change_member("RemoveMember", node).await?;
        remark(&format!("{name} was removed; it needs an empty data directory to rejoin"));
        Ok(())
    }

    /// Makes a learner a voter.
    pub(super) async fn promote(&mut self, node: &str) -> Result<(), CliError> {
        self.change_member("PromoteMember", node).await?;
        if terminal::is_watched() {
            let status = self.status_of_all().await?;
            let voters = nodes(&status).iter().filter(|node| node.text("role") == "voter").count();
            let name = self.resolved_name(node).await;
            remark(&format!("{name} is now a voter{}", voter_tolerance(voters)));
        }
        Ok(())
    }

    async fn change_member(&mut self, method: &str, node: &str) -> Result<(), CliError> {
        self.client.call(CLUSTER, method, json!({ "node": node })).await?;
        print_object(self.format, &Value::Object(Vec::new()))
    }

    /// Fetches the cluster status, which includes every node.
    pub(super) async fn status_of_all(&mut self) -> Result<Value, CliError> {
        let answer = self.client.call(CLUSTER, "GetStatus", json!({})).await?;
        Value::facts(&answer, self.format.spelling())
    }
}

/// Describes how many voters may fail, and points out that an even count tolerates no more than one voter fewer.
fn voter_tolerance(voters: usize) -> String {
    let lost = voters.saturating_sub(1) / 2;
    match voters % 2 {
        0 => format!(": {voters} voters survive the loss of {lost}, as {} do", voters.saturating_sub(1)),
        _ => format!(": {voters} voters survive the loss of {lost}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_even_number_of_voters_gains_nothing() {
        assert_eq!(voter_tolerance(4), ": 4 voters survive the loss of 1, as 3 do");
        assert_eq!(voter_tolerance(5), ": 5 voters survive the loss of 2");
    }
}
