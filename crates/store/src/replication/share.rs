//! The share of a group's time that catching up with another region may take while clients use the group.
//!
//! It is a quarter, because most of a step's work follows it: followers apply the entry, and all replicas flush and
//! compact its rows.

use std::time::Duration;
use tokio::time::Instant;

/// The longest pause. A step that would earn a longer one has mostly waited, for a disk or a quorum.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Carries out a step, and pauses three times as long as it took if clients were served meanwhile. `served` counts
/// their operations: the size of the group's audit log does, since changes of other regions add nothing to it.
pub(super) async fn throttled<T>(served: impl Fn() -> u64, step: impl Future<Output = T>) -> T {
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
