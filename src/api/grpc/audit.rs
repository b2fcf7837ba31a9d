//! `rookery.admin.v1.AuditService`.
//!
//! Pagination is by time, newest first, so new records do not shift pages. Nodes are asked only for their newest
//! records before a given time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::iter::once;

use prost::Message as _;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::{FolderId, TokenId};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_proto::rookery::admin::v1::{self as pb, audit_service_server::AuditService};
use rookery_proto::rookery::node::v1::{answer, question};
use sha2::{Digest as _, Sha256};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept, limit};
use crate::api::access::decision::denied;
use crate::api::convert::session::allowed_folders;
use crate::api::convert::{nanoseconds, timestamp};
use crate::api::error::ApiError;
use crate::api::operators::{ClusterAnswers, ask_all};
use crate::api::validate::FieldViolation;

/// Maximum number of IDs to query for one name, because each query makes all nodes read their logs. Further resources
/// with that name are matched by name only.
const IDS_PER_NAME_MAX: usize = 4;
/// Extra records to request in the first round, because records at either end of a page may share a timestamp.
const SPARE_RECORDS: usize = 16;
/// Records to request in later rounds, if the page is not full yet, because many records share a timestamp.
const FURTHER_RECORDS: usize = 2000;
/// Maximum query rounds per page. After that, a short page is returned with a token to continue.
const ROUNDS_MAX: usize = 4;

pub struct AuditApi {
    backend: Backend,
}

impl AuditApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    /// Sends each request to all nodes and collects the results.
    async fn ask(&self, requests: &[pb::ListAuditRecordsRequest], wanted: RoundQuery) -> Found {
        let mut found = Found { responses: Vec::new(), silent_nodes: Vec::new() };
        for request in requests {
            let question = question::Question::AuditRecords(pb::ListAuditRecordsRequest {
                until: wanted.until_ns.map(|until| timestamp(Timestamp::from_nanoseconds(until))),
                limit: wanted.records as i64,
                page_token: String::new(),
                ..request.clone()
            });
            let answers = ask_all(&*self.backend.operators, &question, |answer| match answer {
                answer::Answer::AuditRecords(found) => Some(found.records),
                _ => None,
            });
            let ClusterAnswers { responses, silent_nodes } = answers.await;
            found.responses.extend(responses);
            found.silent_nodes.extend(silent_nodes);
        }
        found
    }
}

impl AuditService for AuditApi {
    async fn list(
        &self,
        request: Request<pb::ListAuditRecordsRequest>,
    ) -> Result<Response<pb::ListAuditRecordsResponse>, Status> {
        let (call, mut request) = accept(request)?;
        request.folder_ids = readable_folders(&call.caller.token, request.folder_ids)?;
        for text in [&mut request.subject_id, &mut request.resource_id, &mut request.request_id] {
            // Blank text stays, because an empty filter would select every record.
            if !text.trim().is_empty() {
                *text = text.trim().to_owned();
            }
        }
        let mut page = AuditPage::new(request.clone()).map_err(ApiError::from)?;
        let catalog = self.backend.catalog.view();
        let finding = tokio::task::spawn_blocking(move || with_ids(&request, &catalog));
        let requests = finding.await.map_err(|_| Status::internal("the names could not be looked up"))?;
        while let Some(wanted) = page.wanted() {
            page.add(self.ask(&requests, wanted).await, wanted);
        }
        Ok(Response::new(page.finish()))
    }
}

/// The folders whose records the caller gets; empty for the whole log.
fn readable_folders(token: &ApiToken, asked: Vec<String>) -> Result<Vec<String>, ApiError> {
    let action = ApiAction::ReadAudit;
    let Some(allowed) = allowed_folders(token, action) else { return Ok(asked) };
    match asked.iter().find(|folder| !allowed.ids.contains(folder)) {
        Some(folder) => Err(ApiError::Denied(denied(token, action, Some(&FolderId::new(folder.as_str()))))),
        None if allowed.ids.is_empty() => Err(ApiError::Denied(denied(token, action, None))),
        None if asked.is_empty() => Ok(allowed.ids),
        None => Ok(asked),
    }
}

type Found = ClusterAnswers<Vec<pb::AuditRecord>>;

/// A record's sort key. A digest breaks timestamp ties, identically on every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey(Reverse<u64>, u64);

impl SortKey {
    fn of(record: &pb::AuditRecord) -> Self {
        let digest = Sha256::digest(record.encode_to_vec());
        Self(Reverse(time_ns(record)), digest[..8].iter().fold(0, |all, byte| all << 8 | u64::from(*byte)))
    }

    fn token(self) -> String {
        format!("{:x}-{:x}", self.0.0, self.1)
    }

    fn parse(token: &str) -> Option<Self> {
        let (at_ns, digest) = token.split_once('-')?;
        Some(Self(Reverse(u64::from_str_radix(at_ns, 16).ok()?), u64::from_str_radix(digest, 16).ok()?))
    }
}

fn time_ns(record: &pb::AuditRecord) -> u64 {
    record.at.as_ref().map_or(0, nanoseconds)
}

/// One round's query: each node's newest `records` records before `until_ns`.
#[derive(Debug, Clone, Copy)]
struct RoundQuery {
    until_ns: Option<u64>,
    records: usize,
}

/// Assembles one page from the nodes' responses.
struct AuditPage {
    request: pb::ListAuditRecordsRequest,
    /// The end of the previous page.
    after: Option<SortKey>,
    records: BTreeMap<SortKey, pb::AuditRecord>,
    silent_nodes: BTreeSet<String>,
    rounds: usize,
    /// All records newer than this have been fetched. `None` before the first round, or if no records remain.
    horizon_ns: Option<u64>,
}

impl AuditPage {
    fn new(request: pb::ListAuditRecordsRequest) -> Result<Self, FieldViolation> {
        let foreign =
            || FieldViolation::new("page_token", "must be the next_page_token of an earlier response");
        let after = match request.page_token.as_str() {
            "" => None,
            token => Some(SortKey::parse(token).ok_or_else(foreign)?),
        };
        Ok(Self {
            request,
            after,
            records: BTreeMap::new(),
            silent_nodes: BTreeSet::new(),
            rounds: 0,
            horizon_ns: None,
        })
    }

    /// Returns the next query; `None` when the page is complete.
    fn wanted(&self) -> Option<RoundQuery> {
        let size = limit(self.request.limit);
        if self.rounds == 0 {
            let after = self.after.map(|SortKey(Reverse(at_ns), _)| at_ns.saturating_add(1));
            let until_ns = after.into_iter().chain(self.request.until.as_ref().map(nanoseconds)).min();
            return Some(RoundQuery { until_ns, records: size + SPARE_RECORDS });
        }
        let horizon_ns =
            self.horizon_ns.filter(|_| self.records.len() <= size && self.rounds < ROUNDS_MAX)?;
        Some(RoundQuery { until_ns: Some(horizon_ns.saturating_add(1)), records: FURTHER_RECORDS })
    }

    fn add(&mut self, found: Found, wanted: RoundQuery) {
        // A node with a full response may have more records at its oldest timestamp, so only newer records are
        // complete.
        let full = found.responses.iter().filter(|(_, records)| records.len() >= wanted.records);
        let horizon_ns = full.filter_map(|(_, records)| records.iter().map(time_ns).min()).max();
        // If a stalled clock gave thousands of records one timestamp, step past it so that older records stay
        // reachable.
        let is_stuck = self.rounds > 0 && horizon_ns >= self.horizon_ns;
        self.horizon_ns =
            if is_stuck { self.horizon_ns.and_then(|at| at.checked_sub(1)) } else { horizon_ns };
        self.rounds += 1;
        self.silent_nodes.extend(found.silent_nodes);
        for (node, records) in found.responses {
            for record in records {
                // A node of the previous release ignores `folder_ids`.
                let folders = &self.request.folder_ids;
                let is_selected = folders.is_empty() || folders.contains(&record.folder_id);
                if is_selected && Some(time_ns(&record)) > self.horizon_ns {
                    let record = pb::AuditRecord { node: node.clone(), ..record };
                    let place = Some(SortKey::of(&record)).filter(|place| Some(*place) > self.after);
                    self.records.extend(place.map(|place| (place, record)));
                }
            }
        }
    }

    fn finish(self) -> pb::ListAuditRecordsResponse {
        let size = limit(self.request.limit);
        let last = match self.records.len() > size {
            true => self.records.keys().nth(size - 1).copied(),
            false => self.horizon_ns.map(|at_ns| SortKey(Reverse(at_ns.saturating_add(1)), u64::MAX)),
        };
        pb::ListAuditRecordsResponse {
            records: self.records.into_values().take(size).collect(),
            silent_nodes: self.silent_nodes.into_iter().collect(),
            next_page_token: last.map(SortKey::token).unwrap_or_default(),
        }
    }
}

/// Returns the request, plus a copy for each ID that its names currently resolve to. Records store the name at the time
/// of the call, so searching by name finds deleted resources, but misses renamed resources and records from earlier
/// releases.
fn with_ids(request: &pb::ListAuditRecordsRequest, catalog: &Catalog) -> Vec<pb::ListAuditRecordsRequest> {
    let tokens =
        catalog.ids_named(&request.subject_id).filter(|id| catalog.token(&TokenId::new(id)).is_some());
    let by_subject =
        tokens.map(|id| pb::ListAuditRecordsRequest { subject_id: id.to_owned(), ..request.clone() });
    let resources = catalog.ids_named(&request.resource_id);
    let by_resource =
        resources.map(|id| pb::ListAuditRecordsRequest { resource_id: id.to_owned(), ..request.clone() });
    once(request.clone())
        .chain(by_resource.take(IDS_PER_NAME_MAX))
        .chain(by_subject.take(IDS_PER_NAME_MAX))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The log of a node, oldest first: `count` records, of which `per_time` share a time.
    fn log(count: u64, per_time: u64) -> Vec<pb::AuditRecord> {
        let record = |number: u64| pb::AuditRecord {
            at: Some(timestamp(Timestamp::from_nanoseconds(1000 + number / per_time))),
            request_id: number.to_string(),
            ..pb::AuditRecord::default()
        };
        (0..count).map(record).collect()
    }

    /// Fetches all pages from simulated nodes.
    fn pages(
        logs: &[Vec<pb::AuditRecord>],
        mut request: pb::ListAuditRecordsRequest,
    ) -> Vec<Vec<pb::AuditRecord>> {
        let mut pages = Vec::new();
        loop {
            let mut page = AuditPage::new(request.clone()).unwrap();
            while let Some(wanted) = page.wanted() {
                let answer = |(node, log): (usize, &Vec<pb::AuditRecord>)| {
                    let early =
                        log.iter().filter(|it| wanted.until_ns.is_none_or(|until| time_ns(it) < until));
                    (node.to_string(), early.rev().take(wanted.records).cloned().collect())
                };
                let responses = logs.iter().enumerate().map(answer).collect();
                page.add(Found { responses, silent_nodes: Vec::new() }, wanted);
            }
            let answer = page.finish();
            pages.push(answer.records);
            request.page_token = answer.next_page_token;
            if request.page_token.is_empty() {
                return pages;
            }
            assert!(pages.len() < 1000, "the pages do not end");
        }
    }

    fn distinct(records: &[pb::AuditRecord]) -> usize {
        records.iter().map(|it| (&it.node, &it.request_id)).collect::<BTreeSet<_>>().len()
    }

    #[test]
    fn pages_list_each_record_once_despite_equal_timestamps() {
        let logs = [log(100, 1), log(90, 3), log(80, 40), Vec::new()];
        for limit in [7, 90, 270, 1000] {
            let pages = pages(&logs, pb::ListAuditRecordsRequest { limit, ..Default::default() });
            assert_eq!(pages.len(), 270_usize.div_ceil(limit as usize), "all but the last are full");
            let all = pages.concat();
            assert_eq!((all.len(), distinct(&all)), (270, 270));
            assert!(all.is_sorted_by_key(|record| Reverse(time_ns(record))));
        }
    }

    #[test]
    fn a_stalled_clock_does_not_hide_older_records() {
        let mut stuck = log(3000, 1);
        stuck[1..].iter_mut().for_each(|it| it.at = Some(timestamp(Timestamp::from_nanoseconds(5000))));
        let all = pages(&[stuck], pb::ListAuditRecordsRequest::default()).concat();
        assert_eq!(all.last().map(|it| it.request_id.as_str()), Some("0"));
    }
}
