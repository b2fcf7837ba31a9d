//! Classifies Kafka's error codes.

use rookery_egress::failure::{Blame, SendFailure};

pub(super) const UNKNOWN_TOPIC: i16 = 3;
pub(super) const LEADER_NOT_AVAILABLE: i16 = 5;
pub(super) const TOPIC_NOT_AUTHORIZED: i16 = 29;

pub(super) fn refusal(code: i16) -> SendFailure {
    let (blame, name) = match code {
        2 => (Blame::Target, "CorruptMessage"),
        UNKNOWN_TOPIC => (Blame::Target, "UnknownTopicOrPartition"),
        LEADER_NOT_AVAILABLE => (Blame::Target, "LeaderNotAvailable"),
        6 => (Blame::Target, "NotLeaderOrFollower"),
        7 => (Blame::Target, "RequestTimedOut"),
        10 => (Blame::Content, "MessageTooLarge"),
        17 => (Blame::Target, "InvalidTopicException"),
        18 => (Blame::Content, "RecordListTooLarge"),
        19 => (Blame::Target, "NotEnoughReplicas"),
        20 => (Blame::Target, "NotEnoughReplicasAfterAppend"),
        TOPIC_NOT_AUTHORIZED => (Blame::Target, "TopicAuthorizationFailed"),
        32 => (Blame::Content, "InvalidTimestamp"),
        43 => (Blame::Target, "UnsupportedForMessageFormat"),
        44 => (Blame::Target, "PolicyViolation"),
        56 => (Blame::Target, "KafkaStorageError"),
        76 => (Blame::Target, "UnsupportedCompressionType"),
        87 => (Blame::Content, "InvalidRecord"),
        _ => (Blame::Target, "with an error"),
    };
    let hint = match code {
        32 => "; if the topic limits the age of records, set `timestamp: sent`",
        43 | 76 => "; try `compression: none` or `compression: gzip`",
        _ => "",
    };
    SendFailure::new(blame, "topic", format_args!("Kafka answers {name} (code {code}){hint}"))
}

/// An unavailable partition outweighs refused content, because searching for a bad record would be pointless.
pub(super) fn worst(failures: impl IntoIterator<Item = SendFailure>) -> Result<(), SendFailure> {
    failures.into_iter().min_by_key(|failure| failure.blame == Blame::Content).map_or(Ok(()), Err)
}
