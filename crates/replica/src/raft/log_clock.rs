//! The log clock: checks this node's clock against the region's log, so that one wrong clock cannot page people early.
//!
//! Each log entry contains the clock of the leader that proposed it. Between entries, this node's monotonic clock
//! advances that time. A wall clock that is too far ahead of the log is capped. One that is behind is used as it is,
//! since the leader's clock may be the wrong one, and a late page is better than none.
//!
//! Invariant: once an entry has been applied, the returned time is at most [`AHEAD_MS_MAX`] ahead of the log's.

use model::time::Clock;
use parking_lot::Mutex;
use std::time::Duration;

/// The maximum time by which the node's own clock may be ahead of the log.
const AHEAD_MS_MAX: u64 = 5_000;
/// The age after which the stored sample is replaced by the next entry, even if that implies an earlier time.
const SAMPLE_TTL: Duration = Duration::from_secs(600);

/// The time according to the log.
#[derive(Debug, Default)]
pub struct LogClock {
    /// The leader's clock, and the local monotonic time at which it was received.
    sample: Mutex<Option<(u64, Duration)>>,
}

impl LogClock {
    /// Samples the time of an applied entry. Entries that are applied again after a restart are old, and delayed ones
    /// are less accurate. So the sample that implies the latest time is kept.
    pub fn observe(&self, clock: &dyn Clock, wall_ms: u64) {
        let now = clock.monotonic();
        let mut sample = self.sample.lock();
        let is_better = sample.is_none_or(|(sample_ms, sampled_at)| {
            let age = now.saturating_sub(sampled_at);
            age > SAMPLE_TTL || wall_ms >= sample_ms.saturating_add(to_millis(age))
        });
        if is_better {
            *sample = Some((wall_ms, now));
        }
    }

    /// Returns the node's wall clock, limited by the log, in milliseconds since 1970.
    pub fn now_ms(&self, clock: &dyn Clock) -> u64 {
        let limit_ms = self.log_time_ms(clock).map_or(u64::MAX, |log_ms| log_ms.saturating_add(AHEAD_MS_MAX));
        clock.wall_ms().min(limit_ms)
    }

    /// Returns by how much the node's wall clock is ahead of the log, in milliseconds.
    pub fn ahead_ms(&self, clock: &dyn Clock) -> i64 {
        let to_signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        self.log_time_ms(clock).map_or(0, |log_ms| to_signed(clock.wall_ms()).saturating_sub(to_signed(log_ms)))
    }

    fn log_time_ms(&self, clock: &dyn Clock) -> Option<u64> {
        let (sample_ms, sampled_at) = (*self.sample.lock())?;
        Some(sample_ms.saturating_add(to_millis(clock.monotonic().saturating_sub(sampled_at))))
    }
}

fn to_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct FixedClock {
        wall_ms: u64,
        monotonic_ms: u64,
    }

    impl Clock for FixedClock {
        fn wall_ms(&self) -> u64 {
            self.wall_ms
        }
        fn monotonic(&self) -> Duration {
            Duration::from_millis(self.monotonic_ms)
        }
    }

    use model::duration::DAY_MS;

    #[test]
    fn wall_clock_running_ahead_is_capped_by_raft_log_time() {
        let log_clock = LogClock::default();
        let clock_at = |wall_ms, monotonic_ms| FixedClock { wall_ms, monotonic_ms };
        assert_eq!(log_clock.now_ms(&clock_at(DAY_MS, 0)), DAY_MS, "no entry was applied yet");
        log_clock.observe(&clock_at(3 * DAY_MS, 100), 2 * DAY_MS);
        assert_eq!(log_clock.now_ms(&clock_at(3 * DAY_MS, 1_100)), 2 * DAY_MS + 1_000 + AHEAD_MS_MAX);
        assert_eq!(log_clock.now_ms(&clock_at(DAY_MS, 1_100)), DAY_MS, "it may be the leader that is wrong");
        assert_eq!(
            log_clock.now_ms(&clock_at(2 * DAY_MS + 1_200, 1_100)),
            2 * DAY_MS + 1_200,
            "a correct clock is used"
        );
        assert_eq!(log_clock.ahead_ms(&clock_at(3 * DAY_MS, 1_100)), (DAY_MS - 1_000) as i64);
    }

    #[test]
    fn replayed_raft_entries_do_not_turn_log_clock_back() {
        let log_clock = LogClock::default();
        let clock = FixedClock { wall_ms: 5 * DAY_MS, monotonic_ms: 10 };
        log_clock.observe(&clock, 5 * DAY_MS);
        log_clock.observe(&clock, 4 * DAY_MS);
        assert_eq!(log_clock.ahead_ms(&clock), 0);
        let later = FixedClock { wall_ms: 5 * DAY_MS + 700_000, monotonic_ms: 700_000 };
        log_clock.observe(&later, 4 * DAY_MS);
        assert!(log_clock.ahead_ms(&later) > 0, "the sample of a fast leader expires");
    }
}
