//! The share of a group's time that catching up with another region may take while clients use the group.
//!
//! It is a quarter, because most of a step's work follows it: followers apply the entry, and all replicas flush and
//! compact its rows.

use tokio::time::Instant;

/// Carries out a step, and pauses three times as long as it took if clients were served meanwhile. `served` counts
/// their operations: the size of the group's audit log does, since changes of other regions add nothing to it.
pub(super) async fn quarter<T>(served: impl Fn() -> u64, step: impl Future<Output = T>) -> T {
    let (began, before) = (Instant::now(), served());
    let done = step.await;
    if served() > before {
        tokio::time::sleep(3 * began.elapsed()).await;
    }
    done
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn a_step_is_followed_by_a_pause_only_beside_clients() {
        for (clients, expected_ms) in [(0, 30), (1, 120)] {
            let (served, began) = (Cell::new(7), Instant::now());
            let step = async {
                tokio::time::sleep(Duration::from_millis(30)).await;
                served.set(7 + clients);
            };
            quarter(|| served.get(), step).await;
            assert_eq!(began.elapsed(), Duration::from_millis(expected_ms));
        }
    }
}
