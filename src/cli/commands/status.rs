//! `rookery status`: a one-screen summary of online clients, message rates and problems.

use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::domain::plain_text;
use rookery_engine::domain::timestamp::Timestamp;
use serde_json::{Number, json};

use super::health::{self, nodes};
use super::output::OutputFindings;
use super::warnings::{WarningReport, headline, strict_verdict};
use super::{CLUSTER, CommandContext, series};
use crate::arguments::Format;
use crate::arguments::presence::StatusArguments;
use crate::error::CliError;
use crate::output::table::seconds;
use crate::output::value::{Spelling, Value};
use crate::output::{counted, note, print_object, terminal, write};

/// How long messages are counted to get their rate.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Warn when a certificate expires within this time; a node renews its own earlier.
const CERTIFICATE_SOON_NS: u64 = 30 * 24 * 3600 * 1_000_000_000;

/// Limits on the number and length of messages, so that the summary fits on a 24-line screen.
const PROBLEMS_SHOWN: usize = 5;
const WARNINGS_SHOWN: usize = 3;
const LINES_EACH: usize = 2;

/// Width of the labels at the start of lines, and the suffix of a text that was cut.
const MARK: usize = 13;
const CUT: &str = " ...";

/// Line width if the output is not a terminal.
const WIDTH: usize = 100;

/// Messages per second.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct MessageRates {
    /// From clients.
    pub(super) received: f64,
    /// To clients.
    pub(super) sent: f64,
}

/// The output field names of [`MessageRates`], in snake_case and then in the REST API's camelCase.
pub(super) const FLOW_FIELDS: [&str; 2] = ["messages_received_per_second", "messages_sent_per_second"];
const FLOW_FIELDS_REST: [&str; 2] = ["messagesReceivedPerSecond", "messagesSentPerSecond"];

impl MessageRates {
    /// The rates between two samples of the same nodes, taken the given number of seconds apart. Only nodes that
    /// answered both times count: counters run from a node's start, so a node that reappears would add its whole total.
    pub(super) fn between<'a>(before: &[Value], now: impl Iterator<Item = &'a Value>, seconds: f64) -> Self {
        let (mut received, mut sent) = (0, 0);
        let has_answered = |node: &&Value| node.text("state") != "unreachable";
        for node in now.filter(has_answered) {
            let is_same = |was: &&Value| was.number("id") == node.number("id");
            let Some(was) = before.iter().find(is_same).filter(has_answered) else { continue };
            let more = |snake, camel| {
                let number = |node: &Value| node.number(snake).or_else(|| node.number(camel)).unwrap_or(0);
                number(node).saturating_sub(number(was))
            };
            received += more("messages_received", "messagesReceived");
            sent += more("messages_sent", "messagesSent");
        }
        let rate = |count: u64| (count as f64 / seconds.max(f64::EPSILON) * 10.0).round() / 10.0;
        Self { received: rate(received), sent: rate(sent) }
    }

    /// Converts the rates to output fields.
    pub(super) fn fields(self, spelling: Spelling) -> impl Iterator<Item = (String, Value)> {
        let names = match spelling {
            Spelling::Snake => FLOW_FIELDS,
            Spelling::Camel => FLOW_FIELDS_REST,
        };
        let rates =
            [self.received, self.sent].map(|rate| Number::from_f64(rate).map_or(Value::Null, Value::Number));
        names.map(str::to_owned).into_iter().zip(rates)
    }
}

impl CommandContext {
    /// Prints the summary. Fails if the cluster or an output is unhealthy, or if queues lack disk space.
    pub async fn status(&mut self, arguments: &StatusArguments) -> Result<(), CliError> {
        if arguments.warnings {
            return self.list_warnings(arguments.strict).await;
        }
        let before = self.status_of_all().await.inspect_err(|error| {
            if matches!(error, CliError::Refused { code: tonic::Code::PermissionDenied, .. }) {
                note("note: with a role in a folder, use `rookery status --warnings`");
            }
        })?;
        let begun = clock::monotonic();
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let status = self.status_of_all().await?;
        let flow =
            MessageRates::between(nodes(&before), nodes(&status).iter(), begun.elapsed().as_secs_f64());
        // Fetch the client counts last, so that they are at least as recent as the node status.
        let fleet = Value::facts(&self.client.call(CLUSTER, "GetFleet", json!({})).await?, Spelling::Snake)?;
        let outputs = self.output_findings().await?;
        let report = self.warning_report().await?;
        let summary = Summary { status: &status, fleet, flow, outputs, report };
        match self.format {
            Format::Text => write(&summary.text(terminal::width().unwrap_or(WIDTH)))?,
            format => print_object(format, &summary.object(format.spelling()))?,
        }
        health::verdict(&status)?;
        match &summary.delivery_problems().collect::<Vec<_>>()[..] {
            [] if arguments.strict => {
                strict_verdict(summary.warnings().len() + summary.report.warnings.len(), summary.report.gap)
            }
            [] => Ok(()),
            problems => Err(CliError::NotDone(problems.join("; "))),
        }
    }
}

struct Summary<'a> {
    status: &'a Value,
    /// The client counts.
    fleet: Value,
    flow: MessageRates,
    outputs: OutputFindings,
    report: WarningReport,
}

/// The fields of the `GetFleet` response, one for each kind of client.
const KINDS: [&str; 4] = ["devices", "applications", "registries", "brokers"];

impl Summary<'_> {
    /// The cluster's and the outputs' problems, each with its reason.
    fn problems(&self) -> Vec<String> {
        let complaints = health::complaints(self.status).into_iter().map(|complaint| {
            let of_node =
                |node: &&Value| complaint == format!("{} is {}", node.text("name"), node.text("state"));
            match nodes(self.status).iter().find(of_node).map(|node| node.text("reason")) {
                Some(reason) if !reason.is_empty() => format!("{complaint}: {reason}"),
                _ => complaint,
            }
        });
        complaints.chain(self.delivery_problems()).collect()
    }

    /// The problems of outputs and backlogs.
    fn delivery_problems(&self) -> impl Iterator<Item = String> {
        self.outputs.problems.iter().cloned().chain(self.report.problems())
    }

    /// Warnings about expiring server certificates, clock offsets and password overload.
    fn warnings(&self) -> Vec<String> {
        let now = clock::now().nanoseconds;
        let soon = Timestamp::from_nanoseconds(now.saturating_add(CERTIFICATE_SOON_NS)).rfc3339();
        let now = Timestamp::from_nanoseconds(now).rfc3339();
        let expiry = |time: &str| {
            // Times in the same zone and format sort like their strings.
            let verb = if time < now.as_str() { "expired" } else { "expires" };
            time.get(..10).filter(|_| time < soon.as_str()).map(|day| format!("{verb} on {day}"))
        };
        let expiries = |node: &Value| {
            let text = |snake_case: &str, camel_case: &str| {
                node.text(if node.get(snake_case).is_some() { snake_case } else { camel_case })
            };
            let (name, ca) = (node.text("name"), text("first_expiring_ca", "firstExpiringCa"));
            let of_ca = expiry(text("certificate_chain_expires_at", "certificateChainExpiresAt"))
                .filter(|_| !ca.is_empty())
                .map(|when| format!("{name}: a CA certificate in the server's chain {when}: {ca}"));
            let of_leaf = expiry(text("certificate_expires_at", "certificateExpiresAt"))
                .map(|when| format!("{name}: the server's certificate {when}"));
            of_ca.into_iter().chain(of_leaf)
        };
        let of_nodes = ["clock_offset", "password_overload"]
            .into_iter()
            .flat_map(|kind| health::problems_of_kind(self.status, kind));
        // Only the first few are shown, and a hanging file can be the reason why a certificate is not renewed.
        let stalled_files = health::problems_of_kind(self.status, "file_stalled");
        stalled_files.chain(nodes(self.status).iter().flat_map(expiries)).chain(of_nodes).collect()
    }

    fn serving(&self) -> usize {
        nodes(self.status).iter().filter(|node| health::is_serving(node)).count()
    }

    fn connections(&self) -> u64 {
        nodes(self.status).iter().filter_map(|node| node.number("connections")).sum()
    }

    fn text(&self, width: usize) -> String {
        let mut out = String::new();
        let (problems, warnings) = (self.problems(), self.warnings());
        let room = width.saturating_sub(MARK + CUT.len());
        let mut say = |mark: &str, text: &str| {
            let mut lines = terminal::broken(&plain_text::one_line(text), room);
            if lines.len() > LINES_EACH {
                lines.truncate(LINES_EACH);
                lines[LINES_EACH - 1] += CUT;
            }
            for (place, line) in lines.iter().enumerate() {
                out.push_str(&format!("{:<MARK$}{line}\n", if place == 0 { mark } else { "" }));
            }
        };
        for (mark, complaints, shown, all) in [
            ("problem", &problems, PROBLEMS_SHOWN, "rookery cluster status"),
            ("soon", &warnings, WARNINGS_SHOWN, "rookery status -o json"),
        ] {
            complaints.iter().take(shown).for_each(|complaint| say(mark, complaint));
            if let Some(more @ 1..) = complaints.len().checked_sub(shown) {
                say(mark, &format!("and {more} more: {all}"));
            }
        }
        if let Some(step) = health::next_step(self.status) {
            say("next", &step);
        }
        // Scripts look for this line. Like the exit code, it does not depend on warnings about clients.
        if problems.is_empty() && warnings.is_empty() {
            let has_warnings = !self.report.warnings.is_empty();
            say("healthy", if has_warnings { "with warnings" } else { "no problems found" });
        }
        for warning in &self.report.warnings {
            say("warning", &headline(warning));
            say("  fix", &warning.advice);
        }
        for notice in &self.report.notices {
            say("notice", &headline(notice));
            say("  fix", &notice.advice);
        }
        if !self.report.warnings.is_empty() || !self.report.notices.is_empty() {
            say("details", "rookery status --warnings");
        }
        if let Some(gap) = &self.report.gap {
            say("incomplete", gap);
        }
        let leader = Some(self.status.text("leader")).filter(|leader| !leader.is_empty()).unwrap_or("none");
        say("nodes", &format!("{} of {} serving, leader {leader}", self.serving(), nodes(self.status).len()));
        let (fleet, flow) = (&self.fleet, &self.flow);
        for kind in KINDS {
            let count = |field| fleet.get(kind).and_then(|of_kind| of_kind.number(field)).unwrap_or(0);
            if matches!(kind, "devices" | "registries") || count("total") > 0 {
                let (total, last) = (count("total"), count("last_online"));
                let label = if kind == "registries" { "backends" } else { kind };
                match fleet.text("stale_since") {
                    "" => say(label, &format!("{} of {total} online", count("online"))),
                    since => say(
                        label,
                        &format!(
                            "{total}, presence unknown since {} UTC; last count: {last}",
                            seconds(since)
                        ),
                    ),
                }
            }
        }
        if let Some(silent @ 1..) = fleet.number("silent_devices") {
            say("silent", &format!("{}: rookery device find --where silent", counted(silent, "device")));
        }
        say("messages", &format!("{}/s in, {}/s out", flow.received, flow.sent));
        if let Some(queues) = health::queues(self.status) {
            say("queues", &queues);
        }
        if let Some(backup) = fleet.get("last_backup").filter(|it| **it != Value::Null) {
            say("backup", &series::describe_last(backup));
        }
        // Not a warning: in releases without outputs, it was normal for a data stream export to send nothing.
        if let [first, more @ ..] = &self.outputs.unserved_exports[..] {
            let more = if more.is_empty() { "" } else { "; more: rookery output list" };
            say("exports", &format!("{first}{more}"));
        }
        let is_partial = nodes(self.status).iter().any(|node| node.text("state") == "unreachable");
        let of_whom = if is_partial { " on the responding nodes" } else { "" };
        say("connections", &format!("{}{of_whom}", self.connections()));
        out
    }

    fn object(&self, spelling: Spelling) -> Value {
        let number = |number: u64| Value::Number(number.into());
        let texts = |texts: Vec<String>| Value::List(texts.into_iter().map(Value::Text).collect());
        let (problems, total) = (self.problems(), nodes(self.status).len() as u64);
        let of_nodes =
            vec![("total".to_owned(), number(total)), ("serving".to_owned(), number(self.serving() as u64))];
        let mut fields = vec![
            ("healthy", Value::Bool(problems.is_empty())),
            ("problems", texts(problems)),
            ("warnings", texts(self.warnings())),
            ("warning_details", Value::List(self.report.details.clone())),
            ("notices", Value::List(self.report.notice_details.clone())),
            ("leader", Value::Text(self.status.text("leader").to_owned())),
            ("nodes", Value::Object(of_nodes)),
            ("connections", number(self.connections())),
        ];
        let fleet = &self.fleet;
        fields.extend(KINDS.map(|kind| (kind, fleet.get(kind).cloned().unwrap_or(Value::Null))));
        fields.push(("silent_devices", number(fleet.number("silent_devices").unwrap_or(0))));
        fields.extend(
            fleet.get("stale_since").filter(|it| **it != Value::Null).map(|it| ("stale_since", it.clone())),
        );
        fields.extend(
            fleet.get("last_backup").filter(|it| **it != Value::Null).map(|it| ("last_backup", it.clone())),
        );
        if !self.outputs.unserved_exports.is_empty() {
            fields.push(("unserved_exports", texts(self.outputs.unserved_exports.clone())));
        }
        fields.extend(self.report.gap.clone().map(|gap| ("warnings_incomplete", Value::Text(gap))));
        fields.extend(health::next_step(self.status).map(|step| ("next", Value::Text(step))));
        let flow = self.flow.fields(spelling);
        Value::Object(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).chain(flow).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(status: &Value) -> Summary<'_> {
        let fleet =
            r#"{"devices":{"total":7,"online":5},"registries":{"total":2,"online":1},"brokers":{"total":0}}"#;
        let flow = MessageRates { received: 12.5, sent: 300.0 };
        Summary {
            status,
            fleet: serde_json::from_str(fleet).unwrap(),
            flow,
            outputs: OutputFindings::default(),
            report: WarningReport::default(),
        }
    }

    #[test]
    fn problems_come_first_and_the_summary_fits_on_a_screen() {
        let node = |number: u32, state: &str| {
            let reason = if state == "leader" {
                ""
            } else {
                "cannot connect to 10.0.0.17:8550: no route to host, and so on"
            };
            format!(
                r#"{{"name":"n{number}","state":"{state}","reason":"{reason}","connections":3,
                    "certificate_expires_at":"2020-01-02T03:04:05Z"}}"#
            )
        };
        let mut nodes = vec![node(1, "leader")];
        nodes.extend((2..40).map(|number| node(number, "unreachable")));
        let status: Value =
            serde_json::from_str(&format!(r#"{{"leader":"n1","nodes":[{}]}}"#, nodes.join(","))).unwrap();
        let text = summary(&status).text(80);
        assert!(
            text.starts_with("problem      n2 is unreachable: cannot connect to 10.0.0.17:8550"),
            "{text}"
        );
        assert!(text.contains("n1: the server's certificate expired on 2020-01-02\n"), "{text}");
        assert!(text.contains("devices      5 of 7 online\n") && !text.contains("brokers"), "{text}");
        assert!(text.contains("messages     12.5/s in, 300/s out\n"), "{text}");
        assert!(text.lines().count() < 24 && text.lines().all(|line| line.len() <= 80), "{text}");
        let well: Value =
            serde_json::from_str(r#"{"leader":"n1","nodes":[{"name":"n1","state":"leader"}]}"#).unwrap();
        assert!(summary(&well).text(80).starts_with("healthy "));
    }

    #[test]
    fn silent_devices_are_counted_without_a_warning() {
        let status: Value =
            serde_json::from_str(r#"{"leader":"n1","nodes":[{"name":"n1","state":"leader"}]}"#).unwrap();
        let mut summary = summary(&status);
        assert!(!summary.text(80).contains("silent"));
        summary.fleet = serde_json::from_str(r#"{"silent_devices":2}"#).unwrap();
        let text = summary.text(80);
        assert!(text.starts_with("healthy      no problems found\n"), "{text}");
        assert!(text.contains("silent       2 devices: rookery device find --where silent\n"), "{text}");
        assert_eq!(summary.object(Spelling::Snake).number("silent_devices"), Some(2));
    }

    #[test]
    fn only_nodes_that_answered_twice_count() {
        let node = |id: u32, state: &str, received: u32| -> Value {
            let counted = format!(r#""messages_received":{received},"messages_sent":{}"#, 2 * received);
            serde_json::from_str(&format!(r#"{{"id":{id},"state":"{state}",{counted}}}"#)).unwrap()
        };
        let before = [
            node(1, "leader", 100),
            node(2, "unreachable", 0),
            node(3, "learner", 90),
            node(4, "follower", 7),
        ];
        // Node 1 kept running, 2 became reachable, 3 restarted, and 4 became unreachable.
        let now = [
            node(1, "leader", 105),
            node(2, "follower", 5000),
            node(3, "learner", 3),
            node(4, "unreachable", 0),
        ];
        assert_eq!(
            MessageRates::between(&before, now.iter(), 2.0),
            MessageRates { received: 2.5, sent: 5.0 }
        );
    }
}
