//! Races staggered attempts, as in Happy Eyeballs (RFC 8305), so that a silent server causes only a short delay.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::sleep;

/// The head start of each attempt over the next one (RFC 8305, section 5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// Returns the first success and cancels the other attempts, or returns all errors in the order of their arrival.
///
/// The next attempt starts after a short delay, or as soon as an attempt fails. Earlier attempts keep running.
pub async fn first_success<T, E>(attempts: Vec<impl Future<Output = Result<T, E>>>) -> Result<T, Vec<E>> {
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        running.extend(waiting.next());
        tokio::select! {
            biased;
            result = running.next() => match result {
                Some(Ok(value)) => return Ok(value),
                Some(Err(error)) => errors.push(error),
                None => return Err(errors),
            },
            () = sleep(ATTEMPT_DELAY), if !waiting.as_slice().is_empty() => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::Instant;

    use super::*;

    async fn attempt((ms, result): (u64, Result<u8, u8>)) -> Result<u8, u8> {
        sleep(Duration::from_millis(ms)).await;
        result
    }

    /// The result, and the simulated milliseconds that the race took.
    async fn race(attempts: &[(u64, Result<u8, u8>)]) -> (Result<u8, Vec<u8>>, u128) {
        let started = Instant::now();
        let result = first_success(attempts.iter().copied().map(attempt).collect()).await;
        (result, started.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_delays_the_next_one_only_briefly() {
        // Each address got three seconds in turn, which was the whole timeout of an authenticator.
        assert_eq!(race(&[(3000, Err(1)), (3000, Err(2)), (10, Ok(3))]).await, (Ok(3), 510));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_attempt_can_still_win() {
        assert_eq!(race(&[(2000, Ok(1)), (10, Err(2)), (3000, Err(3))]).await, (Ok(1), 2000));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_starts_the_next_attempt_immediately() {
        assert_eq!(race(&[(10, Err(1)), (10, Err(2))]).await, (Err(vec![1, 2]), 20));
        assert_eq!(race(&[]).await, (Err(Vec::new()), 0));
    }
}
