//! Builds the status of outputs from their backlogs in the partitions and the counters on each node.

use std::sync::Arc;
use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_outputs::alarm_problems::{MeasuredProblems, RuleMeasurement};
use rookery_outputs::backlog::OutputBacklogs;
use rookery_outputs::{Outputs, recent};
use rookery_proto::rookery::node::v1::{AskOutputs, OutputReports, answer, output_reports, question};
use rookery_proto::rookery::outputs::v1 as pb;

use super::convert::session::drops_by_reason;
use super::convert::timestamp;
use super::operators::{ClusterAnswers, Operators, ask_all};
use super::warnings::clients::duration;

/// An output gets a warning once its oldest message has been queued for this long.
const BEHIND_S: u64 = 5 * 60;

/// How long the warning about dropped messages lasts.
const DROPPED_LATELY_S: u64 = 3600;

/// An output gets a warning once its backlog takes this part of its disk space, or will take all of it this soon.
const FILLING_PPM: u32 = FULL_PPM / 4;
const FULL_SOON_S: u64 = 24 * 3600;
const FULL_PPM: u32 = 1_000_000;
/// A younger backlog may be a burst, and says little about the rate.
const ESTIMATED_FROM_S: u64 = 60;

/// How full the backlog of an output without a size limit is.
#[derive(Clone, Copy)]
struct BacklogFill {
    ppm: u32,
    /// The age of the oldest message.
    age_s: u64,
}

impl BacklogFill {
    /// The time left if nothing is delivered, and messages keep arriving as they did since the oldest one.
    fn full_in_s(self) -> Option<u64> {
        let is_growing = self.age_s >= ESTIMATED_FROM_S || self.ppm >= FILLING_PPM;
        let left = |ppm| self.age_s.max(1) * u64::from(FULL_PPM - ppm) / u64::from(ppm);
        (is_growing && (1..FULL_PPM).contains(&self.ppm)).then(|| left(self.ppm))
    }

    fn percent(self) -> u32 {
        self.ppm / (FULL_PPM / 100)
    }

    fn complaint(self) -> Option<String> {
        if self.ppm >= FULL_PPM {
            return Some("is full and rejects its messages".to_owned());
        }
        let left_s = self.full_in_s().filter(|left_s| self.ppm >= FILLING_PPM || *left_s < FULL_SOON_S)?;
        Some(format!(
            "is {}% full and will reject its messages in about {}",
            self.percent(),
            duration(left_s)
        ))
    }
}

/// The output reports of all nodes.
pub struct NodeOutputReports(ClusterAnswers<OutputReports>);

impl NodeOutputReports {
    /// Asks all nodes at once.
    pub async fn ask(operators: &dyn Operators, question: &question::Question) -> Self {
        let take = |answer| if let answer::Answer::Outputs(reports) = answer { Some(reports) } else { None };
        Self(ask_all(operators, question, take).await)
    }

    /// Each node's report for one output.
    pub fn of<'a>(&'a self, output: &'a Output) -> impl Iterator<Item = &'a output_reports::Report> {
        self.0.responses.iter().flat_map(|(_, it)| &it.reports).filter(|report| report.id == output.id.0)
    }
}

const RESTORED: &str =
    "is paused after a restore; once the original cluster has stopped, run `rookery output resume --all`";

/// How often the problems of alarm rules are measured for the metrics, if no request does so.
const PROBLEM_INTERVAL: Duration = Duration::from_secs(15);

/// Makes [`Outputs::alarm_problems`] current, to within a few seconds.
pub async fn refresh_alarm_problems(outputs: &Outputs, operators: &dyn Operators) {
    let rules = outputs.alarm_rules();
    if rules.is_empty() {
        return;
    }
    let measure = async {
        let statuses = OutputStatuses::of(outputs, operators, &rules, None).await;
        let problems =
            rules.iter().map(|rule| (rule.id, (rule.revision, statuses.measurement(rule).problems())));
        problems.collect::<MeasuredProblems>()
    };
    outputs.alarm_problem_cache().refresh(Box::pin(measure)).await;
}

/// Measures the problems of alarm rules for as long as the node runs.
pub async fn watch_alarm_problems(outputs: Arc<Outputs>, operators: Arc<dyn Operators>) {
    loop {
        tokio::time::sleep(PROBLEM_INTERVAL).await;
        refresh_alarm_problems(&outputs, &*operators).await;
    }
}

/// The backlogs and node reports for a set of outputs.
pub struct OutputStatuses {
    backlogs: OutputBacklogs,
    parts: NodeOutputReports,
}

impl OutputStatuses {
    /// Queries partitions and nodes concurrently, so that their timeouts overlap.
    pub async fn of(
        outputs: &Outputs,
        operators: &dyn Operators,
        selected: &[Arc<Output>],
        ignored_names_of: Option<&Output>,
    ) -> Self {
        let ignored_names_of = ignored_names_of.map(|output| output.id.0);
        let question = question::Question::Outputs(AskOutputs { ignored_names_of });
        let (backlogs, parts) =
            tokio::join!(outputs.backlogs(selected), NodeOutputReports::ask(operators, &question));
        Self { backlogs, parts }
    }

    /// What the problems of an alarm rule follow from.
    pub fn measurement<'a>(&'a self, rule: &'a Output) -> RuleMeasurement<'a> {
        RuleMeasurement {
            backlog: self.backlogs.get(rule),
            reports: self.parts.of(rule).collect(),
            is_complete: self.backlogs.silent_partitions.is_empty() && self.parts.0.silent_nodes.is_empty(),
            at: clock::now(),
        }
    }

    /// Builds an output's status. Only editors see the target's error response, because it may quote a payload.
    pub fn get(&self, output: &Output, is_for_editor: bool) -> pb::OutputStatus {
        let (backlog, now) = (self.backlogs.get(output), clock::now());
        let age_s = |at: Timestamp| now.seconds().saturating_sub(at.seconds());
        let trouble = self.parts.of(output).find(|it| !it.problem.is_empty() && !output.is_paused);
        let problem = trouble.map(|it| match is_for_editor && !it.answer.is_empty() {
            true => format!("{}: {}", it.problem, it.answer),
            false => it.problem.clone(),
        });
        let state = match problem {
            _ if output.is_paused => "paused",
            Some(_) => "retrying",
            None => "ok",
        };
        let oldest_age_s = backlog.oldest_at.map_or(0, age_s);
        let is_behind = oldest_age_s >= BEHIND_S && !output.is_paused;
        let has_dropped = backlog.last_dropped_at.is_some_and(|at| age_s(at) < DROPPED_LATELY_S);
        let ppm = self.parts.of(output).map(|it| it.fill_ppm).max().unwrap_or_default();
        let fill = BacklogFill { ppm, age_s: oldest_age_s };
        let complaints = [
            output.is_paused_by_restore.then(|| RESTORED.to_owned()),
            fill.complaint(),
            is_behind.then(|| format!("is {} minutes behind", oldest_age_s / 60)),
            (backlog.dead > 0).then(|| {
                format!("has {} dead letter{}", backlog.dead, if backlog.dead == 1 { "" } else { "s" })
            }),
            has_dropped.then(|| "has dropped messages in the last hour".to_owned()),
        ];
        let (totals, dead_letter_totals) = backlog.totals().unzip();
        pb::OutputStatus {
            state: state.to_owned(),
            pause_reason: if output.is_paused_by_restore { "restored" } else { "" }.to_owned(),
            waiting: backlog.waiting,
            waiting_bytes: backlog.bytes,
            oldest_age_s,
            fill_percent: fill.percent(),
            full_in_s: fill.full_in_s(),
            sent: self.parts.of(output).map(|it| it.sent).sum(),
            skipped: self.parts.of(output).map(|it| it.skipped).sum(),
            ignored: self.parts.of(output).map(|it| it.ignored).sum(),
            ignored_rows: self.parts.of(output).map(|it| it.ignored_rows).sum(),
            discarded: self.parts.of(output).map(|it| it.discarded).sum(),
            dead: backlog.dead,
            dropped: backlog.dropped,
            last_dropped_at: backlog.last_dropped_at.map(timestamp),
            accepted: totals.map(|totals| totals.accepted),
            processed: totals.map(|totals| totals.delivered),
            drops: drops_by_reason(totals),
            dead_letter_drops: drops_by_reason(dead_letter_totals),
            problem: problem.unwrap_or_default(),
            topic_warnings: Vec::new(),
            active_alarms: None,
            problems: Vec::new(),
            setting_warnings: self.measurement(output).skipping(),
            ignored_names: recent::newest(self.parts.of(output).flat_map(|it| &it.ignored_names)),
            unroutable: self.parts.of(output).map(|it| it.unroutable).sum(),
            complaints: complaints.into_iter().flatten().collect(),
            silent_partitions: self.backlogs.silent_partitions.iter().copied().map(u32::from).collect(),
            silent_nodes: self.parts.0.silent_nodes.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_output_complains_at_a_quarter_or_a_day_before_it_is_full() {
        let fill = |percent: u32, age_s| BacklogFill { ppm: percent * 10_000, age_s };
        assert_eq!(fill(10, 3600).full_in_s(), Some(9 * 3600));
        for quiet in [fill(0, 86_400), fill(24, 59), fill(1, 3600), fill(24, 86_400)] {
            assert_eq!(quiet.complaint(), None);
        }
        for (filling, start) in
            [(fill(10, 3600), "is 10% full"), (fill(25, 0), "is 25% full"), (fill(100, 5), "is full")]
        {
            assert!(filling.complaint().unwrap().starts_with(start));
        }
    }
}
