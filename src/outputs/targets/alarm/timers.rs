//! Raises the pending alarms whose devices have sent nothing that ends them, and the alarms whose mutes have ended.
//!
//! A round takes a time, waits for the messages that were stored by then, and only then raises what was due at that
//! time.

use std::time::Duration;

use rookery_engine::clock;
use rookery_engine::domain::timestamp::Timestamp;

use super::rounds::AlarmRound;
use super::writer::AlarmWriter;
use crate::pace::now;

/// How long a message may take to be stored, and a node to resend its messages to a partition's new leader.
const ARRIVAL_WAIT: Duration = Duration::from_secs(3);

/// The rounds that have anything to raise, each with its time.
pub(super) fn due<'a>(
    writer: &AlarmWriter,
    mut rounds: Vec<AlarmRound<'a>>,
) -> Vec<(AlarmRound<'a>, Timestamp)> {
    let (catalog, at) = (&writer.host.environment.catalog, clock::now());
    let until = Timestamp::from_nanoseconds(at.nanoseconds.saturating_sub(ARRIVAL_WAIT.as_nanos() as u64));
    if !catalog.may_expire() {
        return Vec::new();
    }
    rounds.retain(|round| round.led_since + ARRIVAL_WAIT <= now());
    catalog.read(|catalog| {
        rounds
            .retain(|round| !catalog.due_alarms(&writer.output, round.partition, (until, at), 1).is_empty());
    });
    rounds.into_iter().map(|round| (round, until)).collect()
}

/// Raises the alarms that were due at `until`, and returns the partition.
pub(super) async fn run(round: AlarmRound<'_>, until: Timestamp) -> u16 {
    let mut has_more = round.until_messages_finished().await.is_some();
    while has_more {
        has_more =
            matches!(round.write(|draft| draft.add_timers(round.partition, until)).await, Some(Ok(true)));
    }
    round.partition
}
