//! Backpressure for detection: while it falls behind the audit log, the sessions that send the most requests wait.
//!
//! Otherwise the fastest bulk download would be detected last. Each node measures the lag from the shards' stored
//! positions while it handles a request, so an idle node does nothing. If detection has stopped, no request is delayed.

use super::shard::min_position;
use crate::ingest::streams;
use parking_lot::Mutex;
use replica::Node;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::time::Duration;

/// The interval at which the lag is measured and requests are counted anew.
const MEASURE_INTERVAL: Duration = Duration::from_millis(250);
/// The number of requests of a session in one period that never wait.
const UNDELAYED_REQUESTS: u32 = 16;
/// The lag up to which no request is delayed. Positions are stored once a second, so one second of lag is normal.
const LAG_THRESHOLD: Duration = Duration::from_millis(1_500);
/// The delay at one second above the threshold. It grows quadratically, so that it slows any number of clients.
const DELAY_STEP: Duration = Duration::from_millis(40);
const DELAY_MAX: Duration = Duration::from_millis(500);
/// The time without progress after which detection counts as stopped, for example while another node takes over.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// The number of unread entries of a log that is no backlog, however old they are.
const UNREAD_THRESHOLD: u64 = 2 * streams::BATCH_EVENTS_MAX as u64;
/// The number of request counters. Sessions share them by hash, which bounds the memory.
const COUNTERS: usize = 4_096;

/// Decides how long the requests on this node are delayed.
#[derive(Default)]
pub struct Backpressure(Mutex<BackpressureState>);

#[derive(Default)]
struct BackpressureState {
    measured_at: Duration,
    /// The sum of the positions at the last measurement, and the time at which it last changed.
    progress: (u64, Duration),
    delay: Duration,
    requests: BTreeMap<u64, u32>,
}

/// The backlog of detection in the audit logs.
#[derive(Clone, Copy, Default)]
struct Backlog {
    /// The age of the oldest unread entry.
    lag: Duration,
    /// The sum of the positions.
    position: u64,
}

impl Backpressure {
    /// Counts a request of a session, given by its token, and returns how long it has to wait.
    pub fn delay(&self, node: &Node, token: &str) -> Duration {
        // A log that cannot be read is reported by the shard.
        self.delay_at(node.world.clock.monotonic(), token, || measure_backlog(node).unwrap_or_default())
    }

    fn delay_at(&self, now: Duration, token: &str, measure: impl FnOnce() -> Backlog) -> Duration {
        let mut state = self.0.lock();
        if now >= state.measured_at + MEASURE_INTERVAL {
            state.measured_at = now;
            // Other requests go on with the last result while the disk is read.
            drop(state);
            let backlog = measure();
            state = self.0.lock();
            state.update(now, backlog);
        }
        if state.delay.is_zero() {
            return Duration::ZERO;
        }
        let mut hasher = DefaultHasher::new();
        token.hash(&mut hasher);
        let count = state.requests.entry(hasher.finish() % COUNTERS as u64).or_default();
        *count = count.saturating_add(1);
        if *count > UNDELAYED_REQUESTS { state.delay } else { Duration::ZERO }
    }
}

impl BackpressureState {
    fn update(&mut self, now: Duration, Backlog { lag, position }: Backlog) {
        if position != self.progress.0 {
            self.progress = (position, now);
        }
        let excess = lag.saturating_sub(LAG_THRESHOLD).min(Duration::from_secs(60)).as_secs_f64();
        let is_running = now < self.progress.1 + STALL_TIMEOUT && position > 0;
        self.delay = if is_running { DELAY_STEP.mul_f64(excess * excess).min(DELAY_MAX) } else { Duration::ZERO };
        self.requests.clear();
    }
}

/// Measures the logs that this node holds. A tenant's requests are served by a node that holds the tenant's log.
fn measure_backlog(node: &Node) -> io::Result<Backlog> {
    let mut backlog = Backlog::default();
    for stream in streams::names(node).into_iter().filter(|stream| streams::is_audit(stream)) {
        let next = min_position(node, &stream)?;
        backlog.position = backlog.position.wrapping_add(next);
        if next > 0 && streams::head(node, &stream).saturating_sub(next) > UNREAD_THRESHOLD {
            let oldest_ms = streams::read_batch(node, None, &stream, next)?.oldest_ms();
            let lag_ms = oldest_ms.map_or(0, |oldest_ms| node.world.clock.wall_ms().saturating_sub(oldest_ms));
            backlog.lag = backlog.lag.max(Duration::from_millis(lag_ms));
        }
    }
    Ok(backlog)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the waits of a number of requests of one session at one time.
    fn delays_ms(
        backpressure: &Backpressure,
        at_ms: u64,
        token: &str,
        count: u32,
        (lag_ms, position): (u64, u64),
    ) -> Vec<u128> {
        let backlog = Backlog { lag: Duration::from_millis(lag_ms), position };
        (0..count).map(|_| backpressure.delay_at(Duration::from_millis(at_ms), token, || backlog).as_millis()).collect()
    }

    #[test]
    fn busy_sessions_are_delayed_while_detection_lags() {
        let backpressure = Backpressure::default();
        assert_eq!(delays_ms(&backpressure, 1_000, "busy", 100, (1_400, 1)), [0; 100]);
        assert_eq!(delays_ms(&backpressure, 2_000, "busy", 18, (2_500, 2))[15..], [0, 40, 40]);
        assert_eq!(delays_ms(&backpressure, 2_001, "quiet", 16, (2_500, 2)), [0; 16]);
        assert_eq!(delays_ms(&backpressure, 3_000, "busy", 17, (3_600_000, 3))[16], 500);
        assert_eq!(delays_ms(&backpressure, 4_000, "busy", 100, (0, 4)), [0; 100]);
    }

    #[test]
    fn requests_are_not_throttled_while_detection_is_stalled() {
        let backpressure = Backpressure::default();
        assert_eq!(delays_ms(&backpressure, 1_000, "busy", 17, (9_000, 7))[16], 500);
        assert_eq!(delays_ms(&backpressure, 4_000, "busy", 100, (12_000, 7)), [0; 100]);
    }
}
