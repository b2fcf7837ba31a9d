//! Gathers warnings from the catalog, the partitions and every node.

use std::sync::Arc;

use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::node::v1::{AskWarnings, answer, question};
use tonic::Status;

use crate::api::grpc::request::{Backend, run_blocking};
use crate::api::operators::{ClusterAnswers, ask_all};
use crate::api::output_reports::refresh_alarm_problems;
use crate::api::queue_reports::QueueReports;
use crate::api::usage::ask_nodes;
use crate::api::warnings::backlogs::BlockedSpaces;
use crate::api::warnings::set::WarningSet;
use crate::api::warnings::{alarms, anonymous, certificates, clients, rollouts, silence, usage};
use crate::diagnosis::language::Language;

/// The default number of cases listed for each kind.
const CASES_DEFAULT: u32 = 10;
/// Each partition reports at most this many stalled queues, and as many with drops. Partitions know no folders, so a
/// low limit would let one folder's queues hide those of another.
const QUEUES_MAX: usize = 10_000;

/// Answers `ListWarnings`.
pub async fn list(
    backend: &Backend,
    caller: &ApiToken,
    request: &pb::ListWarningsRequest,
) -> Result<pb::ListWarningsResponse, Status> {
    let query = query(caller, request);
    let language = Language::of_tag(&request.language);
    let question = question::Question::Warnings(query.clone());
    let nodes = ask_all(&*backend.operators, &question, |answer| match answer {
        answer::Answer::Warnings(found) => Some(found),
        _ => None,
    });
    let catalog = backend.catalog.view();
    let queues = QueueReports::troubled(&backend.queues, &catalog, QUEUES_MAX);
    let problems = refresh_alarm_problems(&backend.outputs, &*backend.operators);
    let (ClusterAnswers { responses, silent_nodes }, reports, queues, ()) =
        tokio::join!(nodes, ask_nodes(&*backend.operators), queues, problems);
    let blocked = BlockedSpaces::find(&backend.queues, &catalog, &reports.responses).await;
    let unchecked_for = backend.catalog.silence_unchecked_for();
    let outputs = Arc::clone(&backend.outputs);
    run_blocking(move || {
        let mut warnings = WarningSet::new(&catalog, &query);
        blocked.add_to(&mut warnings, &catalog);
        certificates::add_expiring(&mut warnings, &catalog);
        certificates::add_authorities(&mut warnings, &catalog);
        clients::add_mailboxes(&mut warnings, &catalog);
        rollouts::add_halted(&mut warnings, &catalog);
        silence::add_silent(&mut warnings, &catalog);
        silence::add_unchecked(&mut warnings, unchecked_for);
        for (owner, report) in &queues.found {
            clients::add_queue(&mut warnings, *owner, report);
        }
        let mut notices = WarningSet::new(&catalog, &query);
        alarms::add_rule_problems(&mut warnings, &mut notices, &catalog, &outputs);
        certificates::add_undecided_authorities(&mut notices, &catalog);
        certificates::add_lenient_authorities(&mut notices, &catalog);
        anonymous::add_differences(&mut notices, &responses);
        for (node, found) in responses {
            warnings.merge(&node, found.warnings);
            notices.merge(&node, found.notices);
        }
        usage::collect(&catalog, &reports.responses, &mut warnings);
        let warnings = warnings.finish(language);
        pb::ListWarningsResponse {
            warnings,
            notices: notices.finish(language),
            silent_nodes,
            silent_partitions: queues.silent_partitions,
        }
    })
    .await
}

/// The access layer has already checked the caller's role in a folder that the request names.
fn query(caller: &ApiToken, request: &pb::ListWarningsRequest) -> AskWarnings {
    let cases_max = u32::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(CASES_DEFAULT);
    if !request.folder_id.is_empty() {
        return AskWarnings { all_folders: false, folder_ids: vec![request.folder_id.clone()], cases_max };
    }
    let readable = caller.grants.iter().filter(|grant| grant.allows(ApiAction::Read));
    AskWarnings {
        all_folders: caller.allows(ApiAction::Read),
        folder_ids: readable.map(|grant| grant.folder_id.to_string()).collect(),
        cases_max,
    }
}
