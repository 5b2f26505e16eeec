//! Throttles copies by the number of requests that they may delay: from full speed on a quiet group to a quarter of the
//! time on a busy one.
//!
//! That share is small because most of a step's cost comes later: followers apply it, and rows are compacted.

use std::time::Duration;
use tokio::time::Instant;

/// The longest pause. A step that would earn a longer one has mostly waited, for a disk or a quorum.
const PAUSE_MAX: Duration = Duration::from_secs(1);
const PAUSE_PER_REQUEST: Duration = Duration::from_millis(5);

/// Runs a step, and then pauses for each request since its start, at most three times as long as it took. `served`
/// counts requests. Callers pass the size of the group's audit log, to which copies add nothing.
pub async fn throttled<T>(served: impl Fn() -> u64, step: impl Future<Output = T>) -> T {
    let (began, before) = (Instant::now(), served());
    let done = step.await;
    let (ended, longest) = (Instant::now(), PAUSE_MAX.min(3 * began.elapsed()));
    loop {
        let requests = u32::try_from(served().saturating_sub(before)).unwrap_or(u32::MAX);
        let until = ended + longest.min(PAUSE_PER_REQUEST * requests);
        if until <= Instant::now() {
            return done;
        }
        tokio::time::sleep_until(until).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_grows_with_the_load() {
        for (per_second, step_ms, expected_ms) in [(0, 100, 100), (20, 100, 110), (500, 100, 400), (500, 5_000, 6_000)]
        {
            let began = Instant::now();
            let served = || began.elapsed().as_millis() as u64 * per_second / 1_000;
            throttled(served, tokio::time::sleep(Duration::from_millis(step_ms))).await;
            assert_eq!(began.elapsed(), Duration::from_millis(expected_ms));
        }
    }
}
