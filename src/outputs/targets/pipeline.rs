//! Publishes a batch's records on this server, in order and with several in flight, so that they share commits.
//!
//! Nothing is confirmed after a temporary failure: the retry repeats all later records, and so ends with the newest.

use std::collections::VecDeque;

use rookery_egress::failure::SendFailure;
use rookery_engine::actors::publisher::{SubmitOptions, SubmittedPublish};
use rookery_engine::store::Urgency;

use crate::dead_letters::NotPublished;
use crate::host::OutputHost;

/// The records of a batch that may wait for their commit. This also bounds how long one commit delays other clients.
pub(super) const IN_FLIGHT_MAX: usize = 256;

/// A message in flight with the target's own data, or `None` for a record that is not to be published.
pub(super) type Submission<T> = Result<Option<(T, SubmittedPublish)>, NotPublished>;

/// The final result of a [`Submission`]. An error is for the dead letter.
pub(super) type PublishResult<T> = Result<Option<T>, String>;

/// The options for one of several records that are submitted together.
pub(super) fn submit_options(is_last: bool) -> SubmitOptions {
    // Urgent records would be committed a few at a time, while the rest are still being submitted.
    let urgency = if is_last { Urgency::Immediate } else { Urgency::Deferrable };
    SubmitOptions { urgency, drains_output: true, ..SubmitOptions::default() }
}

/// Without a lease, the labels and configs in the catalog may be stale.
pub(super) fn require_lease(host: &OutputHost) -> Result<(), SendFailure> {
    match host.environment.lease.is_valid() {
        true => Ok(()),
        false => Err(SendFailure::not_ready("send", "the node has lost its lease")),
    }
}

/// Calls `submit` and then `confirm` with the index of each of `count` records.
pub(super) async fn publish<T, Submitting: Future<Output = Submission<T>>>(
    host: &OutputHost,
    count: usize,
    submit: impl Fn(usize, SubmitOptions) -> Submitting,
    mut confirm: impl FnMut(usize, PublishResult<T>),
) -> Result<(), SendFailure> {
    let mut in_flight = VecDeque::<Submission<T>>::new();
    for index in 0..count {
        for next in index + in_flight.len()..count.min(index + IN_FLIGHT_MAX) {
            if matches!(in_flight.back(), Some(Err(NotPublished::NotNow(_)))) {
                break;
            }
            require_lease(host)?;
            in_flight.push_back(submit(next, submit_options(next + 1 == count)).await);
        }
        let oldest = in_flight.pop_front().expect("the record at `index` has been submitted");
        match finish(host, oldest).await {
            Ok(published) => confirm(index, Ok(published)),
            Err(NotPublished::Refused(error)) => confirm(index, Err(error)),
            Err(NotPublished::NotNow(error) | NotPublished::Conflict(error)) => {
                return Err(SendFailure::not_ready("send", error));
            }
        }
    }
    Ok(())
}

async fn finish<T>(host: &OutputHost, submission: Submission<T>) -> Result<Option<T>, NotPublished> {
    let Some((data, submitted)) = submission? else { return Ok(None) };
    submitted.finish(&host.environment).await?;
    Ok(Some(data))
}
