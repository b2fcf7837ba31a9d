//! Converts openraft's requests and responses to and from protobuf messages.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use rookery_proto::rookery::cluster::v1 as proto;
use rookery_proto::rookery::cluster::v1::append_entries_response::Result as Outcome;

use crate::entries::raft::{Entry, LogId, RaftTypes, TypeConfig, Vote};
use crate::entries::record::{self, LogIdRecord, RecordError, VoteRecord};

/// Why a message is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConvertError {
    #[error("the message has no vote")]
    NoVote,
    #[error("the message is empty")]
    Empty,
    #[error("an append without a previous entry cannot conflict")]
    ImpossibleConflict,
    #[error("a follower accepts either all entries of an append or none")]
    PartialSuccess,
    #[error("an entry of the message is not valid: {0}")]
    Entry(#[from] RecordError),
}

/// A follower's response to an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AppendResponse {
    /// The previous entry and all new ones are on the follower's disk.
    Success,
    /// The follower has accepted the vote, but lacks the previous entry.
    Conflict,
    HigherVote(Vote),
}

impl<Types: RaftTypes> From<AppendResult<Types>> for AppendResponse {
    fn from(result: AppendResult<Types>) -> AppendResponse {
        match result {
            Ok(_) => AppendResponse::Success,
            Err(AppendError::Conflict { .. }) => AppendResponse::Conflict,
            Err(AppendError::HigherVote(vote)) => AppendResponse::HigherVote(vote),
        }
    }
}

impl AppendResponse {
    /// Adds the log IDs that openraft expects. The message has none, because the request implies them.
    pub(crate) fn into_result<Types: RaftTypes>(
        self,
        request: &AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, ConvertError> {
        Ok(match self {
            AppendResponse::Success => Ok(request.last_log_id()),
            AppendResponse::Conflict => {
                let log_id = request.prev_log_id.ok_or(ConvertError::ImpossibleConflict)?;
                Err(AppendError::Conflict { log_id, hint: None })
            }
            AppendResponse::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

pub(crate) fn log_id_message(id: &LogId) -> proto::LogId {
    let LogIdRecord { term, leader_id, index } = LogIdRecord::from(id);
    proto::LogId { term, leader_id, index }
}

pub(crate) fn log_id(message: proto::LogId) -> LogId {
    let proto::LogId { term, leader_id, index } = message;
    LogIdRecord { term, leader_id, index }.into()
}

pub(crate) fn vote_message(vote: &Vote) -> proto::VoteId {
    let VoteRecord { term, node_id, committed } = VoteRecord::from(vote);
    proto::VoteId { term, node_id, committed }
}

pub(crate) fn vote(message: Option<proto::VoteId>) -> Result<Vote, ConvertError> {
    let proto::VoteId { term, node_id, committed } = message.ok_or(ConvertError::NoVote)?;
    Ok(VoteRecord { term, node_id, committed }.into())
}

pub(crate) fn append_message(request: &AppendEntriesRequest<TypeConfig>) -> proto::AppendEntriesRequest {
    proto::AppendEntriesRequest {
        vote: Some(vote_message(&request.vote)),
        previous: request.prev_log_id.as_ref().map(log_id_message),
        leader_commit: request.leader_commit.as_ref().map(log_id_message),
        entries: request.entries.iter().map(|entry| record::encode_entry(entry).into()).collect(),
    }
}

pub(crate) fn append_request(
    message: proto::AppendEntriesRequest,
) -> Result<AppendEntriesRequest<TypeConfig>, ConvertError> {
    let entries: Result<Vec<Entry>, RecordError> =
        message.entries.into_iter().map(record::decode_entry).collect();
    Ok(AppendEntriesRequest {
        vote: vote(message.vote)?,
        prev_log_id: message.previous.map(log_id),
        leader_commit: message.leader_commit.map(log_id),
        entries: entries?,
    })
}

pub(crate) fn append_response_message(answer: &AppendResponse) -> proto::AppendEntriesResponse {
    let result = match answer {
        AppendResponse::Success => Outcome::Success(proto::Empty {}),
        AppendResponse::Conflict => Outcome::Conflict(proto::Empty {}),
        AppendResponse::HigherVote(vote) => Outcome::HigherVote(vote_message(vote)),
    };
    proto::AppendEntriesResponse { result: Some(result), ..proto::AppendEntriesResponse::default() }
}

pub(crate) fn append_response(message: proto::AppendEntriesResponse) -> Result<AppendResponse, ConvertError> {
    match message.result.ok_or(ConvertError::Empty)? {
        Outcome::Success(proto::Empty {}) => Ok(AppendResponse::Success),
        Outcome::Conflict(proto::Empty {}) => Ok(AppendResponse::Conflict),
        Outcome::HigherVote(higher) => Ok(AppendResponse::HigherVote(vote(Some(higher))?)),
        Outcome::PartialSuccess(_) => Err(ConvertError::PartialSuccess),
    }
}

pub(crate) fn vote_request_message<Types: RaftTypes>(request: &VoteRequest<Types>) -> proto::VoteRequest {
    proto::VoteRequest {
        vote: Some(vote_message(&request.vote)),
        last_log_id: request.last_log_id.as_ref().map(log_id_message),
    }
}

pub(crate) fn vote_request<Types: RaftTypes>(
    message: proto::VoteRequest,
) -> Result<VoteRequest<Types>, ConvertError> {
    Ok(VoteRequest::new(vote(message.vote)?, message.last_log_id.map(log_id)))
}

pub(crate) fn vote_response_message<Types: RaftTypes>(answer: &VoteResponse<Types>) -> proto::VoteResponse {
    proto::VoteResponse {
        vote: Some(vote_message(&answer.vote)),
        granted: answer.vote_granted,
        last_log_id: answer.last_log_id.as_ref().map(log_id_message),
        unproven: false,
    }
}

pub(crate) fn vote_response<Types: RaftTypes>(
    message: proto::VoteResponse,
) -> Result<VoteResponse<Types>, ConvertError> {
    Ok(VoteResponse::new(vote(message.vote)?, message.last_log_id.map(log_id), message.granted))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::sync::Arc;

    use openraft::EntryPayload;

    use super::*;
    use crate::entries::command::CommandBatch;
    use crate::entries::raft::{LeaderId, LogPayload};

    fn id(index: u64) -> LogId {
        LogId::new(LeaderId { term: 7, node_id: 2 }, index)
    }

    #[test]
    fn append_requests_round_trip() {
        let request = AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(7, 2),
            prev_log_id: Some(id(4)),
            leader_commit: None,
            entries: vec![
                Entry { log_id: id(5), payload: EntryPayload::Blank },
                Entry {
                    log_id: id(6),
                    payload: EntryPayload::Normal(LogPayload(Arc::new(CommandBatch::default()))),
                },
            ],
        };
        let back = append_request(append_message(&request)).unwrap();
        assert_eq!((back.vote, back.prev_log_id, back.leader_commit), (request.vote, Some(id(4)), None));
        assert!(back.entries == request.entries);
        let without_vote = proto::AppendEntriesRequest { vote: None, ..append_message(&request) };
        assert_matches!(append_request(without_vote), Err(ConvertError::NoVote));
        let garbage = proto::AppendEntriesRequest {
            entries: vec![bytes::Bytes::from_static(b"\x01\xff")],
            ..append_message(&request)
        };
        assert_matches!(append_request(garbage), Err(ConvertError::Entry(_)));
    }

    #[test]
    fn a_response_takes_its_log_ids_from_the_request() {
        let request = |prev_log_id, entries| AppendEntriesRequest::<TypeConfig> {
            vote: Vote::new_committed(7, 2),
            prev_log_id,
            leader_commit: None,
            entries,
        };
        let append = request(Some(id(4)), vec![Entry { log_id: id(5), payload: EntryPayload::Blank }]);
        let heartbeat = request(Some(id(4)), Vec::new());
        assert_eq!(AppendResponse::Success.into_result(&append).unwrap(), Ok(Some(id(5))));
        assert_eq!(AppendResponse::Success.into_result(&heartbeat).unwrap(), Ok(Some(id(4))));
        let conflict = AppendError::Conflict { log_id: id(4), hint: None };
        assert_eq!(AppendResponse::Conflict.into_result(&append).unwrap(), Err(conflict));
        AppendResponse::Conflict.into_result(&request(None, Vec::new())).unwrap_err();
    }

    #[test]
    fn responses_and_votes_round_trip() {
        let answers =
            [AppendResponse::Success, AppendResponse::Conflict, AppendResponse::HigherVote(Vote::new(8, 3))];
        for answer in answers {
            assert_eq!(append_response(append_response_message(&answer)).unwrap(), answer);
        }
        assert_matches!(append_response(proto::AppendEntriesResponse::default()), Err(ConvertError::Empty));
        let vote = VoteResponse::<TypeConfig>::new(Vote::new(8, 3), Some(id(2)), true);
        assert_eq!(vote_response(vote_response_message(&vote)).unwrap(), vote);
        let request = VoteRequest::<TypeConfig>::new(Vote::new(8, 3), None);
        assert_eq!(vote_request(vote_request_message(&request)).unwrap(), request);
    }
}
