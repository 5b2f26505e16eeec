//! Throttles catching up with another region to a quarter of a group's time while clients use the group.
//!
//! The share is small because most of a step's cost comes later: followers apply it, and rows are compacted.

use std::time::Duration;
use tokio::time::Instant;

/// The longest pause. A step that would earn a longer one has mostly waited, for a disk or a quorum.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Runs a step, and pauses three times as long as it took if clients were served meanwhile. `served` counts their
/// operations. Callers pass the size of the group's audit log, to which changes of other regions add nothing.
pub(crate) async fn throttled<T>(served: impl Fn() -> u64, step: impl Future<Output = T>) -> T {
    let (began, before) = (Instant::now(), served());
    let done = step.await;
    if served() > before {
        tokio::time::sleep(PAUSE_MAX.min(3 * began.elapsed())).await;
    }
    done
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn a_step_is_followed_by_a_pause_only_beside_clients() {
        for (clients, step_ms, expected_ms) in [(0, 30, 30), (1, 30, 120), (1, 5_000, 6_000)] {
            let (served, began) = (Cell::new(7), Instant::now());
            let step = async {
                tokio::time::sleep(Duration::from_millis(step_ms)).await;
                served.set(7 + clients);
            };
            throttled(|| served.get(), step).await;
            assert_eq!(began.elapsed(), Duration::from_millis(expected_ms));
        }
    }
}
