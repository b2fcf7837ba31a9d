//! `rookery top`: the cluster as a live view.

use std::io::{IsTerminal as _, stdout};
use std::time::{Duration, Instant};

use rookery_engine::clock;
use serde_json::json;

use super::CommandContext;
use super::health::{self, nodes};
use super::session::{SPACE_COLUMNS, SPACES};
use super::status::{FLOW_FIELDS, MessageRates};
use crate::arguments::Format;
use crate::arguments::cluster::TopArguments;
use crate::error::CliError;
use crate::output::table::{self, Column, NAME};
use crate::output::value::{Spelling, Value};
use crate::output::{counted, note, print_object, repaint, terminal, write_while_read};
use crate::resource::entries;

/// How many topic spaces are shown, ordered by session count.
const SPACES_SHOWN: usize = 10;
/// Limits on listing topic spaces. Beyond them, the busiest spaces may be missed.
const PAGE_SIZE: u64 = 1000;
const PAGES_MAX: usize = 20;

/// How long messages are counted for the first sample.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// Terminal lines reserved for the header, the table borders and the cursor.
const OTHER_LINES: usize = 14;

const NODE_COLUMNS: &[Column] = &[
    NAME,
    Column::new("ROLE", "role").place(5),
    Column::new("STATE", "state"),
    Column::new("LAG", "lag").place(4),
    Column::new("CONNECTIONS", "connections").place(2),
    Column::new("SESSIONS", "sessions").place(3),
    Column::new("IN/S", FLOW_FIELDS[0]).place(1),
    Column::new("OUT/S", FLOW_FIELDS[1]).place(1),
    Column::new("UPTIME S", "uptime_s").place(6),
    Column::new("VERSION", "version").place(7),
    Column::new("REASON", "reason"),
];

impl CommandContext {
    /// Shows the cluster until interrupted, or for the given number of updates.
    pub async fn top(&mut self, arguments: &TopArguments) -> Result<(), CliError> {
        let clears = self.format == Format::Text && stdout().is_terminal();
        let mut before = self.sample().await?;
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let mut shown = 0;
        loop {
            let text = match self.sample().await {
                Ok(sample) if self.format == Format::Text => {
                    let text = sample.page(&before);
                    before = sample;
                    text
                }
                Ok(sample) => {
                    print_object(self.format, &sample.object(&before, self.format.spelling()))?;
                    before = sample;
                    String::new()
                }
                // The node may be restarting; the user wants to see it come back.
                Err(error) if shown > 0 && self.format != Format::Text => {
                    note(&format!("{error}; asking again"));
                    String::new()
                }
                Err(error) if shown > 0 => format!("{error}; asking again\n"),
                Err(error) => return Err(error),
            };
            let is_read = if clears { repaint(&text)? } else { write_while_read(&text)? };
            if !is_read {
                return Ok(());
            }
            shown += 1;
            if arguments.count == Some(shown) {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_secs(arguments.interval.into())).await;
        }
    }

    async fn sample(&mut self) -> Result<ClusterSample, CliError> {
        let spelling = self.format.spelling();
        let status = self.status_of_all().await?;
        let mut spaces = Vec::new();
        let mut token = String::new();
        for _ in 0..PAGES_MAX {
            let request = json!({ "page_size": PAGE_SIZE, "page_token": token });
            let answer = self.client.call(SPACES, "List", request).await?;
            for space in entries(&answer, "spaces") {
                spaces.push(Value::facts(&space, spelling)?);
            }
            token = Value::facts(&answer, Spelling::Snake)?.text("next_page_token").to_owned();
            if token.is_empty() {
                break;
            }
        }
        spaces.sort_by_key(|space| std::cmp::Reverse(space.number("sessions")));
        spaces.truncate(SPACES_SHOWN);
        Ok(ClusterSample { at: clock::monotonic(), status, spaces })
    }
}

/// One sample of the cluster.
struct ClusterSample {
    at: Instant,
    status: Value,
    spaces: Vec<Value>,
}

impl ClusterSample {
    fn object(&self, before: &Self, spelling: Spelling) -> Value {
        let spaces = Value::List(self.spaces.clone());
        let mut fields = vec![("cluster".to_owned(), self.status.clone()), ("spaces".to_owned(), spaces)];
        fields.extend(self.flow(before, |_| true).fields(spelling));
        Value::Object(fields)
    }

    fn seconds_since(&self, before: &Self) -> f64 {
        self.at.duration_since(before.at).as_secs_f64()
    }

    /// The message rates of the selected nodes since an earlier sample.
    fn flow(&self, before: &Self, is_meant: impl Fn(&Value) -> bool) -> MessageRates {
        let meant = nodes(&self.status).iter().filter(|node| is_meant(node));
        MessageRates::between(nodes(&before.status), meant, self.seconds_since(before))
    }

    fn page(&self, before: &Self) -> String {
        let leader = match self.status.text("leader") {
            "" => "none",
            leader => leader,
        };
        let (connections, sessions) = (self.sum("connections"), self.sum("sessions"));
        let seconds = self.seconds_since(before).max(f64::EPSILON);
        let per_second = |now: u64, then: u64| (now as f64 - then as f64) / seconds;
        let moved = per_second(connections, before.sum("connections"));
        let entries = per_second(self.log_index(), before.log_index());
        let MessageRates { received, sent } = self.flow(before, |_| true);
        let nodes = self.nodes(before);
        let head = format!(
            "cluster {}, leader {leader}\n{}, {}, {}\nmessages {received}/s in, {sent}/s out; connections {moved:+.1}/s, \
             log {entries:.1} entries/s\n",
            self.status.text("cluster_id"),
            counted(nodes.len() as u64, "node"),
            counted(connections, "connection"),
            counted(sessions, "session"),
        );
        let lines = terminal::height().map(|lines| lines.saturating_sub(OTHER_LINES + nodes.len()).max(1));
        let shown = self.spaces.len().min(lines.unwrap_or(SPACES_SHOWN));
        let spaces = match shown {
            0 => "no registry or broker has sessions\n".to_owned(),
            _ => table::shown(SPACE_COLUMNS, &self.spaces[..shown]),
        };
        format!("{}\n{}\n{spaces}", terminal::fitted(&head), table::shown(NODE_COLUMNS, &nodes))
    }

    /// The nodes with their message rates; on a terminal the unhealthy ones come first.
    fn nodes(&self, before: &Self) -> Vec<Value> {
        let mut rows = nodes(&self.status).to_vec();
        for row in &mut rows {
            let flow = self.flow(before, |node| node.text("name") == row.text("name"));
            if let Value::Object(fields) = row {
                fields.extend(flow.fields(Spelling::Snake));
            }
        }
        let mut rows: Vec<Value> = rows.into_iter().map(health::without_unknown_counters).collect();
        if terminal::width().is_some() {
            rows.sort_by_key(|node| health::complaint(node).is_none());
        }
        rows
    }

    fn sum(&self, field: &str) -> u64 {
        nodes(&self.status).iter().filter_map(|node| node.number(field)).sum()
    }

    fn log_index(&self) -> u64 {
        nodes(&self.status).iter().filter_map(|node| node.number("log_index")).max().unwrap_or(0)
    }
}
