//! A node's simulated clocks: virtual monotonic time, and a wall clock that may be wrong, may jump and may drift.

use model::time::Clock;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::time::Instant;

/// The start of every simulation: 2026-01-01 UTC.
pub const EPOCH_MS: u64 = 1_767_225_600_000;

/// The error of a wall clock: `offset_ms` at the virtual time `since_ms`, plus its drift from then on.
#[derive(Clone, Copy, Default)]
struct ClockSkew {
    since_ms: u64,
    offset_ms: i64,
    /// The milliseconds that it gains in a second.
    drift_ms_per_second: i64,
}

impl ClockSkew {
    const fn offset_at(self, elapsed_ms: u64) -> i64 {
        self.offset_ms + (elapsed_ms - self.since_ms).cast_signed() * self.drift_ms_per_second / 1_000
    }
}

/// The clocks of one node. They outlive its restarts.
pub struct SimulatedClock {
    start: Instant,
    skew: Mutex<ClockSkew>,
}

impl SimulatedClock {
    /// Creates a correct clock that counts virtual time from `start`.
    pub fn new(start: Instant) -> Self {
        Self { start, skew: Mutex::default() }
    }
    /// Sets the offset of the wall clock, and stops its drift.
    pub fn set_offset(&self, offset_ms: i64) {
        *self.skew.lock() = ClockSkew { since_ms: self.elapsed_ms(), offset_ms, drift_ms_per_second: 0 };
    }
    /// Lets the wall clock gain this many milliseconds a second from now on.
    pub fn set_drift(&self, drift_ms_per_second: i64) {
        let mut skew = self.skew.lock();
        let since_ms = self.elapsed_ms();
        *skew = ClockSkew { since_ms, offset_ms: skew.offset_at(since_ms), drift_ms_per_second };
    }
    fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

impl Clock for SimulatedClock {
    fn wall_ms(&self) -> u64 {
        let elapsed_ms = self.elapsed_ms();
        (EPOCH_MS + elapsed_ms).saturating_add_signed(self.skew.lock().offset_at(elapsed_ms))
    }
    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}
