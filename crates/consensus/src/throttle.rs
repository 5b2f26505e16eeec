//! Throttles data copies by the number of client requests that they may delay. A copy runs at full speed on a quiet
//! group, and for a quarter of the time on a busy group. Only processor time counts, not the time in which a step waits
//! for a disk or the network.
//!
//! That share is small because most of a step's cost comes later: followers apply it, and rows are compacted.
//!
//! Invariant: a pause lasts at most one second, and at most three times its step, so a copy always makes progress.

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;

const PAUSE_MAX: Duration = Duration::from_secs(1);
const PAUSE_PER_REQUEST: Duration = Duration::from_millis(5);

/// Runs a step, and then pauses in proportion to the requests that arrived since the step began. The pause is at most
/// three times the processor time used during the step. As `request_count`, callers pass the size of the group's audit
/// log, to which copies add nothing.
pub async fn run_throttled<T>(request_count: impl Fn() -> u64, step: impl Future<Output = T>) -> T {
    let started = Instant::now();
    let count_before = request_count();
    let cpu_before = processor_time();
    let output = step.await;
    let ended = Instant::now();
    let pause_max =
        longest_pause(ended - started, processor_time().zip(cpu_before).map(|(now, cpu_before)| now - cpu_before));
    assert!(pause_max <= PAUSE_MAX && pause_max <= 3 * (ended - started), "a pause exceeds its limits");
    loop {
        let requests = u32::try_from(request_count().saturating_sub(count_before)).unwrap_or(u32::MAX);
        let resume_at = ended + pause_max.min(PAUSE_PER_REQUEST * requests);
        if resume_at <= Instant::now() {
            return output;
        }
        tokio::time::sleep_until(resume_at).await;
    }
}

fn longest_pause(elapsed: Duration, processor_time: Option<Duration>) -> Duration {
    PAUSE_MAX.min(3 * elapsed.min(processor_time.unwrap_or(elapsed)))
}

/// Returns the processor time of all threads. The simulator has none, to stay deterministic.
fn processor_time() -> Option<Duration> {
    let is_real = Handle::current().runtime_flavor() != RuntimeFlavor::CurrentThread;
    is_real.then(|| clock_gettime(ClockId::ProcessCPUTime).try_into().ok())?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttle_pause_is_based_on_cpu_time_only() {
        let pause_ms = |used_ms| longest_pause(Duration::from_millis(100), Some(Duration::from_millis(used_ms)));
        assert_eq!([0, 10, 800].map(|used_ms| pause_ms(used_ms).as_millis()), [0, 30, 300]);
    }

    #[tokio::test(start_paused = true)]
    async fn throttle_pause_grows_with_request_rate() {
        for (per_second, step_ms, expected_ms) in [(0, 100, 100), (20, 100, 110), (500, 100, 400), (500, 5_000, 6_000)]
        {
            let started = Instant::now();
            let request_count = || started.elapsed().as_millis() as u64 * per_second / 1_000;
            run_throttled(request_count, tokio::time::sleep(Duration::from_millis(step_ms))).await;
            assert_eq!(started.elapsed(), Duration::from_millis(expected_ms));
        }
    }
}
